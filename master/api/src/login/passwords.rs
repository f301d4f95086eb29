//! Verifies passwords and tokens. Valid credentials are cached for a while, because password
//! hashing is deliberately slow.

use super::credentials::{Credentials, TOKEN_PREFIX, token_hash};
use argon2::password_hash::{PasswordHasher, PasswordVerifier};
use argon2::{Algorithm, Argon2, Params, Version};
use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use bramble_core::date::Moment;
use bramble_core::model::{State, Time};
use bramble_master::store::Store;
use bramble_protocol::secret::Secret;
use parking_lot::Mutex;
use rand::Rng;
use sha2::{Digest, Sha256};
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::spawn_blocking;
use tokio::time::Instant;

/// Argon2 memory in KiB and number of passes, as OWASP recommends for small hosts.
const MEMORY_KIB: u32 = 19 * 1024;
const PASSES: u32 = 2;
/// Bytes of randomness in a token.
const TOKEN_BYTES: usize = 32;
/// Maximum number of queued password checks.
const QUEUE_MAX: usize = 16;
/// Lifetime and capacity of the cache of valid credentials.
const CACHE_TTL: Duration = Duration::from_secs(5 * 60);
const CACHE_ENTRIES_MAX: usize = 1000;

/// Verifies credentials and caches the valid ones.
pub(super) struct Passwords {
    /// Keyed by the hash of the credentials and `salt`.
    cache: Mutex<HashMap<[u8; 32], CacheEntry>>,
    salt: [u8; 32],
    /// Serializes checks, so that password guessing cannot starve other work of memory and CPU.
    checking: tokio::sync::Mutex<()>,
    /// Limits the number of queued checks.
    queue: Arc<Semaphore>,
}

/// A permit to check a password.
pub(super) struct CheckPermit<'a> {
    _checking: tokio::sync::MutexGuard<'a, ()>,
    _permit: OwnedSemaphorePermit,
}

struct CacheEntry {
    user: String,
    /// The user's creation time and number of changes since.
    version: (Time, u64),
    until: Instant,
    /// The date at which the token expires.
    expires_at: Option<Time>,
}

impl Default for Passwords {
    fn default() -> Self {
        let mut salt = [0; 32];
        rand::rng().fill_bytes(&mut salt);
        let queue = Arc::new(Semaphore::new(QUEUE_MAX));
        Self { cache: Mutex::default(), salt, checking: tokio::sync::Mutex::default(), queue }
    }
}

impl Passwords {
    /// Waits for a permit. Returns `None` if the queue is full.
    pub async fn acquire(&self) -> Option<CheckPermit<'_>> {
        let queue_slot = self.queue.clone().try_acquire_owned().ok()?;
        Some(CheckPermit { _checking: self.checking.lock().await, _permit: queue_slot })
    }

    /// Returns the user of cached credentials.
    pub fn cached_user(&self, store: &Store, credentials: &Credentials) -> Option<String> {
        let key = self.key(credentials);
        let cache = self.cache.lock();
        let CacheEntry { user, version, expires_at, .. } =
            cache.get(&key).filter(|entry| entry.until > Instant::now())?;
        if expires_at.is_some_and(|expiry| expiry <= store.date()) {
            return None;
        }
        let is_same =
            |state: &State| state.users.get(user).is_some_and(|u| u.revision() == *version);
        store.read(is_same).then(|| user.clone())
    }

    /// Verifies credentials, caches them if they are valid, and returns their user.
    pub async fn check(&self, store: &Store, credentials: &Credentials) -> Option<String> {
        let (user, version, expires_at) = self.find(store, credentials).await?;
        let mut cache = self.cache.lock();
        if cache.len() >= CACHE_ENTRIES_MAX {
            cache.clear();
        }
        let until = Instant::now() + CACHE_TTL;
        cache.insert(
            self.key(credentials),
            CacheEntry { user: user.clone(), version, until, expires_at },
        );
        Some(user)
    }

    fn key(&self, credentials: &Credentials) -> [u8; 32] {
        let (name, secret) = match credentials {
            Credentials::Password { name, password } => (name.as_str(), password),
            Credentials::Token(token) => ("", token),
        };
        let hash = Sha256::new().chain_update(self.salt).chain_update(name).chain_update([0]);
        hash.chain_update(secret.expose()).finalize().into()
    }

    /// Returns the user, the user's version, and the date at which the credentials expire.
    async fn find(
        &self,
        store: &Store,
        credentials: &Credentials,
    ) -> Option<(String, (Time, u64), Option<Time>)> {
        let now = store.clock().moment();
        let (name, password) = match credentials {
            Credentials::Token(token) => {
                return store.read(|state| user_for_token(state, None, token, now));
            }
            Credentials::Password { name, password } => (name, password),
        };
        if password.expose().starts_with(TOKEN_PREFIX.as_bytes()) {
            return store.read(|state| user_for_token(state, Some(name), password, now));
        }
        let user = |state: &State| {
            let user = state.users.get(name)?;
            Some((user.password.clone()?, user.revision()))
        };
        let stored = store.read(user);
        // Timing must not reveal which user names exist.
        let version = stored.as_ref().map(|(_, version)| *version);
        let (hash, password) = (stored.map(|(hash, _)| hash), password.clone());
        let valid = spawn_blocking(move || password_matches(hash.as_deref(), &password)).await;
        valid.unwrap_or_default().then_some((name.clone(), version?, None))
    }
}

/// Returns whether a token belongs to this user.
pub(super) fn token_belongs_to(store: &Store, token: &Secret, name: &str) -> bool {
    let now = store.clock().moment();
    store.read(|state| user_for_token(state, Some(name), token, now)).is_some()
}

fn user_for_token(
    state: &State,
    name: Option<&str>,
    token: &Secret,
    now: Moment,
) -> Option<(String, (Time, u64), Option<Time>)> {
    let hash = token_hash(token);
    let mut users =
        state.users.iter().filter(|(candidate, _)| name.is_none_or(|name| name == *candidate));
    users.find_map(|(user_name, user)| {
        let mut tokens = user.tokens.values();
        let token = tokens.find(|token| token.sha256 == hash && token.is_valid_at(now))?;
        Some((user_name.clone(), user.revision(), token.expires_at))
    })
}

/// Runs Argon2, and returns its memory to the kernel. The allocator does not reuse the aligned buffer,
/// so each run would otherwise add one to the heap.
fn with_argon<T>(work: impl FnOnce(Argon2<'static>) -> T) -> T {
    let params = Params::new(MEMORY_KIB, PASSES, 1, None).unwrap_or_default();
    let result = work(Argon2::new(Algorithm::Argon2id, Version::V0x13, params));
    bramble_storage::trim_memory();
    result
}

/// Verifies a password against a hash. Without a hash, it takes equally long and returns false.
fn password_matches(hash: Option<&str>, password: &Secret) -> bool {
    with_argon(|argon| match hash {
        Some(hash) => argon.verify_password(password.expose(), hash).is_ok(),
        None => {
            let _ = argon.hash_password(password.expose());
            false
        }
    })
}

/// Hashes a password for storage. Returns `None` if memory or randomness is unavailable.
pub(crate) async fn hash(password: Secret) -> Option<String> {
    let hashing =
        spawn_blocking(move || with_argon(|argon| argon.hash_password(password.expose())));
    hashing.await.ok()?.ok().map(|hash| hash.to_string())
}

/// Generates a random token.
pub(crate) fn new_token() -> Secret {
    let mut bytes = [0; TOKEN_BYTES];
    rand::rng().fill_bytes(&mut bytes);
    let text = format!("{TOKEN_PREFIX}{}", BASE64_URL_SAFE_NO_PAD.encode(bytes));
    Secret::new(text.into_bytes())
}

//! The setup code, with which a browser creates the first administrator. Anyone who can read the
//! code from `bramble up`, a node's console or its SD card may do that, and
//! so may anyone who knows the code that was chosen in the leader's settings.

use super::{Shared, token_hash};
use crate::access::Peer;
use crate::call::RequestContext;
use crate::change;
use crate::error::ApiError;
use bramble_core::command::Command;
use bramble_core::model::State;
use bramble_protocol::FIRST_USER_CODE;
use bramble_protocol::secret::Secret;
use rand::RngExt;
use tokio::task::spawn_blocking;
use yescrypt::{PasswordVerifier, Yescrypt};

/// Characters that are hard to confuse with each other.
const CODE_ALPHABET: &[u8; 32] = b"23456789ABCDEFGHJKLMNPQRSTUVWXYZ";
/// Length of a code. 40 bits are enough because attempts are rate-limited.
const CODE_LENGTH: usize = 8;

/// Returns the setup code, generating it on first use.
///
/// # Errors
/// The cluster already has an administrator, or cannot store the code.
pub(crate) async fn code(call: &RequestContext) -> Result<String, ApiError> {
    let api = call.api();
    let _guard = call.shared.logins.editing.lock().await;
    if api.store.read(State::has_administrator) {
        return Err(ApiError::HasUsers);
    }
    if let Some(code) = stored_code(&call.shared)? {
        return Ok(code);
    }
    let code = {
        let mut random = rand::rng();
        (0..CODE_LENGTH)
            .map(|_| char::from(CODE_ALPHABET[random.random_range(0..CODE_ALPHABET.len())]))
            .collect::<String>()
    };
    let value = Secret::new(code.clone().into_bytes());
    change::with_propose_timeout(api.master()?.vault.put(FIRST_USER_CODE, &value)).await??;
    Ok(code)
}

/// Returns the setup code if one exists and the cluster has no administrator yet.
///
/// # Errors
/// This master cannot decrypt the code.
pub(crate) fn stored_code(shared: &Shared) -> Result<Option<String>, ApiError> {
    let api = &shared.api;
    let vault = &api.master()?.vault;
    let code = api.store.read(|state| {
        if state.has_administrator() { Ok(None) } else { vault.open(state, FIRST_USER_CODE) }
    })?;
    Ok(code.map(|code| String::from_utf8_lossy(code.expose()).into_owned()))
}

/// Verifies a submitted setup code.
///
/// # Errors
/// The code is wrong, or the client is rate-limited.
pub(crate) async fn check(shared: &Shared, peer: Peer, input: &str) -> Result<(), ApiError> {
    // Verifying a hash takes 16 MiB, so attempts take turns.
    let _guard = shared.logins.editing.lock().await;
    let (throttle, address) = (&shared.logins.throttle, peer.address());
    if let Some(seconds) = address.and_then(|address| throttle.retry_after(address)) {
        return Err(ApiError::TooManyLogins { seconds });
    }
    let is_chosen = match shared.setup_code.clone() {
        Some(chosen) => {
            let input = Secret::new(input.into());
            spawn_blocking(move || matches_chosen(&chosen, &input)).await.unwrap_or_default()
        }
        None => false,
    };
    let input: String = input.chars().filter(char::is_ascii_alphanumeric).collect();
    // Compare hashes so that timing reveals nothing about the code.
    let hash = |code: String| token_hash(&Secret::new(code.into_bytes()));
    let input = hash(input.to_ascii_uppercase());
    let valid = is_chosen || stored_code(shared)?.is_some_and(|code| hash(code) == input);
    if let Some(address) = address {
        throttle.record(address, valid);
    }
    if valid { Ok(()) } else { Err(ApiError::InvalidCredentials) }
}

/// Raspberry Pi Imager stores only the hash of the password that its user enters.
fn matches_chosen(chosen: &Secret, input: &Secret) -> bool {
    match str::from_utf8(chosen.expose()) {
        Ok(hash) if hash.starts_with("$y$") => {
            let result = Yescrypt::default().verify_password(input.expose(), hash);
            // The hash needs about 16 MB, which the allocator would retain.
            bramble_storage::trim_memory();
            result.is_ok()
        }
        _ => token_hash(chosen) == token_hash(input),
    }
}

/// Deletes the setup code, which is single-use.
///
/// # Errors
/// The change was not committed.
pub(crate) async fn delete_code(call: &RequestContext) -> Result<(), ApiError> {
    let name = FIRST_USER_CODE.to_string();
    if !call.api().store.read(|state| state.secrets.contains_key(&name)) {
        return Ok(());
    }
    change::commit(call, Command::RemoveSecret { name }).await.map(drop)
}

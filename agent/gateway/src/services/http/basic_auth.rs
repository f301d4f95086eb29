//! HTTP basic authentication for routes.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bramble_core::services::{HttpRoute, HttpUser};
use http::HeaderMap;
use http::header::AUTHORIZATION;
use parking_lot::Mutex;
use sha_crypt::{PasswordVerifier, ShaCrypt};
use std::collections::HashSet;
use tokio::task::spawn_blocking;

/// Maximum number of cached credentials. The cache is needed because verification takes
/// milliseconds and browsers send credentials with every request.
const CACHE_MAX: usize = 1000;
/// Maximum number of rounds in a password hash, which bounds the CPU time of one verification.
const ROUNDS_MAX: u32 = 200_000;
/// The same bound for bcrypt, whose rounds are a power of two. It is the default of Caddy's `hash-password`.
const BCRYPT_COST_MAX: u32 = 14;

/// Verifies credentials and caches the valid ones.
#[derive(Default)]
pub(super) struct BasicAuth {
    cache: Mutex<HashSet<(HttpUser, Vec<u8>)>>,
    /// Serializes verification, so that password guessing cannot starve other work of CPU.
    checking: tokio::sync::Mutex<()>,
}

impl BasicAuth {
    /// Returns whether a request carries the name and password of one of a route's users.
    pub async fn authenticate(&self, headers: &HeaderMap, route: &HttpRoute) -> bool {
        let named = route.users().find_map(|user| Some((user, password(headers, &user.name)?)));
        let Some((user, password)) = named else { return false };
        let credentials = (user.clone(), password);
        if self.cache.lock().contains(&credentials) {
            return true;
        }
        let _guard = self.checking.lock().await;
        // Another request may have verified the same credentials while this request waited for the
        // lock.
        if self.cache.lock().contains(&credentials) {
            return true;
        }
        let verification = spawn_blocking(move || {
            let (user, password) = &credentials;
            matches_hash(&user.password, password).then_some(credentials)
        });
        let Ok(Some(credentials)) = verification.await else { return false };
        let mut cache = self.cache.lock();
        if cache.len() >= CACHE_MAX {
            cache.clear();
        }
        cache.insert(credentials);
        true
    }
}

/// Returns the request's password if its username is `name`.
fn password(headers: &HeaderMap, name: &str) -> Option<Vec<u8>> {
    let (kind, credentials) = headers.get(AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
    let credentials = BASE64_STANDARD.decode(credentials.trim()).ok()?;
    let rest = credentials.strip_prefix(name.as_bytes())?.strip_prefix(b":")?;
    kind.eq_ignore_ascii_case("basic").then(|| rest.to_vec())
}

fn matches_hash(hash: &str, password: &[u8]) -> bool {
    if let Ok(parts) = hash.parse::<bcrypt::HashParts>() {
        return parts.get_cost() <= BCRYPT_COST_MAX
            && bcrypt::verify(password, hash).unwrap_or(false);
    }
    let rounds = hash.split('$').find_map(|part| part.strip_prefix("rounds="));
    let rounds = rounds.map_or(Some(0), |rounds| rounds.parse().ok());
    rounds.is_some_and(|rounds: u32| rounds <= ROUNDS_MAX)
        && ShaCrypt::default().verify_password(password, hash).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use http::HeaderValue;

    #[tokio::test]
    async fn only_the_correct_password_is_accepted() {
        // Output of `openssl passwd -6 -salt saltsalt secret`.
        let hash = "$6$saltsalt$TVLlQcbpFVof5W3Yz4DTP6gRstiNuHwwTt6GLc1E5n0U0aDehy0S5knV8wiOQSpT0Y77vwPZN.Pq.H91p5hVO1";
        // The password of ann is also `secret`.
        let user = |password: &str| {
            let [ann, joe] = [
                ("ann", "$2y$05$abcdefghijklmnopqrstuuOQiyCxlgf/oeuTqixKmWdcYUh4Hjl0a"),
                ("joe", password),
            ]
            .map(|(name, hash)| HttpUser {
                realm: "shop".into(),
                name: name.into(),
                password: hash.into(),
            });
            HttpRoute { user: Some(ann), other_users: vec![joe], ..HttpRoute::default() }
        };
        let users = BasicAuth::default();
        let auth_headers = |text: &str| {
            let value = format!("Basic {}", BASE64_STANDARD.encode(text));
            let value = HeaderValue::from_str(&value).expect("text");
            HeaderMap::from_iter([(AUTHORIZATION, value)])
        };
        // A browser sends its first requests at the same time.
        let (headers, joe) = (auth_headers("joe:secret"), user(hash));
        let first = || users.authenticate(&headers, &joe);
        assert_eq!(tokio::join!(first(), first(), first()), (true, true, true));
        assert!(users.authenticate(&auth_headers("joe:secret"), &user(hash)).await, "cached");
        assert!(users.authenticate(&auth_headers("ann:secret"), &user("")).await);
        for wrong in ["ann:secre", "joe:secre", "joe:secret ", "jo:secret", "joe", "joe:", ""] {
            assert!(!users.authenticate(&auth_headers(wrong), &user(hash)).await, "{wrong}");
        }
        assert!(!users.authenticate(&HeaderMap::new(), &user(hash)).await);
        // An invalid hash matches no password, not even its own text.
        for bad in ["", "secret", "$6$rounds=999999999$saltsalt$x"] {
            assert!(
                !users.authenticate(&auth_headers(&format!("joe:{bad}")), &user(bad)).await,
                "{bad}"
            );
        }
    }
}

//! Parses the credentials of a request.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bramble_core::model::State;
use bramble_protocol::secret::Secret;
use http::HeaderMap;
use http::header::{AUTHORIZATION, COOKIE};
use sha2::{Digest, Sha256};

/// Name of the cookie that holds the web UI's session token.
pub(crate) const SESSION_COOKIE: &str = "bramble-session";
/// Prefix that makes tokens recognizable to people and secret scanners.
pub(super) const TOKEN_PREFIX: &str = "bramble-";

/// The credentials in a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Credentials {
    /// A user name with that user's password or one of their tokens.
    Password {
        name: String,
        password: Secret,
    },
    Token(Secret),
}

impl Credentials {
    /// Returns `None` if the request has no credentials in a supported scheme.
    pub fn of(headers: &HeaderMap) -> Option<Credentials> {
        Self::of_header(headers).or_else(|| Some(Credentials::Token(secret(cookie(headers)?))))
    }

    /// Returns whether these credentials could belong to a user, without verifying the password.
    pub fn could_match_user(&self, state: &State) -> bool {
        match self {
            Credentials::Password { name, .. } => state.users.contains_key(name),
            Credentials::Token(_) => !state.users.is_empty(),
        }
    }

    /// Returns the hash of the token, including a token that was sent in place of a password.
    pub fn token_hash(&self) -> Option<String> {
        match self {
            Credentials::Token(token) => Some(token_hash(token)),
            Credentials::Password { password, .. } => {
                password.expose().starts_with(TOKEN_PREFIX.as_bytes()).then(|| token_hash(password))
            }
        }
    }

    fn of_header(headers: &HeaderMap) -> Option<Credentials> {
        let value = headers.get(AUTHORIZATION)?.to_str().ok()?.trim();
        // The format of DC/OS clients.
        if let Some(token) = value.strip_prefix("token=") {
            return Some(Credentials::Token(secret(token.trim())));
        }
        let (kind, rest) = value.split_once(' ')?;
        let rest = rest.trim();
        if kind.eq_ignore_ascii_case("bearer") {
            return Some(Credentials::Token(secret(rest)));
        }
        if !kind.eq_ignore_ascii_case("basic") {
            return None;
        }
        let text = String::from_utf8(BASE64_STANDARD.decode(rest).ok()?).ok()?;
        let (name, password) = text.split_once(':')?;
        Some(Credentials::Password { name: name.to_string(), password: secret(password) })
    }
}

/// Returns only the headers that carry credentials.
pub(super) fn credential_headers(headers: &HeaderMap) -> HeaderMap {
    let names = [AUTHORIZATION, COOKIE].into_iter();
    names
        .flat_map(|name| {
            headers.get_all(&name).iter().map(move |value| (name.clone(), value.clone()))
        })
        .collect()
}

pub(crate) fn remove_credentials(headers: &mut HeaderMap) {
    headers.remove(AUTHORIZATION);
    headers.remove(COOKIE);
}

/// Returns the web UI's session token, if any.
pub(crate) fn cookie(headers: &HeaderMap) -> Option<&str> {
    let all = headers.get_all(COOKIE).iter().filter_map(|value| value.to_str().ok());
    let mut all = all.flat_map(|value| value.split(';'));
    all.find_map(|pair| pair.trim().strip_prefix(SESSION_COOKIE)?.strip_prefix('='))
}

/// Returns the hash under which a token is stored. Tokens are random, so a fast hash is sufficient.
pub(crate) fn token_hash(token: &Secret) -> String {
    hex::encode(Sha256::digest(token.expose()))
}

fn secret(text: &str) -> Secret {
    Secret::new(text.as_bytes().to_vec())
}

#[cfg(test)]
mod tests {
    use super::*;
    use http::HeaderValue;

    #[test]
    fn bearer_dcos_and_basic_credentials_are_parsed() {
        let of = |value: &str| {
            let value = HeaderValue::from_str(value).expect("text");
            Credentials::of(&HeaderMap::from_iter([(AUTHORIZATION, value)]))
        };
        let token = Some(Credentials::Token(secret("abc")));
        for value in ["Bearer abc", "bearer  abc", "token=abc"] {
            assert_eq!(of(value), token, "{value}");
        }
        let joe = Credentials::Password { name: "joe".into(), password: secret("a:b") };
        // joe:a:b
        assert_eq!(of("Basic am9lOmE6Yg=="), Some(joe));
        for value in ["Basic am9l", "Basic ?", "Digest x", "abc", ""] {
            assert_eq!(of(value), None, "{value}");
        }
    }
}

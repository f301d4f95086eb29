//! API paths of resources, with percent-encoded names.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

/// All characters except slashes and the unreserved characters of RFC 3986.
const ENCODED: &AsciiSet =
    &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~').remove(b'/');

/// Percent-encodes the characters that are not allowed in a path or query. Slashes are preserved.
pub fn encode(text: &str) -> String {
    utf8_percent_encode(text, ENCODED).to_string()
}

/// Like [`encode`], for a name that must stay one segment of a path.
pub(super) fn encode_segment(text: &str) -> String {
    encode(text).replace('/', "%2F")
}

pub(super) fn app(id: &str) -> String {
    format!("/v2/apps/{}", encode(id.trim_matches('/')))
}

pub(super) fn pod(id: &str) -> String {
    format!("/v2/pods/{}", encode(id.trim_matches('/')))
}

pub(super) fn group(id: &str) -> String {
    format!("/v2/groups/{}", encode(id.trim_matches('/')))
}

pub(super) fn agent(name: &str) -> String {
    format!("/v1/bramble/agents/{}", encode(name))
}

pub(super) fn job(name: &str) -> String {
    format!("/v1/bramble/jobs/{}", encode(name))
}

pub(super) fn network(name: &str) -> String {
    format!("/v1/bramble/networks/{}", encode(name))
}

pub(super) fn secret(name: &str) -> String {
    format!("/v1/bramble/secrets/{}", encode(name.trim_start_matches('/')))
}

pub(super) fn user(name: &str) -> String {
    format!("/v1/bramble/users/{}", encode(name))
}

/// Returns the path of a token of `owner`, or of the caller if `owner` is `None`.
pub(super) fn token(owner: Option<&str>, name: &str) -> String {
    let owner = owner.map_or_else(|| "/v1/bramble/whoami".into(), user);
    format!("{owner}/tokens/{}", encode(name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_become_paths() {
        assert_eq!(app("/prod/web"), "/v2/apps/prod/web");
        assert_eq!(app("hello"), "/v2/apps/hello");
        assert_eq!(app("a b?"), "/v2/apps/a%20b%3F");
        assert_eq!(encode("-._~/%+ä"), "-._~/%25%2B%C3%A4");
    }

    #[test]
    fn names_become_paths() {
        assert_eq!(secret("/prod/db"), "/v1/bramble/secrets/prod/db");
        assert_eq!(secret("a b"), "/v1/bramble/secrets/a%20b");
    }
}

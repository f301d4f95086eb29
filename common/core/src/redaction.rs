//! Finds the credentials that labels often hold, which the Docker socket must not show.

use std::collections::BTreeMap;

/// A label holds a credential if the last part of its name ends with one of these. The other parts are names
/// that users choose: omitting a router's `middlewares` because of its name would remove its protection.
const CREDENTIAL_SUFFIXES: [&str; 18] = [
    "apikey",
    "auth",
    "authorization",
    "bearer",
    "command",
    "cookie",
    "credential",
    "credentials",
    "hash",
    "key",
    "pass",
    "passphrase",
    "passwd",
    "password",
    "pwd",
    "secret",
    "token",
    "users",
];
/// Every label below these parts holds one, whatever its name: Caddy's are named after the user.
const CREDENTIAL_SECTIONS: [&str; 3] = ["basic_auth", "basicauth", "digestauth"];
/// Replaces a value that contains a credential. No program accepts it as a URL or a rule.
const REDACTED: &str = "<redacted>";

/// Returns the labels of a container without their credentials.
pub fn public_labels<'a>(
    labels: impl Iterator<Item = (&'a String, &'a String)> + Clone,
) -> BTreeMap<String, String> {
    let hides_routes = labels.clone().any(|(name, value)| hides_caddy_routes(name, value));
    let is_hidden = |name: &str| names_credential(name) || (hides_routes && is_caddy_label(name));
    let redact =
        |value: &str| if contains_credential(value) { REDACTED } else { value }.to_string();
    labels
        .filter(|(name, value)| {
            !is_hidden(name) || (is_placeholder(value) && !is_caddy_label(name))
        })
        .map(|(name, value)| (name.clone(), redact(value)))
        .collect()
}

/// Returns whether a label causes all of its container's labels for Caddy to be omitted. Caddy would
/// serve a route without the missing directive, whereas Traefik disables a router that lacks a middleware.
pub(crate) fn hides_caddy_routes(name: &str, value: &str) -> bool {
    is_caddy_label(name) && (names_credential(name) || contains_credential(value))
}

/// The labels of caddy-docker-proxy start with `caddy`, or with `caddy_1` and so on.
fn is_caddy_label(name: &str) -> bool {
    name.split(['.', '_']).next() == Some("caddy")
}

/// Homepage replaces such a value with one of its own variables.
fn is_placeholder(value: &str) -> bool {
    let name = value.strip_prefix("{{HOMEPAGE_").and_then(|rest| rest.strip_suffix("}}"));
    name.is_some_and(|name| name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_'))
}

fn names_credential(name: &str) -> bool {
    let name = name.to_ascii_lowercase();
    let last = name.trim_end_matches(|c: char| !c.is_ascii_alphabetic());
    // Caddy's directive holds only the address of a server.
    let is_address = is_caddy_label(&name) && last.ends_with("forward_auth");
    (CREDENTIAL_SUFFIXES.iter().any(|suffix| last.ends_with(suffix)) && !is_address)
        || (name.split('.').any(|part| CREDENTIAL_SECTIONS.contains(&part))
            && !name.contains(".routers."))
}

/// Finds a URL with a user, a password hash, an HTTP credential, or a setting such as `token=...`.
fn contains_credential(value: &str) -> bool {
    let value = value.to_ascii_lowercase();
    let authorities = value.split("://").skip(1).filter_map(|rest| rest.split(['/', ' ']).next());
    let is_assigned = |suffix: &&str| {
        value.match_indices(suffix).any(|(at, _)| {
            let rest = value[at + suffix.len()..].trim_start_matches(['"', '\'']);
            rest.starts_with('=')
                || (rest.starts_with(':') && !rest[1..].starts_with(|c: char| c.is_ascii_digit()))
        })
    };
    authorities.into_iter().any(|authority| authority.contains('@'))
        || ["$2a$", "$2b$", "$2y$", "$5$", "$6$", "$apr1$", "bearer "]
            .iter()
            .any(|marker| value.contains(marker))
        || CREDENTIAL_SUFFIXES.iter().any(is_assigned)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_are_found_by_name_and_by_value() {
        for name in [
            "HAPROXY_0_AUTH",
            "BRAMBLE_BACKUP_COMMAND",
            "homepage.widget.key",
            "homepage.widgets[0].password",
            "traefik.http.middlewares.a.basicauth.users",
            "caddy.basic_auth.admin",
            "DB_PASSWORD_2",
            "traefik.http.middlewares.a.headers.customrequestheaders.X-Api-Key",
        ] {
            assert!(names_credential(name), "{name}");
        }
        for value in [
            "postgres://u:p@db/x",
            "http://h/?a=1&apiKey=2",
            "u:$apr1$x",
            "Bearer x",
            r#"{"token": "x"}"#,
        ] {
            assert!(contains_credential(value), "{value}");
        }
    }

    #[test]
    fn the_labels_that_protect_a_route_are_kept() {
        for (name, value) in [
            ("traefik.http.routers.basicauth.middlewares", "auth@docker,secret"),
            ("traefik.http.routers.secret.rule", "Host(`key.test`)"),
            (
                "traefik.http.middlewares.auth.forwardauth.address",
                "http://auth:9091/api/verify?rd=https://auth.test",
            ),
            ("caddy_1.forward_auth", "auth:9091"),
            ("homepage.href", "https://a.test/@me"),
        ] {
            assert!(!names_credential(name) && !contains_credential(value), "{name}");
        }
    }
}

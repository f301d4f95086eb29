//! Registry credentials in the `docker login` format (`config.json`), from the node's file or
//! supplied with a pull.
//!
//! The file is read on every pull, so a password change needs no restart. Credential helpers are
//! never run, because nodes have none.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::Deserialize;
use std::collections::BTreeMap;
use std::fmt;
use std::io;
use std::path::{Path, PathBuf};

/// A Docker config supplied with one pull. It takes precedence over the node's credentials.
#[derive(Clone, PartialEq, Eq)]
pub struct Login {
    /// Identifies the credentials in messages.
    pub name: String,
    pub docker_config: Vec<u8>,
}

impl fmt::Debug for Login {
    /// Omits the Docker config, so that credentials never reach a log.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Login").field("name", &self.name).finish_non_exhaustive()
    }
}

/// The credentials for one registry.
#[derive(Clone, PartialEq, Eq, Hash)]
#[cfg_attr(test, derive(Debug))]
pub(crate) enum RegistryAuth {
    Anonymous,
    /// User and password.
    Basic(String, String),
    Bearer(String),
}

/// The result of a search for credentials.
pub(crate) struct Credentials {
    pub auth: RegistryAuth,
    /// The config that has these credentials.
    pub source: Option<String>,
    /// A config whose entry has its password in a credential store.
    pub skipped: Option<String>,
}

/// No variant includes the invalid text, because it may be a password.
#[derive(Debug, thiserror::Error)]
pub enum CredentialsError {
    #[error("failed to read registry credentials {path}")]
    Read {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error(
        "registry credentials {from} are not a valid Docker config (JSON error at line \
         {line}, column {column})"
    )]
    Json { from: String, line: usize, column: usize },
    #[error(
        "entry {registry:?} of registry credentials {from}: auth is not base64 of user:password"
    )]
    Auth { from: String, registry: String },
    #[error(
        "entry {registry:?} of registry credentials {from} holds an identity token, which is not \
         supported: use a user and password"
    )]
    IdentityToken { from: String, registry: String },
}

#[derive(Deserialize)]
struct DockerConfig {
    #[serde(default)]
    auths: BTreeMap<String, AuthEntry>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct AuthEntry {
    auth: String,
    username: String,
    password: String,
    identitytoken: String,
    registrytoken: String,
}

/// Finds the credentials for a repository, matching any of `hosts`. Tries the pull's `login` first,
/// then the node's file, and falls back to anonymous access.
pub(crate) fn find(
    login: Option<&Login>,
    path: Option<&Path>,
    hosts: &[&str],
    repository: &str,
) -> Result<Credentials, CredentialsError> {
    let read = |path: &Path| match std::fs::read(path) {
        Ok(docker_config) => Ok(Login { name: path.display().to_string(), docker_config }),
        Err(source) => Err(CredentialsError::Read { path: path.to_owned(), source }),
    };
    let mut skipped = None;
    for login in login.cloned().map(Ok).into_iter().chain(path.into_iter().map(read)) {
        let Login { name, docker_config } = login?;
        match entry(&name, &docker_config, hosts, repository)? {
            Some(RegistryAuth::Anonymous) => skipped = Some(name),
            Some(auth) => return Ok(Credentials { auth, source: Some(name), skipped }),
            None => {}
        }
    }
    Ok(Credentials { auth: RegistryAuth::Anonymous, source: None, skipped })
}

/// Returns the registries that the node's file has entries for.
pub(crate) fn registries(path: &Path) -> Vec<String> {
    let all = entries("", &std::fs::read(path).unwrap_or_default()).unwrap_or_default();
    all.keys()
        .map(|key| host_of(key).replace("index.docker.io", "docker.io").to_ascii_lowercase())
        .collect()
}

fn entries(from: &str, config: &[u8]) -> Result<BTreeMap<String, AuthEntry>, CredentialsError> {
    let json_error = |error: serde_json::Error| CredentialsError::Json {
        from: from.into(),
        line: error.line(),
        column: error.column(),
    };
    let mut auths = serde_json::from_slice::<DockerConfig>(config).map_err(json_error)?.auths;
    if auths.is_empty() {
        // The legacy `.dockercfg` format (Docker before 1.7) lists the registries at the top level.
        auths = serde_json::from_slice(config).unwrap_or_default();
    }
    Ok(auths)
}

/// Of several entries for a host, the one with the longest path that contains the repository applies.
fn entry(
    from: &str,
    config: &[u8],
    hosts: &[&str],
    repository: &str,
) -> Result<Option<RegistryAuth>, CredentialsError> {
    let auths = entries(from, config)?;
    let fit = |key: &str| {
        let path = without_scheme(key).split_once('/').unwrap_or_default().1.trim_matches('/');
        Path::new(repository).starts_with(path).then_some(path.len())
    };
    let of_host = auths.iter().filter(|(key, _)| hosts.contains(&host_of(key)));
    let best = of_host.rev().max_by_key(|(key, _)| fit(key));
    best.map(|(key, entry)| decode(from, key, entry)).transpose()
}

fn decode(from: &str, key: &str, entry: &AuthEntry) -> Result<RegistryAuth, CredentialsError> {
    let (from, registry) = (|| from.to_owned(), || key.to_owned());
    if !entry.registrytoken.is_empty() {
        return Ok(RegistryAuth::Bearer(entry.registrytoken.clone()));
    }
    if !entry.identitytoken.is_empty() {
        return Err(CredentialsError::IdentityToken { from: from(), registry: registry() });
    }
    if !entry.username.is_empty() {
        return Ok(RegistryAuth::Basic(entry.username.clone(), entry.password.clone()));
    }
    if entry.auth.is_empty() {
        // `docker login` writes this if the password is in a credential store.
        return Ok(RegistryAuth::Anonymous);
    }
    let auth_error = || CredentialsError::Auth { from: from(), registry: registry() };
    let decoded = STANDARD.decode(entry.auth.trim()).map_err(|_| auth_error())?;
    let text = String::from_utf8(decoded).map_err(|_| auth_error())?;
    let (user, password) = text.split_once(':').ok_or_else(auth_error)?;
    Ok(RegistryAuth::Basic(user.to_owned(), password.trim_end_matches('\0').to_owned()))
}

/// Extracts the host from a config key. A key is either a host or, for the default registry, the
/// full URL of its v1 API.
fn host_of(key: &str) -> &str {
    without_scheme(key).split('/').next().unwrap_or_default()
}

fn without_scheme(key: &str) -> &str {
    key.split_once("://").map_or(key, |(_, rest)| rest)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn find(
        login: Option<&Login>,
        path: Option<&Path>,
        hosts: &[&str],
    ) -> Result<RegistryAuth, CredentialsError> {
        super::find(login, path, hosts, "app").map(|found| found.auth)
    }

    #[test]
    fn the_longest_matching_path_wins_and_a_credential_store_is_named() {
        let config = r#"{"auths": {"h/a": {"registrytoken": "a"}, "h/b": {"registrytoken": "b"},
            "h/b/c": {"registrytoken": "c"}, "https://h": {"registrytoken": "h"}, "stored": {}}}"#;
        let login = Login { name: "file".into(), docker_config: config.into() };
        let find = |host, repository| super::find(Some(&login), None, &[host], repository).unwrap();
        for (repository, token) in [("a/x", "a"), ("b/x", "b"), ("b/c/x", "c"), ("bb/x", "h")] {
            assert_eq!(find("h", repository).auth, RegistryAuth::Bearer(token.into()));
        }
        assert_eq!(find("h", "x").source.as_deref(), Some("file"));
        assert_eq!(find("stored", "x").skipped.as_deref(), Some("file"));
    }

    #[test]
    fn finds_entries_as_docker_writes_them() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("config.json");
        let text = r#"{"auths":{
            "https://first.local/v1/":{"auth":"dXNlcjpwYTpzcw=="},
            "second.local:5000":{"username":"u","password":"p"},
            "third.local":{"registrytoken":"t"},
            "fourth.local":{},
            "fifth.local":{"identitytoken":"t"},
            "sixth.local":{"auth":"?"}},"credsStore":"x"}"#;
        std::fs::write(&path, text).unwrap();
        let basic = |user: &str, pass: &str| RegistryAuth::Basic(user.into(), pass.into());
        let old = dir.path().join("dockercfg");
        std::fs::write(&old, r#"{"old.local":{"auth":"dXNlcjpwYTpzcw==","email":""}}"#).unwrap();
        assert!(find(None, Some(&old), &["old.local"]).unwrap() == basic("user", "pa:ss"));
        let cases = [
            ("first.local", Ok(basic("user", "pa:ss"))),
            ("second.local:5000", Ok(basic("u", "p"))),
            ("second.local", Ok(RegistryAuth::Anonymous)),
            ("third.local", Ok(RegistryAuth::Bearer("t".into()))),
            ("fourth.local", Ok(RegistryAuth::Anonymous)),
            ("fifth.local", Err("identity token")),
            ("sixth.local", Err("base64")),
        ];
        for (host, expected) in cases {
            match (find(None, Some(&path), &[host]), expected) {
                (Ok(auth), Ok(expected)) => assert!(auth == expected, "{host}: {auth:?}"),
                (Err(error), Err(part)) => assert!(error.to_string().contains(part)),
                (actual, _) => panic!("{host}: {actual:?}"),
            }
        }
        assert!(find(None, None, &["x"]).unwrap() == RegistryAuth::Anonymous);
        let missing = find(None, Some(&dir.path().join("no")), &["x"]);
        assert!(matches!(missing, Err(CredentialsError::Read { .. })));
    }

    #[test]
    fn pull_login_takes_precedence_and_is_never_printed() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("config.json");
        let config_with = |password: &str| {
            format!(r#"{{"auths":{{"a.local":{{"username":"u","password":"{password}"}}}}}}"#)
        };
        std::fs::write(&path, config_with("node").replace("a.local", "b.local")).unwrap();
        let login =
            |text: &str| Login { name: "'pull'".into(), docker_config: text.as_bytes().to_vec() };
        let pull_login = login(&config_with("own"));
        let find = |login: &Login, host: &str| find(Some(login), Some(&path), &[host]);
        let basic = |password: &str| RegistryAuth::Basic("u".into(), password.into());
        assert!(find(&pull_login, "a.local").unwrap() == basic("own"));
        assert!(find(&pull_login, "b.local").unwrap() == basic("node"));
        assert!(!format!("{pull_login:?}").contains("own\""));
        for text in [r#"{"auths":"hush"}"#, "hush", r#"{"auths":{"a.local":{"auth":"hush"}}}"#] {
            let error = find(&login(text), "a.local").unwrap_err();
            let message = format!("{error} {error:?}");
            assert!(message.contains("'pull'") && !message.contains("hush"), "{message}");
        }
    }
}

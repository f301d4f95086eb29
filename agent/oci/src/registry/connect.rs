//! Chooses the address, the protocol, the trust and the credentials for a registry or a mirror.

use super::client::Client;
use super::error::Subject;
use super::history::Account;
use super::{PullError, RegistryConfig};
use crate::credentials::{self, Credentials, Login, RegistryAuth};
use crate::reference::ImageReference;
use crate::store::blocking;
use reqwest::Url;
use reqwest::redirect::Policy;
use std::collections::BTreeMap;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::net::IpAddr;
use std::time::Duration;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// Applies between two chunks of a body, not to the whole body.
const READ_TIMEOUT: Duration = Duration::from_secs(60);
/// Replaces both for a mirror, so that a lookup still has time for the registry.
const MIRROR_TIMEOUT: Duration = Duration::from_secs(if cfg!(test) { 1 } else { 5 });
const DOCKER_HUB: &str = "docker.io";
const DOCKER_HUB_API: &str = "index.docker.io";

/// The settings that a node shares with others. Its own configuration takes precedence. Registries are
/// named as `HOST[:PORT]` in lower case.
#[derive(Clone, Default)]
pub struct SharedAccess {
    /// The user and the password, by registry.
    pub logins: BTreeMap<String, (String, String)>,
    /// PEM certificates, by registry.
    pub cas: BTreeMap<String, Vec<u8>>,
    /// Each registry with the URL of a mirror, in the order in which they are tried.
    pub mirrors: Vec<(String, String)>,
    pub proxy: Option<String>,
    pub no_proxy: Vec<String>,
}

/// The HTTP client settings for one registry.
pub struct Connection<'a> {
    /// Whether to accept any certificate.
    pub is_insecure: bool,
    /// PEM certificates to trust besides the host's.
    pub ca: &'a [u8],
    pub proxy: Option<&'a str>,
    pub no_proxy: &'a [String],
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Patience {
    /// Another source remains, so requests time out soon and are not repeated.
    Short,
    Long,
}

/// A server to request an image from.
#[derive(Clone)]
pub(super) struct Endpoint {
    /// `HOST[:PORT]`, as logins name it.
    name: String,
    /// Set if a URL has named it.
    scheme: Option<String>,
    repository: String,
    subject: Subject,
    pub patience: Patience,
}

impl Endpoint {
    /// Returns a registry itself, for a request that concerns no image.
    pub fn of_registry(registry: &str) -> Self {
        let name = canonical(registry);
        let login_advice = format!("Log in with `bramble registry login {name}`");
        let subject = Subject { reference: String::new(), registry: registry.into(), login_advice };
        Self { name, scheme: None, repository: String::new(), subject, patience: Patience::Long }
    }

    pub fn of_image(image: &ImageReference) -> Self {
        let mut endpoint = Self::of_registry(image.registry());
        let is_official = endpoint.name == DOCKER_HUB && !image.repository().contains('/');
        let prefix = if is_official { "library/" } else { "" };
        endpoint.repository = format!("{prefix}{}", image.repository());
        endpoint.subject.reference = image.to_string();
        endpoint
    }

    /// Returns the same repository at each mirror. A mirror's path is a prefix of its repositories.
    pub fn mirrors(&self, access: &SharedAccess) -> Vec<Self> {
        let urls = access.mirrors.iter().filter(|(registry, _)| *registry == self.name);
        let mirrors = urls.filter_map(|(_, url)| self.at_mirror(url));
        mirrors.map(|mirror| Self { patience: Patience::Short, ..mirror }).collect()
    }

    pub fn at_mirror(&self, text: &str) -> Option<Self> {
        let url = Url::parse(text).ok()?;
        let port = url.port().map(|port| format!(":{port}")).unwrap_or_default();
        let mut mirror = Self::of_registry(&format!("{}{port}", url.host_str()?));
        let repository = format!("{}/{}", url.path().trim_end_matches('/'), self.repository);
        mirror.repository = repository.trim_start_matches('/').into();
        mirror.scheme = Some(url.scheme().into());
        mirror.subject.reference.clone_from(&self.subject.reference);
        Some(mirror)
    }

    pub fn name(&self) -> &str {
        &self.name
    }

    pub fn is_mirror(&self) -> bool {
        self.scheme.is_some()
    }

    fn host(&self) -> &str {
        if self.name == DOCKER_HUB { DOCKER_HUB_API } else { &self.name }
    }

    /// Finds the credentials, and identifies them for the backoff.
    pub async fn credentials(
        &self,
        (config, access): (&RegistryConfig, &SharedAccess),
        login: Option<&Login>,
    ) -> Result<(Credentials, Account), PullError> {
        let (login, path) = (login.cloned(), config.docker_config.clone());
        let hosts = [self.subject.registry.clone(), self.name.clone(), self.host().into()];
        let repository = self.repository.clone();
        let mut found = blocking(move || {
            let hosts = hosts.each_ref().map(String::as_str);
            credentials::find(login.as_ref(), path.as_deref(), &hosts, &repository)
                .map_err(PullError::from)
        })
        .await?;
        if let (RegistryAuth::Anonymous, Some((user, password))) =
            (&found.auth, access.logins.get(&self.name))
        {
            found.auth = RegistryAuth::Basic(user.clone(), password.clone());
        }
        let hash =
            BuildHasherDefault::<DefaultHasher>::default().hash_one((&found.auth, &access.proxy));
        Ok((found, (format!("{}/{}", self.host(), self.repository), hash)))
    }

    pub async fn connect(
        &self,
        (config, access): (&RegistryConfig, &SharedAccess),
        credentials: Credentials,
    ) -> Result<Client, PullError> {
        let host = self.host();
        let is_insecure = is_insecure(config, host) || is_insecure(config, &self.subject.registry);
        let connection = Connection {
            is_insecure,
            ca: access.cas.get(&self.name).map_or(&[], Vec::as_slice),
            proxy: access.proxy.as_deref(),
            no_proxy: &access.no_proxy,
        };
        let (connect_timeout, read_timeout) = match self.patience {
            Patience::Short => (MIRROR_TIMEOUT, MIRROR_TIMEOUT),
            Patience::Long => (CONNECT_TIMEOUT, READ_TIMEOUT),
        };
        let http = (config.http_client)(&connection)
            .connect_timeout(connect_timeout)
            .read_timeout(read_timeout)
            .redirect(Policy::none())
            .build()
            .map_err(PullError::Client)?;
        let scheme = match &self.scheme {
            Some(scheme) => scheme,

            // As in Docker, an insecure registry is tried with HTTPS first.
            None if is_insecure
                && http.get(format!("https://{host}/v2/")).send().await.is_err() =>
            {
                "http"
            }
            None => "https",
        };
        let api = Url::parse(&format!("{scheme}://{host}/v2/"))
            .map_err(|_| PullError::Address(host.into()))?;
        let mut subject = self.subject.clone();
        if let Some(config) = &credentials.source {
            subject.login_advice = format!("The credentials came from {config}");
        }
        if let Some(config) = &credentials.skipped {
            subject.login_advice += &format!(
                ". The entry in {config} was skipped, because its password is in a credential store"
            );
        }
        Ok(Client::new(http, (api, self.repository.clone()), subject, credentials))
    }
}

fn canonical(registry: &str) -> String {
    match registry.to_ascii_lowercase().as_str() {
        DOCKER_HUB_API | "registry-1.docker.io" => DOCKER_HUB.into(),
        other => other.into(),
    }
}

/// Whether the registry is configured as insecure or is on loopback, where traffic cannot be
/// intercepted.
pub(super) fn is_insecure(config: &RegistryConfig, registry: &str) -> bool {
    let host = host_of(registry);
    let mut insecure = config.insecure_registries.iter();
    is_loopback(registry) || insecure.any(|insecure| insecure == registry || insecure == host)
}

fn host_of(registry: &str) -> &str {
    match registry.strip_prefix('[') {
        Some(rest) => rest.split(']').next().unwrap_or(rest),
        None => registry.split(':').next().unwrap_or(registry),
    }
}

fn is_loopback(registry: &str) -> bool {
    let host = host_of(registry);
    host == "localhost" || host.parse::<IpAddr>().is_ok_and(|address| address.is_loopback())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn aliases_of_docker_hub_and_mirrors_name_the_same_repository() {
        let mirrors = vec![
            ("docker.io".into(), "https://harbor.test:8443/hub/".into()),
            ("ghcr.io".into(), "http://other.test".into()),
        ];
        let access = SharedAccess { mirrors, ..<_>::default() };
        for image in ["nginx", "index.docker.io/nginx", "registry-1.docker.io/library/nginx"] {
            let origin = Endpoint::of_image(&image.parse().unwrap());
            assert_eq!((origin.host(), &*origin.repository), (DOCKER_HUB_API, "library/nginx"));
            let [mirror] = &origin.mirrors(&access)[..] else { panic!("{image}") };
            assert_eq!(
                (mirror.host(), &*mirror.repository),
                ("harbor.test:8443", "hub/library/nginx")
            );
        }
    }
}

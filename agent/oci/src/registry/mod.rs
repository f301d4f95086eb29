//! Pulls an image from a registry into the store (OCI distribution-spec, "Pull").
//!
//! Selects the protocol and credentials, resolves the reference to a manifest, and fetches layers
//! concurrently. The store verifies every blob, regardless of what the HTTP client reports. An
//! image is indexed only when it is complete.

mod client;
mod error;
mod history;
mod pull;
mod transfer;

pub use error::PullError;

use super::credentials::{self, Login};
use super::digest::Digest;
use super::model::RunConfig;
use super::platform::Platform;
use super::reference::ImageReference;
use super::store::{AsyncSession, Image, Store, blocking};
use client::Client;
use history::{History, Purpose};
use parking_lot::Mutex;
use pull::Pull;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use transfer::head_digest;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// Applies between two chunks of a body, not to the whole body.
const READ_TIMEOUT: Duration = Duration::from_secs(60);

/// Returns an HTTP client builder with the node's resolver and trust store. With `insecure`, it
/// accepts any certificate.
pub type HttpClientFactory = fn(insecure: bool) -> reqwest::ClientBuilder;

/// How to connect to registries.
#[derive(Clone, Debug)]
pub struct RegistryConfig {
    /// Registries, in addition to loopback, that use plain HTTP or unverified certificates:
    /// `host:port`, or `host` for all ports. Only content addressed by digest is verified for them.
    pub insecure_registries: Vec<String>,
    /// Path of a Docker config, as written by `docker login`. `None` means anonymous access.
    pub docker_config: Option<PathBuf>,
    pub http_client: HttpClientFactory,
}

/// Pulls images.
pub struct Registry {
    config: RegistryConfig,
    history: Arc<Mutex<History>>,
}

/// Callback that receives one user-facing line per step.
type Progress<'a> = &'a (dyn Fn(String) + Send + Sync);

impl Registry {
    /// Returns the registries for which this node has credentials. Blocks.
    pub fn logins(&self) -> Vec<String> {
        self.config.docker_config.as_deref().map(credentials::registries).unwrap_or_default()
    }

    pub fn new(config: RegistryConfig) -> Registry {
        Registry { config, history: Arc::default() }
    }

    /// Pulls an image. If the store already has the reference, first checks whether its digest has
    /// changed.
    ///
    /// `login` takes precedence over the node's credentials. Calls `progress` with one line per
    /// step. A pull that fails or is dropped leaves its downloads to the next one.
    ///
    /// # Errors
    /// [`PullError::NotFound`] if the registry does not have the image.
    pub async fn pull(
        &self,
        store: &Arc<Store>,
        reference: &ImageReference,
        login: Option<&Login>,
        progress: Progress<'_>,
    ) -> Result<Image, PullError> {
        let pull = self.begin(store, reference, login, Purpose::Pull).await?;
        let result = pull.run(progress).await;
        let finished = result.is_ok().then(|| self.history.lock().finish(&reference.to_string()));
        if let Some(session) = finished.flatten() {
            session.close().await?;
        }
        pull.end(result).await
    }

    /// Removes what abandoned pulls have left. With `needs_space`, that includes the layers of recent ones. Blocks.
    pub fn collect_garbage(&self, store: &Store, needs_space: bool) {
        let sessions = self.history.lock().expire(needs_space);
        // This deletes files, so the history must be unlocked.
        drop(sessions);
        if let Err(error) = store.sweep_partials() {
            tracing::warn!(%error, "failed to remove partial downloads");
        }
    }

    /// Returns the digest that a reference has at its registry, if the registry reports it.
    ///
    /// # Errors
    /// The registry is unreachable, or the credentials cannot be read.
    pub async fn digest(
        &self,
        store: &Arc<Store>,
        reference: &ImageReference,
        login: Option<&Login>,
    ) -> Result<Option<Digest>, PullError> {
        let pull = self.begin(store, reference, login, Purpose::Lookup).await?;
        let digest = head_digest(&pull, &pull.version()).await;
        pull.end(digest).await
    }

    /// Returns the digest, platform and configuration of an image at its registry, without its layers.
    ///
    /// # Errors
    /// As [`Registry::pull`].
    pub async fn inspect(
        &self,
        store: &Arc<Store>,
        reference: &ImageReference,
        login: Option<&Login>,
    ) -> Result<(Digest, Platform, RunConfig), PullError> {
        let pull = self.begin(store, reference, login, Purpose::Lookup).await?;
        let read = async {
            let resolved = pull.resolve(&Platform::host(), None).await?;
            let (config, _) = pull.config(&resolved.manifest.config).await?;
            let digest = resolved.index_digest.unwrap_or(resolved.digest);
            Ok((digest, config.platform(&Platform::host()), config.config))
        };
        let inspected = read.await;
        pull.end(inspected).await
    }

    async fn begin(
        &self,
        store: &Arc<Store>,
        reference: &ImageReference,
        login: Option<&Login>,
        purpose: Purpose,
    ) -> Result<Pull, PullError> {
        let (login, path) = (login.cloned(), self.config.docker_config.clone());
        let name = reference.registry().to_owned();
        let host = if name == "docker.io" { "index.docker.io".to_owned() } else { name.clone() };
        let hosts = [name, host.clone()];
        let credentials = blocking(move || {
            credentials::find(login.as_ref(), path.as_deref(), &[&hosts[0], &hosts[1]])
                .map_err(PullError::from)
        })
        .await?;
        let login_hash = BuildHasherDefault::<DefaultHasher>::default().hash_one(&credentials);
        let account = (format!("{host}/{}", reference.repository()), login_hash);
        self.history.lock().check(&account, purpose)?;
        let insecure = self.is_insecure(&host);
        let http = (self.config.http_client)(insecure)
            .connect_timeout(CONNECT_TIMEOUT)
            .read_timeout(READ_TIMEOUT)
            .build()
            .map_err(PullError::Client)?;
        // As in Docker, an insecure registry is tried with HTTPS first.
        let use_http = insecure
            && (is_loopback(&host)
                || http.get(format!("https://{host}/v2/")).send().await.is_err());
        let origin = format!("{}://{host}", if use_http { "http" } else { "https" });
        let client = Client::new(http, origin, reference, credentials);
        let session = AsyncSession::begin::<PullError>(store).await?;
        Ok(Pull {
            client,
            session,
            name: reference.clone(),
            account,
            history: self.history.clone(),
        })
    }

    /// Whether the registry is configured as insecure or is on loopback, where traffic cannot be
    /// intercepted.
    fn is_insecure(&self, registry: &str) -> bool {
        let host = host_of(registry);
        let mut insecure = self.config.insecure_registries.iter();
        is_loopback(registry) || insecure.any(|insecure| insecure == registry || insecure == host)
    }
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
mod tests;

//! Pulls an image from a registry into the store (OCI distribution-spec, "Pull").
//!
//! Selects the protocol and credentials, resolves the reference to a manifest, and fetches layers
//! concurrently. The store verifies every blob, regardless of what the HTTP client reports. An
//! image is indexed only when it is complete.

mod client;
mod connect;
mod download_progress;
mod error;
mod history;
mod pull;
mod sources;
mod transfer;

pub use connect::{Connection, SharedAccess};
pub use error::PullError;

use super::credentials::{self, Login};
use super::digest::Digest;
use super::model::RunConfig;
use super::platform::Platform;
use super::reference::ImageReference;
use super::store::{AsyncSession, Image, Store};
use connect::Endpoint;
use history::{History, Purpose};
use parking_lot::Mutex;
use pull::Pull;
use sources::Sources;
use std::path::PathBuf;
use std::sync::Arc;

use transfer::head_digest;

/// Returns an HTTP client builder with the node's resolver and trust store.
pub type HttpClientFactory = fn(&Connection<'_>) -> reqwest::ClientBuilder;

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
    shared: Mutex<Arc<SharedAccess>>,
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
        Registry { config, shared: Mutex::default(), history: Arc::default() }
    }

    /// Replaces the shared settings for later pulls.
    pub fn share(&self, access: SharedAccess) {
        *self.shared.lock() = Arc::new(access);
    }

    /// Tests shared settings against a registry or, given its URL, a mirror. The node's own credentials are not used.
    ///
    /// # Errors
    /// The server is unreachable or untrusted, or refuses the login. See [`PullError::without_image`].
    pub async fn check(&self, access: &SharedAccess, server: &str) -> Result<(), PullError> {
        let registry = Endpoint::of_registry(server);
        let mirror = server.contains("://").then(|| registry.at_mirror(server)).flatten();
        let endpoint = mirror.unwrap_or(registry);
        let config = RegistryConfig { docker_config: None, ..self.config.clone() };
        let (credentials, _) = endpoint.credentials((&config, access), None).await?;
        endpoint.connect((&config, access), credentials).await?.check().await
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
        let mut sources = self.sources(reference, Purpose::Pull);
        loop {
            let error =
                match self.pull_from(sources.current(), store, reference, login, progress).await {
                    Ok(image) => return Ok(image),
                    Err(error) => error,
                };
            if sources.current().is_mirror() {
                progress(format!(
                    "warning: the mirror {} failed: {error}",
                    sources.current().name()
                ));
            }
            sources.advance(error)?;
        }
    }

    async fn pull_from(
        &self,
        endpoint: &Endpoint,
        store: &Arc<Store>,
        reference: &ImageReference,
        login: Option<&Login>,
        progress: Progress<'_>,
    ) -> Result<Image, PullError> {
        let pull = self.begin(endpoint, store, reference, login, Purpose::Pull).await?;
        let result = Box::pin(pull.run(progress)).await;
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
        let mut sources = self.sources(reference, Purpose::Lookup);
        loop {
            let source = sources.current();
            let error = match self.digest_at(source, store, reference, login).await {
                Ok(None) if source.is_mirror() => PullError::NotFound {
                    reference: reference.to_string(),
                    registry: source.name().into(),
                    status: 404,
                },
                Ok(digest) => return Ok(digest),
                Err(error) => error,
            };
            sources.advance(error)?;
        }
    }

    async fn digest_at(
        &self,
        endpoint: &Endpoint,
        store: &Arc<Store>,
        reference: &ImageReference,
        login: Option<&Login>,
    ) -> Result<Option<Digest>, PullError> {
        let pull = self.begin(endpoint, store, reference, login, Purpose::Lookup).await?;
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
        let mut sources = self.sources(reference, Purpose::Lookup);
        loop {
            match self.inspect_at(sources.current(), store, reference, login).await {
                Ok(inspected) => return Ok(inspected),
                Err(error) => sources.advance(error)?,
            }
        }
    }

    async fn inspect_at(
        &self,
        endpoint: &Endpoint,
        store: &Arc<Store>,
        reference: &ImageReference,
        login: Option<&Login>,
    ) -> Result<(Digest, Platform, RunConfig), PullError> {
        let pull = self.begin(endpoint, store, reference, login, Purpose::Lookup).await?;
        let read = async {
            let resolved = pull.resolve(&Platform::host(), None).await?;
            let (config, _) = pull.config(&resolved.manifest.config).await?;
            let digest = resolved.index_digest.unwrap_or(resolved.digest);
            Ok((digest, config.platform(&Platform::host()), config.config))
        };
        let inspected = read.await;
        pull.end(inspected).await
    }

    fn sources(&self, reference: &ImageReference, purpose: Purpose) -> Sources<'_> {
        let registry = Endpoint::of_image(reference);
        let mirrors = registry.mirrors(&self.shared.lock());
        Sources::new(registry, mirrors, purpose, &self.history)
    }

    async fn begin(
        &self,
        endpoint: &Endpoint,
        store: &Arc<Store>,
        reference: &ImageReference,
        login: Option<&Login>,
        purpose: Purpose,
    ) -> Result<Pull, PullError> {
        let access = self.shared.lock().clone();
        let (credentials, account) = endpoint.credentials((&self.config, &access), login).await?;
        self.history.lock().check(&account, purpose)?;
        let client = endpoint.connect((&self.config, &access), credentials).await?;
        let session = AsyncSession::begin::<PullError>(store).await?;
        Ok(Pull {
            downloaded: <_>::default(),
            client,
            session,
            name: reference.clone(),
            account,
            purpose,
            patience: endpoint.patience,
            history: self.history.clone(),
        })
    }
}

#[cfg(test)]
mod fake;
#[cfg(test)]
mod fault_tests;
#[cfg(test)]
mod tests;

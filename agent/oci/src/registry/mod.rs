//! Pulls an image from a registry into the store (OCI distribution-spec, "Pull").
//!
//! Selects the protocol and credentials, resolves the reference to a manifest, and fetches layers
//! concurrently. The store verifies every blob, regardless of what the HTTP client reports. An
//! image is indexed only when it is complete.

mod client;
mod error;
mod transfer;

pub use error::PullError;

use super::archive::now_unix_s;
use super::credentials::{self, Login};
use super::digest::Digest;
use super::model::{
    self, ConfigFile, DOCUMENT_BYTES_MAX, Descriptor, Document, DocumentError, INDEX_DEPTH_MAX,
    Manifest, RunConfig,
};
use super::platform::Platform;
use super::reference::ImageReference;
use super::store::{
    AsyncSession, Image, Layer, Session, Staged, Store, StoreError, blocking, failed,
};
use client::Client;
use futures_util::stream::{StreamExt, TryStreamExt};
use parking_lot::Mutex;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};
use transfer::{fetch_blob, fetch_document, head_digest};

/// Maximum layers of one image that are fetched or unpacked concurrently.
const CONCURRENT_LAYERS: usize = 3;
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
    /// Sessions of pulls that failed with a transient error, retained so that the next pull can
    /// reuse their layers.
    unfinished: Mutex<Vec<(Instant, AsyncSession)>>,
}

/// How long the layers of an interrupted pull are retained.
const UNFINISHED_RETENTION: Duration = Duration::from_secs(10 * 60);

/// Callback that receives one user-facing line per step.
type Progress<'a> = &'a (dyn Fn(String) + Send + Sync);

impl Registry {
    pub fn new(config: RegistryConfig) -> Registry {
        Registry { config, unfinished: Mutex::default() }
    }

    /// Pulls an image. If the store already has the reference, first checks whether its digest has
    /// changed.
    ///
    /// `login` takes precedence over the node's credentials. Calls `progress` with one line per
    /// step. Dropping the future discards everything that the pull fetched.
    ///
    /// # Errors
    /// [`PullError::NotFound`] if the registry does not have the image. The store is left
    /// unchanged.
    pub async fn pull(
        &self,
        store: &Arc<Store>,
        reference: &ImageReference,
        login: Option<&Login>,
        progress: Progress<'_>,
    ) -> Result<Image, PullError> {
        let pull = self.begin(store, reference, login).await?;
        let result = pull.run(progress).await;
        // After one layer fails, others may still be writing. Wait so that their files are cleaned
        // up too.
        pull.session.idle().await;
        let interrupted = result.as_ref().is_err_and(PullError::is_transient);
        let expired: Vec<AsyncSession> = {
            let mut unfinished = self.unfinished.lock();
            let is_expired =
                |(since, _): &mut (Instant, AsyncSession)| since.elapsed() >= UNFINISHED_RETENTION;
            let mut expired: Vec<AsyncSession> =
                unfinished.extract_if(.., is_expired).map(|(_, session)| session).collect();
            if interrupted {
                unfinished.push((Instant::now(), pull.session))
            } else {
                expired.push(pull.session)
            }
            expired
        };
        for session in expired {
            session.close().await?;
        }
        result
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
        let pull = self.begin(store, reference, login).await?;
        let digest = head_digest(&pull, &pull.version()).await;
        pull.session.close().await?;
        digest
    }

    /// Returns the digest and the configuration of an image at its registry, without its layers.
    ///
    /// # Errors
    /// As [`Registry::pull`].
    pub async fn inspect(
        &self,
        store: &Arc<Store>,
        reference: &ImageReference,
        login: Option<&Login>,
    ) -> Result<(Digest, RunConfig), PullError> {
        let pull = self.begin(store, reference, login).await?;
        let read = async {
            let resolved = pull.resolve(&Platform::host()).await?;
            let staged = pull.blob(&resolved.manifest.config, "configuration").await?;
            Ok((
                resolved.index_digest.unwrap_or(resolved.digest),
                pull.read_config(&staged).await?.config,
            ))
        };
        let inspected = read.await;
        pull.session.close().await?;
        inspected
    }

    async fn begin(
        &self,
        store: &Arc<Store>,
        reference: &ImageReference,
        login: Option<&Login>,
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
        Ok(Pull { client, session, name: reference.clone() })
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

/// A pull in progress.
struct Pull {
    client: Client,
    session: AsyncSession,
    name: ImageReference,
}

/// The manifest that a reference resolved to.
struct Resolved {
    manifest: Manifest,
    digest: Digest,
    index_digest: Option<Digest>,
    /// The manifest and the indexes through which it was resolved.
    documents: Vec<Vec<u8>>,
}

impl Pull {
    async fn run(&self, progress: Progress<'_>) -> Result<Image, PullError> {
        let reference = self.name.to_string();
        if let Some(image) = self.unchanged().await? {
            progress(format!("{reference} is up to date"));
            return Ok(image);
        }
        let host = Platform::host();
        let resolved = self.resolve(&host).await?;
        let config_staged = self.blob(&resolved.manifest.config, "configuration").await?;
        let config = self.read_config(&config_staged).await?;
        config
            .check_layers(resolved.manifest.layers.len())
            .map_err(|source| PullError::Document { reference: reference.clone(), source })?;
        let platform = config.platform(&host);
        if host.rank(&platform).is_none() {
            progress(format!("warning: {reference} is for {platform}, but this node is {host}"));
        }
        let count = resolved.manifest.layers.len();
        let pairs = config.rootfs.diff_ids.iter().zip(&resolved.manifest.layers).enumerate();
        // Collect the futures first. A closure inside the stream triggers a higher-ranked lifetime
        // error in callers that need this future to be `Send`, which includes every async task in
        // the agent.
        let layers: Vec<_> = pairs
            .map(|(number, (diff_id, descriptor))| {
                let step = format!("{reference}: layer {} of {count}", number + 1);
                self.layer(diff_id, descriptor, step, progress)
            })
            .collect();
        let layers: Vec<Layer> =
            futures_util::stream::iter(layers).buffered(CONCURRENT_LAYERS).try_collect().await?;
        let image = Image {
            reference,
            digest: resolved.digest,
            index_digest: resolved.index_digest,
            config_digest: config_staged.digest.clone(),
            platform: platform.to_string(),
            size_bytes: layers.iter().map(|layer| layer.unpacked_bytes).sum(),
            layers,
            config: config.config,
            created_unix_s: now_unix_s(),
            pulled: true,
        };
        self.commit(image, resolved.documents, config_staged).await
    }

    /// The tag or digest to request.
    fn version(&self) -> String {
        match self.name.digest() {
            Some(digest) => digest.to_string(),
            None => self.name.tag().unwrap_or("latest").to_owned(),
        }
    }

    /// Returns the cached image if the reference still resolves to the same digest at the registry.
    async fn unchanged(&self) -> Result<Option<Image>, PullError> {
        let name = self.name.clone();
        let cached = self.work(move |session| Ok(session.store().find(&name))).await?;
        let Some(image) = cached else { return Ok(None) };
        let Some(digest) = head_digest(self, &self.version()).await? else { return Ok(None) };
        Ok((image.digest == digest || image.index_digest == Some(digest)).then_some(image))
    }

    /// Runs `work` with the session on a blocking thread.
    async fn work<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Session) -> Result<T, PullError> + Send + 'static,
    ) -> Result<T, PullError> {
        self.session.run_blocking(work).await
    }

    /// Follows indexes to the manifest for the host platform.
    async fn resolve(&self, host: &Platform) -> Result<Resolved, PullError> {
        let in_document = |source| PullError::Document { reference: self.name.to_string(), source };
        let mut version = self.version();
        let mut expected_descriptor: Option<Descriptor> = None;
        let mut documents = Vec::new();
        let mut index_digest = None;
        for _ in 0..=INDEX_DEPTH_MAX {
            let bytes = fetch_document(self, &version).await?;
            let digest = Digest::of(&bytes);
            let expected = expected_descriptor.as_ref().map(|d| &d.digest).or(self.name.digest());
            if let Some(expected) = expected
                && *expected != digest
            {
                let description = format!("manifest of {}", self.name);
                let (expected, actual) = (expected.clone(), digest);
                return Err(
                    StoreError::DigestMismatch { what: description, expected, actual }.into()
                );
            }
            let document = Document::parse(&bytes, "manifest").map_err(in_document)?;
            documents.push(bytes);
            match document {
                Document::Manifest(manifest) => {
                    return Ok(Resolved { manifest, digest, index_digest, documents });
                }
                Document::Index(entries) => {
                    let selected = model::choose(&entries, host).map_err(in_document)?.clone();
                    index_digest.get_or_insert(digest);
                    version = selected.digest.to_string();
                    expected_descriptor = Some(selected);
                }
            }
        }
        Err(in_document(DocumentError::TooDeep))
    }

    async fn blob(&self, descriptor: &Descriptor, description: &str) -> Result<Staged, PullError> {
        fetch_blob(
            self,
            descriptor,
            &format!("{description} {} of {}", descriptor.digest, self.name),
        )
        .await
    }

    async fn read_config(&self, staged: &Staged) -> Result<ConfigFile, PullError> {
        let reference = self.name.to_string();
        if staged.size > DOCUMENT_BYTES_MAX {
            return Err(PullError::TooLarge { what: "the configuration", reference });
        }
        let path = staged.path.clone();
        let bytes = blocking(move || {
            std::fs::read(&path).map_err(failed("failed to read", &path)).map_err(PullError::from)
        })
        .await?;
        ConfigFile::parse(&bytes).map_err(|source| PullError::Document { reference, source })
    }

    async fn layer(
        &self,
        diff_id: &Digest,
        descriptor: &Descriptor,
        step: String,
        progress: Progress<'_>,
    ) -> Result<Layer, PullError> {
        let (layer_id, blob) = (diff_id.clone(), descriptor.digest.clone());
        let stored_blob =
            self.work(move |session| Ok(session.claim_layer(&layer_id, &blob))).await?;
        let guard = self.session.session().store().layer_lock(diff_id).lock_owned().await;
        let layer = |unpacked_bytes| Layer {
            diff_id: diff_id.clone(),
            blob: descriptor.digest.clone(),
            unpacked_bytes,
        };
        let layer_id = diff_id.clone();
        if let Some(bytes) =
            self.work(move |session| Ok(session.existing_layer_size(&layer_id))).await?
        {
            progress(format!("{step} already exists"));
            return Ok(layer(bytes));
        }
        let staged = if let Some(path) = stored_blob {
            Staged { path, digest: descriptor.digest.clone(), size: descriptor.size }
        } else {
            progress(format!("{step}: pulling {:.1} MB", descriptor.size as f64 / 1e6));
            self.blob(descriptor, "layer").await?
        };
        progress(format!("{step}: unpacking"));
        let layer_id = diff_id.clone();
        let work = move |session: &Session| {
            // The closure holds the lock, so that unpacking can finish even if the pull is dropped.
            let _held = guard;
            let unpacked = session.unpack(&staged.path, &layer_id)?;
            session.publish_blob(&staged)?;
            Ok(unpacked)
        };
        let unpacked = self.work(work).await?;
        for note in unpacked.notes() {
            progress(format!("{step}: {note}"));
        }
        Ok(layer(unpacked.bytes))
    }

    async fn commit(
        &self,
        image: Image,
        documents: Vec<Vec<u8>>,
        config: Staged,
    ) -> Result<Image, PullError> {
        let work = move |session: &Session| {
            for bytes in &documents {
                session.publish_blob(&session.stage_bytes(bytes)?)?;
            }
            session.publish_blob(&config)?;
            session.commit(std::slice::from_ref(&image))?;
            Ok(image)
        };
        self.work(work).await
    }
}

#[cfg(test)]
mod tests;

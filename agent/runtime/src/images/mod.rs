//! The node's image store: finds or fetches the files for a task's image reference.
//!
//! Chooses between the local store, another node and a registry, and fetches each reference once no
//! matter how many tasks wait for it. `bramble-oci` unpacks, verifies and stores images; blocking
//! work runs on blocking threads. Never starts a container.

mod claim;
mod exchange;
mod feed;
mod fetch;
mod gc;
mod identity;
mod origin;
mod peer_fetcher;
mod pulls;
mod registry_access;
mod source;
mod spare;
mod uploads;

pub use bramble_oci::{Login, Naming, RunConfig};
pub use exchange::{Exchange, HolderQuery, Holders, QuerySession};
pub use gc::InUse;
pub use uploads::upload_scope;

use crate::clock_sync::wait_for_clock;
use bramble_core::model::NodeId;
use bramble_net::{Links, certificate_valid_from};
use bramble_oci::{
    ArchiveError, Digest, DigestError, DirectoryOwner, Image, ImageReference, ImportError,
    PullError, ReferenceError, Registry, RegistryConfig, Store, StoreError, load_archive,
};
use bramble_protocol::message::{HELD_IMAGES_MAX, HeldImage, ImageSummary};
use bramble_protocol::peer::PeerImage;
use bramble_storage::{BackupCopy, Timer};
use parking_lot::{Mutex, MutexGuard};
use peer_fetcher::{FetchAttempts, PeerFetcher};
use pulls::Pulls;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};
use tokio::io::AsyncRead;

const INDEX_FILE: &str = "images.json";

/// Interval between progress messages during a pull. The message assumes one minute.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(60);

/// How long layers returned to a caller stay pinned, even if no container uses them yet.
const PIN_DURATION: Timer = Timer::new("image-pin", Duration::from_secs(10 * 60));

/// Registry settings.
#[derive(Clone, Debug, Default)]
pub struct ImagesConfig {
    /// Registries accessed over plain HTTP (`host:port` or `host`), in addition to those on this
    /// node.
    pub insecure_registries: Vec<String>,
    /// Credentials in `docker login` format. `None` means anonymous access.
    pub docker_config: Option<PathBuf>,
}

#[derive(Debug, thiserror::Error)]
pub enum ImageError {
    #[error(transparent)]
    Reference(#[from] ReferenceError),
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Pull(#[from] PullError),
    #[error(transparent)]
    Archive(#[from] ArchiveError),
    #[error(transparent)]
    Digest(#[from] DigestError),
    #[error(transparent)]
    Import(#[from] ImportError),
    #[error("{}; {others} ({})", registry.reason(), registry.advice())]
    Unavailable { registry: Box<ImageError>, others: String },
    #[error(
        "an administrator must load {reference} with `bramble image load`: the task gets the cluster's own secrets, and \
         this node's copy is neither from its registry nor the one loaded last ({cause})"
    )]
    UnknownOrigin { reference: String, cause: String },
    #[error("the copy would leave the disk nearly full")]
    NoRoomForSpare,
    #[error("the image is for {0}")]
    OtherPlatform(String),
    /// The error from another task's pull that this task was waiting on.
    #[error(transparent)]
    Shared(Arc<ImageError>),
    #[error("the image operation was cancelled because bramble is shutting down")]
    Stopped,
}

impl ImageError {
    /// Formats the error and all its causes on one line, for a status or a response.
    pub fn reason(&self) -> String {
        bramble_core::error_chain::chain(self)
    }

    /// Like [`ImageError::reason`], and names the image if the error does not.
    pub fn reason_for(&self, reference: &str) -> String {
        match self.reason() {
            reason if reason.contains(reference) => reason,
            reason => format!("image {reference}: {reason}"),
        }
    }

    fn advice(&self) -> &'static str {
        match self {
            Self::Pull(PullError::NotFound { reference, .. }) if reference.contains('@') => {
                "if the registry has dropped this version, `bramble app update` changes to the one that its tag has now"
            }
            _ => "use `bramble image load` to load an image without a registry",
        }
    }

    /// If the pull failed because this node's clock is behind, returns the time at which the
    /// registry's certificate becomes valid.
    fn certificate_valid_from(&self) -> Option<u64> {
        match self {
            ImageError::Pull(error) => certificate_valid_from(error),
            ImageError::Unavailable { registry, .. } => registry.certificate_valid_from(),
            ImageError::Shared(error) => error.certificate_valid_from(),
            _ => None,
        }
    }
}

/// An image whose layers are unpacked on this node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ImageOnDisk {
    /// Read-only layer directories without duplicates, topmost first, as overlayfs' `lowerdir`
    /// expects.
    pub layers: Vec<PathBuf>,
    /// Entrypoint, command, environment, user, working directory, stop signal.
    pub config: RunConfig,
    /// `sha256:...` digests of the manifest (or of the config, for `docker save` archives) and of
    /// the index that lists the manifest.
    pub digests: Vec<String>,
    /// `None` for an image from a `docker save` archive.
    pub registry_digest: Option<String>,
    /// Whether it came from a registry, directly or through another node.
    pub is_pulled: bool,
    pub platform: String,
    /// Directory owners and modes, which the overlaid layers do not preserve by themselves.
    pub owners: Vec<DirectoryOwner>,
}

/// The node's image store. There is one per data directory.
pub struct Images {
    store: Arc<Store>,
    index_copy: Arc<Mutex<BackupCopy>>,
    registry: Registry,
    pulls: Pulls,
    exchange: Arc<Exchange>,
    /// Layers returned to callers recently, whose containers may not exist yet.
    pinned: Mutex<Vec<(Instant, Vec<PathBuf>)>>,
    /// Unset on a node that has no links to other nodes.
    peers: OnceLock<PeerFetcher>,
    collector: gc::Collector,
    uploads: uploads::Running,
}

/// Callback that receives one progress line per step.
pub type Progress<'a> = &'a (dyn Fn(String) + Send + Sync);

impl Images {
    pub fn registry_logins(&self) -> Vec<String> {
        self.registry.logins()
    }

    /// Opens or creates the image store and cleans up after any crash. Blocks briefly.
    ///
    /// # Errors
    /// Another process has the store open, or it is not writable.
    pub fn open(dir: &Path, config: ImagesConfig) -> Result<Images, ImageError> {
        let index_copy = BackupCopy::of(dir.join(INDEX_FILE));
        index_copy.repair();
        let store = Store::open(dir)?;
        index_copy.save();
        let index_copy = Arc::new(Mutex::new(index_copy));
        let registry = Registry::new(RegistryConfig {
            insecure_registries: config.insecure_registries,
            docker_config: config.docker_config,
            http_client: registry_access::http_client,
        });
        let exchange = Arc::new(Exchange::default());
        exchange.set_held(held(&store));
        let (pulls, peers, collector) = Default::default();
        Ok(Images {
            store,
            index_copy,
            registry,
            pulls,
            exchange,
            pinned: Mutex::default(),
            peers,
            collector,
            uploads: <_>::default(),
        })
    }

    /// Enables fetching missing images from other nodes.
    pub fn enable_peer_fetch(&self, links: Arc<Links>, local_id: NodeId) {
        // A second call is a no-op, since a node has only one endpoint.
        let _ = self.peers.set(PeerFetcher::new(links, local_id, Arc::clone(&self.exchange)));
    }

    /// Returns the image information that is exchanged with the leader.
    pub fn exchange(&self) -> &Arc<Exchange> {
        &self.exchange
    }

    /// Makes an image available on this node, trying the local store, then other nodes, then the
    /// registry.
    ///
    /// `login` takes precedence over the node's credentials; an image already in the cluster needs
    /// neither. With `force_pull` the registry is tried first. If that fails, a local or peer copy
    /// is used with a warning (unlike Docker, which fails), because an app with a loaded image must
    /// be able to start offline. If the future is dropped, its downloads are
    /// retained. Waits while the clock is too far behind for the registry's certificate.
    ///
    /// # Errors
    /// [`ImageError::Pull`] distinguishes a missing image from a failed pull.
    /// [`ImageError::Unavailable`] also includes the responses from other nodes.
    pub async fn ensure(
        &self,
        reference: &str,
        digests: &[String],
        force_pull: bool,
        login: Option<&Login>,
        progress: Progress<'_>,
    ) -> Result<ImageOnDisk, ImageError> {
        loop {
            let result = self.try_ensure(reference, digests, force_pull, login, progress).await;
            match result.as_ref().err().and_then(ImageError::certificate_valid_from) {
                Some(valid_from) => wait_for_clock(valid_from, reference, progress).await,
                None => return result,
            }
        }
    }

    async fn try_ensure(
        &self,
        reference: &str,
        digests: &[String],
        force_pull: bool,
        login: Option<&Login>,
        progress: Progress<'_>,
    ) -> Result<ImageOnDisk, ImageError> {
        let reference: ImageReference = reference.parse()?;
        // An assignment outlives the name of its image.
        if !force_pull && let Some(image) = self.replaced(&reference, digests).await? {
            return Ok(image);
        }
        if !force_pull && let Some(image) = self.local(&reference).await? {
            if matches_digests(&image, digests)
                || self.refresh_from_peers(&reference, digests, progress).await?
            {
                return self.local(&reference).await.map(|now| now.unwrap_or(image));
            }
            progress(format!(
                "warning: a newer image was loaded as {reference}, but no node can provide \
                 it; using the local image"
            ));
            return Ok(image);
        }
        let pull = || async {
            let fetch = || Box::pin(self.fetch(&reference, force_pull, login, progress));
            let removed_before = self.collector.removed();
            let mut result = fetch().await;
            if result.as_ref().is_err_and(ImageError::is_out_of_space) {
                self.collect(&|| true).await;
                // The periodic collection may have freed the space during the pull.
                if self.collector.removed() > removed_before {
                    progress(format!("{reference}: retrying after removing unused images"));
                    result = fetch().await;
                }
            }
            self.publish_held().await;
            result
        };
        // Pulls with different credentials must not share a result.
        let pull_key = login.map(|login| format!("{reference} as {}", login.name));
        let pull_key = pull_key.unwrap_or_else(|| reference.to_string());
        let pulled = tokio::select! {
            pulled = with_heartbeat(self.pulls.once(&pull_key, progress, pull), &reference, progress) => pulled,
            // Stop waiting for the registry if the image arrives by another route.
            () = self.wait_until_local(&reference), if !force_pull => Ok(()),
        };
        match (pulled, self.local(&reference).await?) {
            (Ok(()), Some(image)) => Ok(image),
            (Err(error), Some(image)) => {
                let reason = error.reason();
                tracing::warn!(image = %reference, %reason, "pull failed, using the local image");
                progress(format!("warning: {reason}; using the local image"));
                Ok(image)
            }
            (Err(error), None) => Err(error),
            // The image was removed in the meantime.
            (Ok(()), None) => {
                let (registry, reference) = (reference.registry().into(), reference.to_string());
                Err(PullError::NotFound { reference, registry, status: 404 }.into())
            }
        }
    }

    /// Resolves once an image is available locally, for example after a load.
    async fn wait_until_local(&self, reference: &ImageReference) {
        let mut held = self.exchange.held();
        while !matches!(self.local(reference).await, Ok(Some(_))) {
            if held.changed().await.is_err() {
                return std::future::pending().await;
            }
        }
    }

    /// Replaces an outdated local image with the version that the cluster expects, which was loaded
    /// while this node was offline. Returns whether any node had it.
    async fn refresh_from_peers(
        &self,
        reference: &ImageReference,
        digests: &[String],
        progress: Progress<'_>,
    ) -> Result<bool, ImageError> {
        let Some(peers) = self.peers.get() else { return Ok(false) };
        let mut attempts = FetchAttempts::default();
        let fetched = peers.fetch(&self.store, reference, digests, &mut attempts, progress).await?;
        self.publish_held().await;
        Ok(fetched)
    }

    /// Removes images by name. Returns the names that existed.
    ///
    /// # Errors
    /// A name is invalid, or the index cannot be written.
    pub async fn remove(&self, references: Vec<String>) -> Result<Vec<String>, ImageError> {
        let store = Arc::clone(&self.store);
        let work = move || {
            let mut removed = Vec::new();
            for reference in references {
                let reference: ImageReference = reference.parse()?;
                if store.remove(&reference)? {
                    removed.push(reference.to_string());
                }
            }
            Ok(removed)
        };
        let removed = tokio::task::spawn_blocking(work).await.map_err(|_| ImageError::Stopped)?;
        self.publish_held().await;
        removed
    }

    fn pinned(&self) -> MutexGuard<'_, Vec<(Instant, Vec<PathBuf>)>> {
        let mut pins = self.pinned.lock();
        let duration = PIN_DURATION.duration();
        pins.retain(|(since, _)| since.elapsed() < duration);
        pins
    }

    /// Atomically loads all images from an archive (`docker save` or OCI layout, optionally
    /// compressed).
    ///
    /// Leaves nothing behind if the future is dropped.
    ///
    /// # Errors
    /// [`ImageError::Archive`] describes what is wrong with the archive.
    pub async fn load<R: AsyncRead>(
        &self,
        reader: R,
        naming: &Naming,
        progress: Progress<'_>,
    ) -> Result<Vec<ImageSummary>, ImageError> {
        let (store, naming) = (Arc::clone(&self.store), naming.clone());
        let work = move |bytes, progress_sender: feed::ProgressSender| {
            load_archive(&store, bytes, &naming, &mut |line| progress_sender.send(line))
                .map_err(ImageError::from)
        };
        let images = feed::run_blocking(reader, progress, work).await?;
        self.publish_held().await;
        Ok(images.iter().map(summary).collect())
    }

    /// Lists an image's parts for another node, if all of them are available locally.
    ///
    /// # Errors
    /// The reference is invalid.
    pub async fn parts(
        &self,
        reference: &str,
        local_name: &str,
    ) -> Result<Option<PeerImage>, ImageError> {
        let (store, reference) = (Arc::clone(&self.store), reference.parse::<ImageReference>()?);
        let lookup = move || store.parts(&reference);
        let parts = tokio::task::spawn_blocking(lookup).await.map_err(|_| ImageError::Stopped)?;
        Ok(parts.map(|parts| source::to_peer_image(parts, local_name)))
    }

    /// Writes an image as an archive.
    ///
    /// # Errors
    /// This node lacks the image, or reading or writing fails.
    pub async fn save(
        &self,
        reference: &str,
        output: impl std::io::Write + Send + 'static,
    ) -> std::io::Result<()> {
        let (store, reference) =
            (Arc::clone(&self.store), reference.parse().map_err(std::io::Error::other)?);
        tokio::task::spawn_blocking(move || bramble_oci::save_archive(&store, &reference, output))
            .await?
    }

    /// Opens a local blob and returns it with its size.
    ///
    /// # Errors
    /// The digest is invalid, or the blob exists but cannot be read.
    pub async fn blob(&self, digest: &str) -> Result<Option<(File, u64)>, ImageError> {
        let digest = digest.parse::<Digest>()?;
        let store = Arc::clone(&self.store);
        let open = tokio::task::spawn_blocking(move || store.open_blob(&digest));
        Ok(open.await.map_err(|_| ImageError::Stopped)??)
    }

    /// Updates the spare copy of the index, and the list that the session reports to the leader.
    async fn publish_held(&self) {
        let (store, index_copy) = (Arc::clone(&self.store), Arc::clone(&self.index_copy));
        let list = move || {
            index_copy.lock().save();
            held(&store)
        };
        if let Ok(images) = tokio::task::spawn_blocking(list).await {
            self.exchange.set_held(images);
        }
    }

    /// Lists local images by reference. Blocks while the index is written.
    pub fn list(&self) -> Vec<ImageSummary> {
        self.store.images().iter().map(summary).collect()
    }

    async fn local(&self, reference: &ImageReference) -> Result<Option<ImageOnDisk>, ImageError> {
        let (store, reference) = (Arc::clone(&self.store), reference.clone());
        let find = move || {
            let image = store.find(&reference)?;
            let layers = store.layer_dirs(&image);
            let digests = [Some(&image.digest), image.index_digest.as_ref()].into_iter().flatten();
            let digests = digests.map(|digest| digest.to_string()).collect();
            let owners = store.directory_owners(&image);
            let registry_digest = identity::registry_digest(&image);
            Some(ImageOnDisk {
                layers,
                config: image.config,
                digests,
                registry_digest,
                is_pulled: image.pulled,
                platform: image.platform,
                owners,
            })
        };
        let found = tokio::task::spawn_blocking(find).await.map_err(|_| ImageError::Stopped)?;
        if let Some(image) = &found {
            self.pinned().push((Instant::now(), image.layers.clone()));
        }
        Ok(found)
    }
}

/// Returns whether an image has one of the digests that the cluster expects, if it expects any.
fn matches_digests(image: &ImageOnDisk, digests: &[String]) -> bool {
    digests.is_empty() || digests.iter().any(|digest| image.digests.contains(digest))
}

/// Reports periodically that a pull is in progress. A large layer can take a long time, and the
/// master gives up on tasks that stay silent.
async fn with_heartbeat<T>(
    pull: impl Future<Output = T>,
    reference: &ImageReference,
    progress: Progress<'_>,
) -> T {
    tokio::pin!(pull);
    let mut minutes = 0u32;
    loop {
        match tokio::time::timeout(PROGRESS_INTERVAL, &mut pull).await {
            Ok(done) => return done,
            Err(_) => {
                minutes += 1;
                progress(format!("{reference}: pulling for {minutes} min"));
            }
        }
    }
}

/// Returns the images to report to the leader, newest first.
fn held(store: &Store) -> Vec<HeldImage> {
    let servable = store.servable_images();
    let to_held_image = |image: Image| HeldImage {
        is_only_unpacked: !servable.contains(&image),
        digests: [Some(image.digest), image.index_digest]
            .into_iter()
            .flatten()
            .map(|digest| digest.to_string())
            .collect(),
        reference: image.reference,
        size_bytes: image.size_bytes,
        created_unix_s: image.created_unix_s,
    };
    let mut images: Vec<HeldImage> = store
        .images()
        .into_iter()
        .filter(|image| image.pulled || servable.contains(image))
        .map(to_held_image)
        .collect();
    images.sort_by_key(|image| std::cmp::Reverse(image.created_unix_s));
    images.truncate(HELD_IMAGES_MAX);
    images
}

fn summary(image: &Image) -> ImageSummary {
    ImageSummary {
        reference: image.reference.clone(),
        digest: image.digest.to_string(),
        platform: image.platform.clone(),
        size_bytes: image.size_bytes,
        created_unix_s: image.created_unix_s,
    }
}

#[cfg(test)]
pub(crate) mod tests;

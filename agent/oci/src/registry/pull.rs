//! One attempt to resolve a reference and to fetch its layers.

use super::client::Client;
use super::connect::Patience;
use super::download_progress::DownloadProgress;
use super::history::{Account, History, Purpose};
use super::transfer::{fetch_blob, fetch_config, fetch_document, head_digest};
use super::{Progress, PullError};
use crate::archive::now_unix_s;
use crate::budget::BudgetError;
use crate::digest::Digest;
use crate::model::{
    self, ConfigFile, DOCUMENT_BYTES_MAX, Descriptor, Document, DocumentError, INDEX_DEPTH_MAX,
    Manifest,
};
use crate::platform::Platform;
use crate::reference::ImageReference;
use crate::store::{AsyncSession, Image, Layer, Partial, Session, Staged, StagedLayer, StoreError};
use futures_util::{StreamExt, TryFutureExt, TryStreamExt};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Maximum layers of one image that are fetched or unpacked concurrently.
const CONCURRENT_LAYERS: usize = 3;
/// An image that did not fit is pulled again once this many more bytes are free.
const FREED_BYTES_MIN: u64 = 4 * 1024 * 1024;

/// A pull in progress.
pub(super) struct Pull {
    pub client: Client,
    pub session: AsyncSession,
    pub name: ImageReference,
    pub account: Account,
    pub purpose: Purpose,
    pub patience: Patience,
    pub history: Arc<Mutex<History>>,
    pub downloaded: DownloadProgress,
}

/// The manifest that a reference resolved to.
pub(super) struct Resolved {
    pub manifest: Manifest,
    pub digest: Digest,
    pub index_digest: Option<Digest>,
    /// The manifest and the indexes through which it was resolved.
    documents: Vec<Vec<u8>>,
}

impl Pull {
    pub async fn run(&self, progress: Progress<'_>) -> Result<Image, PullError> {
        let reference = self.name.to_string();
        let name = self.name.clone();
        let cached = self.work(move |session| Ok(session.store().find(&name))).await?;
        let is_known_tag = self.name.digest().is_none() && self.history.lock().knows(&reference);
        let current = if cached.is_some() || is_known_tag {
            head_digest(self, &self.version()).await?
        } else {
            None
        };
        if let Some((image, digest)) = cached.zip(current.clone())
            && (image.digest == digest || image.index_digest == Some(digest))
        {
            progress(format!("{reference} is up to date"));
            return Ok(image);
        }
        let host = Platform::host();
        let mut resolved = self.resolve(&host, current).await?;
        self.check_space(&resolved.digest)?;
        let (config, config_bytes) = self.config(&resolved.manifest.config).await?;
        resolved.documents.push(config_bytes);
        config
            .check_layers(resolved.manifest.layers.len())
            .map_err(|source| PullError::Document { reference: reference.clone(), source })?;
        let platform = config.platform(&host);
        if host.rank(&platform).is_none() {
            progress(format!("warning: {reference} is for {platform}, but this node is {host}"));
        }
        self.take_over(&config.rootfs.diff_ids, &resolved.manifest.layers).await?;
        let count = resolved.manifest.layers.len();
        let pairs = config.rootfs.diff_ids.iter().zip(&resolved.manifest.layers).enumerate();
        // Collect the futures first. A closure inside the stream triggers a higher-ranked lifetime
        // error in callers that need this future to be `Send`, which includes every async task in
        // the agent.
        let layers: Vec<_> = pairs
            .map(|(number, (diff_id, descriptor))| {
                let step = format!("{reference}: layer {} of {count}", number + 1);
                let layer = self.layer(diff_id, descriptor, step, progress);
                layer.map_ok(move |layer| {
                    self.downloaded.set(&descriptor.digest, descriptor.size);
                    (number, layer)
                })
            })
            .collect();
        // In any order, so that a large layer does not hold back the later ones.
        let layers = futures_util::stream::iter(layers).buffer_unordered(CONCURRENT_LAYERS);
        let layers: Result<BTreeMap<usize, Layer>, PullError> = tokio::select! {
            layers = layers.try_collect() => layers,
            never = self.downloaded.report(&reference, &resolved.manifest.layers, progress) => match never {},
        };
        if let Err(PullError::Store(error)) = &layers
            && error.is_out_of_space()
        {
            self.give_up_space(&resolved, error.exceeds_budget()).await?;
        }
        let layers: Vec<Layer> = layers?.into_values().collect();
        let image = Image {
            reference,
            digest: resolved.digest,
            index_digest: resolved.index_digest,
            config_digest: resolved.manifest.config.digest,
            platform: platform.to_string(),
            size_bytes: layers.iter().map(|layer| layer.unpacked_bytes).sum(),
            layers,
            config: config.config,
            created_unix_s: now_unix_s(),
            pulled: true,
        };
        self.commit(image, resolved.documents).await
    }

    /// The tag or digest to request.
    pub fn version(&self) -> String {
        match self.name.digest() {
            Some(digest) => digest.to_string(),
            None => self.name.tag().unwrap_or("latest").to_owned(),
        }
    }

    /// Records the result, and waits for the layers that are still being written.
    pub async fn end<T>(self, result: Result<T, PullError>) -> Result<T, PullError> {
        self.history.lock().record(&self.account, result.as_ref().err());
        self.session.close().await?;
        result
    }

    /// Claims the layers that an earlier attempt has completed, and keeps them for the next one.
    async fn take_over(&self, diff_ids: &[Digest], blobs: &[Descriptor]) -> Result<(), PullError> {
        let (diff_ids, blobs) = (diff_ids.to_vec(), blobs.to_vec());
        let earlier =
            self.history.lock().image(&self.name.to_string()).session.replace(self.session.clone());
        self.work(move |session| {
            for (diff_id, blob) in diff_ids.iter().zip(&blobs) {
                session.claim_layer(diff_id, &blob.digest);
            }
            drop(earlier);
            Ok(())
        })
        .await
    }

    fn check_space(&self, manifest: &Digest) -> Result<(), StoreError> {
        let session = self.session.session();
        let limit_bytes = session.budget().limit();
        match &self.history.lock().image(&self.name.to_string()).too_large {
            Some((digest, bytes))
                if digest == manifest && limit_bytes < bytes + FREED_BYTES_MIN =>
            {
                Err(BudgetError { limit_bytes, dir: session.store().root().into() }.into())
            }
            _ => Ok(()),
        }
    }

    /// Deletes the downloads of an image that does not fit, and records how much space is not enough.
    async fn give_up_space(
        &self,
        resolved: &Resolved,
        exceeds_budget: bool,
    ) -> Result<(), PullError> {
        self.session.idle().await;
        let blobs = resolved.manifest.layers.clone();
        let free_bytes = self.work(move |session| {
            blobs.iter().for_each(|blob| session.store().discard_partial(&blob.digest));
            session.discard();
            // The free space is only an estimate: it lacks this image's complete layers, and includes
            // that of any images that were removed during the pull.
            if exceeds_budget {
                return Ok(session.budget().limit());
            }
            Ok(session.store().budget()?.limit())
        });
        let too_large = Some((resolved.digest.clone(), free_bytes.await?));
        self.history.lock().image(&self.name.to_string()).too_large = too_large;
        Ok(())
    }

    /// Runs `work` with the session on a blocking thread.
    pub async fn work<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Session) -> Result<T, PullError> + Send + 'static,
    ) -> Result<T, PullError> {
        self.session.run_blocking(work).await
    }

    /// Follows indexes to the manifest for the host platform. `known` is the tag's current digest.
    pub async fn resolve(
        &self,
        host: &Platform,
        mut known: Option<Digest>,
    ) -> Result<Resolved, PullError> {
        let in_document = |source| PullError::Document { reference: self.name.to_string(), source };
        let mut version = self.version();
        let mut expected_descriptor: Option<Descriptor> = None;
        let mut documents = Vec::new();
        let mut index_digest = None;
        for _ in 0..=INDEX_DEPTH_MAX {
            let wanted = known.take().or_else(|| version.parse().ok());
            let bytes = self.document(wanted, fetch_document(self, &version)).await?;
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

    /// Returns a stored document, or downloads and stores it.
    async fn document(
        &self,
        digest: Option<Digest>,
        download: impl Future<Output = Result<Vec<u8>, PullError>>,
    ) -> Result<Vec<u8>, PullError> {
        let stored = self
            .work(move |session| Ok(digest.and_then(|digest| session.store().document(&digest))));
        if let Some(bytes) = stored.await? {
            return Ok(bytes);
        }
        let bytes = download.await?;
        self.work(move |session| {
            session.store().keep_document(&bytes);
            Ok(bytes)
        })
        .await
    }

    pub async fn config(
        &self,
        descriptor: &Descriptor,
    ) -> Result<(ConfigFile, Vec<u8>), PullError> {
        let reference = self.name.to_string();
        if descriptor.size > DOCUMENT_BYTES_MAX {
            return Err(PullError::TooLarge { what: "the configuration", reference });
        }
        let bytes =
            self.document(Some(descriptor.digest.clone()), fetch_config(self, descriptor)).await?;
        let config = ConfigFile::parse(&bytes)
            .map_err(|source| PullError::Document { reference, source })?;
        Ok((config, bytes))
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
        let (staged, staged_layer) = if let Some(path) = stored_blob {
            progress(format!("{step}: unpacking"));
            (Staged { path, digest: descriptor.digest.clone(), size: descriptor.size }, None)
        } else {
            Box::pin(self.download(diff_id, descriptor, &step, progress)).await?
        };
        let layer_id = diff_id.clone();
        let work = move |session: &Session| {
            // The closure holds the lock, so that unpacking can finish even if the pull is dropped.
            let _held = guard;
            let unpacked = match staged_layer {
                Some(layer) => session.publish_layer(layer)?,
                None => session.unpack(&staged.path, &layer_id)?,
            };
            session.publish_blob(&staged)?;
            Ok(unpacked)
        };
        let unpacked = self.work(work).await?;
        for note in unpacked.notes() {
            progress(format!("{step}: {note}"));
        }
        Ok(layer(unpacked.bytes))
    }

    /// Downloads and verifies a blob, and unpacks it as it arrives. Without a layer in the result, the
    /// caller must unpack the blob.
    async fn download(
        &self,
        diff_id: &Digest,
        descriptor: &Descriptor,
        step: &str,
        progress: Progress<'_>,
    ) -> Result<(Staged, Option<StagedLayer>), PullError> {
        let (diff_id, blob, size) = (diff_id.clone(), descriptor.digest.clone(), descriptor.size);
        progress(format!("{step}: pulling {:.1} MB", size as f64 / 1e6));
        let description = format!("layer {blob} of {}", self.name);
        let open = move |session: &Session| {
            let mut partial = Partial::open(session.store(), &blob)?;
            session
                .budget()
                .check(size.saturating_sub(partial.size()))
                .map_err(StoreError::from)?;
            Ok((partial.follow(size)?, partial))
        };
        let (growing, partial) = self.work(open).await?;
        let fetch = fetch_blob(self, partial, descriptor, &description)
            .inspect_ok(|_| progress(format!("{step}: unpacking")));
        let unpack = self.work(move |session| {
            match growing.map(|archive| session.stage_layer(archive, &diff_id)).transpose() {
                Err(error) if error.is_out_of_space() => Err(error.into()),
                // Any other error may be caused by a download that is corrupt or has started over.
                staged => Ok(staged.ok().flatten()),
            }
        });
        tokio::try_join!(fetch, unpack)
    }

    async fn commit(&self, image: Image, documents: Vec<Vec<u8>>) -> Result<Image, PullError> {
        let work = move |session: &Session| {
            for bytes in &documents {
                session.publish_blob(&session.stage_bytes(bytes)?)?;
            }

            session.commit(std::slice::from_ref(&image))?;
            Ok(image)
        };
        self.work(work).await
    }
}

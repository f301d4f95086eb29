//! Copies an image from a peer's store.
//!
//! The peer is not trusted, so everything is verified by digest. The digest in the image reference
//! identifies the configuration, which lists the digests of the unpacked layers. A layer may
//! therefore arrive in a differently compressed blob than the manifest lists. The image is indexed
//! only when it is complete. Until then, received blobs stay in `partial/`, so they are not sent
//! again after a lost connection or a restart.

mod transfer;

use super::archive::now_unix_s;
use super::digest::Digest;
use super::model::{ConfigFile, DOCUMENT_BYTES_MAX, Document, DocumentError};
use super::platform::Platform;
use super::reference::ImageReference;
use super::store::{
    AsyncSession, Blob, Image, Layer, LayerPart, Object, Parts, Session, Staged, Stopped, Store,
    StoreError, failed,
};
use futures_util::stream::{StreamExt, TryStreamExt};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use tokio::io::AsyncRead;
use transfer::ProgressMeter;

/// Maximum number of layers in flight per image, so that one can download while another unpacks.
const CONCURRENT_LAYERS: usize = 2;

/// Callback that receives one user-facing line per step.
type Progress<'a> = &'a (dyn Fn(String) + Send + Sync);

/// A peer that serves blobs.
pub trait BlobSource: Sync {
    type Reader: AsyncRead + Send + Unpin;

    /// The node's name, for progress messages.
    fn name(&self) -> &str;

    /// Opens a blob for reading from `offset` to its end.
    fn open(
        &self,
        blob: &Digest,
        offset: u64,
    ) -> impl Future<Output = io::Result<Self::Reader>> + Send;
}

#[derive(Debug, thiserror::Error)]
pub enum ImportError {
    #[error("transfer of {what} was interrupted")]
    Transfer {
        what: String,
        #[source]
        source: io::Error,
    },
    #[error("the peer's image is for {offered}, but this node is {host}")]
    Platform { offered: String, host: String },
    #[error("the peer sent corrupt data")]
    Corrupt(#[source] StoreError),
    #[error("the peer's image does not match digest {0}")]
    OtherImage(Digest),
    #[error("the peer's image is inconsistent")]
    Document(#[source] DocumentError),
    #[error(transparent)]
    Store(StoreError),
    #[error("the import was cancelled because bramble is stopping")]
    Stopped,
}

impl From<Stopped> for ImportError {
    fn from(_: Stopped) -> ImportError {
        ImportError::Stopped
    }
}

impl From<StoreError> for ImportError {
    fn from(error: StoreError) -> ImportError {
        match error {
            error if error.is_out_of_space() => ImportError::Store(error),
            StoreError::DigestMismatch { .. }
            | StoreError::SizeMismatch { .. }
            | StoreError::Unpack { .. }
            | StoreError::Decompress { .. } => ImportError::Corrupt(error),
            error => ImportError::Store(error),
        }
    }
}

impl ImportError {
    /// Whether the peer's copy is corrupt, as opposed to temporarily unavailable.
    pub fn is_corrupt(&self) -> bool {
        matches!(
            self,
            ImportError::Corrupt(_) | ImportError::OtherImage(_) | ImportError::Document(_)
        )
    }

    /// Whether the error is local to this node, so trying another peer cannot help.
    pub fn is_local(&self) -> bool {
        matches!(self, ImportError::Store(_) | ImportError::Stopped)
    }
}

/// An import in progress. The caller may try several peers in turn.
pub struct Import {
    session: AsyncSession,
    name: ImageReference,
    /// Received blobs that are not published yet.
    received: Mutex<BTreeMap<Digest, Staged>>,
}

/// The verified documents of an image.
struct VerifiedDocuments {
    config: ConfigFile,
    index_digest: Option<Digest>,
    documents: Vec<Vec<u8>>,
}

impl Import {
    /// Starts importing the named image.
    ///
    /// # Errors
    /// The store cannot be written.
    pub async fn begin(store: &Arc<Store>, name: &ImageReference) -> Result<Import, ImportError> {
        let async_session = AsyncSession::begin::<ImportError>(store).await?;
        async_session
            .run_blocking(|session| session.store().sweep_partials().map_err(ImportError::from))
            .await?;
        Ok(Import { session: async_session, name: name.clone(), received: Mutex::default() })
    }

    /// Fetches all missing content from one peer and adds the image to the index.
    ///
    /// # Errors
    /// The transfer or verification fails. Received blobs are retained for the next peer, unless
    /// the error [is local](ImportError::is_local).
    pub async fn from<S: BlobSource>(
        &self,
        parts: &Parts,
        source: &S,
        progress: Progress<'_>,
    ) -> Result<Image, ImportError> {
        let result = self.fetch_image(parts, source, progress).await;
        // After one layer fails, another may still be writing. Wait before anything touches its
        // file.
        self.session.idle().await;
        result
    }

    /// Finishes the import and removes all content that the index does not reference, except
    /// partial blobs.
    ///
    /// # Errors
    /// The runtime is shutting down.
    pub async fn finish(self) -> Result<(), ImportError> {
        Ok(self.session.close().await?)
    }

    async fn fetch_image<S: BlobSource>(
        &self,
        parts: &Parts,
        source: &S,
        progress: Progress<'_>,
    ) -> Result<Image, ImportError> {
        let host = Platform::host();
        let verified = self.verify(parts, source).await?;
        let platform = verified.config.platform(&host);
        if host.rank(&platform).is_none() {
            let (offered, host) = (platform.to_string(), host.to_string());
            // Some images are mislabelled, so accept this image if a peer with the same platform
            // did.
            if parts.host != host {
                return Err(ImportError::Platform { offered, host });
            }
            progress(format!("warning: {} is for {offered}, but this node is {host}", self.name));
        }
        check_one_layer_per_blob(parts)?;
        let meter = ProgressMeter::new(&self.name, source.name(), parts.layer_bytes(), progress);
        // Collect the futures first, as a pull does. The compiler cannot prove that a closure
        // inside the stream is `Send`.
        let layers: Vec<_> = parts
            .layers
            .iter()
            .map(|layer| self.layer(layer, parts.pulled, source, &meter))
            .collect();
        let layers: Vec<Layer> =
            futures_util::stream::iter(layers).buffered(CONCURRENT_LAYERS).try_collect().await?;
        let image = Image {
            reference: self.name.to_string(),
            digest: parts.digest().clone(),
            index_digest: verified.index_digest,
            config_digest: parts.config.digest.clone(),
            platform: platform.to_string(),
            size_bytes: layers.iter().map(|layer| layer.unpacked_bytes).sum(),
            layers,
            config: verified.config.config,
            created_unix_s: parts.created_unix_s.min(now_unix_s()),
            pulled: parts.pulled,
        };
        self.commit(image, verified.documents).await
    }

    /// Verifies the chain of digests from the image reference to the layers.
    async fn verify<S: BlobSource>(
        &self,
        parts: &Parts,
        source: &S,
    ) -> Result<VerifiedDocuments, ImportError> {
        let bytes = self.document(&parts.config, "configuration", source).await?;
        let config = ConfigFile::parse(&bytes).map_err(ImportError::Document)?;
        let declared = parts.layers.iter().map(|layer| &layer.diff_id);
        if !config.rootfs.diff_ids.iter().eq(declared) {
            let (layers, diff_ids) = (parts.layers.len(), config.rootfs.diff_ids.len());
            return Err(ImportError::Document(DocumentError::LayerCount { layers, diff_ids }));
        }
        let mut documents = vec![bytes];
        let mut index_digest = None;
        if let Some(blob) = &parts.manifest {
            let bytes = self.document(blob, "manifest", source).await?;
            match Document::parse(&bytes, "manifest").map_err(ImportError::Document)? {
                Document::Manifest(manifest) if manifest.config.digest == parts.config.digest => {}
                _ => return Err(ImportError::OtherImage(parts.config.digest.clone())),
            }
            documents.push(bytes);
            if let Some(index) = &parts.index {
                let bytes = self.document(index, "index", source).await?;
                // Discard an index that does not list the manifest directly, because it proves
                // nothing.
                if let Ok(Document::Index(entries)) = Document::parse(&bytes, "index")
                    && entries.iter().any(|entry| entry.digest == blob.digest)
                {
                    index_digest = Some(index.digest.clone());
                    documents.push(bytes);
                }
            }
        }
        match self.name.digest() {
            Some(expected)
                if expected != parts.digest() && index_digest.as_ref() != Some(expected) =>
            {
                Err(ImportError::OtherImage(expected.clone()))
            }
            _ => Ok(VerifiedDocuments { config, index_digest, documents }),
        }
    }

    async fn layer<S: BlobSource>(
        &self,
        part: &LayerPart,
        is_pulled: bool,
        source: &S,
        meter: &ProgressMeter<'_>,
    ) -> Result<Layer, ImportError> {
        let (diff_id, blob) = (part.diff_id.clone(), part.blob.digest.clone());
        let claim =
            move |session: &Session| Ok::<_, ImportError>(session.claim_layer(&diff_id, &blob));
        let stored_blob = self.session.run_blocking(claim).await?;
        let guard = self.session.session().store().layer_lock(&part.diff_id).lock_owned().await;
        let layer = |blob: &Digest, unpacked_bytes| Layer {
            diff_id: part.diff_id.clone(),
            blob: blob.clone(),
            unpacked_bytes,
        };
        let diff_id = part.diff_id.clone();
        let existing = self.session.run_blocking(move |session| {
            let bytes = session.existing_layer_size(&diff_id);
            Ok::<_, ImportError>(bytes.map(|bytes| (bytes, session.store().other_blob(&diff_id))))
        });
        if let Some((bytes, existing_blob)) = existing.await? {
            let was_received = self.received.lock().contains_key(&part.blob.digest);
            if is_pulled || was_received || existing_blob.is_some() {
                meter.skip(part.blob.size);
            } else {
                // No registry has this image, so this node must be able to serve all of it.
                let staged = self.blob(&part.blob, stored_blob, source, meter).await?;
                self.received.lock().insert(staged.digest.clone(), staged);
            }
            return Ok(layer(
                existing_blob.as_ref().filter(|_| !was_received).unwrap_or(&part.blob.digest),
                bytes,
            ));
        }
        let staged = self.blob(&part.blob, stored_blob, source, meter).await?;
        let (diff_id, archive) = (part.diff_id.clone(), staged.clone());
        let unpacked = self.session.run_blocking(move |session| {
            // The closure holds the lock, so that unpacking can finish even if the import is
            // dropped.
            let _held = guard;
            let unpacked = session.unpack(&archive.path, &diff_id).map_err(ImportError::from);
            if unpacked.as_ref().is_err_and(ImportError::is_corrupt) {
                // The blob is complete but does not unpack to this layer, so discard it.
                let _ = std::fs::remove_file(&archive.path);
            }
            unpacked
        });
        let unpacked = unpacked.await?;
        for note in unpacked.notes() {
            meter.note(note);
        }
        self.received.lock().insert(staged.digest.clone(), staged);
        Ok(layer(&part.blob.digest, unpacked.bytes))
    }

    async fn blob<S: BlobSource>(
        &self,
        blob: &Blob,
        stored: Option<PathBuf>,
        source: &S,
        meter: &ProgressMeter<'_>,
    ) -> Result<Staged, ImportError> {
        if blob.is_absent() {
            let what = format!("layer {}", blob.digest);
            return Err(ImportError::Transfer { what, source: io::ErrorKind::NotFound.into() });
        }
        if let Some(path) = stored {
            meter.skip(blob.size);
            return Ok(Staged { path, digest: blob.digest.clone(), size: blob.size });
        }
        transfer::fetch(&self.session, blob, source, meter).await
    }

    async fn document<S: BlobSource>(
        &self,
        blob: &Blob,
        description: &str,
        source: &S,
    ) -> Result<Vec<u8>, ImportError> {
        if blob.size > DOCUMENT_BYTES_MAX {
            let (description, actual) = (description.to_owned(), blob.size);
            let expected = DOCUMENT_BYTES_MAX;
            return Err(StoreError::SizeMismatch { what: description, expected, actual }.into());
        }
        let bytes = transfer::read(blob, description, source).await?;
        let digest = Digest::of(&bytes);
        if digest != blob.digest {
            let (description, expected) = (description.to_owned(), blob.digest.clone());
            return Err(
                StoreError::DigestMismatch { what: description, expected, actual: digest }.into()
            );
        }
        Ok(bytes)
    }

    async fn commit(&self, image: Image, documents: Vec<Vec<u8>>) -> Result<Image, ImportError> {
        let received_blobs: Vec<Staged> =
            std::mem::take(&mut *self.received.lock()).into_values().collect();
        let work = move |session: &Session| {
            for bytes in &documents {
                session.publish_blob(&session.stage_bytes(bytes)?)?;
            }
            for staged in &received_blobs {
                publish(session, staged)?;
            }
            session.commit(std::slice::from_ref(&image))?;
            Ok::<_, ImportError>(image)
        };
        self.session.run_blocking(work).await
    }
}

/// Rejects a blob that is listed for two different layers. It can match only one, and both would be
/// written to the same file.
fn check_one_layer_per_blob(parts: &Parts) -> Result<(), ImportError> {
    let mut layers = BTreeMap::new();
    for LayerPart { diff_id, blob, .. } in &parts.layers {
        let first = *layers.entry(&blob.digest).or_insert(diff_id);
        if first != diff_id {
            let (expected, actual) = (diff_id.clone(), first.clone());
            let description = format!("layer in {}", blob.digest);
            return Err(StoreError::DigestMismatch { what: description, expected, actual }.into());
        }
    }
    Ok(())
}

/// Moves a blob to its final path. The blob may already be there if a pull fetched it.
fn publish(session: &Session, staged: &Staged) -> Result<(), StoreError> {
    let destination = session.store().path(&Object::Blob(staged.digest.clone()));
    if !destination.exists() && !staged.path.exists() {
        let not_found = io::Error::from(io::ErrorKind::NotFound);
        return Err(failed("failed to find", &staged.path)(not_found));
    }
    session.publish_blob(staged)
}

#[cfg(test)]
mod tests;

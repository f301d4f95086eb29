//! Connects tags with the digests that they have at their registries.

use super::{ImageError, Images, Login};
use bramble_oci::{Image, ImageReference};
use bramble_protocol::native::ResolvedImage;
use std::sync::Arc;

/// Returns the digest by which an image's registry knows it. An index's digest fits all platforms.
pub(super) fn registry_digest(image: &Image) -> Option<String> {
    let digest = image.index_digest.as_ref().unwrap_or(&image.digest);
    (*digest != image.config_digest).then(|| digest.to_string())
}

impl Images {
    /// See [`bramble_protocol::message::StreamRequest::InspectImage`].
    ///
    /// # Errors
    /// The image is not on this node, and its registry fails or does not have it.
    pub async fn inspect(
        &self,
        name: &str,
        refresh: bool,
        login: Option<&Login>,
    ) -> Result<ResolvedImage, ImageError> {
        let resolved = |digest, platform, config: bramble_oci::RunConfig| ResolvedImage {
            platform: Some(platform),
            digest,
            ports: config
                .exposed_ports
                .keys()
                .filter_map(|port| port.trim_end_matches("/tcp").parse().ok())
                .collect(),
            volumes: config.volumes.into_keys().collect(),
            ..<_>::default()
        };
        let mut reference: ImageReference = name.parse()?;
        if !refresh && let Some(image) = self.local(&reference).await? {
            return Ok(resolved(image.registry_digest, image.platform, image.config));
        }
        // Unlike a download, this request does not count against pull limits.
        if reference.digest().is_none()
            && let Some(digest) = self.registry.digest(&self.store, &reference, login).await?
        {
            reference = format!("{reference}@{digest}").parse()?;
        }
        if reference.digest().is_some()
            && let Some(image) = self.local(&reference).await?
        {
            return Ok(resolved(
                reference.digest().map(ToString::to_string),
                image.platform,
                image.config,
            ));
        }
        let (digest, platform, config) =
            self.registry.inspect(&self.store, &reference, login).await?;
        Ok(resolved(Some(digest.to_string()), platform.to_string(), config))
    }

    /// Returns the directory, the diff ID and the size of a local image's lowest layer.
    pub async fn lowest_layer(&self, name: &str) -> Option<(std::path::PathBuf, String, u64)> {
        let (store, reference) = (Arc::clone(&self.store), name.parse().ok()?);
        let find = move || {
            let image = store.find(&reference)?;
            let layer = image.layers.first()?;
            Some((store.layer_dirs(&image).pop()?, layer.diff_id.to_string(), layer.unpacked_bytes))
        };
        tokio::task::spawn_blocking(find).await.ok()?
    }

    /// Finds a loaded image on this node that has lost its name to a later one.
    pub(super) async fn replaced(
        &self,
        reference: &ImageReference,
        digests: &[String],
    ) -> Result<Option<super::ImageOnDisk>, ImageError> {
        for digest in digests {
            if let Some(image) = self.local(&reference.at_digest(digest.parse()?)).await? {
                return Ok(Some(image));
            }
        }
        Ok(None)
    }

    /// Lists an image that was fetched as `TAG@DIGEST` under its tag, as users expect, if that is free.
    pub async fn claim_tag(&self, pinned: &str) {
        let tag = pinned.split_once('@').and_then(|(tag, _)| tag.parse::<ImageReference>().ok());
        let Some((tag, by_digest)) = tag.zip(pinned.parse::<ImageReference>().ok()) else { return };
        let store = Arc::clone(&self.store);
        let claim = move || store.find(&tag).is_none() && store.claim_tag(&by_digest, &tag).is_ok();
        // Without the tag, the image is still found by its digest.
        if tokio::task::spawn_blocking(claim).await.unwrap_or_default() {
            self.publish_held().await;
        }
    }
}

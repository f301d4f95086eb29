//! Verifies where the image of a system workload came from.
//!
//! The master refuses a name that an operator has loaded, but a node that was offline can keep such an image after it
//! was removed or replaced.

use super::{ImageError, ImageOnDisk, Images, Progress, matches_digests};
use bramble_core::model::TaskImage;
use bramble_oci::{ImageReference, Login};

impl Images {
    /// Returns `found` if it is the image that was last loaded under its name, or came from a registry. Otherwise pulls the image.
    ///
    /// # Errors
    /// The origin is unknown, and the registry cannot provide the image.
    pub async fn verify_origin(
        &self,
        wanted: &TaskImage,
        found: ImageOnDisk,
        login: Option<&Login>,
        progress: Progress<'_>,
    ) -> Result<ImageOnDisk, ImageError> {
        let reference: ImageReference = wanted.reference.parse()?;
        let refusal =
            |cause: String| ImageError::UnknownOrigin { reference: reference.to_string(), cause };
        let has_own_digest = reference.digest().is_some() && !wanted.is_pinned;
        let was_loaded = !wanted.digests.is_empty() && matches_digests(&found, &wanted.digests);
        if found.is_pulled || has_own_digest || was_loaded {
            return Ok(found);
        }
        if !wanted.digests.is_empty() {
            return Err(refusal("no connected node has that".into()));
        }
        let pull = async {
            // A pull by digest could succeed with the manifests of the loaded image alone.
            self.registry.digest(&self.store, &reference, login).await?;
            self.registry.pull(&self.store, &reference, login, progress).await
        };
        pull.await.map_err(|error| refusal(ImageError::from(error).reason()))?;
        self.publish_held().await;
        self.local(&reference).await?.ok_or_else(|| refusal("it was just removed".into()))
    }
}

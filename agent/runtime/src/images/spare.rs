//! Fetches an image that no task on this node needs yet.

use super::{ImageError, Images, Login};
use bramble_oci::Platform;

impl Images {
    /// See [`bramble_protocol::message::StreamRequest::FetchImage`]. Returns whether a source had the image.
    ///
    /// # Errors
    /// The image does not suit this node, or the registry fails.
    pub async fn fetch_spare(
        &self,
        name: &str,
        digests: &[String],
        size_bytes: u64,
        login: Option<&Login>,
    ) -> Result<bool, ImageError> {
        // The compressed layers are stored beside the unpacked ones.
        let needed_bytes = size_bytes.saturating_mul(2);
        if !crate::disk_bound::call(|| {
            crate::hardware::has_room_for(self.store.root(), needed_bytes)
        }) {
            return Err(ImageError::NoRoomForSpare);
        }
        let (reference, progress) = (name.parse()?, &drop::<String>);
        let is_copied = self.refresh_from_peers(&reference, digests, progress).await?;
        if is_copied || !digests.is_empty() {
            return Ok(is_copied);
        }
        // A pull accepts an image for another platform if it is the only one.
        let (_, platform, _) = self.registry.inspect(&self.store, &reference, login).await?;
        if Platform::host().rank(&platform).is_none() {
            return Err(ImageError::OtherPlatform(platform.to_string()));
        }
        self.try_ensure(name, &[], false, login, progress).await.map(|_| true)
    }
}

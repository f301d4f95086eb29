//! Layers that a client uploads before their archive.

use super::{ImageError, Images, feed};
use bramble_core::model::{FILES_REPOSITORY, project_of_image};
use bramble_oci::{Digest, UploadScope};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use tokio::io::AsyncRead;
use tokio::sync::oneshot;

/// The uploads in progress by name and digest. Dropping a sender ends its upload.
pub(super) type Running = Mutex<BTreeMap<(Option<String>, String), oneshot::Sender<()>>>;

/// An image whose name is private to a project can use only that project's layers.
pub fn upload_scope(name: Option<&str>) -> UploadScope {
    let project = name.and_then(project_of_image);
    UploadScope { repository: project.map(|project| format!("{FILES_REPOSITORY}/{project}")) }
}

impl Images {
    /// Returns how many bytes of each layer this node has. Blocks.
    pub fn uploaded_bytes(&self, name: Option<&str>, digests: &[String]) -> Vec<u64> {
        let scope = upload_scope(name);
        let bytes =
            |text: &String| text.parse().map_or(0, |digest| scope.bytes_of(&self.store, &digest));
        digests.iter().map(bytes).collect()
    }

    /// Returns `None` if another upload of the layer has begun. A client that resumes often notices a lost connection
    /// long before the leader does.
    ///
    /// # Errors
    /// As [`UploadScope::receive`].
    pub async fn receive_layer(
        &self,
        name: Option<&str>,
        (digest, offset): (&str, u64),
        reader: impl AsyncRead,
    ) -> Option<Result<(), ImageError>> {
        let (sender, superseded) = oneshot::channel();
        self.uploads.lock().retain(|_, sender| !sender.is_closed());
        self.uploads.lock().insert((name.map(String::from), digest.into()), sender);
        let (store, scope, digest) =
            (self.store.clone(), upload_scope(name), digest.parse::<Digest>());
        let work = move |bytes, _| Ok(scope.receive(&store, &digest?, offset, bytes)?);
        tokio::select! {
            received = feed::run_blocking(reader, &|_| {}, work) => Some(received),
            _ = superseded => None,
        }
    }
}

#[test]
fn the_client_and_the_store_agree_on_links() {
    assert_eq!(bramble_oci::UPLOAD_LINK_PREFIX, bramble_protocol::native::UPLOAD_LINK_PREFIX);
}

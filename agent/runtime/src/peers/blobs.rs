//! Sends images to other nodes: the list of an image's parts, and its blobs.

use super::PeerError;
use crate::images::Images;
use bramble_net::write_frame;
use bramble_protocol::peer::PeerReply;
use std::io::SeekFrom;
use std::time::Duration;
use tokio::fs::File;
use tokio::io::{AsyncReadExt, AsyncSeekExt, AsyncWrite, AsyncWriteExt};
use tokio::time::timeout;

/// Bytes read from the disk and sent at once.
const CHUNK_BYTES: usize = 128 * 1024;
/// Maximum time for the peer to accept one chunk. After that, its slot goes to another peer.
const CHUNK_TIMEOUT: Duration = Duration::from_secs(20);

/// Lists the parts of an image, if all of them are available locally.
pub(super) async fn describe(images: &Images, name: &str, reference: &str) -> PeerReply {
    match images.parts(reference, name).await {
        Ok(Some(image)) => PeerReply::Image(image),
        Ok(None) => PeerReply::NotFound,
        Err(error) => PeerReply::Failed(error.reason()),
    }
}

/// Sends a blob from `offset` to its end.
pub(super) async fn send(
    images: &Images,
    digest: &str,
    offset: u64,
    send: &mut (impl AsyncWrite + Unpin),
) -> Result<(), PeerError> {
    let (file, size) = match images.blob(digest).await {
        Ok(Some(found)) => found,
        Ok(None) => return Ok(write_frame(send, &PeerReply::NotFound).await?),
        Err(error) => return Ok(write_frame(send, &PeerReply::Failed(error.reason())).await?),
    };
    if offset > size {
        let reason = format!("offset {offset} is beyond the end of the blob ({size} bytes)");
        return Ok(write_frame(send, &PeerReply::Failed(reason)).await?);
    }
    write_frame(send, &PeerReply::Blob { size }).await?;
    let mut file = File::from_std(file);
    file.seek(SeekFrom::Start(offset)).await.map_err(PeerError::Read)?;
    let mut chunk = vec![0; CHUNK_BYTES];
    loop {
        let count = file.read(&mut chunk).await.map_err(PeerError::Read)?;
        if count == 0 {
            return Ok(());
        }
        let result = timeout(CHUNK_TIMEOUT, send.write_all(&chunk[..count])).await;
        result.map_err(|_| PeerError::Stalled)?.map_err(PeerError::Send)?;
    }
}

//! Length-prefixed data chunks, as `bramble_protocol::volume` defines them.

use bramble_protocol::volume::CHUNK_BYTES_MAX;
use std::io;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

/// Writes `bytes` as chunks. Writes nothing if `bytes` is empty.
///
/// # Errors
/// The stream fails.
pub async fn write_data(send: &mut (impl AsyncWrite + Unpin), bytes: &[u8]) -> io::Result<()> {
    for chunk in bytes.chunks(CHUNK_BYTES_MAX) {
        send.write_u32(u32::try_from(chunk.len()).map_err(io::Error::other)?).await?;
        send.write_all(chunk).await?;
    }
    Ok(())
}

/// Marks the data as complete.
///
/// # Errors
/// The stream fails.
pub async fn end_data(send: &mut (impl AsyncWrite + Unpin)) -> io::Result<()> {
    send.write_u32(0).await
}

/// Reads the next chunk into `buffer`. Returns false at the end of the data.
///
/// # Errors
/// The stream fails or ends before the end marker, or the chunk is too large.
pub async fn read_data(
    receive: &mut (impl AsyncRead + Unpin),
    buffer: &mut Vec<u8>,
) -> io::Result<bool> {
    let length = receive.read_u32().await? as usize;
    if length > CHUNK_BYTES_MAX {
        return Err(io::Error::new(io::ErrorKind::InvalidData, "the data chunk is too large"));
    }
    buffer.resize(length, 0);
    receive.read_exact(buffer).await?;
    Ok(length > 0)
}

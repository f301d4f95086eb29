//! Reads and writes length-prefixed frames on a byte stream, in the codec's format.

use bramble_protocol::codec::{
    CodecError, FRAME_BYTES_MAX, FRAME_CONTINUED, FRAME_HEADER_BYTES, FRAME_VERSION, body_length,
    frame_header, from_bytes, to_bytes, to_frame,
};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::io;
use thiserror::Error;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

/// Maximum allocation before a body arrives, in bytes. Beyond this, the buffer grows only as data
/// is received, so a header that claims megabytes cannot exhaust memory.
const RESERVE_BYTES_MAX: usize = 16 * 1024;
/// Size of the chunks of a message that does not fit into one frame.
const CHUNK_BYTES: usize = 1024 * 1024;

#[derive(Debug, Error)]
pub enum FrameError {
    #[error("failed to read a frame")]
    Read(#[source] io::Error),
    #[error("failed to write a frame")]
    Write(#[source] io::Error),
    #[error("the stream ended mid-frame after {got} of {want} bytes")]
    Truncated { got: usize, want: usize },
    #[error("a frame of {bytes} bytes exceeds this stream's limit of {limit}")]
    OverLimit { bytes: usize, limit: usize },
    #[error("invalid frame")]
    Codec(#[source] CodecError),
}

/// Reads the next frame. Returns `None` if the stream ended between frames.
///
/// Not cancel safe: a dropped call may have read part of a frame.
///
/// # Errors
/// When the stream fails or ends mid-frame, or the frame cannot be decoded.
pub async fn read_frame<T: DeserializeOwned>(
    reader: &mut (impl AsyncRead + Unpin + ?Sized),
) -> Result<Option<T>, FrameError> {
    read_frame_within(reader, FRAME_BYTES_MAX).await
}

/// Like [`read_frame`], but rejects bodies over `limit` bytes. Use this for peers that are not
/// trusted yet.
///
/// # Errors
/// As [`read_frame`].
pub async fn read_frame_within<T: DeserializeOwned>(
    reader: &mut (impl AsyncRead + Unpin + ?Sized),
    limit: usize,
) -> Result<Option<T>, FrameError> {
    let Some(header) = read_header(reader).await? else { return Ok(None) };
    let mut body = Vec::new();
    read_body(reader, &header, limit, &mut body).await?;
    from_bytes(&body).map(Some).map_err(FrameError::Codec)
}

/// Reads a message of any size written by [`write_chunked`]. The peer must be trusted.
///
/// # Errors
/// As [`read_frame`].
pub async fn read_chunked<T: DeserializeOwned>(
    reader: &mut (impl AsyncRead + Unpin + ?Sized),
) -> Result<Option<T>, FrameError> {
    let mut body = Vec::new();
    while let Some([a, b, c, d, version]) = read_header(reader).await? {
        let continued = version == FRAME_CONTINUED;
        let header = [a, b, c, d, if continued { FRAME_VERSION } else { version }];
        read_body(reader, &header, FRAME_BYTES_MAX, &mut body).await?;
        if !continued {
            return from_bytes(&body).map(Some).map_err(FrameError::Codec);
        }
    }
    match body.len() {
        0 => Ok(None),
        got => Err(FrameError::Truncated { got, want: got + FRAME_HEADER_BYTES }),
    }
}

async fn read_header(
    reader: &mut (impl AsyncRead + Unpin + ?Sized),
) -> Result<Option<[u8; FRAME_HEADER_BYTES]>, FrameError> {
    let mut header = [0; FRAME_HEADER_BYTES];
    let mut got = 0;
    while got < header.len() {
        match reader.read(&mut header[got..]).await.map_err(FrameError::Read)? {
            0 if got == 0 => return Ok(None),
            0 => return Err(FrameError::Truncated { got, want: header.len() }),
            count => got += count,
        }
    }
    Ok(Some(header))
}

/// Appends the body of the frame with this header to `body`.
async fn read_body(
    reader: &mut (impl AsyncRead + Unpin + ?Sized),
    header: &[u8; FRAME_HEADER_BYTES],
    limit: usize,
    body: &mut Vec<u8>,
) -> Result<(), FrameError> {
    let length = body_length(header).map_err(FrameError::Codec)?;
    if length > limit {
        return Err(FrameError::OverLimit { bytes: length, limit });
    }
    body.reserve(length.min(RESERVE_BYTES_MAX));
    let got = reader.take(length as u64).read_to_end(body).await.map_err(FrameError::Read)?;
    if got < length {
        return Err(FrameError::Truncated { got, want: length });
    }
    Ok(())
}

/// Writes a value of any size. A value that fits is sent as one ordinary frame, which older nodes
/// can read.
///
/// # Errors
/// When the stream fails.
pub async fn write_chunked<T: Serialize>(
    writer: &mut (impl AsyncWrite + Unpin + ?Sized),
    value: &T,
) -> Result<(), FrameError> {
    send(writer, &encode_chunked(value)?).await
}

/// Returns the bytes that [`write_chunked`] writes, for a value that many peers receive.
///
/// # Errors
/// When the value cannot be encoded.
pub fn encode_chunked<T: Serialize>(value: &T) -> Result<Vec<u8>, FrameError> {
    let body = to_bytes(value).map_err(FrameError::Codec)?;
    let mut frames = Vec::with_capacity(FRAME_HEADER_BYTES + body.len());
    let fits = body.len() <= FRAME_BYTES_MAX;
    if !fits {
        tracing::info!(bytes = body.len(), "sending a large message in chunks");
    }
    let mut chunks = body.chunks(if fits { FRAME_BYTES_MAX } else { CHUNK_BYTES }).peekable();
    while let Some(chunk) = chunks.next() {
        let version = if chunks.peek().is_some() { FRAME_CONTINUED } else { FRAME_VERSION };
        frames.extend_from_slice(&frame_header(chunk.len(), version));
        frames.extend_from_slice(chunk);
    }
    Ok(frames)
}

/// Writes one value as one frame.
///
/// # Errors
/// When the value is too large or the stream fails.
pub async fn write_frame<T: Serialize + ?Sized>(
    writer: &mut (impl AsyncWrite + Unpin + ?Sized),
    value: &T,
) -> Result<(), FrameError> {
    let frame = to_frame(&value).map_err(FrameError::Codec)?;
    send(writer, &frame).await
}

async fn send(
    writer: &mut (impl AsyncWrite + Unpin + ?Sized),
    frames: &[u8],
) -> Result<(), FrameError> {
    writer.write_all(frames).await.map_err(FrameError::Write)?;
    // TLS keeps what a full socket did not accept until the next write or flush.
    writer.flush().await.map_err(FrameError::Write)
}

#[cfg(test)]
mod tests {
    use super::*;
    use bramble_protocol::codec::FRAME_VERSION;

    #[tokio::test]
    async fn a_message_over_the_frame_limit_arrives_in_chunks() {
        let (large, mut wire) = ("x".repeat(FRAME_BYTES_MAX + 7), Vec::new());
        write_chunked(&mut wire, &"small").await.expect("written");
        write_chunked(&mut wire, &large).await.expect("written");
        let mut reader = wire.as_slice();
        // Older nodes read a small message as an ordinary frame.
        assert_eq!(read_frame(&mut reader).await.expect("read"), Some("small".to_string()));
        let mut truncated = &reader[..FRAME_HEADER_BYTES + CHUNK_BYTES];
        let partial = read_chunked::<String>(&mut truncated).await;
        assert!(matches!(partial, Err(FrameError::Truncated { .. })), "{partial:?}");
        assert!(read_chunked(&mut reader).await.expect("read") == Some(large));
        assert_eq!(read_chunked::<String>(&mut reader).await.expect("ended"), None);
    }

    #[tokio::test]
    async fn a_written_frame_does_not_stay_in_a_buffering_stream() {
        let mut stream = tokio::io::BufWriter::new(Vec::new());
        write_frame(&mut stream, &"one").await.expect("written");
        assert_eq!(stream.buffer(), b"");
        write_chunked(&mut stream, &"two").await.expect("written");
        assert_eq!(stream.buffer(), b"");
        let mut reader = stream.get_ref().as_slice();
        for text in ["one", "two"] {
            assert_eq!(read_frame(&mut reader).await.expect("read"), Some(text.to_string()));
        }
    }

    #[tokio::test]
    async fn consecutive_frames_are_read_until_eof() {
        let mut wire = Vec::new();
        for text in ["one", "", "three"] {
            write_frame(&mut wire, &text.to_string()).await.expect("writes");
        }
        let mut reader = wire.as_slice();
        let mut frames = Vec::new();
        while let Some(text) = read_frame::<String>(&mut reader).await.expect("reads") {
            frames.push(text);
        }
        assert_eq!(frames, ["one", "", "three"]);
    }

    #[tokio::test]
    async fn a_stream_cut_anywhere_inside_a_frame_is_an_error() {
        let mut wire = Vec::new();
        write_frame(&mut wire, &"text".to_string()).await.expect("writes");
        for cut in 1..wire.len() {
            let result = read_frame::<String>(&mut &wire[..cut]).await;
            assert!(matches!(result, Err(FrameError::Truncated { .. })), "{cut}: {result:?}");
        }
    }

    #[tokio::test]
    async fn invalid_headers_and_bodies_are_rejected() {
        let huge = [0xff, 0xff, 0xff, 0xff, FRAME_VERSION];
        let result = read_frame::<String>(&mut &huge[..]).await;
        assert!(
            matches!(result, Err(FrameError::Codec(CodecError::TooLarge { .. }))),
            "{result:?}"
        );
        let result = read_frame::<String>(&mut &[0, 0, 0, 1, 77, 0][..]).await;
        assert!(matches!(result, Err(FrameError::Codec(CodecError::Version(77)))), "{result:?}");
        let result = read_frame::<String>(&mut &[0, 0, 0, 1, FRAME_VERSION, 0xff][..]).await;
        assert!(matches!(result, Err(FrameError::Codec(CodecError::Decode { .. }))), "{result:?}");
        let result = read_frame_within::<String>(&mut &[0, 0, 1, 0, FRAME_VERSION][..], 255).await;
        assert!(
            matches!(result, Err(FrameError::OverLimit { bytes: 256, limit: 255 })),
            "{result:?}"
        );
    }
}

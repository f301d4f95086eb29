//! Joins the head and body of a small message, because `send` is cheaper than `writev`.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll};
use tokio::io::AsyncWrite;

/// Above this size, copying costs more than it saves.
const JOINED_BYTES_MAX: usize = 1024;

/// Like [`AsyncWrite::poll_write_vectored`].
pub(super) fn poll_write(
    stream: &mut (impl AsyncWrite + Unpin),
    context: &mut Context<'_>,
    parts: &[IoSlice<'_>],
) -> Poll<io::Result<usize>> {
    if let [only] = parts {
        return Pin::new(stream).poll_write(context, only);
    }
    let (mut joined, mut length) = ([0; JOINED_BYTES_MAX], 0);
    for part in parts {
        let Some(space) = joined.get_mut(length..length + part.len()) else {
            return Pin::new(stream).poll_write_vectored(context, parts);
        };
        space.copy_from_slice(part);
        length += part.len();
    }
    Pin::new(stream).poll_write(context, &joined[..length])
}

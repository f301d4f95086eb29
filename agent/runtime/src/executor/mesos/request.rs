//! Reads an executor's calls within a memory budget. This process is outside the container's memory limit.

use bramble_core::text::{self, NotText};
use bramble_protocol::json::{self, NotJson};
use bramble_protocol::mesos::encoding::Api;
use bramble_protocol::mesos::{Invalid, WireError};
use bytes::Bytes;
use http_body_util::{BodyExt, Limited};
use hyper::body::Body;
use serde_json::Value;
use std::error::Error;
use tokio::sync::{Semaphore, SemaphorePermit};

/// The limit of the node's API. Here, it also applies to all calls in progress together.
const BYTES_MAX: u32 = 8 * 1024 * 1024;
/// A decoded value can take a hundred times its size in the call.
const VALUES_MAX: usize = 50_000;

#[derive(Debug, thiserror::Error)]
pub(super) enum RequestError {
    #[error("it is larger than {} MiB", BYTES_MAX >> 20)]
    TooLarge,
    #[error("it has more than {VALUES_MAX} values")]
    TooManyValues,
    #[error("{0}")]
    Body(Box<dyn Error + Send + Sync>),
    #[error(transparent)]
    Protobuf(WireError),
    #[error(transparent)]
    NotText(#[from] NotText),
    #[error(transparent)]
    NotJson(#[from] NotJson),
    #[error(transparent)]
    Invalid(#[from] Invalid),
}

pub(super) struct Reader(Semaphore);

impl Default for Reader {
    fn default() -> Self {
        Self(Semaphore::new(BYTES_MAX as usize))
    }
}

impl Reader {
    /// Waits for room, and returns the call with its share of the budget.
    pub async fn read(
        &self,
        body: impl Body<Data = Bytes, Error: Error + Send + Sync + 'static>,
        is_protobuf: bool,
    ) -> Result<(Value, SemaphorePermit<'_>), RequestError> {
        let announced = body.size_hint().upper().unwrap_or(BYTES_MAX.into());
        let size = u32::try_from(announced).ok().filter(|size| *size <= BYTES_MAX);
        let size = size.ok_or(RequestError::TooLarge)?;
        let share =
            self.0.acquire_many(size).await.map_err(|error| RequestError::Body(error.into()))?;
        let bytes =
            Limited::new(body, size as usize).collect().await.map_err(RequestError::Body)?;
        Ok((decode(&bytes.to_bytes(), is_protobuf)?, share))
    }
}

fn decode(bytes: &[u8], is_protobuf: bool) -> Result<Value, RequestError> {
    if is_protobuf {
        return Api::Executor.decode_call(bytes, VALUES_MAX).map_err(|error| match error {
            WireError::TooManyValues => RequestError::TooManyValues,
            error => RequestError::Protobuf(error),
        });
    }
    if count_values(&text::read(bytes)?) > VALUES_MAX {
        return Err(RequestError::TooManyValues);
    }
    Ok(json::read(bytes)?)
}

/// Returns an upper bound of the values in a JSON text, without allocating them.
fn count_values(json: &str) -> usize {
    let (mut count, mut is_in_string, mut bytes) = (0, false, json.bytes());
    while let Some(byte) = bytes.next() {
        match byte {
            b'"' => is_in_string = !is_in_string,
            b'\\' => _ = bytes.next(),
            b',' | b'[' | b'{' if !is_in_string => count += 1,
            _ => {}
        }
    }
    count
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;
    use http_body_util::Full;
    use serde_json::json;

    #[test]
    fn a_call_with_too_many_values_is_not_decoded() {
        let json = json!({"subscribe": {"unacknowledged_tasks": vec![json!({}); VALUES_MAX]}});
        // Field 4 is `subscribe`, with a length of 100,000, and its field 1 is `unacknowledged_tasks`.
        let protobuf = [&[0x22, 0xa0, 0x8d, 0x06][..], &[0x0a, 0].repeat(VALUES_MAX)].concat();
        for (bytes, is_protobuf) in [(json.to_string().into_bytes(), false), (protobuf, true)] {
            assert!(matches!(decode(&bytes, is_protobuf), Err(RequestError::TooManyValues)));
        }
        let text = json!({"message": "\",".repeat(2 * VALUES_MAX)});
        assert_eq!(decode(text.to_string().as_bytes(), false).unwrap(), text);
    }

    #[test]
    fn calls_in_progress_share_the_size_limit() {
        let reader = Reader::default();
        let read = |mib: usize| {
            reader.read(Full::from(" ".repeat(mib << 20) + "{}"), false).now_or_never()
        };
        assert!(matches!(read(8), Some(Err(RequestError::TooLarge))));
        let first = read(5).unwrap().unwrap();
        assert!(read(5).is_none());
        drop(first);
        assert!(read(5).unwrap().is_ok());
    }
}

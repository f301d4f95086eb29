//! Timeouts and retries for requests that are sent while nodes reboot.

use crate::api::{ApiResult, ClientError};
use anyhow::{Error, Result, bail};
use serde::de::DeserializeOwned;
use std::time::{Duration, Instant};

/// Interval between cluster status checks while nodes reboot.
pub const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How long essential requests are retried, because restarting a node may cause an election.
pub const RETRY_TIMEOUT: Duration = Duration::from_secs(30);
/// Timeout of a single request. It allows for the slowest request, which queries every node for its
/// slots.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);

/// Awaits a request and parses its response.
pub async fn read<T: DeserializeOwned>(request: impl Future<Output = ApiResult<T>>) -> Result<T> {
    request.await?.with_subject("response").parse()
}

/// Applies a timeout to a request, because the node that serves it may be shutting down.
pub async fn with_timeout<T>(request: impl Future<Output = Result<T>>) -> Result<T> {
    match tokio::time::timeout(REQUEST_TIMEOUT, request).await {
        Ok(response) => response,
        Err(_) => bail!("no response within {} s", REQUEST_TIMEOUT.as_secs()),
    }
}

/// Retries a request until it succeeds, fails with a client error, or times out.
pub async fn retry<T>(request: impl AsyncFn() -> Result<T>) -> Result<T> {
    let deadline = Instant::now() + RETRY_TIMEOUT;
    let is_client_error = |error: &Error| {
        let status = error.downcast_ref::<ClientError>().and_then(ClientError::status);
        status.is_some_and(|status| status.is_client_error())
    };
    loop {
        match with_timeout(request()).await {
            Err(error) if Instant::now() < deadline && !is_client_error(&error) => {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
            result => return result,
        }
    }
}

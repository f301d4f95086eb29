//! HTTPS client for the ACME server.

use bramble_net::{Trust, http_client};
use bytes::Bytes;
use http::header::{DATE, RETRY_AFTER};
use http::{HeaderMap, Request};
use http_body_util::{BodyExt, Full};
use instant_acme::{BodyWrapper, BytesResponse, Error, HttpClient};
use parking_lot::Mutex;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;
use thiserror::Error;

/// Timeout for a single request.
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Debug, Error)]
pub(super) enum ClientError {
    #[error("failed to read the ACME server's CA certificate {}: {source}", path.display())]
    Authority { path: PathBuf, source: Box<dyn std::error::Error + Send + Sync> },
    #[error("failed to create an HTTPS client: {0}")]
    Make(#[from] reqwest::Error),
}

/// The delay that the server's latest refusal has asked for.
pub(super) type RetryAfter = Arc<Mutex<Option<Duration>>>;

pub(super) struct Client(reqwest::Client, RetryAfter);

impl Client {
    /// Creates a client that trusts the system CAs and the CA in the file `ca_file`.
    pub fn new(ca_file: Option<&Path>, retry_after: RetryAfter) -> Result<Client, ClientError> {
        let mut extra = Vec::new();
        if let Some(path) = ca_file {
            let result = CertificateDer::pem_file_iter(path).and_then(Iterator::collect);
            extra = result.map_err(|source| ClientError::Authority {
                path: path.into(),
                source: source.into(),
            })?;
        }
        Ok(Client(
            http_client(Trust::SystemAnd(extra)).timeout(REQUEST_TIMEOUT).build()?,
            retry_after,
        ))
    }
}

impl HttpClient for Client {
    fn request(
        &self,
        request: Request<BodyWrapper<Bytes>>,
    ) -> Pin<Box<dyn Future<Output = Result<BytesResponse, Error>> + Send>> {
        let (client, retry_after) = (self.0.clone(), self.1.clone());
        Box::pin(async move {
            let (parts, body) = request.into_parts();
            let body = body.collect().await.map(|body| body.to_bytes()).unwrap_or_default();
            let request = reqwest::Request::try_from(Request::from_parts(parts, body));
            let to_error = |error: reqwest::Error| Error::Other(describe(&error).into());
            let response = client.execute(request.map_err(to_error)?).await.map_err(to_error)?;
            let response: http::Response<reqwest::Body> = response.into();
            let (parts, body) = response.into_parts();
            if !parts.status.is_success() {
                *retry_after.lock() = requested_delay(&parts.headers);
            }
            let body = body.collect().await.map_err(to_error)?.to_bytes();
            Ok(BytesResponse::from(http::Response::from_parts(parts, Full::new(body))))
        })
    }
}

/// A date is compared with the server's own clock, because this node's may be wrong.
fn requested_delay(headers: &HeaderMap) -> Option<Duration> {
    let text = |name| Some(headers.get(name)?.to_str().ok()?.trim());
    let date = |name| httpdate::parse_http_date(text(name)?).ok();
    let seconds = text(RETRY_AFTER)?.parse().ok().map(Duration::from_secs);
    seconds.or_else(|| date(RETRY_AFTER)?.duration_since(date(DATE)?).ok())
}

/// Formats an error with its chain of causes, because only the root cause is informative.
pub(super) fn describe(error: &reqwest::Error) -> String {
    bramble_core::error_chain::chain(error)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_delay_is_read_as_seconds_or_as_a_date() {
        let delay = |text: &str| {
            let headers = [(RETRY_AFTER, text), (DATE, "Mon, 04 Jan 2027 08:00:00 GMT")];
            let headers = headers.map(|(name, value)| (name, value.parse().unwrap()));
            requested_delay(&HeaderMap::from_iter(headers))
        };
        assert_eq!(delay("90"), Some(Duration::from_secs(90)));
        assert_eq!(delay("Mon, 04 Jan 2027 11:00:00 GMT"), Some(Duration::from_secs(3 * 3600)));
        assert_eq!(delay("soon"), None);
    }
}

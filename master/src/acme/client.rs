//! HTTPS to the server for ACME.

use bramble_net::{Trust, http_client};
use bytes::Bytes;
use http::Request;
use http_body_util::{BodyExt, Full};
use instant_acme::{BodyWrapper, BytesResponse, Error, HttpClient};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::time::Duration;
use thiserror::Error;

/// Longest time for one request.
const REQUEST_MAX: Duration = Duration::from_secs(30);

#[derive(Debug, Error)]
pub(super) enum ClientError {
    #[error("the authority of the server for ACME, {}: {source}", path.display())]
    Authority { path: PathBuf, source: Box<dyn std::error::Error + Send + Sync> },
    #[error("making an HTTPS client: {0}")]
    Make(#[from] reqwest::Error),
}

/// See the module.
pub(super) struct Client(reqwest::Client);

impl Client {
    /// Trusts the machine's authorities, and the one in this file.
    pub fn new(authority: Option<&Path>) -> Result<Client, ClientError> {
        let mut extra = Vec::new();
        if let Some(path) = authority {
            let read = CertificateDer::pem_file_iter(path).and_then(Iterator::collect);
            extra = read.map_err(|source| ClientError::Authority {
                path: path.into(),
                source: source.into(),
            })?;
        }
        Ok(Client(http_client(Trust::SystemAnd(extra)).timeout(REQUEST_MAX).build()?))
    }
}

impl HttpClient for Client {
    fn request(
        &self,
        request: Request<BodyWrapper<Bytes>>,
    ) -> Pin<Box<dyn Future<Output = Result<BytesResponse, Error>> + Send>> {
        let client = self.0.clone();
        Box::pin(async move {
            let (parts, body) = request.into_parts();
            let body = body.collect().await.map(|body| body.to_bytes()).unwrap_or_default();
            let request = reqwest::Request::try_from(Request::from_parts(parts, body));
            let other = |error: reqwest::Error| Error::Other(describe(&error).into());
            let answer = client.execute(request.map_err(other)?).await.map_err(other)?;
            let answer: http::Response<reqwest::Body> = answer.into();
            let (parts, body) = answer.into_parts();
            let body = body.collect().await.map_err(other)?.to_bytes();
            Ok(BytesResponse::from(http::Response::from_parts(parts, Full::new(body))))
        })
    }
}

/// An error with its causes, of which the last one says what is wrong.
fn describe(error: &reqwest::Error) -> String {
    let mut text = error.to_string();
    let mut cause = std::error::Error::source(error);
    while let Some(next) = cause {
        text = format!("{text}: {next}");
        cause = next.source();
    }
    text
}

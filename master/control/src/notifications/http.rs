//! Sends requests whose URL is a credential.

use bramble_net::{Trust, http_client};
use reqwest::redirect::Policy;
use reqwest::{Client, RequestBuilder, StatusCode};
use std::time::Duration;
use thiserror::Error;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
const REDIRECTS_MAX: usize = 10;

#[derive(Debug, Error)]
pub enum DeliveryError {
    #[error("{0}")]
    Connection(String),
    #[error("the server responded with status {0}")]
    Status(StatusCode),
}

impl From<reqwest::Error> for DeliveryError {
    fn from(error: reqwest::Error) -> Self {
        let error: &dyn std::error::Error = &error.without_url();
        let cause = std::iter::successors(Some(error), |error| error.source()).last();
        Self::Connection(cause.unwrap_or(error).to_string())
    }
}

impl DeliveryError {
    /// Returns whether the receiver is unavailable. Otherwise it has refused the request, perhaps for its content.
    pub(super) fn is_outage(&self) -> bool {
        match self {
            Self::Connection(_) => true,
            Self::Status(status) => {
                status.is_server_error()
                    || [StatusCode::REQUEST_TIMEOUT, StatusCode::TOO_MANY_REQUESTS].contains(status)
            }
        }
    }
}

pub(super) fn get(url: &str) -> Result<RequestBuilder, DeliveryError> {
    Ok(client(Policy::limited(REDIRECTS_MAX))?.get(url))
}

/// After any redirect but a 307 or a 308, the request would arrive as an empty GET, for example at a login page.
pub(super) fn post(url: &str) -> Result<RequestBuilder, DeliveryError> {
    let policy = Policy::custom(|attempt| match attempt.status() {
        StatusCode::TEMPORARY_REDIRECT | StatusCode::PERMANENT_REDIRECT => {
            Policy::limited(REDIRECTS_MAX).redirect(attempt)
        }
        _ => attempt.stop(),
    });
    Ok(client(policy)?.post(url))
}

fn client(policy: Policy) -> reqwest::Result<Client> {
    http_client(Trust::System).timeout(REQUEST_TIMEOUT).redirect(policy).build()
}

pub(super) async fn send(request: RequestBuilder) -> Result<(), DeliveryError> {
    let status = request.send().await?.status();
    if status.is_success() { Ok(()) } else { Err(DeliveryError::Status(status)) }
}

#[test]
fn a_refusal_is_not_an_outage() {
    let is_outage =
        |status| DeliveryError::Status(StatusCode::from_u16(status).unwrap()).is_outage();
    assert_eq!([301, 400, 404, 429, 503].map(is_outage), [false, false, false, true, true]);
}

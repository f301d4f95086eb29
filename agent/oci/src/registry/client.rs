//! Sends authenticated requests to one repository of a registry (OCI distribution-spec and
//! Docker's token authentication). Retries are the caller's job.

use super::error::PullError;
use crate::credentials::RegistryAuth;
use crate::reference::ImageReference;
use parking_lot::Mutex;
use reqwest::header::{HeaderMap, RETRY_AFTER, WWW_AUTHENTICATE};
use reqwest::{Method, RequestBuilder, Response, StatusCode, Url};
use serde::Deserialize;
use std::time::{Duration, SystemTime};

/// Maximum bytes read from a token response or an error body.
const SMALL_BODY_BYTES_MAX: u64 = 256 << 10;

pub(super) struct Client {
    http: reqwest::Client,
    /// `SCHEME://HOST`.
    origin: String,
    image: ImageReference,
    credentials: RegistryAuth,
    /// Sent with each request; replaced when the registry responds with a challenge.
    authorization: Mutex<RegistryAuth>,
}

#[derive(Deserialize)]
struct TokenResponse {
    token: Option<String>,
    access_token: Option<String>,
}

#[derive(Deserialize)]
struct ErrorResponse {
    errors: Vec<ErrorEntry>,
}

#[derive(Deserialize)]
struct ErrorEntry {
    message: String,
}

impl Client {
    pub fn new(
        http: reqwest::Client,
        origin: String,
        image: &ImageReference,
        credentials: RegistryAuth,
    ) -> Self {
        let authorization = Mutex::new(RegistryAuth::Anonymous);
        Self { http, origin, image: image.clone(), credentials, authorization }
    }

    /// Sends a request for `path` under the repository, authenticating if the registry requires it.
    pub async fn send(
        &self,
        method: Method,
        path: &str,
        headers: HeaderMap,
    ) -> Result<Response, PullError> {
        let url = format!("{}/v2/{}/{path}", self.origin, self.image.repository());
        let send = async || {
            let request = self.http.request(method.clone(), &url).headers(headers.clone());
            let auth = self.authorization.lock().clone();
            self.execute(authorized(request, &auth)).await
        };
        let mut response = send().await?;
        // Never send credentials to a host that the registry redirected to.
        let same_origin = Url::parse(&url).is_ok_and(|url| url.origin() == response.url().origin());
        if response.status() == StatusCode::UNAUTHORIZED && same_origin {
            let auth = self.authenticate(response.headers()).await?;
            if auth != RegistryAuth::Anonymous {
                *self.authorization.lock() = auth;
                response = send().await?;
            }
        }
        if response.status().is_success() {
            return Ok(response);
        }
        let rejection = Rejection::read(response).await;
        Err(PullError::rejected(rejection, &self.image))
    }

    async fn execute(&self, request: RequestBuilder) -> Result<Response, PullError> {
        request.send().await.map_err(|error| PullError::transport(error, &self.image))
    }

    /// Returns the authorization that satisfies the challenge in `headers`.
    async fn authenticate(&self, headers: &HeaderMap) -> Result<RegistryAuth, PullError> {
        let (Some(mut url), RegistryAuth::Anonymous | RegistryAuth::Basic(..)) =
            (token_url(headers), &self.credentials)
        else {
            return Ok(self.credentials.clone());
        };
        let scope = format!("repository:{}:pull", self.image.repository());
        url.query_pairs_mut().append_pair("scope", &scope);
        let response = self.execute(authorized(self.http.get(url), &self.credentials)).await?;
        if !response.status().is_success() {
            let rejection = Rejection::read(response).await;
            return Err(PullError::token_rejected(rejection, &self.image));
        }
        let body = read_body(response, SMALL_BODY_BYTES_MAX).await;
        let body = body.map_err(|error| PullError::transport(error, &self.image))?;
        let token = serde_json::from_slice::<TokenResponse>(&body).ok().and_then(|response| {
            response.token.filter(|token| !token.is_empty()).or(response.access_token)
        });
        token.map(RegistryAuth::Bearer).ok_or_else(|| {
            let message = "the response contains no token".into();
            let rejection = Rejection { status: 200, message, retry_after: None };
            PullError::token_rejected(rejection, &self.image)
        })
    }
}

fn authorized(request: RequestBuilder, auth: &RegistryAuth) -> RequestBuilder {
    match auth {
        RegistryAuth::Anonymous => request,
        RegistryAuth::Basic(user, password) => request.basic_auth(user, Some(password)),
        RegistryAuth::Bearer(token) => request.bearer_auth(token),
    }
}

/// Builds the token URL from the realm and service of a `Bearer` challenge.
fn token_url(headers: &HeaderMap) -> Option<Url> {
    let values = headers.get_all(WWW_AUTHENTICATE).iter().filter_map(|value| value.to_str().ok());
    let challenge = values
        .flat_map(|value| http_auth::ChallengeParser::new(value).map_while(Result::ok))
        .find(|challenge| challenge.scheme.eq_ignore_ascii_case("bearer"))?;
    let parameter = |name: &str| {
        let entry = challenge.params.iter().find(|(key, _)| key.eq_ignore_ascii_case(name));
        entry.map(|(_, value)| value.to_unescaped())
    };
    let mut url = Url::parse(&parameter("realm")?).ok()?;
    if let Some(service) = parameter("service") {
        url.query_pairs_mut().append_pair("service", &service);
    }
    Some(url)
}

/// Reads a body, stopping as soon as it exceeds `limit` bytes.
pub(super) async fn read_body(mut response: Response, limit: u64) -> reqwest::Result<Vec<u8>> {
    let mut body = Vec::new();
    while body.len() as u64 <= limit
        && let Some(chunk) = response.chunk().await?
    {
        body.extend_from_slice(&chunk);
    }
    Ok(body)
}

/// A response with an error status.
pub(super) struct Rejection {
    pub status: u16,
    pub message: String,
    pub retry_after: Option<Duration>,
}

impl Rejection {
    async fn read(response: Response) -> Self {
        let status = response.status().as_u16();
        let header = response.headers().get(RETRY_AFTER).and_then(|value| value.to_str().ok());
        let retry_after = header.and_then(|value| match value.trim().parse() {
            Ok(seconds) => Some(Duration::from_secs(seconds)),
            Err(_) => httpdate::parse_http_date(value).ok()?.duration_since(SystemTime::now()).ok(),
        });
        // The status is meaningful even if the body cannot be read.
        let body = read_body(response, SMALL_BODY_BYTES_MAX).await.unwrap_or_default();
        let message = match serde_json::from_slice::<ErrorResponse>(&body) {
            Ok(body) => body.errors.into_iter().next().map(|e| e.message).unwrap_or_default(),
            Err(_) => String::from_utf8_lossy(&body).into_owned(),
        };
        Self { status, message, retry_after }
    }
}

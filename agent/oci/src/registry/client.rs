//! Sends authenticated requests to one repository of a registry (OCI distribution-spec and
//! Docker's token authentication). Retries are the caller's job.

use super::error::{PullError, Subject};
use crate::credentials::{Credentials, RegistryAuth};
use parking_lot::Mutex;
use reqwest::header::{HeaderMap, LOCATION, RETRY_AFTER, WWW_AUTHENTICATE};
use reqwest::{Method, RequestBuilder, Response, StatusCode, Url};
use serde::Deserialize;
use std::time::{Duration, SystemTime};

/// Maximum bytes read from a token response or an error body.
const SMALL_BODY_BYTES_MAX: u64 = 256 << 10;
const REDIRECTS_MAX: usize = 10;

pub(super) struct Client {
    /// Must not follow redirects.
    http: reqwest::Client,
    /// The URL of the API, which ends in `/v2/`.
    api: Url,
    repository: String,
    subject: Subject,
    credentials: Credentials,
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
        (api, repository): (Url, String),
        subject: Subject,
        credentials: Credentials,
    ) -> Self {
        let authorization = Mutex::new(RegistryAuth::Anonymous);
        Self { http, api, repository, subject, credentials, authorization }
    }

    pub fn subject(&self) -> &Subject {
        &self.subject
    }

    /// Sends a request for `path` under the repository, authenticating if the registry requires it.
    pub async fn send(
        &self,
        method: Method,
        path: &str,
        headers: HeaderMap,
    ) -> Result<Response, PullError> {
        let mut url = self.api.clone();
        url.set_path(&format!("/v2/{}/{path}", self.repository));
        self.send_authenticated(&method, url, &headers).await
    }

    /// Requests a URL that a manifest names. It gets no credentials.
    pub async fn send_foreign(
        &self,
        url: &str,
        headers: &HeaderMap,
    ) -> Result<Response, PullError> {
        let url = Url::parse(url).map_err(|_| PullError::Address(url.into()))?;
        self.accept(self.follow(&Method::GET, url, headers, &RegistryAuth::Anonymous).await?).await
    }

    /// Requests the API's root, as `docker login` does. Without credentials, a challenge is a success.
    pub async fn check(&self) -> Result<(), PullError> {
        let (url, headers) = (self.api.clone(), HeaderMap::new());
        if self.credentials.auth != RegistryAuth::Anonymous {
            return self.send_authenticated(&Method::GET, url, &headers).await.map(drop);
        }
        match self.follow(&Method::GET, url, &headers, &RegistryAuth::Anonymous).await? {
            response if response.status() == StatusCode::UNAUTHORIZED => Ok(()),
            response => self.accept(response).await.map(drop),
        }
    }

    async fn send_authenticated(
        &self,
        method: &Method,
        url: Url,
        headers: &HeaderMap,
    ) -> Result<Response, PullError> {
        let auth = self.authorization.lock().clone();
        let mut response = self.follow(method, url.clone(), headers, &auth).await?;
        if response.status() == StatusCode::UNAUTHORIZED && self.is_own(response.url()) {
            let auth = self
                .authenticate(response.headers(), &self.credentials.auth, scope_of(&url))
                .await?;
            if auth != RegistryAuth::Anonymous {
                self.authorization.lock().clone_from(&auth);
                response = self.follow(method, url, headers, &auth).await?;
            }
        }
        // Another host gets no credentials, not even its own: a registry could otherwise redirect to any
        // private image that the node may pull.
        if response.status() == StatusCode::UNAUTHORIZED && !self.is_own(response.url()) {
            let scope = challenge_parameter(response.headers(), "scope")
                .or_else(|| scope_of(response.url()));
            let auth =
                self.authenticate(response.headers(), &RegistryAuth::Anonymous, scope).await?;
            if auth != RegistryAuth::Anonymous {
                response = self.follow(method, response.url().clone(), headers, &auth).await?;
            }
        }
        self.accept(response).await
    }

    async fn accept(&self, response: Response) -> Result<Response, PullError> {
        if response.status().is_success() {
            return Ok(response);
        }
        let (subject, is_own) = (self.subject_at(response.url()), self.is_own(response.url()));
        let rejection = Rejection::read(response).await;
        // Other credentials do not help against a CDN's or a firewall's refusal.
        if !is_own && rejection.status == 403 {
            return Err(PullError::status(rejection, subject));
        }
        Err(PullError::rejected(rejection, subject))
    }

    /// Follows redirects. Only the origin of `url` gets `auth`.
    async fn follow(
        &self,
        method: &Method,
        mut url: Url,
        headers: &HeaderMap,
        auth: &RegistryAuth,
    ) -> Result<Response, PullError> {
        let (origin, mut redirects) = (url.origin(), 0..REDIRECTS_MAX);
        loop {
            let request = self.http.request(method.clone(), url.clone()).headers(headers.clone());
            let request = if url.origin() == origin { authorized(request, auth) } else { request };
            let response = request.send().await;
            let response =
                response.map_err(|error| PullError::transport(error, self.subject_at(&url)))?;
            let location = response.headers().get(LOCATION).and_then(|value| value.to_str().ok());
            match location.and_then(|location| url.join(location).ok()) {
                Some(next) if response.status().is_redirection() && redirects.next().is_some() => {
                    url = next
                }
                _ => return Ok(response),
            }
        }
    }

    fn is_own(&self, url: &Url) -> bool {
        url.origin() == self.api.origin()
    }

    fn subject_at(&self, url: &Url) -> Subject {
        if self.is_own(url) { self.subject.clone() } else { self.subject.at(url) }
    }

    /// Returns the authorization that satisfies the challenge in `headers`.
    async fn authenticate(
        &self,
        headers: &HeaderMap,
        credentials: &RegistryAuth,
        scope: Option<String>,
    ) -> Result<RegistryAuth, PullError> {
        let realm = challenge_parameter(headers, "realm").and_then(|realm| Url::parse(&realm).ok());
        let (Some(mut url), RegistryAuth::Anonymous | RegistryAuth::Basic(..)) =
            (realm, credentials)
        else {
            return Ok(credentials.clone());
        };
        for (name, value) in
            [("service", challenge_parameter(headers, "service")), ("scope", scope)]
        {
            url.query_pairs_mut().extend_pairs(value.map(|value| (name, value)));
        }
        let response = self.follow(&Method::GET, url, &HeaderMap::new(), credentials).await?;
        let subject = self.subject_at(response.url());
        if !response.status().is_success() {
            let rejection = Rejection::read(response).await;
            return Err(PullError::token_rejected(rejection, subject));
        }
        let body = read_body(response, SMALL_BODY_BYTES_MAX).await;
        let body = body.map_err(|error| PullError::transport(error, subject.clone()))?;
        let token = serde_json::from_slice::<TokenResponse>(&body).ok().and_then(|response| {
            response.token.filter(|token| !token.is_empty()).or(response.access_token)
        });
        token.map(RegistryAuth::Bearer).ok_or_else(|| {
            let message = "the response contains no token".into();
            let rejection = Rejection { status: 200, message, retry_after: None };
            PullError::token_rejected(rejection, subject)
        })
    }
}

/// Returns the scope of the token for a manifest or a blob.
fn scope_of(url: &Url) -> Option<String> {
    let repository = url.path().strip_prefix("/v2/")?.rsplitn(3, '/').nth(2)?;
    Some(format!("repository:{repository}:pull"))
}

fn authorized(request: RequestBuilder, auth: &RegistryAuth) -> RequestBuilder {
    match auth {
        RegistryAuth::Anonymous => request,
        RegistryAuth::Basic(user, password) => request.basic_auth(user, Some(password)),
        RegistryAuth::Bearer(token) => request.bearer_auth(token),
    }
}

/// Returns a parameter of the `Bearer` challenge.
fn challenge_parameter(headers: &HeaderMap, name: &str) -> Option<String> {
    let values = headers.get_all(WWW_AUTHENTICATE).iter().filter_map(|value| value.to_str().ok());
    let challenge = values
        .flat_map(|value| http_auth::ChallengeParser::new(value).map_while(Result::ok))
        .find(|challenge| challenge.scheme.eq_ignore_ascii_case("bearer"))?;
    let entry = challenge.params.iter().find(|(key, _)| key.eq_ignore_ascii_case(name));
    entry.map(|(_, value)| value.to_unescaped())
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

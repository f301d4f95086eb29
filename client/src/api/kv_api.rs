//! Typed requests to the key-value store.

use super::paths::encode;
use super::response::{ApiResponse, ApiResult};
use super::{Client, ClientError, full_body, response_error};
use bramble_protocol::etcd::{Response, SpaceView};
use http::Method;
use hyper::body::Incoming;
use serde::de::IgnoredAny;

/// The query of a request.
#[derive(Clone)]
pub struct KeyQuery(String);

impl KeyQuery {
    pub fn new(space: &str) -> Self {
        Self(format!("space={}", encode(space)))
    }

    pub fn with(self, name: &str, value: Option<impl ToString>) -> Self {
        match value {
            Some(value) => Self(format!("{}&{name}={}", self.0, encode(&value.to_string()))),
            None => self,
        }
    }
}

impl Client {
    pub async fn key_spaces(&self) -> ApiResult<Vec<SpaceView>> {
        self.native(Method::GET, "/v1/bramble/kv", None).await
    }

    pub async fn remove_key_space(&self, query: &KeyQuery) -> ApiResult<IgnoredAny> {
        self.native(Method::DELETE, &format!("/v1/bramble/kv?{}", query.0), None).await
    }

    pub async fn key(&self, method: Method, query: &KeyQuery, value: &[u8]) -> ApiResult<Response> {
        let path = format!("/v1/bramble/kv/keys?{}", query.0);
        let (headers, json) =
            self.request_json(method, &path, "application/octet-stream", value).await?;
        Ok(ApiResponse::strict(headers, json))
    }

    /// Returns the index before the first change, and the changes as lines of JSON.
    pub async fn watch_keys(&self, query: &KeyQuery) -> Result<(u64, Incoming), ClientError> {
        let path = format!("/v1/bramble/kv/watch?{}", query.0);
        let response = self.open(Method::GET, &path, &[], full_body(&[])).await?;
        if !response.status().is_success() {
            return Err(response_error(response).await);
        }
        let index = response
            .headers()
            .get("x-etcd-index")
            .and_then(|value| value.to_str().ok()?.parse().ok());
        Ok((index.unwrap_or_default(), response.into_body()))
    }
}

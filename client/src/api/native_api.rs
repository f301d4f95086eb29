//! Sends the operations of [`bramble_protocol::operations`] with their declared types.

use super::response::{ApiResponse, ApiResult};
use super::{Body, Client, ClientError, full_body, response_error};
use bramble_protocol::native::{FrameworkTaskView, Users};
use bramble_protocol::operations::content::Empty;
use bramble_protocol::operations::{self as op, Operation, Route};
use http::Response;
use hyper::body::Incoming;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value, json};

pub(super) const JSON: &str = "application/json";
pub const BINARY: &str = "application/octet-stream";

pub(super) fn json_body(value: &impl Serialize) -> Body {
    full_body(json!(value).to_string().as_bytes())
}

impl Client {
    /// Sends an operation that has no body.
    pub async fn call<O>(&self, operation: O) -> ApiResult<O::Response>
    where
        O: Operation<Body = Empty, Response: DeserializeOwned>,
    {
        self.typed(operation.route(), JSON, full_body(&[])).await
    }

    pub async fn send<O>(&self, operation: O, body: &O::Body) -> ApiResult<O::Response>
    where
        O: Operation<Body: Serialize, Response: DeserializeOwned>,
    {
        self.typed(operation.route(), JSON, json_body(body)).await
    }

    /// Sends a user's definition as it is, so that the API reports what is wrong with it.
    pub async fn send_definition<O>(
        &self,
        operation: O,
        definition: &Value,
    ) -> ApiResult<O::Response>
    where
        O: Operation<Body = Map<String, Value>, Response: DeserializeOwned>,
    {
        self.typed(operation.route(), JSON, json_body(definition)).await
    }

    /// Sends an operation whose body is not JSON.
    pub async fn upload<O>(&self, operation: O, body: Body) -> ApiResult<O::Response>
    where
        O: Operation<Response: DeserializeOwned>,
    {
        self.typed(operation.route(), BINARY, body).await
    }

    async fn typed<T: DeserializeOwned>(
        &self,
        route: Route,
        content_type: &str,
        body: Body,
    ) -> ApiResult<T> {
        let (headers, json) = self.exchange(route, content_type, body).await?;
        Ok(ApiResponse::strict(headers, json))
    }

    /// Returns the untyped JSON of a response.
    pub async fn get(&self, route: impl Into<Route>) -> Result<Value, ClientError> {
        Ok(self.exchange(route.into(), JSON, full_body(&[])).await?.1)
    }

    /// Returns a successful response without reading its body.
    pub async fn stream(
        &self,
        route: impl Into<Route>,
        headers: &[(&str, &str)],
        body: Body,
    ) -> Result<Response<Incoming>, ClientError> {
        let response = self.open(&route.into(), headers, body).await?;
        if response.status().is_success() {
            Ok(response)
        } else {
            Err(response_error(response).await)
        }
    }

    pub async fn download(&self, route: impl Into<Route>) -> Result<Incoming, ClientError> {
        Ok(self.stream(route.into(), &[], full_body(&[])).await?.into_body())
    }

    /// Returns no tasks if the user may not view them or the cluster is older.
    pub async fn visible_framework_tasks(&self, id: Option<&str>) -> Vec<FrameworkTaskView> {
        let response = self.call(op::ListFrameworkTasks::new().id(id)).await.ok();
        response.and_then(|response| response.parse().ok()).unwrap_or_default()
    }

    /// Returns a user list with only the caller, which does not require the admin role.
    pub async fn own_user(&self) -> ApiResult<Users> {
        let own = self.call(op::ListOwnTokens::new()).await?;
        Ok(ApiResponse::strict(own.headers, json!({ "users": [own.json] })))
    }
}

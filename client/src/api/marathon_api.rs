//! Typed requests to Marathon's endpoints under `/v2`.

use super::marathon::{
    App, AppEnvelope, AppList, Deployment, DeploymentResult, Group, Pod, PodStatus, TaskList,
    VersionList,
};
use super::response::{ApiResponse, ApiResult};
use super::{Client, paths};
use http::Method;
use serde::de::DeserializeOwned;
use serde_json::Value;

impl Client {
    async fn marathon<T: DeserializeOwned + Default>(
        &self,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> ApiResult<T> {
        let (headers, json) = self.exchange(method, path, body).await?;
        Ok(ApiResponse::lenient(headers, json))
    }

    pub async fn apps(&self) -> ApiResult<AppList> {
        self.marathon(Method::GET, "/v2/apps", None).await
    }

    pub async fn apps_with_counts(&self) -> ApiResult<AppList> {
        self.marathon(Method::GET, "/v2/apps?embed=apps.counts", None).await
    }

    pub async fn app(&self, id: &str) -> ApiResult<AppEnvelope> {
        self.marathon(Method::GET, &paths::app(id), None).await
    }

    pub async fn app_tasks(&self, id: &str) -> ApiResult<TaskList> {
        let path = format!("{}/tasks", paths::app(id));
        self.marathon(Method::GET, &path, None).await
    }

    pub async fn app_versions(&self, id: &str) -> ApiResult<VersionList> {
        let path = format!("{}/versions", paths::app(id));
        self.marathon(Method::GET, &path, None).await
    }

    pub async fn app_version(&self, id: &str, version: &str) -> ApiResult<App> {
        let path = format!("{}/versions/{version}", paths::app(id));
        self.marathon(Method::GET, &path, None).await
    }

    pub async fn create_app(&self, app: &Value) -> ApiResult<DeploymentResult> {
        self.marathon(Method::POST, "/v2/apps", Some(app)).await
    }

    /// Changes the fields in `update` and preserves all others.
    pub async fn update_app(
        &self,
        id: &str,
        update: &Value,
        force: bool,
    ) -> ApiResult<DeploymentResult> {
        let path = format!("{}?force={force}", paths::app(id));
        self.marathon(Method::PUT, &path, Some(update)).await
    }

    /// Replaces an app's definition. Fields that are not in `app` are removed.
    pub async fn replace_app(
        &self,
        id: &str,
        app: &Value,
        force: bool,
    ) -> ApiResult<DeploymentResult> {
        let path = format!("{}?force={force}&partialUpdate=false", paths::app(id));
        self.marathon(Method::PUT, &path, Some(app)).await
    }

    pub async fn replace_apps(&self, apps: &Value, force: bool) -> ApiResult<DeploymentResult> {
        let path = format!("/v2/apps?force={force}&partialUpdate=false");
        self.marathon(Method::PUT, &path, Some(apps)).await
    }

    /// Like [`Client::update_app`], for an array of apps.
    pub async fn update_apps(&self, updates: &Value, force: bool) -> ApiResult<DeploymentResult> {
        self.marathon(Method::PUT, &format!("/v2/apps?force={force}"), Some(updates)).await
    }

    pub async fn restart_app(&self, id: &str, force: bool) -> ApiResult<DeploymentResult> {
        let path = format!("{}/restart?force={force}", paths::app(id));
        self.marathon(Method::POST, &path, None).await
    }

    /// Removes an app, even during a deployment. `wipe` also deletes its volume data.
    pub async fn remove_app(&self, id: &str, wipe: bool) -> ApiResult<DeploymentResult> {
        let path = format!("{}?force=true&wipe={wipe}", paths::app(id));
        self.marathon(Method::DELETE, &path, None).await
    }

    pub async fn group(&self, id: &str) -> ApiResult<Group> {
        self.marathon(Method::GET, &paths::group(id), None).await
    }

    pub async fn replace_group(&self, group: &Value, force: bool) -> ApiResult<DeploymentResult> {
        let path = format!("/v2/groups?force={force}&partialUpdate=false");
        self.marathon(Method::PUT, &path, Some(group)).await
    }

    /// Like [`Client::remove_app`], for a group and everything in it.
    pub async fn remove_group(&self, id: &str, wipe: bool) -> ApiResult<DeploymentResult> {
        let path = format!("{}?force=true&wipe={wipe}", paths::group(id));
        self.marathon(Method::DELETE, &path, None).await
    }

    pub async fn tasks(&self) -> ApiResult<TaskList> {
        self.marathon(Method::GET, "/v2/tasks", None).await
    }

    pub async fn pods(&self) -> ApiResult<Vec<Pod>> {
        self.marathon(Method::GET, "/v2/pods", None).await
    }

    pub async fn pod(&self, id: &str) -> ApiResult<Pod> {
        self.marathon(Method::GET, &paths::pod(id), None).await
    }

    pub async fn pod_statuses(&self) -> ApiResult<Vec<PodStatus>> {
        self.marathon(Method::GET, "/v2/pods/::status", None).await
    }

    pub async fn pod_status(&self, id: &str) -> ApiResult<PodStatus> {
        let path = format!("{}::status", paths::pod(id));
        self.marathon(Method::GET, &path, None).await
    }

    pub async fn pod_versions(&self, id: &str) -> ApiResult<Vec<String>> {
        let path = format!("{}::versions", paths::pod(id));
        self.marathon(Method::GET, &path, None).await
    }

    pub async fn pod_version(&self, id: &str, version: &str) -> ApiResult<Pod> {
        let path = format!("{}::versions/{version}", paths::pod(id));
        self.marathon(Method::GET, &path, None).await
    }

    pub async fn create_pod(&self, pod: &Value) -> ApiResult<Pod> {
        self.marathon(Method::POST, "/v2/pods", Some(pod)).await
    }

    pub async fn replace_pod(&self, id: &str, pod: &Value, force: bool) -> ApiResult<Pod> {
        let path = format!("{}?force={force}", paths::pod(id));
        self.marathon(Method::PUT, &path, Some(pod)).await
    }

    /// Like [`Client::remove_app`], for a pod.
    pub async fn remove_pod(&self, id: &str, wipe: bool) -> ApiResult<Pod> {
        let path = format!("{}?force=true&wipe={wipe}", paths::pod(id));
        self.marathon(Method::DELETE, &path, None).await
    }

    pub async fn deployments(&self) -> ApiResult<Vec<Deployment>> {
        self.marathon(Method::GET, "/v2/deployments", None).await
    }

    /// Cancels a deployment. Its changes are rolled back unless `force` is set.
    pub async fn cancel_deployment(&self, id: &str, force: bool) -> ApiResult<DeploymentResult> {
        let path = format!("/v2/deployments/{id}?force={force}");
        self.marathon(Method::DELETE, &path, None).await
    }
}

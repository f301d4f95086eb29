//! Typed requests to Marathon's endpoints under `/v2`.

use super::marathon::{
    App, AppEnvelope, AppList, Deployment, DeploymentResult, Group, Pod, PodStatus, TaskList,
    VersionList,
};
use super::native_api::{JSON, json_body};
use super::response::{ApiResponse, ApiResult};
use super::{Client, full_body};
use bramble_protocol::operations as op;
use serde::de::DeserializeOwned;
use serde_json::Value;

impl Client {
    /// Sends an operation whose response has Marathon's format.
    pub async fn marathon<T: DeserializeOwned + Default>(
        &self,
        route: impl Into<op::Route>,
        body: Option<&Value>,
    ) -> ApiResult<T> {
        let body = body.map_or_else(|| full_body(&[]), json_body);
        let (headers, json) = self.exchange(route.into(), JSON, body).await?;
        Ok(ApiResponse::lenient(headers, json))
    }

    pub async fn apps(&self) -> ApiResult<AppList> {
        self.list_apps(op::ListApps::new()).await
    }

    pub async fn list_apps(&self, request: op::ListApps) -> ApiResult<AppList> {
        self.marathon(request, None).await
    }

    pub async fn apps_with_counts(&self) -> ApiResult<AppList> {
        self.list_apps(op::ListApps::new().embed(&["apps.counts".into()])).await
    }

    /// Returns the apps below a group, with the same details as [`Client::app`].
    pub async fn apps_below(&self, group: &str) -> ApiResult<AppList> {
        self.marathon(op::ListGroupMembers::new(group), None).await
    }

    pub async fn app(&self, id: &str) -> ApiResult<AppEnvelope> {
        self.marathon(op::GetApp::new(id), None).await
    }

    pub async fn app_tasks(&self, id: &str) -> ApiResult<TaskList> {
        self.marathon(op::ListAppTasks::new(id), None).await
    }

    pub async fn app_versions(&self, id: &str) -> ApiResult<VersionList> {
        self.marathon(op::ListAppVersions::new(id), None).await
    }

    pub async fn app_version(&self, id: &str, version: &str) -> ApiResult<App> {
        self.marathon(op::GetAppVersion::new(id, version), None).await
    }

    pub async fn create_app(&self, app: &Value) -> ApiResult<DeploymentResult> {
        self.marathon(op::CreateApp::new(), Some(app)).await
    }

    /// Changes the fields in `update` and preserves all others.
    pub async fn update_app(
        &self,
        id: &str,
        update: &Value,
        force: bool,
    ) -> ApiResult<DeploymentResult> {
        self.marathon(op::PutApp::new(id).force(force), Some(update)).await
    }

    /// Replaces an app's definition. Fields that are not in `app` are removed.
    pub async fn replace_app(
        &self,
        id: &str,
        app: &Value,
        force: bool,
    ) -> ApiResult<DeploymentResult> {
        self.marathon(op::PutApp::new(id).force(force).partial_update(Some(false)), Some(app)).await
    }

    pub async fn replace_apps(&self, apps: &Value, force: bool) -> ApiResult<DeploymentResult> {
        self.marathon(op::PutApps::new().force(force).partial_update(Some(false)), Some(apps)).await
    }

    /// Like [`Client::update_app`], for an array of apps.
    pub async fn update_apps(&self, updates: &Value, force: bool) -> ApiResult<DeploymentResult> {
        self.marathon(op::PutApps::new().force(force), Some(updates)).await
    }

    pub async fn restart_app(&self, id: &str, force: bool) -> ApiResult<DeploymentResult> {
        self.marathon(op::RestartApp::new(id).force(force), None).await
    }

    /// Removes an app, even during a deployment. `wipe` also deletes its volume data.
    pub async fn remove_app(&self, id: &str, wipe: bool) -> ApiResult<DeploymentResult> {
        self.marathon(op::RemoveApp::new(id).force(Some(true)).wipe(wipe), None).await
    }

    pub async fn group(&self, id: &str) -> ApiResult<Group> {
        self.marathon(op::GetGroup::new(id), None).await
    }

    pub async fn replace_group(&self, group: &Value, force: bool) -> ApiResult<DeploymentResult> {
        self.marathon(op::PutGroup::new("").force(force).partial_update(Some(false)), Some(group))
            .await
    }

    /// Like [`Client::remove_app`], for a group and everything in it.
    pub async fn remove_group(&self, id: &str, wipe: bool) -> ApiResult<DeploymentResult> {
        self.marathon(op::RemoveGroup::new(id).force(true).wipe(wipe), None).await
    }

    pub async fn tasks(&self) -> ApiResult<TaskList> {
        self.tasks_with_prefix(None).await
    }

    /// Returns the tasks of the apps whose IDs start with `prefix`.
    pub async fn tasks_with_prefix(&self, prefix: Option<&str>) -> ApiResult<TaskList> {
        self.marathon(op::ListTasks::new().prefix(prefix), None).await
    }

    pub async fn pods(&self) -> ApiResult<Vec<Pod>> {
        self.marathon(op::ListPods::new(), None).await
    }

    pub async fn pod(&self, id: &str) -> ApiResult<Pod> {
        self.marathon(op::GetPod::new(id), None).await
    }

    pub async fn pod_statuses(&self) -> ApiResult<Vec<PodStatus>> {
        self.marathon(op::ListPodStatuses::new(), None).await
    }

    pub async fn pod_status(&self, id: &str) -> ApiResult<PodStatus> {
        self.marathon(op::GetPodStatus::new(id), None).await
    }

    pub async fn pod_versions(&self, id: &str) -> ApiResult<Vec<String>> {
        self.marathon(op::ListPodVersions::new(id), None).await
    }

    pub async fn pod_version(&self, id: &str, version: &str) -> ApiResult<Pod> {
        self.marathon(op::GetPodVersion::new(id, version), None).await
    }

    pub async fn create_pod(&self, pod: &Value) -> ApiResult<Pod> {
        self.marathon(op::CreatePod::new(), Some(pod)).await
    }

    pub async fn replace_pod(&self, id: &str, pod: &Value, force: bool) -> ApiResult<Pod> {
        self.marathon(op::PutPod::new(id).force(force), Some(pod)).await
    }

    /// Like [`Client::remove_app`], for a pod.
    pub async fn remove_pod(&self, id: &str, wipe: bool) -> ApiResult<Pod> {
        self.marathon(op::RemovePod::new(id).force(true).wipe(wipe), None).await
    }

    pub async fn deployments(&self) -> ApiResult<Vec<Deployment>> {
        self.marathon(op::ListMarathonDeployments::new(), None).await
    }

    /// Cancels a deployment. Its changes are rolled back unless `force` is set.
    pub async fn cancel_deployment(&self, id: &str, force: bool) -> ApiResult<DeploymentResult> {
        self.marathon(op::CancelDeployment::new(id).force(force), None).await
    }
}

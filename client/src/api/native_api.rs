//! Typed requests to bramble's own endpoints under `/v1/bramble`, and to the Chronos job endpoint.

use super::Client;
use super::marathon::DeploymentResult;
use super::paths::{self, encode};
use super::response::{ApiResponse, ApiResult};
use bramble_protocol::message::{DiskChange, OsDisks};
use bramble_protocol::native::{
    AgentPatch, AgentView, AppHistory, AppImage, BindRequest, DeploymentPlan, DeploymentView,
    DrainView, FrameworkTaskView, FrameworkView, HostCertificates, HttpsCaResponse, ImageView,
    JobDetails, JobSummary, LocalNode, MasterView, NetworkView, Networks, NewNetwork, NewToken,
    NodeUsageView, OsLog, OsView, PlanRequest, PullPolicy, PullRequest, RemovedNode, ResolvedImage,
    RoleUpdate, RoleView, RunStarted, SecretView, Secrets, StartedUpdate, Status, TaskExitView,
    Token, Tunnels, UserView, Users, WhoAmI, Why,
};
use http::Method;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;

impl Client {
    pub(super) async fn native<T: DeserializeOwned>(
        &self,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> ApiResult<T> {
        let (headers, json) = self.exchange(method, path, body).await?;
        Ok(ApiResponse::strict(headers, json))
    }

    pub async fn status(&self) -> ApiResult<Status> {
        Ok(self.native(Method::GET, "/v1/bramble/status", None).await?.with_subject("status"))
    }

    /// Returns the node that receives the request, even if it is not the leader.
    pub async fn local_node(&self) -> ApiResult<LocalNode> {
        self.native(Method::GET, "/v1/bramble/node", None).await
    }

    pub async fn remove_node(&self, name: &str, force: bool) -> ApiResult<RemovedNode> {
        let path = format!("/v1/bramble/nodes/{}?force={force}", encode(name));
        self.native(Method::DELETE, &path, None).await
    }

    pub async fn masters(&self) -> ApiResult<Vec<MasterView>> {
        Ok(self.native(Method::GET, "/v1/bramble/masters", None).await?.with_subject("master list"))
    }

    pub async fn agents(&self) -> ApiResult<Vec<AgentView>> {
        self.native(Method::GET, "/v1/bramble/agents", None).await
    }

    pub async fn agent(&self, name: &str) -> ApiResult<AgentView> {
        self.native(Method::GET, &paths::agent(name), None).await
    }

    pub async fn update_agent(&self, name: &str, patch: &AgentPatch) -> ApiResult<AgentView> {
        self.native(Method::PATCH, &paths::agent(name), Some(&json!(patch))).await
    }

    pub async fn drain_status(&self, agent: &str) -> ApiResult<DrainView> {
        let path = format!("{}/drain", paths::agent(agent));
        self.native(Method::GET, &path, None).await
    }

    /// `options` are the names of the query's flags.
    pub async fn drain(&self, agent: &str, options: &[&str]) -> ApiResult<DrainView> {
        let flags: Vec<String> = options.iter().map(|option| format!("{option}=true")).collect();
        let query = if flags.is_empty() { String::new() } else { format!("?{}", flags.join("&")) };
        let path = format!("{}/drain{query}", paths::agent(agent));
        self.native(Method::POST, &path, None).await
    }

    pub async fn undrain(&self, agent: &str) -> ApiResult<DrainView> {
        let path = format!("{}/drain", paths::agent(agent));
        self.native(Method::DELETE, &path, None).await
    }

    pub async fn os_images(&self) -> ApiResult<Vec<OsView>> {
        self.native(Method::GET, "/v1/bramble/os", None).await
    }

    pub async fn os_image(&self, agent: &str) -> ApiResult<OsView> {
        let path = format!("{}/os", paths::agent(agent));
        self.native(Method::GET, &path, None).await
    }

    /// Reboots a node into its spare slot. With `self_confirm`, the node confirms the new image
    /// itself. With `stay_drained`, it is not undrained afterwards.
    pub async fn try_os_image(
        &self,
        agent: &str,
        self_confirm: bool,
        stay_drained: bool,
    ) -> ApiResult<IgnoredAny> {
        let path =
            format!("{}/os/try?alone={self_confirm}&drained={stay_drained}", paths::agent(agent));
        self.native(Method::POST, &path, None).await
    }

    pub async fn confirm_os_image(&self, agent: &str) -> ApiResult<IgnoredAny> {
        let path = format!("{}/os/confirm", paths::agent(agent));
        self.native(Method::POST, &path, None).await
    }

    /// `action` is `reboot` or `shutdown`.
    pub async fn switch_power(&self, agent: &str, action: &str, force: bool) -> ApiResult<OsView> {
        let path = format!("{}/os/{action}?force={force}", paths::agent(agent));
        self.native(Method::POST, &path, None).await
    }

    pub async fn shut_down_all(&self) -> ApiResult<Vec<OsView>> {
        self.native(Method::POST, "/v1/bramble/os/shutdown", None).await
    }

    pub async fn os_log(&self, agent: &str, saved: bool) -> ApiResult<OsLog> {
        self.native(Method::GET, &format!("{}/os/log?saved={saved}", paths::agent(agent)), None)
            .await
    }

    pub async fn disks(&self, agent: &str) -> ApiResult<OsDisks> {
        self.native(Method::GET, &format!("{}/os/disks", paths::agent(agent)), None).await
    }

    pub async fn use_disk(
        &self,
        (agent, disk): (&str, &str),
        change: &DiskChange,
        force: bool,
    ) -> ApiResult<OsView> {
        let path = format!("{}/os/disks/{}?force={force}", paths::agent(agent), encode(disk));
        self.native(Method::PUT, &path, Some(&serde_json::json!(change))).await
    }

    pub async fn unmount_disk(&self, agent: &str, name: &str) -> ApiResult<OsView> {
        let path = format!("{}/os/mounts/{}", paths::agent(agent), encode(name));
        self.native(Method::DELETE, &path, None).await
    }

    pub async fn usage(&self) -> ApiResult<Vec<NodeUsageView>> {
        self.native(Method::GET, "/v1/bramble/usage", None).await
    }

    pub async fn join_token(&self) -> ApiResult<Token> {
        Ok(self.native(Method::GET, "/v1/bramble/token", None).await?.with_subject("token"))
    }

    pub async fn rotate_join_token(&self) -> ApiResult<Token> {
        Ok(self.native(Method::POST, "/v1/bramble/token/rotate", None).await?.with_subject("token"))
    }

    pub async fn settings(&self, node: Option<&str>) -> ApiResult<Map<String, Value>> {
        let query = node.map(|node| format!("?node={}", encode(node))).unwrap_or_default();
        self.native(Method::GET, &format!("/v1/bramble/settings{query}"), None).await
    }

    pub async fn update_settings(
        &self,
        changes: &Value,
        node: Option<&str>,
        force: bool,
    ) -> ApiResult<Map<String, Value>> {
        let node = node.map(|node| format!("&node={}", encode(node))).unwrap_or_default();
        let path = format!("/v1/bramble/settings?force={force}{node}");
        self.native(Method::PATCH, &path, Some(changes)).await
    }

    /// Returns the changes that deploying a definition would make.
    pub async fn plan(&self, request: &PlanRequest) -> ApiResult<DeploymentPlan> {
        self.native(Method::POST, "/v1/bramble/plan", Some(&json!(request))).await
    }

    pub async fn frameworks(&self) -> ApiResult<Vec<FrameworkView>> {
        self.native(Method::GET, "/v1/bramble/frameworks", None).await
    }

    pub async fn framework(&self, name: &str) -> ApiResult<FrameworkView> {
        self.native(Method::GET, &format!("/v1/bramble/frameworks/{}", encode(name)), None).await
    }

    /// Returns the active tasks of all frameworks, or those with this ID, or else the one with this ID that ended last.
    pub async fn framework_tasks(&self, id: Option<&str>) -> ApiResult<Vec<FrameworkTaskView>> {
        let query = id.map(|id| format!("?id={}", encode(id))).unwrap_or_default();
        self.native(Method::GET, &format!("/v1/bramble/framework-tasks{query}"), None).await
    }

    /// Returns no tasks if the user may not view them or the cluster is older.
    pub async fn visible_framework_tasks(&self, id: Option<&str>) -> Vec<FrameworkTaskView> {
        let response = self.framework_tasks(id).await.ok();
        response.and_then(|response| response.parse().ok()).unwrap_or_default()
    }

    pub async fn kill_framework_task(
        &self,
        id: &str,
        framework: Option<&str>,
    ) -> ApiResult<FrameworkTaskView> {
        let framework =
            framework.map(|name| format!("&framework={}", encode(name))).unwrap_or_default();
        self.native(
            Method::DELETE,
            &format!("/v1/bramble/framework-tasks?id={}{framework}", encode(id)),
            None,
        )
        .await
    }

    pub async fn remove_framework(&self, name: &str) -> ApiResult<FrameworkView> {
        self.native(Method::DELETE, &format!("/v1/bramble/frameworks/{}", encode(name)), None).await
    }

    pub async fn roles(&self) -> ApiResult<Vec<RoleView>> {
        self.native(Method::GET, "/v1/bramble/roles", None).await
    }

    pub async fn put_role(&self, name: &str, update: &RoleUpdate) -> ApiResult<RoleView> {
        let path = format!("/v1/bramble/roles/{}", encode(name));
        self.native(Method::PUT, &path, Some(&json!(update))).await
    }

    pub async fn networks(&self) -> ApiResult<Networks> {
        Ok(self
            .native(Method::GET, "/v1/bramble/networks", None)
            .await?
            .with_subject("network list"))
    }

    /// Like [`Client::networks`], with the addresses and ports of the apps and pods.
    pub async fn networks_with_members(&self) -> ApiResult<Networks> {
        self.native(Method::GET, "/v1/bramble/networks?members=true", None).await
    }

    /// Returns a network with its tasks.
    pub async fn network(&self, name: &str) -> ApiResult<NetworkView> {
        self.native(Method::GET, &paths::network(name), None).await
    }

    pub async fn create_network(&self, network: &NewNetwork) -> ApiResult<NetworkView> {
        self.native(Method::POST, "/v1/bramble/networks", Some(&json!(network))).await
    }

    pub async fn remove_network(&self, name: &str) -> ApiResult<NetworkView> {
        self.native(Method::DELETE, &paths::network(name), None).await
    }

    /// Returns the status of the tunnels that the nodes need at present.
    pub async fn tunnels(&self) -> ApiResult<Tunnels> {
        self.native(Method::GET, "/v1/bramble/tunnels", None).await
    }

    /// Makes the nodes test their tunnels, which takes up to eight seconds.
    pub async fn check_tunnels(&self) -> ApiResult<Tunnels> {
        self.native(Method::POST, "/v1/bramble/tunnels/check", None).await
    }

    pub async fn why(&self, app: &str) -> ApiResult<Why> {
        let path = format!("/v1/bramble/why/{}", encode(app.trim_matches('/')));
        self.native(Method::GET, &path, None).await
    }

    pub async fn history(&self, app: &str) -> ApiResult<AppHistory> {
        let path = format!("/v1/bramble/history/{}", encode(app.trim_start_matches('/')));
        self.native(Method::GET, &path, None).await
    }

    pub async fn exited_tasks(&self) -> ApiResult<Vec<TaskExitView>> {
        Ok(self
            .native(Method::GET, "/v1/bramble/ended", None)
            .await?
            .with_subject("list of exited tasks"))
    }

    /// Returns the deployments in progress, with the phase of each app.
    pub async fn rollouts(&self) -> ApiResult<Vec<DeploymentView>> {
        Ok(self
            .native(Method::GET, "/v1/bramble/deployments", None)
            .await?
            .with_subject("deployment list"))
    }

    /// Sends the `action` `promote` or `withdraw` to a deployment.
    pub async fn decide_rollout(&self, id: &str, action: &str) -> ApiResult<DeploymentResult> {
        let path = format!("/v1/bramble/deployments/{id}/{action}");
        self.native(Method::POST, &path, None).await
    }

    pub async fn jobs(&self) -> ApiResult<Vec<JobSummary>> {
        self.native(Method::GET, "/v1/bramble/jobs", None).await
    }

    pub async fn job(&self, name: &str) -> ApiResult<JobDetails> {
        self.native(Method::GET, &paths::job(name), None).await
    }

    /// Returns a job's definition in the Chronos format.
    pub async fn job_definition(&self, name: &str) -> ApiResult<IgnoredAny> {
        let path = format!("/v1/scheduler/job/{}", encode(name));
        self.native(Method::GET, &path, None).await
    }

    pub async fn validate_job(&self, name: &str, job: &Value) -> ApiResult<IgnoredAny> {
        let path = format!("{}?dryRun=true", paths::job(name));
        self.native(Method::PUT, &path, Some(job)).await
    }

    pub async fn put_job(&self, name: &str, job: &Value) -> ApiResult<JobSummary> {
        self.native(Method::PUT, &paths::job(name), Some(job)).await
    }

    pub async fn set_job_disabled(&self, name: &str, disabled: bool) -> ApiResult<IgnoredAny> {
        self.native(Method::PATCH, &paths::job(name), Some(&json!({ "disabled": disabled }))).await
    }

    pub async fn remove_job(&self, name: &str) -> ApiResult<IgnoredAny> {
        self.native(Method::DELETE, &paths::job(name), None).await
    }

    /// Starts a run of a job. `arguments` must be shell-quoted.
    pub async fn start_run(&self, job: &str, arguments: &str) -> ApiResult<RunStarted> {
        let path = format!("{}/runs?arguments={}", paths::job(job), encode(arguments));
        self.native(Method::POST, &path, None).await
    }

    pub async fn start_one_off_run(&self, app: &Value) -> ApiResult<RunStarted> {
        self.native(Method::POST, "/v1/bramble/runs", Some(app)).await
    }

    pub async fn kill_runs(&self, job: &str) -> ApiResult<IgnoredAny> {
        let path = format!("{}/runs", paths::job(job));
        self.native(Method::DELETE, &path, None).await
    }

    pub async fn images(&self) -> ApiResult<Vec<ImageView>> {
        Ok(self.native(Method::GET, "/v1/bramble/images", None).await?.with_subject("image list"))
    }

    /// Removes an image. The response maps each removed image to the agents that had it.
    pub async fn remove_image(
        &self,
        name: &str,
        force: bool,
    ) -> ApiResult<BTreeMap<String, Vec<String>>> {
        let path = format!("/v1/bramble/images/{}?force={force}", encode(name));
        self.native(Method::DELETE, &path, None).await
    }

    /// Like [`Client::remove_image`], for all unused images.
    pub async fn prune_images(&self) -> ApiResult<BTreeMap<String, Vec<String>>> {
        self.native(Method::DELETE, "/v1/bramble/images", None).await
    }

    pub async fn resolve_images(
        &self,
        images: Vec<String>,
        policy: PullPolicy,
        dry_run: bool,
    ) -> ApiResult<Vec<ResolvedImage>> {
        self.native(
            Method::POST,
            "/v1/bramble/pulls",
            Some(&json!(PullRequest { images, policy, dry_run })),
        )
        .await
    }

    pub async fn app_images(&self) -> ApiResult<Vec<AppImage>> {
        self.native(Method::GET, "/v1/bramble/updates", None).await
    }

    pub async fn update_images(&self, app: &str, force: bool) -> ApiResult<StartedUpdate> {
        let path = format!("/v1/bramble/updates/{}?force={force}", app.trim_matches('/'));
        self.native(Method::POST, &path, None).await
    }

    /// Lets a group's apps mount paths of the local node.
    pub async fn bind_paths(&self, group: &str, request: &BindRequest) -> ApiResult<IgnoredAny> {
        self.native(Method::PUT, &format!("/v1/bramble/node/binds/{group}"), Some(&json!(request)))
            .await
    }

    pub async fn https_ca(&self) -> ApiResult<HttpsCaResponse> {
        self.native(Method::GET, "/v1/bramble/https-authority", None).await
    }

    pub async fn certificates(&self) -> ApiResult<HostCertificates> {
        self.native(Method::GET, "/v1/bramble/certificates", None).await
    }

    pub async fn secrets(&self) -> ApiResult<Secrets> {
        Ok(self.native(Method::GET, "/v1/bramble/secrets", None).await?.with_subject("secret list"))
    }

    pub async fn remove_secret(&self, name: &str, force: bool) -> ApiResult<SecretView> {
        let path = format!("{}{}", paths::secret(name), if force { "?force=true" } else { "" });
        self.native(Method::DELETE, &path, None).await
    }

    pub async fn whoami(&self) -> ApiResult<WhoAmI> {
        self.native(Method::GET, "/v1/bramble/whoami", None).await
    }

    pub async fn users(&self) -> ApiResult<Users> {
        Ok(self.native(Method::GET, "/v1/bramble/users", None).await?.with_subject("user list"))
    }

    pub async fn put_user(&self, name: &str, change: &Value) -> ApiResult<UserView> {
        self.native(Method::PUT, &paths::user(name), Some(change)).await
    }

    pub async fn update_own_user(&self, change: &Value) -> ApiResult<IgnoredAny> {
        self.native(Method::PUT, "/v1/bramble/whoami", Some(change)).await
    }

    pub async fn remove_user(&self, name: &str) -> ApiResult<IgnoredAny> {
        self.native(Method::DELETE, &paths::user(name), None).await
    }

    /// Creates a token for `owner`, or for the caller if `owner` is `None`.
    pub async fn create_token(
        &self,
        owner: Option<&str>,
        name: &str,
        options: &Value,
    ) -> ApiResult<NewToken> {
        self.native(Method::PUT, &paths::token(owner, name), Some(options)).await
    }

    /// Revokes a token of `owner`, or of the caller if `owner` is `None`.
    pub async fn revoke_token(&self, owner: Option<&str>, name: &str) -> ApiResult<IgnoredAny> {
        self.native(Method::DELETE, &paths::token(owner, name), None).await
    }

    /// Returns a user list with only the caller, which does not require the admin role.
    pub async fn own_user(&self) -> ApiResult<Users> {
        let (headers, user) = self.exchange(Method::GET, "/v1/bramble/whoami/tokens", None).await?;
        Ok(ApiResponse::strict(headers, json!({ "users": [user] })).with_subject("user list"))
    }

    pub async fn put_secret(
        &self,
        name: &str,
        value: &[u8],
        if_changed: bool,
    ) -> ApiResult<SecretView> {
        let query = if if_changed { "?ifChanged=true" } else { "" };
        let (path, content_type) = (paths::secret(name) + query, "application/octet-stream");
        let (headers, json) = self.request_json(Method::PUT, &path, content_type, value).await?;
        Ok(ApiResponse::strict(headers, json))
    }
}

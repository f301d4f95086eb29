//! The parameters, bodies and responses of each endpoint under `/v1/bramble`.

use super::content::{Binary, Content, Describe, Empty, Lines, Tar, Text};
use bramble_core::model::BackupOptions;
use bramble_protocol::backup::RepositoryRequest;
use bramble_protocol::etcd::{Response as KeyResponse, SpaceView};
use bramble_protocol::message::{DiskChange, OsDisks};
use bramble_protocol::native::*;
use bramble_protocol::rest::deployment::DeploymentResult;
use serde_json::{Map, Value};
use std::collections::BTreeMap;

/// A Marathon app or a Chronos job, which have their own references.
type Definition = Map<String, Value>;
type Settings = BTreeMap<String, String>;
/// The IDs of the agents from which each image was removed.
type RemovedImages = BTreeMap<String, Vec<String>>;

/// The type of a query parameter.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Query {
    Flag,
    Number,
    String,
    /// A string that must be present.
    Required,
    /// A string that may be repeated.
    List,
}

pub(super) struct Operation {
    /// The method, and the path below `/v1/bramble`.
    pub route: &'static str,
    /// The name of the function in generated clients. It must never change.
    pub id: &'static str,
    pub query: &'static [(&'static str, Query)],
    pub body: Option<Describe>,
    pub responses: &'static [(u16, Describe)],
}

/// Syntax: `"METHOD path" id[(parameter: Query, ...)][, Body] => status Response, ...;`
macro_rules! operations {
    ($($route:literal $id:ident $(($($name:ident: $kind:ident),+))? $(, $body:ty)?
        => $($status:literal $response:ty),+;)+) => {
        pub(super) static OPERATIONS: &[Operation] = &[$(Operation {
            route: $route,
            id: stringify!($id),
            query: &[$($((stringify!($name), Query::$kind)),+)?],
            body: operations!(@body $($body)?),
            responses: &[$(($status, <$response as Content>::describe)),+],
        }),+];
    };
    (@body) => { None };
    (@body $body:ty) => { Some(<$body as Content>::describe) };
}

operations! {
    "GET /status" getStatus => 200 Status;
    "GET /node" getLocalNode => 200 LocalNode;
    "PUT /node/binds/{group}" bindPaths, BindRequest => 200 BindRequest;
    "GET /masters" listMasters => 200 Vec<MasterView>;
    "DELETE /nodes/{node}" removeNode(force: Flag) => 200 RemovedNode;
    "GET /usage" getUsage => 200 Vec<NodeUsageView>;
    "GET /settings" getSettings(node: String) => 200 Settings;
    "PATCH /settings" changeSettings(force: Flag, node: String), Settings => 200 Settings;
    "GET /token" getJoinToken => 200 Token;
    "POST /token/rotate" rotateJoinToken => 200 Token;
    "GET /backup" downloadBackup => 200 Binary;
    "POST /backups/state" downloadEncryptedBackup, BackupPassphrase => 200 Binary;
    "POST /backups/data" streamBackupData, BackupOptions => 200 Binary;
    "GET /backups/schedule" getBackupSchedule => 200 BackupScheduleView;
    "PATCH /backups/schedule" changeBackupSchedule(run: Flag, forRestore: Flag), BackupSchedulePatch => 200 BackupScheduleView;
    "DELETE /backups/schedule" removeBackupSchedule => 204 Empty;
    "POST /backups/schedule/run" requestBackup => 200 BackupScheduleView;
    "POST /backups/repository" useBackupRepository(image: String, memoryMib: Number), RepositoryRequest => 200 Binary;
    "POST /restore" restoreState(dryRun: Flag, node: List), Binary => 200 RestoreView;
    "PUT /restore/directory" restoreDirectory(agent: Required, path: Required), Binary => 204 Empty;

    "GET /agents" listAgents => 200 Vec<AgentView>;
    "GET /agents/{agent}" getAgent => 200 AgentView;
    "PATCH /agents/{agent}" changeAgent, AgentPatch => 200 AgentView;
    "GET /agents/{agent}/drain" getDrain => 200 DrainView;
    "POST /agents/{agent}/drain" drainAgent(moveVolumes: Flag, killFrameworkTasks: Flag) => 200 DrainView;
    "DELETE /agents/{agent}/drain" undrainAgent => 200 DrainView;
    "GET /os" listOs => 200 Vec<OsView>;
    "GET /agents/{agent}/os" getOs => 200 OsView;
    "POST /agents/{agent}/os" uploadOs, Binary => 200 Lines<LoadLine>;
    "POST /agents/{agent}/os/try" tryOs(alone: Flag, drained: Flag, check: Flag) => 200 OsView;
    "POST /agents/{agent}/os/confirm" confirmOs => 200 OsView;
    "POST /agents/{agent}/os/reboot" rebootNode(force: Flag) => 200 OsView;
    "POST /agents/{agent}/os/shutdown" shutDownNode(force: Flag) => 200 OsView;
    "POST /os/shutdown" shutDownAllNodes => 200 Vec<OsView>;
    "GET /agents/{agent}/os/log" getOsLog(saved: Flag) => 200 OsLog;
    "GET /agents/{agent}/os/disks" listDisks => 200 OsDisks;
    "PUT /agents/{agent}/os/disks/{disk}" useDisk(force: Flag), DiskChange => 200 OsView;
    "DELETE /agents/{agent}/os/mounts/{name}" unmountDisk => 200 OsView;

    "GET /why/{app}" explainApp => 200 Why;
    "GET /history/{app}" getHistory => 200 AppHistory;
    "POST /wake/{app}" wakeApp => 204 Empty;
    "GET /ended" listExitedTasks => 200 Vec<TaskExitView>;
    "GET /deployments" listDeployments => 200 Vec<DeploymentView>;
    "POST /deployments/{deployment}/promote" promoteDeployment => 200 DeploymentResult;
    "POST /deployments/{deployment}/withdraw" withdrawDeployment => 200 DeploymentResult;
    "POST /plan" planDeployment, PlanRequest => 200 DeploymentPlan;
    "POST /translate" translate(project: String), Text => 200 TranslatedDefinition;

    "GET /logs/{app}" getAppLogs(follow: Flag, tail: Number, since: String, timestamps: Flag) => 200 Text;
    "GET /tasks/{task}/logs" getTaskLogs(follow: Flag, tail: Number, since: String, timestamps: Flag, stderr: Flag)
        => 200 Text;
    "POST /tasks/{task}/exec" execInTask(arg: List, tty: Flag, rows: Number, columns: Number, user: String, env: List, workdir: String, builtin: String, path: String, name: String) => 101 Empty;
    "GET /tasks/{task}/terminal" openTerminal(arg: List, rows: Number, columns: Number) => 101 Empty;

    "GET /images" listImages => 200 Vec<ImageView>;
    "POST /images" loadImage(name: String, agent: String), Binary => 200 Lines<LoadLine>;
    "DELETE /images" pruneImages => 200 RemovedImages;
    "DELETE /images/{image}" removeImage(force: Flag) => 200 RemovedImages;
    "POST /pulls" resolveImages, PullRequest => 200 Vec<ResolvedImage>;
    "GET /updates" listAppImages => 200 Vec<AppImage>;
    "POST /updates/{app}" updateAppImages(force: Flag) => 200 StartedUpdate;

    "GET /volumes" listVolumes(usage: Flag) => 200 Vec<VolumeView>;
    "POST /volumes" createVolume, VolumeSettings => 201 VolumeView;
    "GET /volumes/{volume}" getVolume(usage: Flag) => 200 VolumeView;
    "PATCH /volumes/{volume}" changeVolume, VolumeSettings => 200 VolumeView;
    "DELETE /volumes/{volume}" removeVolume(force: Flag) => 200 VolumeView;
    "POST /volumes/{volume}/move" moveVolume, VolumeAction => 202 VolumeView;
    "POST /volumes/{volume}/failover" failOverVolume, VolumeAction => 200 VolumeView;
    "POST /volumes/{volume}/rollback" rollBackVolume, VolumeAction => 202 VolumeView;
    "DELETE /volumes/{volume}/operation" cancelVolumeOperation => 200 VolumeView;
    "GET /volumes/{volume}/archive" exportVolume(snapshot: String) => 200 Tar;
    "PUT /volumes/{volume}/archive" importVolume(node: String), Binary => 202 VolumeView;
    "POST /volumes/{volume}/files" inspectVolumeFiles, Vec<String> => 200 VolumeFiles;
    "PUT /volumes/{volume}/files" updateVolumeFiles(pause: Flag), Binary => 200 VolumeView;
    "POST /volumes/{volume}/snapshots" takeSnapshot => 201 SnapshotView;
    "DELETE /volumes/{volume}/snapshots/{snapshot}" removeSnapshot => 200 VolumeView;

    "GET /secrets" listSecrets => 200 Secrets;
    "PUT /secrets/{secret}" putSecret(ifChanged: Flag), Binary => 200 SecretView, 201 SecretView;
    "DELETE /secrets/{secret}" removeSecret(force: Flag) => 200 SecretView;
    "GET /https-authority" getHttpsCa => 200 HttpsCaResponse;
    "GET /certificates" listCertificates => 200 HostCertificates;

    "GET /networks" listNetworks(members: Flag) => 200 Networks;
    "POST /networks" createNetwork, NewNetwork => 201 NetworkView;
    "GET /networks/{network}" getNetwork => 200 NetworkView;
    "DELETE /networks/{network}" removeNetwork => 200 NetworkView;
    "GET /tunnels" getTunnels => 200 Tunnels;
    "POST /tunnels/check" checkTunnels => 200 Tunnels;

    "GET /whoami" getCurrentUser => 200 WhoAmI;
    "PUT /whoami" changeOwnPassword, PasswordChange => 204 Empty;
    "GET /whoami/tokens" listOwnTokens => 200 UserView;
    "PUT /whoami/tokens/{token}" createOwnToken, TokenChange => 201 NewToken;
    "DELETE /whoami/tokens/{token}" revokeOwnToken => 204 Empty;
    "GET /users" listUsers => 200 Users;
    "PUT /users/{user}" putUser, UserUpdate => 200 UserView, 201 UserView;
    "DELETE /users/{user}" removeUser => 204 Empty;
    "PUT /users/{user}/tokens/{token}" createToken, TokenChange => 201 NewToken;
    "DELETE /users/{user}/tokens/{token}" revokeToken => 204 Empty;
    "POST /first-user" getSetupCode => 200 FirstUser;

    "GET /jobs" listJobs => 200 Vec<JobSummary>;
    "GET /jobs/{job}" getJob => 200 JobDetails;
    "PUT /jobs/{job}" putJob(create: Flag, dryRun: Flag), Definition => 200 JobDetails, 204 Empty;
    "PATCH /jobs/{job}" changeJob, JobPatch => 200 JobDetails;
    "DELETE /jobs/{job}" removeJob => 204 Empty;
    "POST /jobs/{job}/runs" startRun(arguments: String) => 201 RunStarted;
    "DELETE /jobs/{job}/runs" stopRuns(run: String) => 204 Empty;
    "POST /runs" runOnce, Definition => 201 RunStarted;

    "GET /frameworks" listFrameworks => 200 Vec<FrameworkView>;
    "GET /frameworks/{framework}" getFramework => 200 FrameworkView;
    "DELETE /frameworks/{framework}" tearDownFramework => 200 FrameworkView;
    "GET /framework-tasks" listFrameworkTasks(id: String, framework: String) => 200 Vec<FrameworkTaskView>;
    "DELETE /framework-tasks" killFrameworkTask(id: Required, framework: String) => 200 FrameworkTaskView;
    "GET /roles" listRoles => 200 Vec<RoleView>;
    "PUT /roles/{role}" putRole, RoleUpdate => 200 RoleView;

    "GET /kv" listKeySpaces => 200 Vec<SpaceView>;
    "DELETE /kv" removeKeySpace(space: Required) => 204 Empty;
    "GET /kv/keys" getKey(space: Required, key: String, recursive: Flag) => 200 KeyResponse;
    "PUT /kv/keys" putKey(space: Required, key: Required, ttl: Number, dir: Flag, refresh: Flag, prevExist: Flag,
        prevIndex: Number, prevValue: String), Text => 200 KeyResponse;
    "DELETE /kv/keys" deleteKey(space: Required, key: Required, dir: Flag, recursive: Flag, prevIndex: Number,
        prevValue: String) => 200 KeyResponse;
    "GET /kv/watch" watchKeys(space: Required, key: String, recursive: Flag, waitIndex: Number)
        => 200 Lines<KeyResponse>;
}

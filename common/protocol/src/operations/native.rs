//! bramble's own operations. A doc comment is the summary in the references, and a name is that of the function in
//! generated clients, so it must never change.

use super::content::{Binary, Empty, Lines, Tar, Text};
use super::declare::operations;
use crate::backup::RepositoryRequest;
use crate::etcd::{Response as KeyResponse, SpaceView};
use crate::message::{DiskChange, OsDisks};
use crate::native::*;
use crate::rest::deployment::DeploymentResult;
use bramble_core::model::BackupOptions;
use serde_json::{Map, Value};

/// A Marathon app or a Chronos job, which have their own references.
type Definition = Map<String, Value>;

operations! {
    "/v1/bramble/status" () Leader {
        /// Get the cluster's status and alerts
        GET GetStatus: View => 200 Status;
    }
    "/v1/bramble/node" () Node {
        /// Get the node that received the request
        GET GetLocalNode: View => 200 LocalNode;
    }
    "/v1/bramble/node/binds/{group*}" (group) Node {
        /// Let a project's apps mount paths of this node
        PUT BindPaths: Root, BindRequest => 200 BindRequest;
    }
    "/v1/bramble/why/{app+}" (app) Leader {
        /// Explain why an app's instances are not running
        GET ExplainApp: View => 200 Why;
    }
    "/v1/bramble/history/{app+}" (app) Leader {
        /// List who changed an app
        GET GetHistory: View => 200 AppHistory;
    }
    "/v1/bramble/events" () Leader {
        /// List the latest matching entries of the journal, oldest first
        GET ListEvents: View ?(
            since: Option<String>, until: Option<String>, app: Option<String>, node: Option<String>,
            user: Option<String>, severity: Option<String>, limit: Option<u32>
        ) => 200 Vec<EventView>;
    }
    "/v1/bramble/wake/{app+}" (app) Leader {
        /// Start an app that is scaled to zero
        POST WakeApp: Operate => 204 Empty;
    }
    "/v1/bramble/ended" () Leader {
        /// List recently exited tasks
        GET ListExitedTasks: View ?(prefix: Option<String>) => 200 Vec<TaskExitView>;
    }
    "/v1/bramble/tasks/{task+}/logs" (task) Task {
        /// Stream a task's logs
        GET GetTaskLogs: View Stream ?(
            follow: bool, tail: Option<u32>, since: Option<String>, timestamps: bool, stderr: bool
        ) => 200 Text;
    }
    "/v1/bramble/tasks/{task+}/terminal" (task) Task {
        /// Open a terminal in a task (WebSocket)
        GET OpenTerminal: Operate Stream ?(
            arg: Vec<String>, rows: Option<u16>, columns: Option<u16>, user: Option<String>,
            env: Vec<String>, workdir: Option<String>
        ) => 101 Empty;
    }
    "/v1/bramble/tasks/{task+}/exec" (task) Task {
        /// Run a command in a task (connection upgrade)
        POST ExecInTask: Operate Stream ?(
            arg: Vec<String>, tty: bool, rows: Option<u16>, columns: Option<u16>, user: Option<String>,
            env: Vec<String>, workdir: Option<String>, builtin: Option<String>, path: Option<String>,
            name: Option<String>, bulk: bool
        ) => 101 Empty;
    }
    "/v1/bramble/deployments" () Leader {
        /// List deployments with their rollouts
        GET ListDeployments: View => 200 Vec<DeploymentView>;
    }
    "/v1/bramble/deployments/{deployment}/promote" (deployment) Leader {
        /// Promote a canary or blue/green deployment
        POST PromoteDeployment: Change => 200 DeploymentResult;
    }
    "/v1/bramble/deployments/{deployment}/withdraw" (deployment) Leader {
        /// Abort a canary or blue/green deployment
        POST WithdrawDeployment: Change => 200 DeploymentResult;
    }
    "/v1/bramble/images" () Leader, Streamed {
        /// List images
        GET ListImages: ViewAll Stream => 200 Vec<ImageView>;
        /// Load an image archive
        POST LoadImage: Operate Stream ?(
            name: Option<String>, agent: Option<String>, file: Option<String>
        ), Binary => 200 Lines<LoadLine>;
        /// Remove unused images
        DELETE PruneImages: Operate Stream => 200 RemovedImages;
    }
    "/v1/bramble/uploads" () Leader, Streamed {
        /// Get how many bytes of these layers the nodes have
        POST FindUploads: Change Stream ?(name: Option<String>, agent: Option<String>), Vec<String> => 200 Vec<u64>;
        /// Upload the rest of a layer before its archive
        PUT UploadLayer: Change Stream ?(
            name: Option<String>, agent: Option<String>, digest: String, offset: Option<u64>
        ), Binary => 200 Lines<LoadLine>;
    }
    "/v1/bramble/images/{image+}" (image) Leader {
        /// Remove an image
        DELETE RemoveImage: Operate ?(force: bool) => 200 RemovedImages;
    }
    "/v1/bramble/pulls" () Leader {
        /// Resolve image tags, and read the images' volumes
        POST ResolveImages: Change, PullRequest => 200 Vec<ResolvedImage>;
    }
    "/v1/bramble/updates" () Leader {
        /// List the image digests that apps run
        GET ListAppImages: View => 200 Vec<AppImage>;
    }
    "/v1/bramble/updates/{app+}" (app) Leader {
        /// Update an app, or those of a group, to the images that were pulled or loaded last
        POST UpdateAppImages: Operate ?(
            force: bool, pull: bool, rollback: bool, timeout: Option<u64>
        ) => 200 StartedUpdate;
    }
    "/v1/bramble/compose/up" () Leader {
        /// Plan and deploy a Compose project, or ask for the files and builds that it needs
        POST DeployProject: Change ?(force: bool, dry_run: bool), UpRequest => 200 UpResponse;
    }
    "/v1/bramble/compose/control" () Leader {
        /// Start, restart, stop or remove the services of a project, or several apps
        POST ControlServices: Change ?(force: bool, dry_run: bool), ControlRequest => 200 ControlResponse;
    }
    "/v1/bramble/compose/protect" () Leader {
        /// Replicate the volumes of a project or of apps, with automatic failover
        POST ProtectServices: Change ?(dry_run: bool), Target => 200 ProtectionPlan;
    }
    "/v1/bramble/compose/find" () Leader {
        /// Find the project that Compose files belong to
        POST FindProject: View, ProjectSelector => 200 FoundProject;
    }
    "/v1/bramble/outcome" () LeaderOnly {
        /// Wait for the outcome of a deployment
        POST AwaitOutcome: View, OutcomeRequest => 200 DeploymentProgress;
    }
    "/v1/bramble/projects" () Leader {
        /// List the records of Compose projects
        GET ListProjects: View => 200 Projects;
    }
    "/v1/bramble/projects/{project}" (project) Leader {

        /// Change a project's record
        PATCH ChangeProject: Operate, ProjectPatch => 204 Empty;
        /// Remove the record and the secrets of a project that has no services
        DELETE RemoveProject: Operate => 204 Empty;
    }
    "/v1/bramble/projects/{project}/source" (project) Leader {
        /// Get a project's files and variables
        GET GetProjectSource: Operate ?(revision: Option<u64>) => 200 StoredSource;
        /// Plan and deploy a project from its files and variables
        PUT EditProject: Operate ?(force: bool, dry_run: bool), SourceEdit => 200 ProjectPlan;
    }
    "/v1/bramble/projects/{project}/rollback" (project) Leader {
        /// Deploy an earlier revision of a project
        POST RollBackProject: Operate ?(
            revision: Option<u64>, allow_volumes: bool, unchecked: bool, force: bool, dry_run: bool
        ) => 200 ProjectPlan;
    }
    "/v1/bramble/projects/{project}/pause" (project) Leader {
        /// Stop the services that write to bound paths, until the connection closes
        POST PauseProject: Trusted Stream => 200 Lines<PauseLine>;
    }
    "/v1/bramble/projects/{project}/images" (project) Leader, Streamed {
        /// List the images that are private to a project
        GET ListProjectImages: Operate Stream => 200 Vec<ImageView>;
        /// Load an image under a private name
        POST LoadProjectImage: Operate Stream ?(name: String), Binary => 200 Lines<LoadLine>;
        /// Remove a private image
        DELETE RemoveProjectImage: Operate ?(name: String) => 200 RemovedImages;
    }
    "/v1/bramble/containers" () Leader {
        /// List instances with their Docker names and IDs
        GET ListContainers: View ?(name: Option<String>, prefix: Option<String>) => 200 Vec<ContainerView>;
    }
    "/v1/bramble/volumes" () Leader {
        /// List volumes
        GET ListVolumes: View Stream ?(usage: Option<bool>) => 200 Vec<VolumeView>;
        /// Create a named volume
        POST CreateVolume: Change, VolumeSettings => 201 VolumeView;
    }
    "/v1/bramble/volumes/{volume}/move" (volume) Leader, OwnMethodsOnly {
        /// Move a volume to another node
        POST MoveVolume: Change, VolumeAction => 202 VolumeView;
    }
    "/v1/bramble/volumes/{volume}/failover" (volume) Leader, OwnMethodsOnly {
        /// Make a volume's newest copy the primary
        POST FailOverVolume: Change, VolumeAction => 200 VolumeView;
    }
    "/v1/bramble/volumes/{volume}/rollback" (volume) Leader, OwnMethodsOnly {
        /// Replace a volume's data with a snapshot
        POST RollBackVolume: Change, VolumeAction => 202 VolumeView;
    }
    "/v1/bramble/volumes/{volume}/operation" (volume) Leader, OwnMethodsOnly {
        /// Cancel a volume's move or conversion
        DELETE CancelVolumeOperation: Change => 200 VolumeView;
    }
    "/v1/bramble/volumes/{volume}/archive" (volume) Leader, Streamed {
        /// Export a volume as a tar archive
        GET ExportVolume: Change Any ?(snapshot: Option<String>) => 200 Tar;
        /// Replace a volume's data with a tar archive
        PUT ImportVolume: Change Stream ?(node: Option<String>), Binary => 202 VolumeView;
    }
    "/v1/bramble/volumes/{volume}/snapshots" (volume) Leader, OwnMethodsOnly {
        /// Take a snapshot of a replicated volume
        POST TakeSnapshot: Change => 201 SnapshotView;
    }
    "/v1/bramble/volumes/{volume}/snapshots/{snapshot}" (volume, snapshot) Leader, OwnMethodsOnly {
        /// Remove a snapshot
        DELETE RemoveSnapshot: Change => 200 VolumeView;
    }
    "/v1/bramble/volumes/{volume+}" (volume) Leader {
        /// Show a volume with its copies and snapshots
        GET GetVolume: View ?(usage: Option<bool>) => 200 VolumeView;
        /// Change a volume's size or replication
        PATCH ChangeVolume: Change, VolumeSettings => 200 VolumeView;
        /// Remove a volume that no app uses
        DELETE RemoveVolume: Change ?(force: bool) => 200 VolumeView;
    }
    "/v1/bramble/secrets" () Leader {
        /// List secrets, without their values
        GET ListSecrets: View => 200 Secrets;
    }
    "/v1/bramble/secrets/{secret+}" (secret) Leader {
        /// Create or update a secret
        PUT PutSecret: Operate ?(if_changed: bool), Binary => 200 | 201 SecretView;
        /// Remove a secret
        DELETE RemoveSecret: Operate ?(force: bool) => 200 SecretView;
    }
    "/v1/bramble/registries" () Leader {
        /// List the registries for which the cluster has a login or a CA
        GET ListRegistries: Admin => 200 Vec<RegistryView>;
    }
    "/v1/bramble/registries/{registry}" (registry) Leader {
        /// Test and store a registry's login or CA
        PUT PutRegistry: Admin ?(force: bool), RegistryChange => 200 RegistryView;
        /// Remove a registry's login and CA
        DELETE RemoveRegistry: Admin ?(keep_ca: bool) => 204 Empty;
    }
    "/v1/bramble/middlewares" () Leader {
        /// List the middlewares that routes can name
        GET ListMiddlewares: Admin => 200 Vec<MiddlewareView>;
    }
    "/v1/bramble/middlewares/{name}" (name) Leader {
        /// Define or replace a middleware
        PUT PutMiddleware: Admin, MiddlewareDefinition => 200 MiddlewareView;
        /// Remove a middleware that no app uses
        DELETE RemoveMiddleware: Admin => 204 Empty;
    }
    "/v1/bramble/networks" () Leader {
        /// List networks
        GET ListNetworks: View ?(members: bool, prefix: Option<String>) => 200 Networks;
        /// Create a network
        POST CreateNetwork: Change, NewNetwork => 201 NetworkView;
    }
    "/v1/bramble/networks/{network}" (network) Leader {
        /// Get a network and its tasks
        GET GetNetwork: View => 200 NetworkView;
        /// Remove a network that nothing uses
        DELETE RemoveNetwork: Change => 200 NetworkView;
    }
    "/v1/bramble/tunnels" () Leader {
        /// Get the status of the tunnels between nodes
        GET GetTunnels: View => 200 Tunnels;
    }
    "/v1/bramble/tunnels/check" () Leader {
        /// Test the tunnels between nodes
        POST CheckTunnels: Change => 200 Tunnels;
    }
    "/v1/bramble/settings" () Leader {
        /// Get the cluster settings
        GET GetSettings: ViewAll ?(node: Option<String>) => 200 SettingValues;
        /// Change cluster settings
        PATCH ChangeSettings: Admin ?(force: bool, node: Option<String>), SettingValues => 200 SettingValues;
    }
    "/v1/bramble/notifications/test" () Leader {
        /// Send a test alert and a heartbeat, and list the settings that were tested
        POST TestNotifications: Admin => 200 Vec<String>;
    }
    "/v1/bramble/whoami" () Leader {
        /// Get the current user and its roles
        GET GetCurrentUser: View => 200 WhoAmI;
        /// Change the current user's password
        PUT ChangeOwnPassword: Own, PasswordChange => 204 Empty;
    }
    "/v1/bramble/whoami/tokens" () Leader {
        /// List the current user's tokens
        GET ListOwnTokens: Own => 200 UserView;
    }
    "/v1/bramble/whoami/tokens/{token}" (token) Leader {
        /// Create a token for the current user
        PUT CreateOwnToken: Own, TokenChange => 201 NewToken;
        /// Revoke a token of the current user, and with `derived` all that were created with it
        DELETE RevokeOwnToken: Own ?(derived: bool) => 204 Empty;
    }
    "/v1/bramble/users" () Leader {
        /// List users
        GET ListUsers: Admin => 200 Users;
    }
    "/v1/bramble/users/{user}" (user) Leader {
        /// Create or update a user
        PUT PutUser: Trusted, UserUpdate => 200 | 201 UserView;
        /// Remove a user
        DELETE RemoveUser: Trusted => 204 Empty;
    }
    "/v1/bramble/users/{user}/tokens/{token}" (user, token) Leader {
        /// Create a token for a user
        PUT CreateToken: Trusted, TokenChange => 201 NewToken;
        /// Revoke a user's token, and with `derived` all that were created with it
        DELETE RevokeToken: Trusted ?(derived: bool) => 204 Empty;
    }
    "/v1/bramble/grants" () Leader {
        /// List what the role deploy may use beyond its allowlist
        GET ListGrants: View => 200 Vec<GrantView>;
        /// Add or remove grants of a group
        PATCH ChangeGrants: Trusted, GrantChange => 204 Empty;
    }
    "/v1/bramble/first-user" () Leader {
        /// Get the one-time code for creating the first user
        POST GetSetupCode: LocalOnly => 200 FirstUser;
    }
    "/v1/bramble/https-authority" () Leader {
        /// Get the certificate of the HTTPS CA
        GET GetHttpsCa: View => 200 HttpsCaResponse;
    }
    "/v1/bramble/certificates" () Leader {
        /// List the HTTPS certificates of apps
        GET ListCertificates: ViewAll => 200 HostCertificates;
    }
    "/v1/bramble/agents" () Leader {
        /// List agents
        GET ListAgents: View => 200 Vec<AgentView>;
    }
    "/v1/bramble/agents/{agent+}/drain" (agent) Leader {
        /// Get the progress of a drain
        GET GetDrain: View => 200 DrainView;
        /// Drain an agent
        POST DrainAgent: Admin ?(move_volumes: bool, kill_framework_tasks: bool) => 200 DrainView;
        /// Make a drained agent schedulable again
        DELETE UndrainAgent: Admin => 200 DrainView;
    }
    "/v1/bramble/agents/{agent+}/replace" (agent) Leader {
        /// Give the data and the pins of a lost node to another, and remove the lost one
        POST ReplaceNode: Trusted Stream ?(dry_run: bool), ReplaceRequest => 200 NodeReplacement;
    }
    "/v1/bramble/what-if" () Leader {
        /// Predict what the loss of each node would cost
        GET WhatIf: ViewAll ?(node: Option<String>) => 200 Vec<NodeLossView>;
    }
    "/v1/bramble/agents/{agent+}/os" (agent) Leader, Streamed {
        /// Get a node's OS image status
        GET GetOs: View Stream => 200 OsView;
        /// Upload an OS update to the spare slot
        POST UploadOs: Admin Stream, Binary => 200 Lines<LoadLine>;
    }
    "/v1/bramble/agents/{agent+}/os/try" (agent) Leader {
        /// Reboot into the uploaded OS update
        POST TryOs: Admin Stream ?(alone: bool, drained: bool, check: bool, force: bool) => 200 OsView;
    }
    "/v1/bramble/agents/{agent+}/os/confirm" (agent) Leader {
        /// Confirm the running OS update
        POST ConfirmOs: Admin Stream => 200 OsView;
    }
    "/v1/bramble/agents/{agent+}/os/reboot" (agent) Leader {
        /// Reboot a node
        POST RebootNode: Admin ?(force: bool) => 200 OsView;
    }
    "/v1/bramble/agents/{agent+}/os/shutdown" (agent) Leader {
        /// Power a node off
        POST ShutDownNode: Admin ?(force: bool) => 200 OsView;
    }
    "/v1/bramble/agents/{agent+}/os/log" (agent) Leader {
        /// Get a node's system log
        GET GetOsLog: Admin ?(saved: bool) => 200 OsLog;
    }
    "/v1/bramble/agents/{agent+}/os/disks" (agent) Leader {
        /// List a node's disks
        GET ListDisks: ViewAll => 200 OsDisks;
    }
    "/v1/bramble/agents/{agent}/os/disks/{disk}" (agent, disk) Leader {
        /// Use a disk for the node's data, as a further disk, or as the system disk
        PUT UseDisk: Admin ?(force: bool), DiskChange => 200 OsView;
    }
    "/v1/bramble/agents/{agent}/os/mounts/{name}" (agent, name) Leader {
        /// Unmount a further disk
        DELETE UnmountDisk: Admin => 200 OsView;
    }
    "/v1/bramble/agents/{agent+}" (agent) Leader {
        /// Get an agent
        GET GetAgent: View => 200 AgentView;
        /// Set an agent's attributes and roles
        PATCH ChangeAgent: Admin, AgentPatch => 200 AgentView;
    }
    "/v1/bramble/os" () Leader {
        /// List the OS image status of all nodes
        GET ListOs: View Stream => 200 Vec<OsView>;
    }
    "/v1/bramble/os/time" () Leader {
        /// Set the clocks of all nodes that run from an OS image
        PUT SetDate: Admin, NewDate => 200 Vec<OsView>;
    }
    "/v1/bramble/os/shutdown" () Leader {
        /// Power off all nodes that run from an OS image
        POST ShutDownAllNodes: Admin => 200 Vec<OsView>;
    }
    "/v1/bramble/masters" () Leader {
        /// List masters
        GET ListMasters: View => 200 Vec<MasterView>;
    }
    "/v1/bramble/nodes/{node+}" (node) Leader, Repeatable {
        /// Remove a node from the cluster
        DELETE RemoveNode: Admin ?(force: bool) => 200 RemovedNode;
    }
    "/v1/bramble/plan" () Leader {
        /// Get the changes that deploying a definition would make
        POST PlanDeployment: Change ?(dry_run: bool), PlanRequest => 200 DeploymentPlan;
    }
    "/v1/bramble/translate" () Leader {
        /// Translate a Compose file or a docker run command
        POST Translate: Own ?(
            project: Option<String>, require_images: bool, dry_run: bool
        ), Text => 200 TranslatedDefinition;
    }
    "/v1/bramble/usage" () Leader {
        /// Get the resource usage of nodes and tasks
        GET GetUsage: View => 200 Vec<NodeUsageView>;
    }
    "/v1/bramble/logs" () Leader {
        /// Stream the logs of apps in time order, across restarts and nodes. `source` names an app or a task
        GET QueryLogs: View Stream ?(
            source: Vec<String>, follow: bool, tail: Option<u32>, since: Option<String>, until: Option<String>,
            grep: Option<String>, stderr: Option<bool>
        ) => 200 Lines<LogRecord>;
    }
    "/v1/bramble/logs/{app+}" (app) Leader {
        /// Stream the logs of all tasks of an app
        GET GetAppLogs: View Stream ?(
            follow: bool, tail: Option<u32>, since: Option<String>, timestamps: bool
        ) => 200 Text;
    }
    "/v1/bramble/token" () LeaderOnly {
        /// Create a token with which masters and agents can join for 24 hours
        GET GetJoinToken: Trusted => 200 Token;
        /// Create a join token with a role and a lifetime
        POST CreateJoinToken: Trusted, JoinTokenRequest => 201 Token;
    }
    "/v1/bramble/token/rotate" () Leader {
        /// Revoke all join tokens, and create a new one
        POST RotateJoinToken: Trusted => 200 Token;
    }
    "/v1/bramble/token/agents" () Leader {
        /// Create a token with which one restricted agent can join
        POST CreateAgentToken: Trusted, AgentTokenRequest => 201 Token;
    }
    "/v1/bramble/keys/rotate" () Leader {
        /// Replace the CA, the data key and the join token. `lost` is the ID of a removed node whose HTTPS keys are replaced too
        POST RotateKeys: Trusted ?(lost: Option<String>) => 200 RotatedKeys;
    }
    "/v1/bramble/backup" () Node {
        /// Download a backup
        GET DownloadBackup: Root => 200 Binary;
    }
    "/v1/bramble/backups/state" () Leader {
        /// Download an encrypted backup of the state
        POST DownloadEncryptedBackup: VerifiedAdmin Any, BackupPassphrase => 200 Binary;
    }
    "/v1/bramble/backups/data" () Leader {
        /// Stream the images and volumes of a full backup
        POST StreamBackupData: Trusted Stream, BackupOptions => 200 Binary;
    }
    "/v1/bramble/backups/schedule" () Leader {
        /// Get the scheduled backup and its status
        GET GetBackupSchedule: ViewAll => 200 BackupScheduleView;
        /// Create or change the scheduled backup
        PATCH ChangeBackupSchedule: Trusted ?(run: bool, for_restore: bool), BackupSchedulePatch => 200 BackupScheduleView;
        /// Remove the schedule and its credentials
        DELETE RemoveBackupSchedule: Trusted => 204 Empty;
    }
    "/v1/bramble/backups/schedule/run" () Leader {
        /// Start the scheduled backup now
        POST RequestBackup: Trusted => 200 BackupScheduleView;
    }
    "/v1/bramble/backups/schedule/verify" () Leader {
        /// Read all data of the scheduled backups back
        POST VerifyBackups: Trusted Stream => 204 Empty;
    }
    "/v1/bramble/backups/repository" () Leader {
        /// List or restore the contents of the backup repository
        POST UseBackupRepository: Trusted Stream ?(image: Option<String>, memory_mib: Option<u32>), RepositoryRequest => 200 Binary;
    }
    "/v1/bramble/backups/items" () Leader {
        /// List the volumes and host paths that backups concern
        GET ListDataItems: ViewAll => 200 DataItemList;
        /// Record a backup in a directory, so that apps wait for its data after the loss of a node
        POST RecordBackup: Trusted, SavedBackup => 204 Empty;
    }
    "/v1/bramble/restore" () Leader, Streamed {
        /// Restore the state of a full backup into an empty cluster
        POST RestoreState: Trusted ?(dry_run: bool, node: Vec<String>), Binary => 200 RestoreView;
    }
    "/v1/bramble/restore/path" () Leader, Streamed {
        /// Replace a host path with a tar archive, and keep its previous files
        PUT ReplacePath: Trusted Stream ?(node: String, path: String), Binary => 200 RestoredPath;
    }
    "/v1/bramble/restore/items" () Leader {
        /// Restore several items together, or check that their nodes have the space
        POST RestoreItems: Trusted Stream ?(dry_run: bool, image: Option<String>, memory_mib: Option<u32>), ItemRestores => 200 Vec<RestoreStatus>;
    }
    "/v1/bramble/restore/access" () Leader {
        /// List the nodes, passwords and tokens that wait since a restore
        GET GetRestoredAccess: Trusted => 200 RestoredAccess;
        /// Give them access
        POST ConfirmRestore: Trusted => 200 RestoredAccess;
    }
    "/v1/bramble/restore/item" () Leader {
        /// Restore a volume or a host path from the scheduled backups
        POST RestoreItem: Trusted Stream, ItemRestore => 200 RestoredPath;
        /// Let the apps that wait for a volume or a host path start without its backup
        DELETE SkipRestore: Trusted ?(item: String) => 204 Empty;
    }
    "/v1/bramble/jobs" () Leader {
        /// List jobs
        GET ListJobs: View => 200 Vec<JobSummary>;
    }
    "/v1/bramble/jobs/{job}" (job) Leader {
        /// Get a job and its runs
        GET GetJob: View => 200 JobDetails;
        /// Create or replace a job
        PUT PutJob: Operate ?(create: bool, dry_run: bool, merge: bool, basis: Option<String>, force: bool), Definition => 200 | 204 JobDetails;
        /// Enable or disable a job
        PATCH ChangeJob: Operate, JobPatch => 200 JobDetails;
        /// Remove a job
        DELETE RemoveJob: Operate => 204 Empty;
    }
    "/v1/bramble/jobs/{job}/runs" (job) Leader {
        /// Run a job now
        POST StartRun: Operate ?(arguments: Option<String>) => 201 RunStarted;
        /// Stop a job's runs
        DELETE StopRuns: Operate ?(run: Option<String>) => 204 Empty;
    }
    "/v1/bramble/frameworks" () Leader {
        /// List Mesos frameworks
        GET ListFrameworks: ViewAll => 200 Vec<FrameworkView>;
    }
    "/v1/bramble/frameworks/{framework+}" (framework) Leader {
        /// Get a framework and its tasks
        GET GetFramework: ViewAll => 200 FrameworkView;
        /// Tear down a framework, which kills its tasks
        DELETE TearDownFramework: Operate => 200 FrameworkView;
    }
    "/v1/bramble/framework-tasks" () Leader {
        /// List the active tasks of frameworks, or the latest ones with an ID
        GET ListFrameworkTasks: ViewAll ?(id: Option<String>, framework: Option<String>) => 200 Vec<FrameworkTaskView>;
        /// Kill a framework's task by its own ID
        DELETE KillFrameworkTask: Operate ?(id: String, framework: Option<String>) => 200 FrameworkTaskView;
    }
    "/v1/bramble/roles" () Leader {
        /// List roles with their weights, quotas and shares
        GET ListRoles: ViewAll => 200 Vec<RoleView>;
    }
    "/v1/bramble/roles/{role+}" (role) Leader {
        /// Set a role's weight and quota
        PUT PutRole: Admin, RoleUpdate => 200 RoleView;
    }
    "/v1/bramble/kv" () Leader {
        /// List key spaces
        GET ListKeySpaces: View => 200 Vec<SpaceView>;
        /// Remove the key space `space` with all its keys
        DELETE RemoveKeySpace: Change ?(space: String) => 204 Empty;
    }
    "/v1/bramble/kv/keys" () Leader {
        /// Get the key or directory `key` in the key space `space`
        GET GetKey: View ?(space: String, key: Option<String>, recursive: bool) => 200 KeyResponse;
        /// Set `key` in `space` to the request body
        PUT PutKey: Change ?(
            space: String, key: String, ttl: Option<u32>, dir: bool, refresh: bool,
            prev_exist: Option<bool>, prev_index: Option<u64>, prev_value: Option<String>
        ), Text => 200 KeyResponse;
        /// Delete `key` in `space`
        DELETE DeleteKey: Change ?(
            space: String, key: String, dir: bool, recursive: bool, prev_index: Option<u64>,
            prev_value: Option<String>
        ) => 200 KeyResponse;
    }
    "/v1/bramble/kv/watch" () Leader {
        /// Stream the changes of `key` in `space`
        GET WatchKeys: View Stream ?(
            space: String, key: Option<String>, recursive: bool, wait_index: Option<u64>
        ) => 200 Lines<KeyResponse>;
    }
    "/v1/bramble/runs" () Leader {
        /// Run a command once
        POST RunOnce: Change ?(project: Option<String>), Definition => 201 RunStarted;
    }
}

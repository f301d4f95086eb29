//! Feature levels: the features that every master of a cluster supports.
//!
//! All masters must compute the same state from the same log, even during a rolling upgrade. A
//! command's effect therefore depends on the state's level, never on the binary's version, and the
//! leader raises the level once every master supports it. Commands and values introduced by a level
//! are used only from that level on.

/// The highest level that this binary supports.
pub const LEVEL: u32 = 13;

/// A behaviour that begins at a level. `model/compat.rs` checks it against the nodes of a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Feature(u32);

impl Feature {
    pub const fn is_in(self, level: u32) -> bool {
        level >= self.0
    }

    pub const fn first_level(self) -> u32 {
        self.0
    }
}

/// Data of removed apps is retained for a while.
pub(crate) const RETAINED_DATA: Feature = Feature(1);
/// App history is recorded, and determines the rollback target.
pub(crate) const HISTORY: Feature = Feature(1);
/// New instances without checks count as healthy only after a minimum run time.
pub(crate) const READY_AFTER: Feature = Feature(1);
/// Agents report their advertised address.
pub(crate) const REACH: Feature = Feature(1);
/// An image name resolves to the same image across the cluster.
pub const IMAGE_NAMES: Feature = Feature(1);
/// Container addresses are unique across agents.
pub(crate) const SUBNETS: Feature = Feature(1);
/// The API has users.
pub const USERS: Feature = Feature(2);
/// Each app has an audit log.
pub(crate) const AUDIT_LOG: Feature = Feature(2);
/// Autoscaling. Versions that only change the instance count are pruned first.
pub const SCALING: Feature = Feature(3);
/// Jobs. Autoscaling labels change without restarting tasks.
pub const JOBS: Feature = Feature(4);
/// Retained versions are limited in bytes, group changes refer to stored definitions, long plans
/// skip empty steps, and `\w` in constraints is ASCII.
pub const LARGE_INPUT: Feature = Feature(5);
/// A password change ends the user's login sessions, and a new login replaces the oldest.
pub const LOGINS: Feature = Feature(5);
/// The cluster has settings, and records which nodes temporarily lost their connection.
pub const SETTINGS: Feature = Feature(5);
/// Queued runs follow changes of their job, only a run uses up a repeat, skipped starts are listed,
/// and a parent's new run cancels its earlier success.
pub const JOB_QUEUE: Feature = Feature(5);
/// A killed run on an unreachable agent blocks the next one.
pub(crate) const FENCED_RUNS: Feature = Feature(5);
/// Changing an app's Compose project label does not restart its tasks.
pub(crate) const PROJECT_LABEL: Feature = Feature(5);
/// Task exits and job runs record their exit reason.
pub const EXIT_REASONS: Feature = Feature(6);
/// Changing the label with a Compose project's directory does not restart its tasks.
pub(crate) const WORKING_DIR_LABEL: Feature = Feature(6);
/// Networks, and the settings for them and for gateways.
pub const NETWORKS: Feature = Feature(7);
/// Volumes are objects in the state. Apps can use external volumes, add persistent volumes, run to
/// completion, and run on every node.
pub const VOLUMES: Feature = Feature(8);
/// Mesos frameworks, and the weights and quotas of roles.
pub const FRAMEWORKS: Feature = Feature(9);
/// The key-value store.
pub const KV: Feature = Feature(10);
/// A leader whose disk is stuck checks the disks of the other masters.
pub const DISK_CHECKS: Feature = Feature(11);
/// An update that stops old tasks first pulls its images before it begins.
pub const PREFETCH: Feature = Feature(11);
/// Volumes fail over from owners that are still reachable, and a new task waits for the writer that it
/// replaces.
pub const VOLUME_FENCING: Feature = Feature(11);
/// A volume's record is the only account of where its data is and how long it lives.
pub const VOLUME_RECORDS: Feature = Feature(11);
/// Routing, rollout and rebalancing labels change without restarting tasks, also in pods.
pub const ROUTING_LABELS: Feature = Feature(11);
/// Full backups, their schedule, and their restore into a running cluster.
pub const FULL_BACKUP: Feature = Feature(11);
/// Agents report their own level. Apps can have Docker's lifecycle, a service address and placement
/// rules that name other apps, and their versions record image digests.
pub const DOCKER_LIFECYCLE: Feature = Feature(11);
/// An executor's last updates arrive with its exit. Framework tasks have time limits, DNS names and the state
/// `TASK_KILLING`, and terminated tasks are counted.
pub const FRAMEWORK_RESULTS: Feature = Feature(11);
/// The time that keys have lived is recorded, so that their TTLs continue under a new leader.
pub const COUNTED_TTLS: Feature = Feature(11);
/// Changing the label that maps Traefik's entry points does not restart tasks.
pub(crate) const ENTRY_POINTS_LABEL: Feature = Feature(12);
/// A version whose rollout did not finish never becomes a rollback target.
pub(crate) const TRUSTED_VERSIONS: Feature = Feature(12);
/// A full restore applies the saved settings even if the new cluster has some of its own.
pub(crate) const RESTORED_SETTINGS: Feature = Feature(12);
/// The settings of masters, such as ACME and the webhook, can be set for the whole cluster.
pub const MASTER_SETTINGS: Feature = Feature(12);
/// Compose projects have records, the leader watches image updates, and a service that only awaits its health
/// does not lock out the next change.
pub const PROJECTS: Feature = Feature(12);
/// The state records which data has a backup, and apps wait for it after the loss of a node. Volumes and logs
/// that went back in time are fenced.
pub const NODE_LOSS: Feature = Feature(12);
/// Cluster time catches up with the date by a command that keeps timers intact, and tokens expire by the date.
pub const CORRECTED_DATES: Feature = Feature(12);
/// Masters exchange their journals, and an app's history has its automatic rollbacks.
pub const JOURNAL: Feature = Feature(12);
/// An agent reads the logs of all of an app's tasks, including exited ones.
pub const APP_LOGS: Feature = Feature(12);
/// Keys rotate on request, masters retain earlier CAs for members that were offline, and API tokens record
/// the token that created them.
pub const KEY_ROTATION: Feature = Feature(12);
/// The role `deploy` and its grants. Agents report the registries for which they have credentials.
pub const DEPLOY_ROLE: Feature = Feature(12);
/// Restricted agents and their tokens.
pub const RESTRICTED_AGENTS: Feature = Feature(12);
/// The cluster has logins, CAs, mirrors and a proxy for registries, and sends them to agents.
pub const REGISTRIES: Feature = Feature(12);
/// The cluster's own secrets do not count against the limits of users' secrets.
pub const INTERNAL_SECRETS: Feature = Feature(13);
/// An edit keeps an app's image digests, and a check for updates is not a pull.
pub const KEPT_DIGESTS: Feature = Feature(13);
/// An app's previous version keeps being launched until an update has pulled its images.
pub const IMAGE_WAITS: Feature = Feature(13);
/// Agents hash their copies of a volume for each other.
pub const COMPARED_COPIES: Feature = Feature(13);

//! The levels at which the state machine's rules changed, up to 0.4.0.
//!
//! The log stores commands, and a quiet cluster may exist only as a log that begins at level 0. Today's rules
//! would replay it to another state without an error, so these checks are the reader of stored logs. None may
//! change, and none is added: new behaviour is a new command or field ([`crate::level`]).

/// A rule of the state machine that applies from a level on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Rule(u32);

impl Rule {
    pub(crate) const fn applies_at(self, level: u32) -> bool {
        level >= self.0
    }
}

/// Data of removed apps is retained for a while.
pub(crate) const RETAINED_DATA: Rule = Rule(1);
/// App history is recorded, and determines the rollback target.
pub(crate) const HISTORY: Rule = Rule(1);
/// New instances without checks count as healthy only after a minimum run time.
pub(crate) const READY_AFTER: Rule = Rule(1);
/// Agents report their advertised address.
pub(crate) const REACH: Rule = Rule(1);
/// Container addresses are unique across agents.
pub(crate) const SUBNETS: Rule = Rule(1);
/// Each app has an audit log.
pub(crate) const AUDIT_LOG: Rule = Rule(2);
/// Autoscaling. Versions that only change the instance count are pruned first.
pub(crate) const SCALING: Rule = Rule(3);
/// Jobs. Autoscaling labels change without restarting tasks.
pub(crate) const JOBS: Rule = Rule(4);
/// Retained versions are limited in bytes, group changes refer to stored definitions, long plans
/// skip empty steps, and `\w` in constraints is ASCII.
pub(crate) const LARGE_INPUT: Rule = Rule(5);
/// A password change ends the user's login sessions, and a new login replaces the oldest.
pub(crate) const LOGINS: Rule = Rule(5);
/// Queued runs follow changes of their job, only a run uses up a repeat, skipped starts are listed,
/// and a parent's new run cancels its earlier success.
pub(crate) const JOB_QUEUE: Rule = Rule(5);
/// A killed run on an unreachable agent blocks the next one.
pub(crate) const FENCED_RUNS: Rule = Rule(5);
/// Changing an app's Compose project label does not restart its tasks.
pub(crate) const PROJECT_LABEL: Rule = Rule(5);
/// Task exits and job runs record their exit reason.
pub(crate) const EXIT_REASONS: Rule = Rule(6);
/// Changing the label with a Compose project's directory does not restart its tasks.
pub(crate) const WORKING_DIR_LABEL: Rule = Rule(6);
/// Networks, and the settings for them and for gateways.
pub(crate) const NETWORKS: Rule = Rule(7);
/// Volumes are objects in the state. Apps can use external volumes, add persistent volumes, run to
/// completion, and run on every node.
pub(crate) const VOLUMES: Rule = Rule(8);
/// A volume's record is the only account of where its data is and how long it lives.
pub(crate) const VOLUME_RECORDS: Rule = Rule(11);
/// Routing, rollout and rebalancing labels change without restarting tasks, also in pods.
pub(crate) const ROUTING_LABELS: Rule = Rule(11);
/// Full backups, their schedule, and their restore into a running cluster.
pub(crate) const FULL_BACKUP: Rule = Rule(11);
/// Agents report their own level. Apps can have Docker's lifecycle, a service address and placement
/// rules that name other apps, and their versions record image digests.
pub(crate) const DOCKER_LIFECYCLE: Rule = Rule(11);
/// An executor's last updates arrive with its exit. Framework tasks have time limits, DNS names and the state
/// `TASK_KILLING`, and terminated tasks are counted.
pub(crate) const FRAMEWORK_RESULTS: Rule = Rule(11);
/// Changing the label that maps Traefik's entry points does not restart tasks.
pub(crate) const ENTRY_POINTS_LABEL: Rule = Rule(12);
/// A version whose rollout did not finish never becomes a rollback target.
pub(crate) const TRUSTED_VERSIONS: Rule = Rule(12);
/// A full restore applies the saved settings even if the new cluster has some of its own.
pub(crate) const RESTORED_SETTINGS: Rule = Rule(12);
/// Compose projects have records, the leader watches image updates, and a service that only awaits its health
/// does not lock out the next change.
pub(crate) const PROJECTS: Rule = Rule(12);
/// The state records which data has a backup, and apps wait for it after the loss of a node. Volumes and logs
/// that went back in time are fenced.
pub(crate) const NODE_LOSS: Rule = Rule(12);
/// Cluster time catches up with the date by a command that keeps timers intact, and tokens expire by the date.
pub(crate) const CORRECTED_DATES: Rule = Rule(12);
/// Masters exchange their journals, and an app's history has its automatic rollbacks.
pub(crate) const JOURNAL: Rule = Rule(12);
/// Keys rotate on request, masters retain earlier CAs for members that were offline, and API tokens record
/// the token that created them.
pub(crate) const KEY_ROTATION: Rule = Rule(12);
/// The role `deploy` and its grants. Agents report the registries for which they have credentials.
pub(crate) const DEPLOY_ROLE: Rule = Rule(12);

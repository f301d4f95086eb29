//! The kinds of alerts. `docs/reference/alerts.md` is generated from this table.

/// The part of the system that an alert concerns.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum AlertScope {
    Cluster,
    /// Apps and jobs. Their alerts do not make `doctor` fail.
    Workload,
}

/// How long an alert must be active before the webhook receives it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WebhookDelay {
    /// The problem does not resolve itself.
    Immediate,
    /// Longer than a reboot.
    Short,
    /// Longer than a slow start or the replacement of a task.
    Long,
}

macro_rules! alert_kinds {
    ($($(#[doc = $condition:literal])+ $kind:ident: $name:literal, $scope:ident, $delay:ident;)+) => {
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum AlertKind {
            $($(#[doc = $condition])+ $kind),+
        }

        impl AlertKind {
            pub const ALL: &[AlertKind] = &[$(Self::$kind),+];

            /// Returns the name in the API and in metrics.
            pub fn name(self) -> &'static str {
                match self { $(Self::$kind => $name),+ }
            }

            pub fn scope(self) -> AlertScope {
                match self { $(Self::$kind => AlertScope::$scope),+ }
            }

            pub fn webhook_delay(self) -> WebhookDelay {
                match self { $(Self::$kind => WebhookDelay::$delay),+ }
            }

            /// Returns when the alert is raised, in Markdown.
            pub fn condition(self) -> &'static str {
                match self { $(Self::$kind => concat!($($condition),+).trim_start()),+ }
            }
        }
    };
}

alert_kinds! {
    /// The cluster has no leader. It replaces all other alerts, which would be out of date.
    NoQuorum: "no-quorum", Cluster, Short;
    /// The cluster has removed the responding node, or another host runs with that node's key.
    NodeRefused: "node-refused", Cluster, Short;
    /// A master has seen 6 leader changes within an hour.
    FrequentElections: "elections", Cluster, Short;
    /// A master's Raft log is [damaged](../guides/backup-and-recovery.md#corrupt-storage), and the
    /// master is rejoining.
    LogDamaged: "log-damaged", Cluster, Short;
    /// A master's clock is not set, or differs from the [cluster's date](nodes.md#clocks) by more
    /// than a minute.
    Clock: "clock", Cluster, Long;
    /// No reachable node is on the network of the cluster address.
    ClusterAddress: "cluster-address", Cluster, Short;
    /// A node is unreachable.
    NodeUnreachable: "machine-away", Cluster, Short;
    /// A node has no connection to the leader, but does not count as unreachable yet.
    NodeDisconnected: "node-disconnected", Cluster, Long;
    /// The leader refuses a node, because their [releases](../guides/upgrade.md) are more than one apart.
    VersionMismatch: "version-mismatch", Cluster, Short;
    /// A [key rotation](../guides/operations.md#rotate-the-keys) is due, or a node has not received the new CA.
    KeyRotation: "key-rotation", Cluster, Long;
    /// A second host tried to connect with a node's key.
    NodeCloned: "node-cloned", Cluster, Short;
    /// A node has failed its [container check](../guides/troubleshooting.md#a-node-is-not-ready).
    NodeNotReady: "node-not-ready", Cluster, Short;
    /// A node's power supply is too weak.
    Undervoltage: "undervoltage", Cluster, Short;
    /// A node's CPU is throttled.
    Throttled: "throttled", Cluster, Short;
    /// A node had undervoltage or was throttled at some time since it booted.
    PowerHistory: "power-history", Cluster, Short;
    /// A node's temperature is 75 °C or more.
    Temperature: "temperature", Cluster, Long;
    /// Less than 5% of a node's disk is free. The threshold is at least 512 MiB and at most 2 GiB.
    /// The same share applies to inodes (at most 50,000) and to the run directory (at most 32 MiB).
    DiskFull: "disk-full", Cluster, Short;
    /// An SD card reports that at least 80% of its lifetime is used.
    DiskWorn: "disk-worn", Cluster, Short;
    /// A write of the Raft log or an agent's ledger took more than 3 seconds in the last 15
    /// minutes. See [slow hardware](../guides/troubleshooting.md#slow-hardware).
    SlowDisk: "slow-disk", Cluster, Short;
    /// A volume is missing or cannot be set up, a replicated volume is almost full or cannot grow,
    /// or an agent's ledger was [corrupted](../guides/backup-and-recovery.md#corrupt-storage).
    Storage: "storage", Cluster, Short;
    /// A node's processes waited for memory for 10% of the last minute, or the kernel does not
    /// [limit](configuration.md#resources-and-containers) the memory of its tasks.
    Memory: "memory", Cluster, Short;
    /// A firewall, a missing `nft` or a rejected ruleset breaks container networking, a network
    /// manager deletes the routes of tasks, tasks on another node are unreachable, or a [tunnel](../guides/networks.md#troubleshooting) is down.
    HostNetwork: "host-network", Cluster, Short;
    /// A Raspberry Pi has no CPU frequency scaling, or Wi-Fi power saving is enabled, which is detected
    /// with `iw`. Problems that a node with a
    /// newer version reports have this kind too.
    HostConfiguration: "host-configuration", Cluster, Short;
    /// Another process uses a service port on a node.
    PortConflict: "port-conflict", Cluster, Short;
    /// A node cannot run another task on a network, because it has no free address.
    NetworksUnavailable: "networks-unavailable", Cluster, Short;
    /// A [replica](../guides/volumes.md#replicate-a-volume) is stale or unreachable, a copy is
    /// corrupt or unusable, no node can hold a missing copy, or replication could not be enabled.
    VolumeDegraded: "volume-degraded", Cluster, Short;
    /// The owner of a replicated volume is unreachable, has a failed disk or went back in time, or a volume or a
    /// bound path waits for its data from a backup.
    VolumeUnavailable: "volume-unavailable", Cluster, Short;
    /// A node has data that its volume lacks: a `diverged` snapshot after a failover or a move, or orphaned data
    /// with the volume's name.
    VolumeDiverged: "volume-diverged", Cluster, Immediate;
    /// A [drain](nodes.md#tasks-that-stay-on-a-drained-node) has failed to move a volume.
    DrainFailed: "drain-failed", Cluster, Short;
    /// A volume is set to [fail over automatically](../guides/volumes.md#automatic-failover), but cannot.
    FailoverBlocked: "failover-blocked", Cluster, Long;
    /// The last [scheduled backup](../guides/backup-and-recovery.md#schedule-backups) failed or is partial, or its
    /// repository is damaged.
    BackupFailed: "backup-failed", Cluster, Immediate;
    /// Two scheduled backups in a row are due, because the first has not finished or backups are paused.
    BackupOverdue: "backup-overdue", Cluster, Short;
    /// Scheduled backups leave out a [host path](backups.md#host-paths) of more than 10 GB that is neither named nor excluded.
    BackupUndecided: "backup-undecided", Cluster, Short;
    /// The [restore](backups.md#restoring-a-part) of an item has failed within the last day, and no client has seen that.
    RestoreFailed: "restore-failed", Cluster, Immediate;
    /// Nodes, passwords or tokens from a backup wait for a [confirmation](../guides/backup-and-recovery.md#confirm-a-restore).
    RestoreUnconfirmed: "restore-unconfirmed", Cluster, Short;
    /// An image could not be [copied](images.md#spare-copies), although no registry has it or a volume's
    /// replica needs it.
    ImageSingleCopy: "image-single-copy", Cluster, Short;
    /// A [certificate](../guides/http.md#check-certificates) is missing, invalid or about to
    /// expire, or an ACME order failed.
    Certificate: "certificate", Cluster, Short;
    /// An [API token](../guides/users.md#api-tokens) expires within 14 days, and has less than a quarter of its lifetime left.
    TokenExpiring: "token-expiring", Cluster, Short;
    /// The last request to the [webhook](../guides/monitoring.md#webhook) failed. This alert is not sent there.
    WebhookFailed: "webhook-failed", Cluster, Short;
    /// The last request to the [heartbeat URL](../guides/monitoring.md#heartbeat) failed.
    HeartbeatFailed: "heartbeat-failed", Cluster, Long;
    /// An app's tasks exit repeatedly. The alert ends 5 minutes after the last exit, or with a new configuration.
    AppFails: "app-fails", Workload, Short;
    /// A task fails its health check, or has not passed it within 30 seconds.
    AppUnhealthy: "app-unhealthy", Workload, Long;
    /// The new image of an [update](../guides/images.md#update-images) fails, or a scheduled update could not
    /// start or was rolled back.
    UpdateFailed: "update-failed", Workload, Short;
    /// An older app has the same HTTP route, and gets its requests.
    RouteConflict: "route-conflict", Workload, Short;
    /// The server for a route's [forward authentication](../guides/http.md#forward-authentication) is missing or
    /// unhealthy.
    AuthenticationDown: "authentication-down", Workload, Long;
    /// An app lacks instances, because a node with its tasks or its data is unreachable.
    AppDegraded: "app-degraded", Workload, Long;
    /// No node has had capacity for an app for 10 seconds, or a secret is missing.
    AppPending: "app-waits", Workload, Short;
    /// An app waits for a [host path](backups.md#host-paths) that is missing on its node.
    PathMissing: "path-missing", Cluster, Short;
    /// A port is published on a host address that no reachable node has.
    PortUnserved: "port-unserved", Cluster, Short;
    /// A [canary or blue/green deployment](../guides/deployments.md#canary-deployments) is waiting
    /// for `promote` or `withdraw`.
    AwaitingPromotion: "waits-for-you", Workload, Short;
    /// The last run of a [job](../guides/jobs.md) failed, or its outcome is unknown.
    JobFailed: "job-failed", Workload, Immediate;
    /// No node has had capacity for a run for a minute.
    JobPending: "job-waits", Workload, Short;
}

impl AlertKind {
    /// Returns `None` for a kind from a newer version.
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|kind| kind.name() == name)
    }
}

//! Problems in the configuration of a node's host. Sent with offers, never stored.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A problem that an agent has found on its host.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
pub struct HostAlert {
    pub kind: HostAlertKind,
    /// The affected chain or interface, or the error that nft printed.
    pub detail: String,
    /// A shell command that fixes the problem; empty if there is none.
    pub command: String,
}

#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "kebab-case")]
pub enum HostAlertKind {
    NftMissing,
    RulesetRejected,
    /// A firewall drops the packets that containers send to other hosts.
    ForwardBlocked,
    /// A firewall drops the packets that containers send to the node itself.
    InputBlocked,
    /// Tasks on other nodes cannot be reached. The detail lists their addresses, separated by
    /// spaces.
    PeerUnreachable,
    WifiPowerSave,
    /// The directory of a persistent volume has disappeared.
    VolumeMissing,
    /// The node cannot serve a volume, or the volume is almost full. The detail says which.
    VolumeFailed,
    /// The agent's ledger was damaged, and no master has sent the assignments since.
    LedgerLost,
    /// The host has a route to a network inside the cluster range. The detail names both.
    RangeOverlap,
    /// The tunnels to other nodes carry no traffic. The detail lists the nodes and their ports.
    TunnelDown,
    /// Like `TunnelDown`, with plain routing.
    RouteDown,
    /// The path to the nodes in the detail silently drops full-size packets.
    MtuBlackHole,
    /// The node cannot set up its part of the overlay. The detail is the error.
    OverlayFailed,
    /// Another process uses the UDP port in the detail, which WireGuard needs.
    WireguardPortInUse,
    /// Another host uses the floating cluster address. The detail names the address and the host.
    ClusterAddressInUse,
    /// The node cannot hold the floating cluster address. The detail is the reason.
    ClusterAddressFailed,
    /// The kernel does not limit the memory of all tasks together. The detail is the reason.
    MemoryUnprotected,
    /// Processes spend much of their time waiting for memory.
    MemoryPressure,
    /// A recent sync was slow. The detail names the disk and the duration.
    SlowDisk,
    /// Another program has repeatedly deleted the routes of tasks.
    RoutesDeleted,
    /// A Raspberry Pi has no frequency scaling, so its CPU stays at the idle clock.
    NoFrequencyScaling,
    /// A firewall drops the packets that plain routing brings from tasks on other nodes.
    InboundBlocked,
    /// The container check failed, and bramble is not the host's root.
    NotRoot,
    /// The container check failed, and root lacks a capability or cannot write to the cgroups. The
    /// detail says which.
    Unprivileged,
    /// The container check failed for another reason. The detail is the error.
    ContainersFailed,
    /// The container check failed only with an overlay root. The detail is the error.
    ImagesFailed,
    /// The check of container networking failed, and root lacks `CAP_NET_ADMIN`.
    NetworkUnprivileged,
    /// The check of container networking failed for another reason. The detail is the error.
    NetworkFailed,
    /// The file system of the directory in the detail has few free inodes.
    InodesLow,
    /// The file system of the run directory, which is the detail, has little free space.
    RunDirectoryFull,
    /// A plain volume has more data than its size. The detail says which.
    VolumeOutgrown,
    /// A kind introduced by a newer version.
    #[serde(other)]
    Unknown,
}

/// The tasks that a node cannot run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BlockedTasks {
    All,
    WithImage,
    WithOwnNetwork,
}

impl HostAlertKind {
    /// Returns the tasks that are not placed on a node with this problem.
    pub fn blocks(self) -> Option<BlockedTasks> {
        match self {
            Self::NotRoot | Self::Unprivileged | Self::ContainersFailed => Some(BlockedTasks::All),
            Self::ImagesFailed => Some(BlockedTasks::WithImage),
            Self::NetworkUnprivileged | Self::NetworkFailed => Some(BlockedTasks::WithOwnNetwork),
            _ => None,
        }
    }
}

impl HostAlert {
    /// Describes the problem and its effect.
    pub fn describe(&self) -> String {
        let detail = &self.detail;
        match self.kind {
            HostAlertKind::NftMissing => {
                "nft is not installed, so bridged containers cannot reach other hosts".into()
            }
            HostAlertKind::RulesetRejected => format!(
                "the kernel rejected an nftables ruleset, so container networking is degraded: \
                 {detail}"
            ),
            HostAlertKind::ForwardBlocked => format!(
                "the firewall ({detail}) drops forwarded packets, so containers cannot reach \
                 other hosts"
            ),
            HostAlertKind::InboundBlocked => format!(
                "the firewall ({detail}) drops packets from other nodes to its tasks, so tasks there cannot reach them"
            ),
            HostAlertKind::InputBlocked => format!(
                "the firewall ({detail}) drops packets from containers, so they cannot use DNS or \
                 service ports"
            ),
            HostAlertKind::PeerUnreachable => {
                format!(
                    "it cannot reach the tasks at {detail}, so its service ports and routes skip them"
                )
            }
            HostAlertKind::WifiPowerSave => format!(
                "Wi-Fi power saving is enabled on {detail}, which delays discovery and heartbeats"
            ),
            HostAlertKind::VolumeMissing => {
                format!("the data of volume {detail} is missing, so its task does not start")
            }
            HostAlertKind::LedgerLost => format!(
                "its task ledger was damaged and moved to {detail}, so it does not know which tasks \
                 to run"
            ),
            HostAlertKind::RangeOverlap => {
                format!("{detail}, so tasks on networks may not start or be unreachable there")
            }
            HostAlertKind::TunnelDown => format!(
                "its WireGuard tunnel to {detail} is down, so its tasks cannot reach the tasks there"
            ),
            HostAlertKind::RouteDown => format!(
                "plain routing to {detail} does not work, so its tasks cannot reach the tasks there"
            ),
            HostAlertKind::MtuBlackHole => format!(
                "the path to {detail} drops full-size packets, so it sends smaller packets there"
            ),
            HostAlertKind::OverlayFailed => format!("it cannot set up cluster networks: {detail}"),
            HostAlertKind::WireguardPortInUse => format!(
                "another process uses UDP port {detail}, so its tasks cannot reach tasks on other \
                 nodes"
            ),
            HostAlertKind::ClusterAddressInUse => {
                format!("the cluster address is in use by another host: {detail}")
            }
            HostAlertKind::ClusterAddressFailed => {
                format!("it cannot hold the cluster address: {detail}")
            }
            HostAlertKind::MemoryUnprotected => {
                format!("its tasks can use the memory that is reserved for the node: {detail}")
            }
            HostAlertKind::MemoryPressure => format!("it is short of memory: {detail}"),
            HostAlertKind::SlowDisk => {
                format!("its disk is slow, which delays changes and task starts: {detail}")
            }
            HostAlertKind::RoutesDeleted => {
                "another program keeps deleting the routes of its tasks, which interrupts their traffic".into()
            }
            HostAlertKind::NoFrequencyScaling => {
                "its kernel does not scale the CPU's frequency, so the CPU may stay at its idle clock".into()
            }
            HostAlertKind::NotRoot | HostAlertKind::Unprivileged | HostAlertKind::ContainersFailed => {
                format!("cannot run containers: {detail}")
            }
            HostAlertKind::ImagesFailed => format!("cannot run container images: {detail}"),
            HostAlertKind::NetworkUnprivileged | HostAlertKind::NetworkFailed => {
                format!("cannot run containers outside the host network: {detail}")
            }
            HostAlertKind::InodesLow => format!("the file system of {detail} is running out of inodes, so tasks may fail to start"),
            HostAlertKind::RunDirectoryFull => format!("the file system of {detail} is nearly full, so tasks may fail to start"),
            HostAlertKind::VolumeFailed | HostAlertKind::VolumeOutgrown | HostAlertKind::Unknown => detail.clone(),
        }
    }
}

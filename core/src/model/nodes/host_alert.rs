//! Problems in the configuration of a node's host. Sent with offers, never stored.

use serde::{Deserialize, Serialize};

/// A problem that an agent has found on its host.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct HostAlert {
    pub kind: HostAlertKind,
    /// The affected chain or interface, or the error that nft printed.
    pub detail: String,
    /// A shell command that fixes the problem; empty if there is none.
    pub command: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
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
    /// The agent's ledger was damaged, and no master has sent the assignments since.
    LedgerLost,
    /// A kind introduced by a newer version.
    #[serde(other)]
    Unknown,
}

impl HostAlert {
    /// Returns whether the problem breaks container networking.
    pub fn breaks_networking(&self) -> bool {
        !matches!(self.kind, HostAlertKind::WifiPowerSave | HostAlertKind::Unknown)
            && !self.concerns_storage()
    }

    /// Whether data is missing or damaged.
    pub fn concerns_storage(&self) -> bool {
        matches!(self.kind, HostAlertKind::VolumeMissing | HostAlertKind::LedgerLost)
    }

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
                "the firewall ({detail}) drops forwarded packets, so bridged containers cannot \
                 reach other hosts"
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
            HostAlertKind::Unknown => detail.clone(),
        }
    }

    /// Returns the suggested fix.
    pub fn remedy(&self) -> String {
        let advice = match self.kind {
            HostAlertKind::NftMissing => "install the nftables package",
            HostAlertKind::RulesetRejected => {
                "find the missing kernel module; after a kernel upgrade, reboot"
            }
            HostAlertKind::ForwardBlocked => "allow traffic from the container bridge",
            HostAlertKind::InputBlocked => {
                "open UDP ports 7443 and 5353 and the task ports to other nodes, and allow traffic \
                 from the container bridge"
            }
            HostAlertKind::PeerUnreachable => {
                "open the task ports there; behind NAT, forward them and set advertise-host"
            }
            HostAlertKind::WifiPowerSave => {
                "disable it in the network manager (wifi.powersave=2), or until the next boot"
            }
            HostAlertKind::VolumeMissing => {
                "mount the disk that holds it; to discard the data, run `bramble rm APP \
                 --volumes`"
            }
            HostAlertKind::LedgerLost => "it recovers when it reaches a leader; check its disk",
            HostAlertKind::Unknown => "upgrade the masters for details",
        };
        match self.command.as_str() {
            "" => advice.into(),
            command => format!("{advice}. Run on that node: {command}"),
        }
    }
}

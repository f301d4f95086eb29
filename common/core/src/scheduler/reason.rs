//! The reasons for declining an offer, based on the list in Marathon's contract, section 2.5.

use crate::model::{
    AffinityConflict, BYTES_PER_MIB, HostAlert, Ipv4Cidr, Permission, ROLE_ANY, VolumeConflict,
};

/// A part of a definition that only a container can provide.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ContainerFeature {
    Image,
    Network,
    Volume,
    User,
    Terminal,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Reason {
    /// The roles that the app accepts, and the agent's roles (empty means all).
    UnfulfilledRole {
        accepted: Vec<String>,
        roles: Vec<String>,
    },
    /// `rule` is the constraint as the user wrote it: `rack UNLIKE r1`.
    UnfulfilledConstraint {
        rule: String,
    },
    /// The node `host` denies this permission. Marathon has no name for this; it is reported as an
    /// unfulfilled constraint.
    Forbidden {
        permission: Permission,
        host: String,
    },
    /// Marathon has no name for this; it is reported as an unfulfilled constraint.
    SecretMissing {
        name: String,
    },
    /// The instance's volumes are on the agent `host`.
    NoCorrespondingReservationFound {
        host: String,
    },
    /// The task cannot use its volumes on the agent `host`.
    Volume {
        conflict: VolumeConflict,
        host: String,
    },
    /// The agent `host` does not meet a rule that names another app.
    Affinity {
        conflict: AffinityConflict,
        host: String,
    },
    /// The agent `host` is draining.
    AgentMaintenance {
        host: String,
    },
    /// A task of the app is migrating off this agent. Marathon has no name for this temporary
    /// condition; it is reported as an unfulfilled constraint.
    TaskMigrating,
    Restricted,
    InsufficientCpus {
        need_milli: u64,
        free_milli: u64,
    },
    InsufficientMemory {
        need_bytes: u64,
        free_bytes: u64,
    },
    InsufficientDisk {
        need_bytes: u64,
        free_bytes: u64,
    },
    InsufficientGpus {
        need: u32,
        free: u32,
    },
    /// `required` is the total number of ports requested, and `missing` lists the fixed ports that
    /// are not free.
    InsufficientPorts {
        required: u32,
        missing: Vec<u16>,
        /// The missing ports on which the node itself listens.
        node_ports: Vec<u16>,
    },
    /// Marathon has no name for this; it is reported as an unfulfilled constraint. `in_use` means
    /// that the agent has the device, but another task holds it.
    DeviceMissing {
        id: String,
        in_use: bool,
    },
    /// The node runs tasks as plain processes.
    NeedsContainer {
        feature: ContainerFeature,
    },
    /// The node has failed its container check.
    NodeNotReady {
        alert: HostAlert,
    },
    /// The agent's subnet is full. `None` means that the cluster range has no subnet left for it.
    AddressesExhausted {
        subnet: Option<Ipv4Cidr>,
    },
    DeclinedScarceResources,
    Quota {
        role: String,
    },
    FairShare {
        role: String,
    },
}

impl Reason {
    /// Marathon's names of all reasons, in the order in which offers are checked.
    pub const FUNNEL: [&'static str; 10] = [
        "UnfulfilledRole",
        "UnfulfilledConstraint",
        "NoCorrespondingReservationFound",
        "AgentMaintenance",
        "InsufficientCpus",
        "InsufficientMemory",
        "InsufficientDisk",
        "InsufficientGpus",
        "InsufficientPorts",
        "DeclinedScarceResources",
    ];

    /// Marathon's name.
    pub fn as_str(&self) -> &'static str {
        match self {
            Reason::UnfulfilledRole { .. } | Reason::Quota { .. } | Reason::FairShare { .. } => {
                "UnfulfilledRole"
            }
            Reason::UnfulfilledConstraint { .. }
            | Reason::Forbidden { .. }
            | Reason::NeedsContainer { .. }
            | Reason::NodeNotReady { .. }
            | Reason::Affinity { .. }
            | Reason::SecretMissing { .. }
            | Reason::DeviceMissing { .. }
            | Reason::AddressesExhausted { .. }
            | Reason::Restricted
            | Reason::TaskMigrating => "UnfulfilledConstraint",
            Reason::NoCorrespondingReservationFound { .. } | Reason::Volume { .. } => {
                "NoCorrespondingReservationFound"
            }
            Reason::AgentMaintenance { .. } => "AgentMaintenance",
            Reason::InsufficientCpus { .. } => "InsufficientCpus",
            Reason::InsufficientMemory { .. } => "InsufficientMemory",
            Reason::InsufficientDisk { .. } => "InsufficientDisk",
            Reason::InsufficientGpus { .. } => "InsufficientGpus",
            Reason::InsufficientPorts { .. } => "InsufficientPorts",
            Reason::DeclinedScarceResources => "DeclinedScarceResources",
        }
    }

    /// Describes what is missing, and by how much.
    pub fn describe(&self) -> String {
        match self {
            Reason::UnfulfilledRole { accepted, roles } => {
                format!(
                    "role mismatch: the app accepts {}, the agent offers {}",
                    list(accepted),
                    list(roles)
                )
            }
            Reason::UnfulfilledConstraint { rule } => {
                format!("constraint [{rule}] is not satisfied")
            }
            Reason::Forbidden { permission, .. } => {
                format!("{} are not allowed on this node", permission.describe())
            }
            Reason::SecretMissing { name } => format!("secret '{name}' does not exist"),
            Reason::NoCorrespondingReservationFound { host } => {
                format!("the instance's volumes are on {host}")
            }
            Reason::Volume { conflict, .. } => conflict.describe(),
            Reason::Affinity { conflict, .. } => match conflict {
                AffinityConflict::Without(app) => format!("{app} is not running on this node"),
                AffinityConflict::Beside(app) => {
                    format!("{app} runs on this node, and must be kept apart")
                }
            },
            Reason::NodeNotReady { alert } => alert.describe(),
            Reason::NeedsContainer { feature } => {
                let feature = match feature {
                    ContainerFeature::Image => "an image",
                    ContainerFeature::Network => "container networking",
                    ContainerFeature::Volume => "a volume",
                    ContainerFeature::User => "the field user",
                    ContainerFeature::Terminal => "the field tty",
                };
                format!(
                    "{feature} needs a container, but this node is in trial mode (--isolation none)"
                )
            }
            Reason::AgentMaintenance { .. } => "node is draining".to_string(),
            Reason::Restricted => "the node is restricted to other apps".to_string(),
            Reason::TaskMigrating => "a task of the app is migrating off this node".to_string(),
            Reason::InsufficientCpus { need_milli, free_milli } => {
                describe_shortage("cpus", *need_milli, *free_milli, 1000, "")
            }
            Reason::InsufficientMemory { need_bytes, free_bytes } => {
                describe_shortage("memory", *need_bytes, *free_bytes, BYTES_PER_MIB, " MiB")
            }
            Reason::InsufficientDisk { need_bytes, free_bytes } => {
                describe_shortage("disk", *need_bytes, *free_bytes, BYTES_PER_MIB, " MiB")
            }
            Reason::InsufficientGpus { need, free } => {
                describe_shortage("gpus", u64::from(*need), u64::from(*free), 1, "")
            }
            Reason::InsufficientPorts { required, missing, .. } if missing.is_empty() => {
                format!("not enough free host ports (needs {required})")
            }
            Reason::InsufficientPorts { node_ports, .. } if !node_ports.is_empty() => {
                format!("host port {} is used by bramble", numbers(node_ports))
            }
            Reason::InsufficientPorts { missing, .. } => {
                format!("host port {} is in use", numbers(missing))
            }
            Reason::DeviceMissing { id, in_use: false } => format!("device {id} not found"),
            Reason::DeviceMissing { id, in_use: true } => {
                format!("device {id} is in use by another task")
            }
            Reason::AddressesExhausted { subnet: Some(subnet) } => {
                let count = subnet.task_addresses();
                format!("all {count} addresses of the node's subnet {subnet} are in use")
            }
            Reason::AddressesExhausted { subnet: None } => {
                "the cluster range has no subnet left for this node".to_string()
            }
            Reason::Quota { role } => format!("the task would exceed the quota of role {role}"),
            Reason::FairShare { role } => {
                format!("role {role} has its fair share, and a framework is waiting")
            }
            Reason::DeclinedScarceResources => {
                "the agent reserves its scarce resources".to_string()
            }
        }
    }
}

impl VolumeConflict {
    pub fn describe(&self) -> String {
        match self {
            Self::Unregistered => "the node has not connected since the upgrade".into(),
            Self::Elsewhere { volume, host } => format!("volume {volume} is on {host}"),
            Self::Split { volume, other, .. } => {
                format!("volumes {volume} and {other} are on different nodes")
            }
            Self::Busy { volume, operation } => {
                format!("a {operation} of volume {volume} is in progress")
            }
            Self::Writer { volume, app } => {
                format!("{app} is stopping, and still writes to volume {volume}")
            }
            Self::AwaitsRestore(item) => format!("{item} waits for its data from a backup"),
            Self::PathElsewhere(directory) => {
                format!("the app has data in {} on {}", directory.path, directory.node)
            }
            Self::Reverted { volume } => format!("volume {volume} went back in time"),
            Self::NoBtrfs { reason } => format!("replicated volumes are unavailable: {reason}"),
            Self::NoSpace { need_bytes, free_bytes } => {
                let resource = "disk for volumes";
                describe_shortage(resource, *need_bytes, *free_bytes, BYTES_PER_MIB, " MiB")
            }
            Self::Sharer { sharer } => {
                format!("{sharer} shares a volume and cannot run on this node")
            }
        }
    }
}

pub(super) fn numbers(ports: &[u16]) -> String {
    ports.iter().map(u16::to_string).collect::<Vec<_>>().join(", ")
}

fn list(roles: &[String]) -> String {
    if roles.is_empty() { ROLE_ANY.to_string() } else { roles.join(", ") }
}

fn describe_shortage(resource: &str, required: u64, free: u64, unit: u64, suffix: &str) -> String {
    let missing = format_rounded_up(required.saturating_sub(free), unit);
    format!(
        "{resource}: needs {}{suffix}, {}{suffix} free, {missing}{suffix} short",
        format_rounded_up(required, unit),
        format_rounded_down(free, unit)
    )
}

/// Amounts of at least this many units are shown without decimals.
const NO_DECIMALS_MIN: u128 = 100;

/// Formats `value / unit`, rounded up. Small values keep their decimals.
pub(super) fn format_rounded_up(value: u64, unit: u64) -> String {
    let thousandths = (u128::from(value) * 1000).div_ceil(u128::from(unit));
    let integer = thousandths.div_ceil(1000);
    if integer >= NO_DECIMALS_MIN { integer.to_string() } else { decimal(thousandths) }
}

/// Like [`format_rounded_up`], but rounds down.
pub(super) fn format_rounded_down(value: u64, unit: u64) -> String {
    let thousandths = u128::from(value) * 1000 / u128::from(unit);
    let integer = thousandths / 1000;
    if integer >= NO_DECIMALS_MIN { integer.to_string() } else { decimal(thousandths) }
}

fn decimal(thousandths: u128) -> String {
    let text = format!("{}.{:03}", thousandths / 1000, thousandths % 1000);
    text.trim_end_matches('0').trim_end_matches('.').to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reason_says_how_much_is_missing() {
        let cases = [
            (
                Reason::InsufficientCpus { need_milli: 2000, free_milli: 1750 },
                "cpus: needs 2, 1.75 free, 0.25 short",
            ),
            (
                Reason::InsufficientMemory {
                    need_bytes: 256 * BYTES_PER_MIB,
                    free_bytes: 100 * BYTES_PER_MIB + BYTES_PER_MIB / 2,
                },
                "memory: needs 256 MiB, 100 MiB free, 156 MiB short",
            ),
            (Reason::InsufficientGpus { need: 1, free: 0 }, "gpus: needs 1, 0 free, 1 short"),
            (
                Reason::InsufficientPorts {
                    required: 3,
                    missing: vec![80, 443],
                    node_ports: vec![],
                },
                "host port 80, 443 is in use",
            ),
            (
                Reason::InsufficientPorts { required: 3, missing: vec![], node_ports: vec![] },
                "not enough free host ports (needs 3)",
            ),
            (
                Reason::InsufficientPorts {
                    required: 1,
                    missing: vec![8080],
                    node_ports: vec![8080],
                },
                "host port 8080 is used by bramble",
            ),
            (
                Reason::NoCorrespondingReservationFound { host: "n1".into() },
                "the instance's volumes are on n1",
            ),
            (
                Reason::UnfulfilledConstraint { rule: "rack LIKE r1".into() },
                "constraint [rack LIKE r1] is not satisfied",
            ),
            (Reason::SecretMissing { name: "a/b".into() }, "secret 'a/b' does not exist"),
            (Reason::AgentMaintenance { host: "n1".into() }, "node is draining"),
            (Reason::TaskMigrating, "a task of the app is migrating off this node"),
            (
                Reason::DeviceMissing { id: "usb:10c4:ea60".into(), in_use: false },
                "device usb:10c4:ea60 not found",
            ),
            (
                Reason::DeviceMissing { id: "i2c:1".into(), in_use: true },
                "device i2c:1 is in use by another task",
            ),
        ];
        for (reason, text) in cases {
            assert_eq!(reason.describe(), text);
            assert!(Reason::FUNNEL.contains(&reason.as_str()));
        }
    }
}

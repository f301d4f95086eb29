//! The smallest change that would let a task run on an agent.

use super::reason::{Reason, format_rounded_down, format_rounded_up, numbers};
use crate::model::{
    AffinityConflict, BYTES_PER_MIB, LABEL_PLACE_APART, LABEL_STATELESS_PATHS, Permission,
    ROLE_ANY, VolumeConflict,
};
use crate::remedy::{Operation, Remedy};

impl Reason {
    pub fn remedy(&self) -> Remedy {
        match self {
            Reason::UnfulfilledRole { roles, .. } => {
                let role = roles.first().map_or(ROLE_ANY, String::as_str);
                Remedy::edit(format!(
                    "add \"{role}\" to acceptedResourceRoles, or give the agent another role"
                ))
            }
            Reason::UnfulfilledConstraint { rule } => {
                Remedy::edit(format!("change or remove the constraint [{rule}]"))
            }
            Reason::Forbidden { permission, host } if *permission != Permission::HostKv => {
                let values = [(permission.setting().into(), Some("true".into()))].into();
                Operation::Set { values, node: Some(host.clone()) }.into()
            }
            Reason::Forbidden { permission, host } => {
                let setting = permission.setting();
                Remedy::outside(format!(
                    "start {host} with --{setting}, or set {setting} = true in its bramble.toml"
                ))
            }
            Reason::SecretMissing { name } => {
                Operation::CreateSecret { secret: name.clone(), file: None }.into()
            }
            Reason::NoCorrespondingReservationFound { host } => Remedy::run(
                "if the app cannot run there",
                Operation::MoveVolume { volume: None, node: None },
            )
            .and_run(format!("if {host} is lost"), Operation::replace_node(host))
            .and(Remedy::edit("or discard the data: DELETE the tasks with wipe=true")),
            Reason::Volume { conflict, host } => conflict.remedy(host),
            Reason::Affinity { conflict: AffinityConflict::Without(app), host } => {
                Remedy::edit(format!("run {app} on {host}"))
                    .and_run("see", Operation::Why { app: app.to_string() })
            }
            Reason::Affinity { conflict: AffinityConflict::Beside(_), .. } => {
                Remedy::edit(format!("add a node, or change the label {LABEL_PLACE_APART}"))
            }
            Reason::NodeNotReady { alert } => alert.remedy(),
            Reason::NeedsContainer { .. } => Remedy::outside(
                "deploy it to a node that runs containers: `sudo bramble up` on a host or in a privileged container",
            ),
            Reason::AgentMaintenance { host } => Operation::Undrain { node: host.clone() }.into(),
            Reason::Restricted => Remedy::run("allow the app", Operation::AllowApp),
            Reason::TaskMigrating => Remedy::outside("wait for the migration to finish"),
            Reason::InsufficientCpus { need_milli, free_milli } => {
                shortage_remedy("cpus", *need_milli, *free_milli, 1000, "")
            }
            Reason::InsufficientMemory { need_bytes, free_bytes } => {
                shortage_remedy("mem", *need_bytes, *free_bytes, BYTES_PER_MIB, " MiB")
            }
            Reason::InsufficientDisk { need_bytes, free_bytes } => {
                shortage_remedy("disk", *need_bytes, *free_bytes, BYTES_PER_MIB, " MiB")
            }
            Reason::InsufficientGpus { need, free } => {
                shortage_remedy("gpus", u64::from(*need), u64::from(*free), 1, "")
            }
            Reason::InsufficientPorts { missing, .. } if missing.is_empty() => {
                Remedy::edit("request fewer host ports")
            }
            Reason::InsufficientPorts { node_ports, .. } if !node_ports.is_empty() => Remedy::edit(
                "choose another port, or start the node with a different --http (API) or --quic (cluster)",
            ),
            Reason::InsufficientPorts { missing, .. } => Remedy::edit(format!(
                "free host port {}, or request port 0 (any)",
                numbers(missing)
            )),
            Reason::DeviceMissing { id, in_use: false } => {
                Remedy::outside(format!("connect {id} to this node"))
            }
            Reason::DeviceMissing { .. } => {
                Remedy::outside("connect another device, or stop the task that uses it")
            }
            Reason::AddressesExhausted { .. } => Remedy::run(
                "run fewer tasks on networks, or set a larger range",
                Operation::choose("network-range"),
            ),
            Reason::Quota { role, .. } => {
                Remedy::run("raise the quota", Operation::SetQuota { role: role.clone() })
            }
            Reason::FairShare { role } if role == ROLE_ANY => Remedy::run(
                "add a node, or give the app a role of its own and raise its weight",
                Operation::SetWeight { role: None },
            ),
            Reason::FairShare { role } => Remedy::run(
                "add a node, or raise the role's weight",
                Operation::SetWeight { role: Some(role.clone()) },
            ),
            Reason::DeclinedScarceResources => Remedy::edit("request the scarce resource"),
        }
    }
}

impl VolumeConflict {
    /// Returns how to resolve the conflict on the agent `host`.
    pub fn remedy(&self, host: &str) -> Remedy {
        match self {
            Self::Unregistered => {
                Remedy::outside(format!("upgrade bramble on {host}, and start it"))
            }
            Self::Elsewhere { volume, .. } => Operation::move_volume(volume, host).into(),
            Self::Split { volume, other_host, .. } => {
                Operation::move_volume(volume, other_host).into()
            }
            Self::Busy { volume, .. } if volume.starts_with('/') => {
                Remedy::run("wait, or see", Operation::BackupStatus)
            }
            Self::Busy { volume, .. } => {
                Remedy::run("wait, or see", Operation::InspectVolume { volume: volume.clone() })
            }
            Self::AwaitsRestore(item) => Remedy::run(
                "restore it",
                Operation::RestoreItem { item: item.clone(), directory: None },
            )
            .and_run("or see", Operation::Doctor),
            Self::PathElsewhere(directory) => Remedy::edit(format!(
                "if that path is disposable or the same on all nodes, add it to the label {LABEL_STATELESS_PATHS}"
            ))
            .and_run(format!("if {} is lost", directory.node), Operation::replace_node(&directory.node)),
            Self::Reverted { volume } => {
                Operation::FailOver { volume: volume.clone(), node: None, force: false }.into()
            }
            Self::Writer { .. } => Remedy::outside("wait until its tasks have exited"),
            Self::NoBtrfs { .. } => {
                Remedy::outside(format!("install btrfs-progs and the btrfs module on {host}"))
            }
            Self::NoSpace { .. } => {
                Remedy::edit("choose a smaller size; a replicated volume reserves twice its size")
            }
            Self::Sharer { sharer } => Remedy::edit(format!("change the constraints of {sharer}")),
        }
    }
}

/// Suggests both remedies: lowering the request to the free amount, or freeing the missing amount.
fn shortage_remedy(field: &str, required: u64, free: u64, unit: u64, suffix: &str) -> Remedy {
    let missing = format_rounded_up(required.saturating_sub(free), unit);
    // Rounded down, so that the demand fits.
    let available = format_rounded_down(free, unit);
    if available == "0" {
        return Remedy::edit(format!("free {missing}{suffix} {field}"));
    }
    Remedy::edit(format!("set {field} to {available} or less, or free {missing}{suffix}"))
}

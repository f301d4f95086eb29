//! Translates why a task exited, and why a node cannot run one.

use crate::format::{exact_cores, size};
use crate::texts::Language;
use bramble_core::model::{AffinityConflict, ExitReason, VolumeConflict};
use bramble_core::scheduler::Reason;
use maud::{Markup, html};

pub fn exit_label(t: Language, reason: Option<ExitReason>, code: Option<i32>) -> String {
    let label = match (reason.unwrap_or(ExitReason::Unknown), code) {
        (ExitReason::Exited | ExitReason::Unknown, Some(code)) => return t.exit_code(code),
        (ExitReason::Exited | ExitReason::Unknown, None) => t.exit_exited(),
        (ExitReason::Signaled, _) => t.exit_signaled(),
        (ExitReason::OutOfMemory, _) => t.exit_out_of_memory(),
        (ExitReason::Stopped, _) => t.exit_stopped(),
        (ExitReason::HealthCheckFailed, _) => t.exit_health_check_failed(),
        (ExitReason::Disconnected, _) => t.exit_disconnected(),
        (ExitReason::NodeShutdown, _) => t.exit_node_shutdown(),
        (ExitReason::NodeRebooted, _) => t.exit_node_rebooted(),
        (ExitReason::NodeLost, _) => t.exit_node_lost(),
        (ExitReason::ExecutorDied, _) => t.exit_executor_died(),
        (ExitReason::ImagePullFailed, _) => t.exit_image_pull_failed(),
        (ExitReason::StartFailed, _) => t.exit_start_failed(),
        (ExitReason::Rejected, _) => t.exit_rejected(),
        (ExitReason::TimeLimitExceeded, _) => t.exit_time_limit_exceeded(),
    };
    label.into()
}

/// Renders the agent's message, which is in English, unless the exit code already says it all.
pub fn exit_detail(reason: Option<ExitReason>, message: &str) -> Markup {
    html! { @if reason != Some(ExitReason::Exited) { (untranslated(message)) } }
}

/// Renders a message from a node or from another program.
pub fn untranslated(message: &str) -> Markup {
    html! { @if !message.is_empty() { span lang="en" { (message) } } }
}

pub fn pending(t: Language, reason: &Reason) -> String {
    match reason {
        Reason::InsufficientCpus { need_milli, free_milli } => {
            t.insufficient(t.cpu(), exact_cores(*need_milli), exact_cores(*free_milli))
        }
        Reason::InsufficientMemory { need_bytes, free_bytes } => {
            t.insufficient(t.memory(), size(*need_bytes), size(*free_bytes))
        }
        Reason::InsufficientDisk { need_bytes, free_bytes }
        | Reason::Volume { conflict: VolumeConflict::NoSpace { need_bytes, free_bytes }, .. } => {
            t.insufficient(t.disk(), size(*need_bytes), size(*free_bytes))
        }
        Reason::InsufficientGpus { need, free } => t.insufficient("GPU", need, free),
        Reason::InsufficientPorts { missing, .. } if missing.is_empty() => t.no_free_port().into(),
        Reason::InsufficientPorts { missing, .. } => {
            t.port_taken(missing.iter().map(u16::to_string).collect::<Vec<_>>().join(", "))
        }
        Reason::UnfulfilledConstraint { rule } => t.constraint_fails(rule),
        Reason::UnfulfilledRole { accepted, .. } => t.role_missing(accepted.join(", ")),
        Reason::SecretMissing { name } => t.secret_missing(name),
        Reason::DeviceMissing { id, .. } => t.device_missing(id),
        Reason::NoCorrespondingReservationFound { host }
        | Reason::Volume { conflict: VolumeConflict::Elsewhere { host, .. }, .. } => {
            t.volume_on_node(host)
        }
        Reason::Volume {
            conflict: VolumeConflict::Busy { volume, .. } | VolumeConflict::Writer { volume, .. },
            ..
        } => t.volume_busy(volume),
        Reason::Volume { conflict: VolumeConflict::Split { volume, other, .. }, .. } => {
            t.volumes_split(volume, other)
        }
        Reason::Volume { conflict: VolumeConflict::PathElsewhere(directory), .. } => {
            t.volume_on_node(&directory.node)
        }
        Reason::Volume { conflict: VolumeConflict::AwaitsRestore(item), .. } => {
            t.awaits_restore_of(item)
        }
        Reason::Volume { conflict: VolumeConflict::Reverted { volume }, .. } => {
            t.volume_reverted(volume)
        }
        Reason::Volume { conflict: VolumeConflict::Sharer { sharer }, .. } => {
            t.sharer_unschedulable(sharer)
        }
        Reason::Volume { conflict: VolumeConflict::NoBtrfs { .. }, .. } => t.no_btrfs().into(),
        Reason::Volume { conflict: VolumeConflict::Unregistered, .. } => t.node_outdated().into(),
        Reason::Affinity { conflict: AffinityConflict::Without(app), .. } => {
            t.followed_app_absent(app)
        }
        Reason::Affinity { conflict: AffinityConflict::Beside(app), .. } => {
            t.excluded_app_present(app)
        }
        Reason::Forbidden { permission, .. } => t.setting_missing(permission.setting()),
        Reason::NodeNotReady { alert } => format!("{}: {}", t.node_not_ready(), alert.describe()),
        Reason::NeedsContainer { .. } => t.needs_container().into(),
        Reason::AgentMaintenance { .. } => t.node_draining().into(),
        Reason::Restricted => t.restricted_agent().into(),
        Reason::TaskMigrating => t.task_migrating().into(),
        Reason::AddressesExhausted { .. } => t.no_free_address().into(),
        Reason::Quota { role } => t.quota_exceeded(role),
        Reason::FairShare { role } => t.fair_share_reached(role),
        Reason::DeclinedScarceResources => t.reserved_for_gpus().into(),
    }
}

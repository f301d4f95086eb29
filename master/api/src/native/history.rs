//! The change history of an app: who changed what, and when.

use crate::authorization::is_below_admin;
use crate::call::RequestContext;
use crate::error::ApiError;
use bramble_core::model::{AppId, AppRecord, AuditEntry, AuditRecord, shows_variables};
use bramble_protocol::native::{AppChange, AppHistory};
use bramble_protocol::rest::app::differences;
use bramble_protocol::timestamp;

pub(crate) fn history(call: &RequestContext, id: &AppId) -> Result<AppHistory, ApiError> {
    // The request's state may have hidden values, which would also hide that they have changed.
    let is_visible = call.api().store.read(|state| state.app(id).is_some());
    let record = call.shared.api.store.read(|state| state.app(id).filter(|_| is_visible).cloned());
    let record = record.ok_or_else(|| ApiError::AppUnknown(id.clone()))?;
    let mut changes = Vec::from_iter(record.notes.iter().rev().map(|note| change(&record, note)));
    let Some(login) = call.principal.user() else { return Ok(AppHistory { changes }) };
    for change in &mut changes {
        if is_below_admin(call) && change.user.as_ref() != Some(&login.name) {
            change.from.clear();
        }
        if !shows_variables(&login.permissions, id.as_str()) {
            change.differs.iter_mut().for_each(omit_variable);
        }
    }
    Ok(AppHistory { changes })
}

/// Removes the values from a difference such as `env.A: "1" -> "2"`.
fn omit_variable(difference: &mut String) {
    if ["env", "container", "cmd", "args", "healthChecks", "check"]
        .iter()
        .any(|field| difference.starts_with(field))
        && !difference.starts_with("container.docker.image:")
    {
        difference.truncate(difference.find(": ").unwrap_or(difference.len()));
    }
}

fn change(record: &AppRecord, note: &AuditRecord) -> AppChange {
    let all = || record.versions.iter().chain([&record.app]);
    let before = all().rfind(|app| app.version < note.at);
    let differs = match (before, record.at_version(note.at)) {
        (Some(before), Some(after)) => differences(before, after),
        _ => Vec::new(),
    };
    let action = match &note.entry {
        AuditEntry::Deployed if before.is_none() => "created".into(),
        AuditEntry::Deployed if differs.is_empty() => "restarted".into(),
        AuditEntry::Deployed => "changed".into(),
        AuditEntry::RolledBack if note.from.is_empty() => "rolled back automatically".into(),
        AuditEntry::RolledBack => "taken back".into(),
        AuditEntry::Promoted => "promoted".into(),
        AuditEntry::Stopped { tasks: 0 } => "stopped: no request starts it any more".into(),
        AuditEntry::Stopped { tasks } => format!("tasks stopped: {tasks}"),
        AuditEntry::Scaled { reason, .. } => format!("scaled itself: {reason}"),
    };
    let (at, user, from) = (timestamp::format(note.at), note.user.clone(), note.from.clone());
    AppChange { at, user, from, what: action, differs }
}

//! The change history of an app: who changed what, and when.

use crate::call::RequestContext;
use crate::error::ApiError;
use bramble_core::model::{AppId, AppRecord, AuditEntry, AuditRecord};
use bramble_protocol::native::{AppChange, AppHistory};
use bramble_protocol::rest::app::differences;
use bramble_protocol::timestamp;

pub(crate) fn history(call: &RequestContext, id: &AppId) -> Result<AppHistory, ApiError> {
    call.api().store.read(|state| {
        let record = state.app(id).ok_or_else(|| ApiError::AppUnknown(id.clone()))?;
        let changes = record.notes.iter().rev().map(|note| change(record, note)).collect();
        Ok::<_, ApiError>(AppHistory { changes })
    })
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

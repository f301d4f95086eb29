//! The per-app audit log of who changed what.

use crate::command::{Command, Requester};
use crate::event::Event;
use crate::model::{AppId, AuditEntry, AuditRecord, State};
use crate::replay;
use std::collections::{BTreeMap, VecDeque};

/// Audit records retained per app.
const AUDIT_RECORDS_MAX: usize = 50;
/// The maximum number of those records that may be autoscaling events.
const SCALINGS_MAX: usize = 20;

/// Records a request in the audit log of each affected app. `events` are the request's results.
pub(super) fn record_request(
    state: &mut State,
    command: &Command,
    requester: &Requester,
    events: &[Event],
) {
    if !state.follows(replay::AUDIT_LOG) {
        return;
    }
    let mut entries: BTreeMap<AppId, AuditEntry> = BTreeMap::new();
    match command {
        Command::ChangeGroup { operation: Some(start), .. } if !start.desired.is_up() => {
            for id in &start.services {
                let tasks = state.apps.get(id).map_or(0, |record| record.app.instances);
                entries.insert(id.clone(), AuditEntry::Stopped { tasks });
            }
        }
        Command::ChangeApps { .. } | Command::ChangeGroup { .. } | Command::RollBack { .. } => {
            let entry = match command {
                Command::RollBack { .. } => AuditEntry::RolledBack,
                _ => AuditEntry::Deployed,
            };
            let started = events.iter().filter_map(|event| match event {
                Event::DeploymentStarted { deployment, .. } => Some(deployment),
                _ => None,
            });
            entries.extend(
                started.flat_map(|active| active.affected()).map(|app| (app, entry.clone())),
            );
        }
        Command::StayStopped { app_id } => {
            entries.insert(app_id.clone(), AuditEntry::Stopped { tasks: 0 });
        }
        Command::Promote { id } => {
            let apps = state.deployments.get(id).map(|active| active.affected());
            entries.extend(apps.into_iter().flatten().map(|app| (app, AuditEntry::Promoted)));
        }
        Command::Decommission { ids } => {
            // The instances may already be removed, so the app id is derived from the instance id.
            for id in ids {
                let app = id.as_str().split_once(".instance-").map(|(app, _)| app);
                let app = app.map(|app| AppId::new(format!("/{}", app.replace('_', "/"))));
                let Some(app) = app else { continue };
                if let AuditEntry::Stopped { tasks } =
                    entries.entry(app).or_insert(AuditEntry::Stopped { tasks: 0 })
                {
                    *tasks += 1;
                }
            }
        }
        _ => {}
    }
    let at = state.now;
    for (id, entry) in entries {
        let Some(record) = state.apps.get_mut(&id) else { continue };
        let audit_record = AuditRecord {
            at,
            user: requester.user.clone(),
            from: requester.client_ip.clone(),
            entry,
        };
        add(&mut record.notes, audit_record);
    }
}

/// Appends a record. Frequent autoscaling never displaces all other records.
pub(super) fn add(notes: &mut VecDeque<AuditRecord>, audit_record: AuditRecord) {
    let scaled =
        |audit_record: &AuditRecord| matches!(audit_record.entry, AuditEntry::Scaled { .. });
    notes.push_back(audit_record);
    if notes.iter().filter(|audit_record| scaled(audit_record)).count() > SCALINGS_MAX {
        let oldest = notes.iter().position(scaled);
        oldest.and_then(|index| notes.remove(index));
    }
    while notes.len() > AUDIT_RECORDS_MAX {
        notes.pop_front();
    }
}

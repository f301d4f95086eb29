//! Describes a successful request as the change that it has made, which can be found by its app, node and user.

use crate::authorization::target_path;
use crate::endpoint::RouteMatch;
use crate::transport::query::Query;
use bramble_core::model::{AgentId, AppId, DataItem, JobName, NodeId, State};
use bramble_protocol::journal::{Activity, Object, Record, Verb};
use bramble_protocol::operations::{self as op, Endpoint, Operation};

/// The operations whose object is named by their path, or by their handler's notes.
const CHANGES: &[(&Endpoint, Verb, Object)] = &[
    (op::ChangeAgent::ENDPOINT, Verb::Changed, Object::Node),
    (op::EditProject::ENDPOINT, Verb::Changed, Object::Project),
    (op::RebootNode::ENDPOINT, Verb::Restarted, Object::Node),
    (op::ShutDownNode::ENDPOINT, Verb::Stopped, Object::Node),
    (op::ChangeVolume::ENDPOINT, Verb::Changed, Object::Volume),
    (op::RemoveVolume::ENDPOINT, Verb::Deleted, Object::Volume),
    (op::MoveVolume::ENDPOINT, Verb::Moved, Object::Volume),
    (op::RollBackVolume::ENDPOINT, Verb::RolledBack, Object::Volume),
    (op::ImportVolume::ENDPOINT, Verb::Replaced, Object::Volume),
    (op::ExportVolume::ENDPOINT, Verb::Downloaded, Object::Volume),
    (op::DownloadBackup::ENDPOINT, Verb::Downloaded, Object::Backup),
    (op::DownloadEncryptedBackup::ENDPOINT, Verb::Downloaded, Object::Backup),
    (op::StreamBackupData::ENDPOINT, Verb::Downloaded, Object::Data),
    (op::RecordBackup::ENDPOINT, Verb::Created, Object::Backup),
    (op::PutSecret::ENDPOINT, Verb::Changed, Object::Secret),
    (op::RemoveSecret::ENDPOINT, Verb::Deleted, Object::Secret),
    (op::RemoveNetwork::ENDPOINT, Verb::Deleted, Object::Network),
    (op::RemoveImage::ENDPOINT, Verb::Deleted, Object::Image),
    (op::PutRegistry::ENDPOINT, Verb::Changed, Object::Registry),
    (op::RemoveRegistry::ENDPOINT, Verb::Deleted, Object::Registry),
    (op::PutUser::ENDPOINT, Verb::Changed, Object::User),
    (op::RemoveUser::ENDPOINT, Verb::Deleted, Object::User),
    (op::CreateToken::ENDPOINT, Verb::Created, Object::Token),
    (op::CreateOwnToken::ENDPOINT, Verb::Created, Object::Token),
    (op::RevokeToken::ENDPOINT, Verb::Deleted, Object::Token),
    (op::RevokeOwnToken::ENDPOINT, Verb::Deleted, Object::Token),
    (op::ChangeSettings::ENDPOINT, Verb::Changed, Object::Setting),
    (op::TakeSnapshot::ENDPOINT, Verb::Created, Object::Snapshot),
    (op::RemoveSnapshot::ENDPOINT, Verb::Deleted, Object::Snapshot),
    (op::PutMiddleware::ENDPOINT, Verb::Changed, Object::Middleware),
    (op::RemoveMiddleware::ENDPOINT, Verb::Deleted, Object::Middleware),
    (op::PutRole::ENDPOINT, Verb::Changed, Object::Role),
    (op::ChangeBackupSchedule::ENDPOINT, Verb::Changed, Object::BackupSchedule),
    (op::RemoveBackupSchedule::ENDPOINT, Verb::Deleted, Object::BackupSchedule),
    (op::RequestBackup::ENDPOINT, Verb::Started, Object::Backup),
    (op::PutJob::ENDPOINT, Verb::Changed, Object::Workload),
    (op::ChangeJob::ENDPOINT, Verb::Changed, Object::Workload),
    (op::RemoveJob::ENDPOINT, Verb::Deleted, Object::Workload),
    (op::StartRun::ENDPOINT, Verb::Started, Object::Workload),
    (op::StopRuns::ENDPOINT, Verb::Stopped, Object::Workload),
];

pub(super) enum Effect {
    /// The request is recorded in this form.
    Own(Record),
    /// The state machine reports this, and the request only adds its user.
    Reported(Record),
}

/// Must be called before the request is served, because that may remove the object.
pub(super) fn effect(
    state: &State,
    endpoint: &Endpoint,
    target: &RouteMatch,
    query: &Query,
) -> Option<Effect> {
    let first = target.params.first();
    let node = || {
        let by_id = state.nodes.get(&NodeId::new(first)).map(|node| node.name.clone());
        // A recovery removes a master, but keeps its agent.
        let agent = || state.agents.get(&AgentId::new(first)).map(|agent| agent.name.clone());
        by_id.or_else(agent).unwrap_or_else(|| first.into())
    };
    let volume = || state.find_volume(first).map(|(_, volume)| volume);
    let is = |other: &Endpoint| other.name == endpoint.name;
    let reported = [
        (op::DrainAgent::ENDPOINT, Activity::DrainStarted),
        (op::UndrainAgent::ENDPOINT, Activity::DrainEnded),
        (op::RemoveNode::ENDPOINT, Activity::NodeRemoved),
    ];
    if let Some((_, activity)) = reported.into_iter().find(|(other, _)| is(other)) {
        return Some(Effect::Reported(Record::new(activity).on(&node())));
    }
    if is(op::FailOverVolume::ENDPOINT) {
        return Some(Effect::Reported(Record::new(Activity::VolumeFailedOver {
            volume: volume()?.name.clone(),
        })));
    }
    if is(op::ExecInTask::ENDPOINT) {
        let verb = if query.get("path").is_some() { Verb::Copied } else { Verb::Entered };
        let activity = Activity::Changed { verb, object: Object::Workload, name: first.into() };
        return Some(Effect::Own(Record::of(&AppId::new(target_path(target)), activity)));
    }
    let &(_, verb, object) = CHANGES.iter().find(|(other, ..)| is(other))?;
    let is_new_job = is(op::PutJob::ENDPOINT) && !state.jobs.contains_key(&JobName::new(first));
    let verb = if is_new_job { Verb::Created } else { verb };
    let changed = |name: String| Record::new(Activity::Changed { verb, object, name });
    let within = |path: AppId, name| Record { path: Some(path), ..changed(name) };
    Some(Effect::Own(match object {
        Object::Node => changed(node()).on(&node()),
        Object::Volume | Object::Snapshot => {
            within(AppId::new(&volume()?.scope), volume()?.name.clone())
        }
        Object::Workload => within(JobName::new(first).path(), first.into()),
        Object::Secret | Object::Project => within(AppId::new(format!("/{first}")), first.into()),
        _ => changed(target.params.joined()),
    }))
}

/// Returns a record for each app that uses an item.
pub(super) fn of_item(state: &State, verb: Verb, item: &DataItem) -> Vec<Record> {
    let mut apps = state.item_record(item).apps;
    match item {
        DataItem::Volume(name) => {
            let users =
                state.volume_named(name).and_then(|(id, _)| state.apps_by_volume().remove(id));
            apps.extend(users.into_iter().flatten().cloned());
        }
        DataItem::Path(directory) => {
            let writers = state
                .apps
                .values()
                .filter(|it| it.app.written_paths().any(|path| directory.contains(path)));
            apps.extend(writers.map(|record| record.app.id.clone()));
        }
    }
    if apps.is_empty() {
        apps.insert(AppId::new("/"));
    }
    let activity = Activity::Changed { verb, object: Object::Data, name: item.to_string() };
    apps.iter().map(|id| Record::of(id, activity.clone())).collect()
}

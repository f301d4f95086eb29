//! The replicated state machine: the only code that changes a [`State`].
//!
//! Each family of commands has its own module. Commands are validated before anything is modified,
//! so a rejection changes nothing. No command reads a clock, generates an id or panics.

mod agents;
mod apps;
mod assign;
mod audit;
mod backoff;
mod backups;
mod callbacks;
mod deployments;
mod disks;
mod draft;
mod drain;
mod framework_tasks;
mod frameworks;
mod groups;
mod image_waits;
mod images;
mod instances;
mod items;
mod jobs;
mod layers;
mod lost_node;
mod membership;
mod migrate;
mod networks;
mod old_levels;
mod project_operations;
mod projects;
mod removal;
mod resize;
mod restrictions;
mod retention;
mod rollback;
mod rollouts;
mod rotation;
mod runs;
mod scaling;
mod scope;
mod secrets;
mod service_ports;
mod status;
mod time_skip;
mod unreachable;
mod users;
mod volume_owners;
mod volumes;

pub use apps::{preview, preview_apps};
pub(crate) use backoff::after_failure;
pub use callbacks::CALLBACKS_MAX;
pub use deployments::DEPLOYMENTS_MAX;

pub use migrate::{inherited_defaults, local_paths_of, migrate};
pub use secrets::{SECRETS_BYTES_MAX, SECRETS_MAX};
pub use service_ports::{SERVICE_PORT_BEGIN, SERVICE_PORT_END};
pub use volumes::check_volume_change;

use crate::command::{AppChange, Command, Entry, Rejection};
use crate::event::Event;
use crate::model::{App, State};
use apps::{ChangeRequest, Unlocks};
use std::sync::Arc;

/// Applies a committed entry.
///
/// # Errors
/// The command is rejected. The state is unchanged except for `applied_index` and `now`.
pub fn apply(state: &mut State, entry: &Entry) -> Result<Vec<Event>, Rejection> {
    // Keep cluster time monotonic, because a new leader's clock may be behind the previous
    // leader's.
    state.now = state.now.max(entry.now);
    state.applied_index = entry.index;
    state.instances.reindex();
    let mut events = dispatch(state, &entry.command)?;
    if matches!(*entry.command, Command::Kv(_)) {
        return Ok(events);
    }
    let definitions = deployed_definitions(state, &entry.command);
    networks::follow(state, &entry.command, &definitions);
    volumes::follow(state, &definitions);
    agents::mark_left_behind(state, &entry.command);
    if let Some(requester) = &entry.requester {
        audit::record_request(state, &entry.command, requester, &events);
    }
    if let (Some(requester), Command::ChangeApps { changes, .. }) =
        (&entry.requester, &*entry.command)
        && requester.of_one_app
        && changes.len() == 1
    {
        let (requester, command) = (requester.clone(), entry.command.clone());
        events.insert(0, Event::ChangeRequested { requester, command });
    }
    Ok(events)
}

/// Returns the definitions that an applied command may have put into effect.
fn deployed_definitions(state: &State, command: &Command) -> Vec<Arc<App>> {
    let current = |change: &AppChange| Some(state.apps.get(change.app_id())?.app.clone());
    match command {
        Command::ChangeApps { changes: apps, .. } | Command::ChangeGroup { apps, .. } => {
            let jobs = command.jobs().map(|job| job.app.clone());
            apps.iter().filter_map(current).chain(jobs).collect()
        }
        Command::PutJob { job, .. } => vec![job.app.clone()],
        Command::RunJob { app: Some(app), .. } => vec![Arc::new(App::clone(app))],
        Command::RollBack { .. } => state.apps.values().map(|record| record.app.clone()).collect(),
        _ => Vec::new(),
    }
}

fn dispatch(state: &mut State, command: &Command) -> Result<Vec<Event>, Rejection> {
    match command {
        Command::Bootstrap { cluster, bootstrap_node } => {
            membership::bootstrap(state, cluster, bootstrap_node)
        }
        Command::AdmitNode { node } => membership::admit(state, node),
        Command::RotateToken { join_secret_sha256, sealed } => {
            membership::rotate_token(state, join_secret_sha256, sealed.as_ref())
        }
        Command::RemoveNode { node_id, join_secret_sha256, sealed, awaits_volumes } => {
            removal::remove_node(
                state,
                node_id,
                join_secret_sha256,
                sealed.as_ref(),
                *awaits_volumes,
            )
        }
        Command::ReplaceKeys { keys } => rotation::replace_keys(state, keys),
        Command::ChangeGrants { group, add, remove } => {
            Ok(users::change_grants(state, group, add, remove))
        }
        Command::Restrict(change) => restrictions::change(state, change),
        Command::RecordDisk { agent_id, stamp } => Ok(disks::record(state, agent_id, stamp)),
        Command::ForgetDisk { agent_id } => {
            state.disks.remove(agent_id);
            Ok(Vec::new())
        }
        Command::ChangeItems(change) => Ok(items::change(state, change)),
        Command::ConfirmRestore => Ok(users::confirm_restore(state)),
        Command::SetMiddleware { name, middleware } => {
            match middleware.as_deref() {
                Some(middleware) => state.middlewares.insert(name.clone(), middleware.clone()),
                None => state.middlewares.remove(name),
            };
            Ok(Vec::new())
        }
        Command::RequestRotation => Ok(rotation::request(state)),
        Command::ConfirmCa { node_id, ca } => Ok(rotation::confirm_ca(state, node_id, ca)),
        Command::ExposeCertificates { secrets } => Ok(rotation::expose(state, secrets)),
        Command::RegisterAgent { agent } => membership::register_agent(state, agent),
        Command::SetReachable { agent_id, reachable } => {
            unreachable::set_reachable(state, agent_id, *reachable)
        }
        Command::ChangeApps { deployment_id, changes, force } => {
            apps::change(state, deployment_id, changes, *force)
        }
        Command::Scale { deployment_id, app_id, version, instances, reason } => {
            scaling::scale(state, deployment_id, app_id, *version, (*instances, reason))
        }
        Command::ChangeGroup {
            deployment_id,
            group,
            groups,
            apps,
            force,
            replaces,
            project,
            operation,
        } => {
            let (force, replaces) = (*force, replaces.as_ref());
            let unlocks = Unlocks { replaces, unchanged: false };
            let rollback_of = None;
            let project = project.as_deref().map(|commit| (group, commit));
            let request =
                ChangeRequest { deployment_id, groups, apps, force, unlocks, rollback_of, project };
            groups::change(state, group, &request, operation.as_deref())
        }
        Command::EnforceRole { group, enforce } => groups::enforce_role(state, group, *enforce),
        Command::AdvanceDeployment { id, from_step } => deployments::advance(state, id, *from_step),
        Command::CancelDeployment { id } => deployments::cancel(state, id),
        Command::AddInstances { app_id, ids } => instances::add(state, app_id, ids),
        Command::Decommission { ids } => Ok(instances::decommission(state, ids)),
        Command::Assign { assignments } => Ok(assign::assign(state, assignments)),
        Command::RecordStatus { statuses } => Ok(status::record(state, statuses)),
        Command::ResetDelay { app_id } => deployments::reset_delay(state, app_id),
        Command::AddCallback { url } => callbacks::add(state, url),
        Command::RemoveCallback { url } => Ok(callbacks::remove(state, url)),
        Command::StoreDataKey { id, node_id, copy } => {
            secrets::store_data_key(state, id, node_id, copy)
        }
        Command::StoreCaKey { key_id, ca_key: ca, join_token } => {
            membership::store_ca(state, key_id, ca, join_token)
        }
        Command::PutSecret { name, key_id, value, is_internal } => {
            secrets::put(state, name, key_id, value, *is_internal)
        }
        Command::AwaitImages { id, app_id, wait } => image_waits::record(state, id, app_id, *wait),
        Command::RecordChecks { digests } => Ok(images::record_checks(state, digests)),
        Command::RemoveSecret { name } => secrets::remove(state, name),
        Command::Deactivate { ids } => Ok(unreachable::deactivate(state, ids)),
        Command::Expunge { ids } => Ok(unreachable::expunge(state, ids)),
        Command::ChangeAgent { agent_id, change } => agents::change(state, agent_id, change),
        Command::Resize { app_id, ids } => resize::begin(state, app_id, ids),
        Command::Wipe { ids } => Ok(instances::wipe(state, ids)),
        Command::ReleaseVolume { agent_id, id } => instances::release_volume(state, agent_id, id),
        Command::ForgetVolumes { agent_id, ids } => {
            instances::record_volumes_deleted(state, agent_id, ids);
            Ok(Vec::new())
        }
        Command::RollBack { id, deployment_id, reason } => {
            rollback::roll_back(state, id, deployment_id, reason)
        }
        Command::ReviewRollouts { id } => rollouts::record(state, id),
        Command::Promote { id } => rollouts::promote(state, id),
        Command::Drain { agent_id } => drain::drain(state, agent_id),
        Command::Undrain { agent_id } => drain::undrain(state, agent_id),
        Command::Rebalance { task_id } => Ok(drain::rebalance(state, task_id)),
        Command::EndRebalance { task_ids } => Ok(drain::cancel_rebalance(state, task_ids)),
        Command::AddStable { app_id, ids } => instances::add_stable(state, app_id, ids),
        Command::RaiseLevel { level } => {
            migrate(state, *level);
            Ok(Vec::new())
        }
        Command::NameImages { images, by_operator, keeps_history } => {
            Ok(images::name(state, images, *by_operator, *keeps_history))
        }
        Command::RecordUpdates { app_id, updates } => {
            Ok(images::record_updates(state, app_id, updates))
        }
        Command::RecordTags { digests } => Ok(images::record_tags(state, digests)),
        Command::ChangeUser { name, change } => users::change(state, name, change),
        Command::PutJob { job, next, left: remaining, counts } => {
            jobs::put(state, job, (*next, *remaining), *counts)
        }
        Command::RemoveJob { name } => jobs::remove(state, name),
        Command::StartRuns { due, at } => Ok(jobs::start_due(state, due, *at)),
        Command::RunJob { name, app } => jobs::run_now(state, name, app.as_deref()),
        Command::SucceedJob { name } => jobs::succeed(state, name),
        Command::StopRuns { ids, overdue } => Ok(runs::stop(state, ids, *overdue)),
        Command::ReportRun { name, task_id, report } => runs::report(state, name, task_id, *report),
        Command::PutSettings { settings } => Ok(networks::put_settings(state, settings)),
        Command::CreateNetwork { name, internal, labels } => {
            networks::create(state, name, *internal, labels)
        }
        Command::RemoveNetwork { name } => networks::remove(state, name),
        Command::CheckTunnels => Ok(networks::check_tunnels(state)),
        Command::ChangeVolume(change) => Ok(volumes::change(state, change)?),
        Command::ChangeProject { id, change } => {
            projects::change(state, id, change)?;
            Ok(Vec::new())
        }
        Command::ChangeOperation { id, change } => project_operations::change(state, id, change),
        Command::ChangeBackups(change) => backups::change(state, change),
        Command::ChangeFramework { id, change } => Ok(frameworks::change(state, id, change)?),
        Command::PutRole { name, settings } => {
            Ok(frameworks::put_role(state, name, settings.clone())?)
        }
        Command::Kv(command) => Ok(crate::kv::apply(&mut state.kv, command, state.now)?),
        Command::FailPrefetch { app_id, version, task_id, agent_id, message } => {
            status::fail_prefetch(state, (app_id, *version), task_id, agent_id, message);
            Ok(Vec::new())
        }
        Command::RecordDropout { agent_id } => {
            if state.agents.contains_key(agent_id) {
                state.dropouts.insert(agent_id.clone(), state.now);
            }
            Ok(Vec::new())
        }
        Command::SkipTime { to } => {
            time_skip::skip_to(state, *to);
            Ok(Vec::new())
        }
        Command::StayStopped { app_id } => {
            scaling::stay_stopped(state, app_id);
            Ok(Vec::new())
        }
    }
}

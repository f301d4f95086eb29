//! Records changes, sensitive reads and refused requests in the journal. Queries and bodies are left out, because
//! they may contain secrets.

mod changes;

use crate::access::Peer;
use crate::call::{RequestContext, Shared};
use crate::endpoint::RouteMatch;
use crate::error::ApiError;
use crate::login::Credentials;
use crate::transport::reply::Reply;
use crate::{authorization, dispatch, login, relay};
use bramble_core::command::Rejection;
use bramble_core::event::Event;
use bramble_core::model::{AppId, DataItem};
use bramble_master::propose::ProposeError;
use bramble_protocol::journal::{Activity, Actor, Object, Record, Verb};
use bramble_protocol::operations::{self as op, Endpoint, Operation, Requirement};
use changes::Effect;
use http::StatusCode;
use parking_lot::Mutex;
use std::sync::Arc;

/// Operations that change nothing despite their method or permission, or that tasks and gateways send routinely.
const ROUTINE: [&Endpoint; 13] = [
    op::UiProtection::ENDPOINT,
    op::PlanDeployment::ENDPOINT,
    op::Translate::ENDPOINT,
    op::ResolveImages::ENDPOINT,
    op::CheckTunnels::ENDPOINT,
    op::ListUsers::ENDPOINT,
    op::ListProjectImages::ENDPOINT,
    op::UiBackups::ENDPOINT,
    op::UiLogIn::ENDPOINT,
    op::WakeApp::ENDPOINT,
    op::MesosScheduler::ENDPOINT,
    op::MesosExecutor::ENDPOINT,
    op::ChronosReportProgress::ENDPOINT,
];

/// The CLI tries these for every user and expects refusals, which would look like probing.
const OPTIONAL: [&Endpoint; 2] = [op::ListFrameworkTasks::ENDPOINT, op::GetSettings::ENDPOINT];

/// The details that a handler adds to the entry of its request.
#[derive(Clone, Default)]
pub(crate) struct AuditNotes(Arc<Mutex<Notes>>);

#[derive(Default)]
struct Notes {
    names: Vec<String>,
    /// Set if other entries stand for the request, or if it was only a step towards a later one.
    is_omitted: bool,
    is_rollback: bool,
}

impl AuditNotes {
    pub(crate) fn mark_rollback(&self) {
        self.0.lock().is_rollback = true;
    }

    pub(crate) fn omit(&self) {
        self.0.lock().is_omitted = true;
    }

    /// Names an object that the path does not show.
    pub(crate) fn mention(&self, name: &str) {
        self.0.lock().names.push(name.into());
    }
}

/// Records its request when it is dropped, because a change also takes effect if its client disconnects.
pub(crate) struct AuditGuard<'a> {
    call: &'a RequestContext,
    target: &'a RouteMatch,
    /// `None` if the request is not recorded. It is determined first, because a request may revoke its token.
    actor: Option<Actor>,
    status: Option<StatusCode>,
    is_optional: bool,
    effect: Option<Effect>,
}

impl<'a> AuditGuard<'a> {
    pub(crate) fn begin(
        call: &'a RequestContext,
        target: &'a RouteMatch,
        endpoint: &Endpoint,
    ) -> Self {
        let is_sensitive = if dispatch::is_read(&call.method) {
            endpoint.requirement > Requirement::Own
        } else {
            endpoint.requirement >= Requirement::Own && !call.query.flag("dryRun")
        };
        let is_recorded =
            is_sensitive && !ROUTINE.iter().any(|routine| routine.name == endpoint.name);
        let is_optional = OPTIONAL.iter().any(|optional| optional.name == endpoint.name);
        let actor = is_recorded.then(|| actor(call));
        let effect = actor.as_ref().and_then(|_| {
            call.shared
                .api
                .store
                .read(|state| changes::effect(state, endpoint, target, &call.query))
        });
        if let (Some(Effect::Reported(record)), Ok(master)) = (&effect, call.api().master()) {
            master.journal.attribute(record, actor.clone());
        }
        Self { call, target, actor, status: None, is_optional, effect }
    }

    pub(crate) fn finish(mut self, result: &Result<Reply, ApiError>) {
        self.status = Some(result.as_ref().map_or_else(ApiError::status, Reply::status));
        match result {
            // The next leader serves it.
            Err(ApiError::Propose(ProposeError::NotLeader)) => self.actor = None,
            // `bramble deploy` then updates the existing app.
            Err(ApiError::Propose(ProposeError::Rejected(Rejection::AppExists(_)))) => {
                self.actor = None
            }
            Err(error) if error.status() == StatusCode::FORBIDDEN && !self.is_optional => {
                self.actor = Some(actor(self.call))
            }
            _ => {}
        }
    }
}

impl Drop for AuditGuard<'_> {
    fn drop(&mut self) {
        let (call, notes) = (self.call, std::mem::take(&mut *self.call.audit.0.lock()));
        let has_succeeded =
            self.status.is_some_and(|status| status.is_success() || status.is_informational());
        if let (Some(Effect::Reported(record)), Ok(master)) = (&self.effect, call.api().master())
            && self.status.is_some()
            && !has_succeeded
        {
            master.journal.attribute(record, None);
        }
        let Some(actor) = self.actor.take() else { return };
        match self.effect.take() {
            Some(Effect::Reported(_)) if has_succeeded => return,
            Some(Effect::Own(mut own)) if has_succeeded && !notes.is_omitted => {
                if let Activity::Changed { name, .. } = &mut own.activity
                    && name.is_empty()
                {
                    *name = notes.names.join(", ");
                }
                return record(call, actor, own);
            }
            _ if notes.is_omitted => return,
            _ => {}
        }
        let mut line = format!("{} {}", call.method, call.path);
        if !notes.names.is_empty() {
            line += &format!(" ({})", notes.names.join(", "));
        }
        let activity =
            Activity::Request { line, status: self.status.map(|status| status.as_u16()) };
        let path = Some(authorization::target_path(self.target)).filter(|path| path != "/");
        record(call, actor, Record { path: path.map(AppId::new), ..Record::new(activity) });
    }
}

/// Records each app of the deployments that a request has started, in place of the request.
pub(crate) fn record_deployments(call: &RequestContext, events: &[Event]) {
    for event in events {
        let Event::DeploymentStarted { deployment, .. } = event else { continue };
        let actor = actor(call);
        let is_rollback = deployment.rollback_of.is_some() || call.audit.0.lock().is_rollback;
        for id in deployment.affected() {
            let activity =
                match (deployment.original.apps.get(&id), deployment.target.apps.get(&id)) {
                    _ if is_rollback => Activity::RolledBack,
                    (Some(old), Some(new))
                        if old.instances != new.instances && old.has_config_of(new) =>
                    {
                        Activity::Scaled { before: old.instances, after: new.instances }
                    }
                    (Some(old), Some(new)) if old.has_config_of(new) => Activity::Restarted,
                    (_, Some(_)) => Activity::Deployed,
                    (_, None) => Activity::Deleted,
                };
            call.audit.omit();
            record(call, actor.clone(), Record::of(&id, activity));
        }
    }
}

/// Records a change of services that starts no deployment yet, in place of the request.
pub(crate) fn record_services<'a>(
    call: &RequestContext,
    verb: Verb,
    apps: impl IntoIterator<Item = &'a AppId>,
) {
    for id in apps {
        call.audit.omit();
        let activity = Activity::Changed { verb, object: Object::Workload, name: id.to_string() };
        record(call, actor(call), Record::of(id, activity));
    }
}

/// Records a change of an object that only the request's body names, in place of the request.
pub(crate) fn record_change(call: &RequestContext, verb: Verb, object: Object, name: String) {
    call.audit.omit();
    record(call, actor(call), Record::new(Activity::Changed { verb, object, name }));
}

/// Records the replacement of a node in place of the request, which may still fail to restore its data.
pub(crate) fn record_replacement(call: &RequestContext, node: &str) {
    record_of_node(call, actor(call), Verb::Replaced, node);
}

/// The request has no session, so its form names the user.
pub(crate) fn record_recovery(call: &RequestContext, user: String) {
    let actor = Actor { user: Some(user), ..actor(call) };
    record_of_node(call, actor, Verb::Recovered, &call.shared.hostname);
}

fn record_of_node(call: &RequestContext, actor: Actor, verb: Verb, node: &str) {
    call.audit.omit();
    let activity = Activity::Changed { verb, object: Object::Node, name: node.into() };
    record(call, actor, Record::new(activity).on(node));
}

/// Records what has happened to an item for each of its apps, in place of the request.
pub(crate) fn record_item(call: &RequestContext, verb: Verb, item: &DataItem) {
    call.audit.omit();
    for change in call.shared.api.store.read(|state| changes::of_item(state, verb, item)) {
        record(call, actor(call), change);
    }
}

pub(crate) fn record_login(call: &RequestContext, user: &str, token: String) {
    let actor = Actor { user: Some(user.into()), token: Some(token), ..actor(call) };
    record(call, actor, Record::new(Activity::LoggedIn));
}

/// An unknown name is left out, because it may be a password in the wrong field.
pub(crate) fn record_refused_login(shared: &Shared, peer: Peer, credentials: &Credentials) {
    let Ok(master) = shared.api.master() else { return };
    let hash = credentials.token_hash();
    let (user, token) = shared.api.store.read(|state| match credentials {
        Credentials::Password { name, .. } => {
            (state.users.contains_key(name).then(|| name.clone()), None)
        }
        // An expired token is still known.
        Credentials::Token(_) => state
            .users
            .iter()
            .find_map(|(owner, user)| {
                let (name, _) =
                    user.tokens.iter().find(|(_, token)| Some(&token.sha256) == hash.as_ref())?;
                Some((owner.clone(), name.clone()))
            })
            .unzip(),
    });
    let actor = Actor { user, token, address: address_of(peer) };
    master.journal.record(Record { actor: Some(actor), ..Record::new(Activity::LoginRefused) });
}

fn actor(call: &RequestContext) -> Actor {
    let user = call.principal.user().map(|login| login.name.clone());
    Actor { user, token: login::token_name(call), address: address_of(call.peer) }
}

fn address_of(peer: Peer) -> Option<String> {
    peer.address().map(|address| address.to_string())
}

fn record(call: &RequestContext, actor: Actor, record: Record) {
    let Ok(master) = call.api().master() else { return };
    let is_node = |name: &&str| {
        call.shared.api.store.read(|state| state.nodes.values().any(|node| node.name == *name))
    };
    let contacted =
        call.forward_target.and_then(|_| relay::forwarders(&call.headers).find(is_node));
    let node =
        record.node.clone().unwrap_or_else(|| contacted.unwrap_or(&call.shared.hostname).into());
    master.journal.record(Record { actor: Some(actor), ..record.on(&node) });
}

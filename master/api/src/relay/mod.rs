//! Lets every node accept requests: decides which node serves a request, and what to return if none
//! can.
//!
//! ```text
//! request -> node-local endpoint  -> handlers
//!            this node is leader  -> gate (reads) -> handlers
//!            another is leader    -> forward -> its relay (never forwarded again) -> handlers
//!            not a master         -> forward to any master -> its relay -> as above
//!            no leader in time    -> reads: local state, marked stale; the rest: 503
//! ```
//!
//! This module does not depend on what handlers do, on consensus, or on the connections between
//! nodes.

mod content;
mod forward;
mod head;
mod passthrough;
mod probe;
mod splice;
mod stale_state;

pub use probe::is_responsive;

pub(crate) use head::{
    Claim, ForwardTarget, NOT_LEADER_HEADER, Origin, forwarders, origin, strip_internal_headers,
};

pub(crate) use passthrough::pass_through;

use super::authorization;
use super::call::{Content, RequestContext};
use super::dispatch;
use super::endpoint::RouteMatch;
use super::error::ApiError;
use super::limits::{LEADER_RETRY_DELAY, LEADER_TIMEOUT};
use super::login::{self, Principal};
use super::transport::accept::{self, JSON, TEXT};
use super::transport::reply::Reply;
use bramble_core::model::{AgentId, NodeId, State};
use bramble_master::masters::LeaderRoute;
use bramble_master::propose::ProposeError;
use bramble_protocol::operations::{self as op, Operation};
use bramble_protocol::operations::{PathBehavior, Requirement, ServedBy};
use content::ReplayableContent;
use forward::forward;
use http::header::WARNING;
use http::{HeaderName, HeaderValue, Method};
use parking_lot::Mutex;
use tokio::time::Instant;

/// Load balancers poll this path and need an explicit response when there is no leader.
const LEADER_PATH: &str = op::GetLeader::ENDPOINT.path;
/// Marks a response that may lack recent changes.
const STALE_HEADER: HeaderName = HeaderName::from_static("x-bramble-stale");

/// Marks a response that another node produced. It needs no more headers and no compression.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Forwarded;

/// Records when the leader stopped responding, so that later reads do not each wait for the full
/// timeout.
#[derive(Default)]
pub(crate) struct LeaderlessSince(Mutex<Option<Instant>>);

impl LeaderlessSince {
    fn begin(&self) -> Instant {
        let mut since = self.0.lock();
        *since.get_or_insert_with(Instant::now)
    }

    fn end(&self) {
        self.0.lock().take();
    }
}

/// The result of one attempt to serve a request.
enum Attempt {
    Completed(Result<Reply, ApiError>),
    /// No node executed the request, so it can be retried.
    NotExecuted,
    /// There was no response, but the leader may have executed the request.
    Indeterminate,
}

/// Routes a request to the node that can serve it, retrying while there is no leader.
pub(crate) async fn route_request(
    target: RouteMatch,
    call: &RequestContext,
    content: Content,
) -> Result<Reply, ApiError> {
    if let Some(agent) = &call.contacted_agent
        && target.resource.served_by == ServedBy::Node
    {
        return forward_to_agent(agent, &target, call, content).await;
    }
    // Every node knows a path's methods, so `OPTIONS` is served locally too.
    if target.resource.served_by == ServedBy::Node || call.method == Method::OPTIONS {
        return dispatch::serve_locally(&target, call, content).await;
    }
    let mut replayable = ReplayableContent::of(&target, &call.headers, content).await?;
    let is_read = changes_nothing(&target, call);
    let mut route = call.api().masters.leader_route();
    let arrived = Instant::now();
    loop {
        // Do not forward from a rejected node. The leader would close the connection without
        // responding, which is indistinguishable from a lost response.
        if call.forward_target.is_none() && call.api().dismissal().is_some() {
            return serve_without_leader(&target, call, replayable).await;
        }
        let current_route = route.borrow_and_update().clone();
        match attempt(&target, call, &mut replayable, current_route).await {
            Attempt::Completed(response) => {
                call.shared.leaderless_since.end();
                return response;
            }
            Attempt::Indeterminate
                if !is_read && target.resource.behavior != PathBehavior::Repeatable =>
            {
                return Err(ApiError::LeaderLost);
            }
            Attempt::NotExecuted | Attempt::Indeterminate => {}
        }
        // Leave retries to the node that the client contacted, which may know of another leader.
        if call.forward_target == Some(ForwardTarget::Leader) || !replayable.can_send() {
            return Err(ApiError::NotLeader);
        }
        let since = call.shared.leaderless_since.begin();
        let deadline = if is_read { since } else { arrived } + LEADER_TIMEOUT;
        if Instant::now() >= deadline {
            return serve_without_leader(&target, call, replayable).await;
        }
        let retry_at = deadline.min(Instant::now() + LEADER_RETRY_DELAY);
        tokio::select! {
            changed = route.changed() => if changed.is_err() {
                return serve_without_leader(&target, call, replayable).await;
            },
            () = tokio::time::sleep_until(retry_at) => {}
        }
    }
}

/// Authorizes a request about an agent itself, and sends it there without its credentials.
async fn forward_to_agent(
    agent: &AgentId,
    target: &RouteMatch,
    call: &RequestContext,
    content: Content,
) -> Result<Reply, ApiError> {
    if let Some(endpoint) = target.endpoint(&call.method) {
        authorization::check(endpoint, target, call)?;
    }
    let mut call = RequestContext { principal: Principal::Trusted, ..call.clone() };
    login::remove_credentials(&mut call.headers);
    let mut replayable = ReplayableContent::of(target, &call.headers, content).await?;
    match forward(&call, &mut replayable, &NodeId::new(agent.as_str()), ForwardTarget::Leader).await
    {
        Attempt::Completed(response) => response,
        Attempt::NotExecuted | Attempt::Indeterminate => Err(ApiError::AgentTimeout),
    }
}

/// Sends a request without a body to the leader, if the leader is another node. Does not retry.
pub(crate) async fn query_leader(target: &RouteMatch, call: &RequestContext) -> Option<Reply> {
    let LeaderRoute::Remote(leader) = call.api().masters.leader_route().borrow().clone() else {
        return None;
    };
    let content = Content { body: axum::body::Body::empty(), upgrade: None };
    let mut replayable = ReplayableContent::of(target, &call.headers, content).await.ok()?;
    match forward(call, &mut replayable, &leader, ForwardTarget::Leader).await {
        Attempt::Completed(response) => response.ok(),
        Attempt::NotExecuted | Attempt::Indeterminate => None,
    }
}

async fn attempt(
    target: &RouteMatch,
    call: &RequestContext,
    replayable: &mut ReplayableContent,
    route: LeaderRoute,
) -> Attempt {
    match route {
        LeaderRoute::Local { term } => serve_as_leader(target, call, replayable, term).await,
        LeaderRoute::NoLeader => Attempt::NotExecuted,
        LeaderRoute::Remote(_) if call.forward_target == Some(ForwardTarget::Leader) => {
            Attempt::NotExecuted
        }
        LeaderRoute::Masters(_) if call.forward_target.is_some() => Attempt::NotExecuted,
        _ if head::is_loop(&call.headers, &call.shared.address()) => {
            Attempt::Completed(Err(ApiError::ForwardingLoop))
        }
        LeaderRoute::Remote(leader) => {
            forward(call, replayable, &leader, ForwardTarget::Leader).await
        }
        LeaderRoute::Masters(masters) => {
            for master in &masters {
                match forward(call, replayable, master, ForwardTarget::Master).await {
                    Attempt::NotExecuted if replayable.can_send() => {}
                    Attempt::Indeterminate if changes_nothing(target, call) => {}
                    outcome => return outcome,
                }
            }
            Attempt::NotExecuted
        }
    }
}

/// A query with a body is a POST that only needs the role `view`.
fn changes_nothing(target: &RouteMatch, call: &RequestContext) -> bool {
    let is_query = || {
        target
            .endpoint(&call.method)
            .is_some_and(|endpoint| endpoint.requirement == Requirement::View)
    };
    dispatch::is_read(&call.method) || is_query()
}

/// Serves a request as the leader, after confirming that this node still is the leader.
async fn serve_as_leader(
    target: &RouteMatch,
    call: &RequestContext,
    replayable: &mut ReplayableContent,
    term: u64,
) -> Attempt {
    let api = call.api();
    let Ok(master) = api.master() else { return Attempt::NotExecuted };
    let is_read = changes_nothing(target, call);
    if is_read && master.gate.read_barrier().await.is_err() {
        return Attempt::NotExecuted;
    }
    let response = dispatch::serve_locally(target, call, replayable.content()).await;
    match response {
        Err(ApiError::Propose(ProposeError::NotLeader)) => Attempt::NotExecuted,
        // A rejection that did not come from the Raft log is based on this node's state, which may
        // be stale.
        Err(error) if !is_read && !matches!(error, ApiError::Propose(_)) => {
            let confirmed = !error.status().is_client_error()
                || master.gate.read_barrier().await.is_ok()
                    && *api.masters.leader_route().borrow() == LeaderRoute::Local { term };
            if confirmed { Attempt::Completed(Err(error)) } else { Attempt::NotExecuted }
        }
        response => Attempt::Completed(response),
    }
}

/// Serves a request as far as possible without a leader.
async fn serve_without_leader(
    target: &RouteMatch,
    call: &RequestContext,
    mut replayable: ReplayableContent,
) -> Result<Reply, ApiError> {
    let served_by = target.resource.served_by;
    if target.resource.path == LEADER_PATH {
        return Err(ApiError::NoLeader);
    }
    // The node that the client contacted may be running the task, and this node has no better
    // information.
    if served_by == ServedBy::Task && call.forward_target.is_some() {
        return Err(ApiError::NotLeader);
    }
    let api = call.api();
    let rejection = api.dismissal();
    let can_serve = match (api.has_cluster_state(), served_by) {
        (_, ServedBy::Task) => true,
        // A deposed leader must not admit nodes.
        (true, served_by) => served_by != ServedBy::LeaderOnly,
        // JSON only: load balancers treat the text format as the complete task list and ignore
        // warning headers.
        (false, ServedBy::Tasks) => accept::negotiate(&call.headers, &[JSON, TEXT]) == Some(JSON),
        (false, _) => false,
    };
    // Running a command in a task does not change the cluster state, so it counts as a read.
    let is_read = changes_nothing(target, call) || served_by == ServedBy::Task;
    if !is_read || !can_serve {
        return Err(match rejection {
            Some(rejection) => {
                let prefix = if is_read { "" } else { "no changes were made: " };
                ApiError::NoMaster(format!("{prefix}{}", rejection.reason()))
                    .with_remedy(rejection.remedy())
            }
            None => ApiError::NoMaster(api.no_leader_reason().await),
        });
    }
    let local_state = match &api.local_state {
        Some(local_state) => local_state().await,
        None => State::default(),
    };
    let stale = if api.has_cluster_state() {
        stale_state::merge_local_tasks(api.store.read(State::clone), local_state)
    } else {
        local_state
    };
    let mut response = match dispatch::serve_locally(
        target,
        &call.with_state(stale),
        replayable.content(),
    )
    .await
    {
        // This node only knows its own tasks, so the app may still exist elsewhere.
        Err(ApiError::AppUnknown(_) | ApiError::GroupUnknown(_) | ApiError::TaskUnknown(_))
            if !api.has_cluster_state() =>
        {
            return Err(ApiError::NoMaster(api.no_leader_reason().await));
        }
        response => response?,
    };
    let headers = response.headers_mut();
    headers.insert(STALE_HEADER, HeaderValue::from_static("true"));
    let why = match (rejection, api.has_cluster_state()) {
        (Some(rejection), _) => rejection.message(),
        (None, false) => "no master is reachable: showing only this node's tasks".into(),
        (None, true) => "no leader: showing this master's copy of the state".into(),
    };
    if let Ok(warning) = HeaderValue::from_str(&format!("110 - \"{why}\"")) {
        headers.insert(WARNING, warning);
    }
    Ok(response)
}

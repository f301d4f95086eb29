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
mod cut_off;
mod forward;
mod head;
mod probe;
mod splice;

pub use probe::answers;

pub(crate) use head::{Aim, NOT_LEADER_HEADER, Origin, UNCHECKED, forget, origin};

use super::accept::{self, JSON, TEXT};
use super::call::{Call, Content};
use super::dispatch;
use super::endpoint::{Answers, Matched, Special};
use super::error::ApiError;
use super::limits::{LEADER_RETRY_EVERY, LEADER_TIME_MAX};
use super::reply::Reply;
use crate::masters::Lead;
use crate::propose::ProposeError;
use bramble_core::model::State;
use content::Kept;
use forward::forward;
use http::header::WARNING;
use http::{HeaderName, HeaderValue, Method};
use std::sync::{Mutex, PoisonError};
use tokio::time::Instant;

/// Load balancers poll this path and need an explicit response when there is no leader.
const LEADER_PATH: &str = "/v2/leader";
/// Marks a response that may lack recent changes.
const STALE_HEADER: HeaderName = HeaderName::from_static("x-bramble-stale");

/// Marks a response that another node produced. It needs no more headers and no compression.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Passed;

/// The time since which no leader has responded, so that not every read waits for the full timeout.
#[derive(Default)]
pub(crate) struct Quiet(Mutex<Option<Instant>>);

impl Quiet {
    fn begin(&self) -> Instant {
        let mut since = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        *since.get_or_insert_with(Instant::now)
    }

    fn end(&self) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).take();
    }
}

/// The result of one attempt to serve a request.
enum Attempt {
    Answered(Result<Reply, ApiError>),
    /// No node executed the request, so it can be retried.
    NotDone,
    /// There was no response, but the leader may have executed the request.
    Unsure,
}

/// Routes a request to the node that can serve it, retrying while there is no leader.
pub(crate) async fn settle(
    target: Matched,
    call: &Call,
    content: Content,
) -> Result<Reply, ApiError> {
    // Which methods a path has is the same on every node.
    if target.resource.answers == Answers::Node || call.method == Method::OPTIONS {
        return dispatch::perform(&target, call, content).await;
    }
    let mut kept = Kept::of(&target, &call.headers, content).await?;
    let reads = dispatch::reads(&call.method);
    let mut lead = call.api().masters.lead();
    let arrived = Instant::now();
    loop {
        // The leader would close this node's connection without a response, which is
        // indistinguishable from a lost response.
        if call.aim.is_none() && call.api().dismissal().is_some() {
            return nobody(&target, call, kept).await;
        }
        let now = lead.borrow_and_update().clone();
        match attempt(&target, call, &mut kept, now).await {
            Attempt::Answered(answer) => {
                call.shared.quiet.end();
                return answer;
            }
            Attempt::Unsure if !reads && target.resource.special != Special::Repeatable => {
                return Err(ApiError::LeaderLost);
            }
            Attempt::NotDone | Attempt::Unsure => {}
        }
        // The node that got the request first waits and decides; it may know another leader.
        if call.aim == Some(Aim::Leader) || !kept.is_there() {
            return Err(ApiError::NotLeader);
        }
        let since = call.shared.quiet.begin();
        let deadline = if reads { since } else { arrived } + LEADER_TIME_MAX;
        if Instant::now() >= deadline {
            return nobody(&target, call, kept).await;
        }
        let again = deadline.min(Instant::now() + LEADER_RETRY_EVERY);
        tokio::select! {
            changed = lead.changed() => if changed.is_err() {
                return nobody(&target, call, kept).await;
            },
            () = tokio::time::sleep_until(again) => {}
        }
    }
}

/// Send a request without a body to the leader, if that is another node. It is tried once.
pub(crate) async fn ask_leader(target: &Matched, call: &Call) -> Option<Reply> {
    let Lead::At(leader) = call.api().masters.lead().borrow().clone() else { return None };
    let content = Content { body: axum::body::Body::empty(), upgrade: None };
    let mut kept = Kept::of(target, &call.headers, content).await.ok()?;
    match forward(call, &mut kept, &leader, Aim::Leader).await {
        Attempt::Answered(answer) => answer.ok(),
        Attempt::NotDone | Attempt::Unsure => None,
    }
}

async fn attempt(target: &Matched, call: &Call, kept: &mut Kept, lead: Lead) -> Attempt {
    match lead {
        Lead::Here { term } => here(target, call, kept, term).await,
        Lead::Nobody => Attempt::NotDone,
        Lead::At(_) if call.aim == Some(Aim::Leader) => Attempt::NotDone,
        Lead::Masters(_) if call.aim.is_some() => Attempt::NotDone,
        _ if head::is_loop(&call.headers, &call.shared.address()) => {
            Attempt::Answered(Err(ApiError::ForwardingLoop))
        }
        Lead::At(leader) => forward(call, kept, &leader, Aim::Leader).await,
        Lead::Masters(masters) => {
            for master in &masters {
                match forward(call, kept, master, Aim::Master).await {
                    Attempt::NotDone if kept.is_there() => {}
                    Attempt::Unsure if dispatch::reads(&call.method) => {}
                    settled => return settled,
                }
            }
            Attempt::NotDone
        }
    }
}

/// Serves a request as the leader, after confirming that this node still is the leader.
async fn here(target: &Matched, call: &Call, kept: &mut Kept, term: u64) -> Attempt {
    let (api, reads) = (call.api(), dispatch::reads(&call.method));
    if reads && api.gate.fresh().await.is_err() {
        return Attempt::NotDone;
    }
    let answer = dispatch::perform(target, call, kept.content()).await;
    match answer {
        Err(ApiError::Propose(ProposeError::NotLeader)) => Attempt::NotDone,
        // A refusal that did not come from the log is based on this node's state, which may be old.
        Err(error) if !reads && !matches!(error, ApiError::Propose(_)) => {
            let certain = !error.status().is_client_error()
                || api.gate.fresh().await.is_ok()
                    && *api.masters.lead().borrow() == Lead::Here { term };
            if certain { Attempt::Answered(Err(error)) } else { Attempt::NotDone }
        }
        answer => Attempt::Answered(answer),
    }
}

/// Serves a request as far as possible without a leader.
async fn nobody(target: &Matched, call: &Call, mut kept: Kept) -> Result<Reply, ApiError> {
    let answers = target.resource.answers;
    if target.resource.path == LEADER_PATH {
        return Err(ApiError::NoLeader);
    }
    // The node that got the request first may have the task, and this one knows no more about it.
    if answers == Answers::Task && call.aim.is_some() {
        return Err(ApiError::NotLeader);
    }
    let api = call.api();
    let dismissal = api.dismissal();
    let sayable = match (api.knows_cluster(), answers) {
        (_, Answers::Task) => true,
        // A leader that was replaced must not admit nodes.
        (true, answers) => answers != Answers::LeaderAlone,
        // JSON only: load balancers treat the text format as the complete task list and ignore
        // warning headers.
        (false, Answers::Tasks) => accept::choose(&call.headers, &[JSON, TEXT]) == Some(JSON),
        (false, _) => false,
    };
    // A command in a task does not change the cluster's state.
    let reads = dispatch::reads(&call.method) || answers == Answers::Task;
    if !reads || !sayable {
        return Err(match dismissal {
            Some(dismissal) if reads => ApiError::NoMaster(dismissal.told()),
            Some(dismissal) => {
                ApiError::NoMaster(format!("no changes were made: {}", dismissal.told()))
            }
            None => ApiError::NoMaster(api.absence().await),
        });
    }
    let own = match &api.own {
        Some(own) => own().await,
        None => State::default(),
    };
    let known = match api.knows_cluster() {
        true => cut_off::known(api.store.read(State::clone), own),
        false => own,
    };
    let mut answer =
        match dispatch::perform(target, &call.answered_from(known), kept.content()).await {
            // That this node has no such task does not mean that the app does not exist.
            Err(ApiError::AppUnknown(_) | ApiError::GroupUnknown(_) | ApiError::TaskUnknown(_))
                if !api.knows_cluster() =>
            {
                return Err(ApiError::NoMaster(api.absence().await));
            }
            answer => answer?,
        };
    let headers = answer.headers_mut();
    headers.insert(STALE_HEADER, HeaderValue::from_static("true"));
    let why = match (dismissal, api.knows_cluster()) {
        (Some(dismissal), _) => dismissal.told(),
        (None, false) => "no master is reachable: showing only this node's tasks".into(),
        (None, true) => "no leader: recent changes may be missing".into(),
    };
    if let Ok(warning) = HeaderValue::from_str(&format!("110 - \"{why}\"")) {
        headers.insert(WARNING, warning);
    }
    Ok(answer)
}

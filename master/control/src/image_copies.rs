//! Makes agents fetch the images that a failover, a rollback or the removal of a node needs.

use crate::leader::Leader;
use crate::leader::image_locations::COPY_RETRY_INTERVAL;
use crate::streams::StreamError;
use bramble_core::alerts::{Alert, AlertKind, AlertSubject};
use bramble_core::deploy::{CopyPurpose, ImagePull, MissingCopy, last_copies, missing_copies};
use bramble_core::model::{AgentId, State};
use bramble_core::remedy::Remedy;
use bramble_protocol::message::StreamRequest;
use bramble_protocol::settings::SPARE_IMAGES;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// The delay after a change, which lets tasks get their images first.
const PASS_DELAY: Duration = Duration::from_secs(5);
const COPY_TIMEOUT: Duration = Duration::from_secs(30 * 60);

/// An image that no candidate could fetch.
#[derive(Debug, thiserror::Error)]
#[error("{image} could not be copied to {node}: {reason}")]
pub struct CopyError {
    image: String,
    node: String,
    reason: String,
}

/// Copies images one at a time until it is dropped.
pub(crate) async fn run(leader: &Leader) {
    let (images, mut changes) = (&leader.leader_state.images, leader.store.watch());
    loop {
        sleep(PASS_DELAY).await;
        changes.mark_unchanged();
        let holdings = images.holdings();
        let missing = leader
            .store
            .read(|state| missing_copies(state, &holdings, keeps_spares(leader, state)));
        let (mut alerts, mut copied) = (Vec::<Alert>::new(), Vec::new());
        for copy in missing {
            // One copy may serve several purposes, which the next pass shows.
            if copied.contains(&copy.image.name()) {
                continue;
            }
            match make(leader, &copy, false).await {
                Ok(()) => copied.push(copy.image.name()),
                Err(error) => {
                    alerts.extend(alert(&copy, &error).filter(|alert| !alerts.contains(alert)))
                }
            }
        }
        leader.leader_state.alerts.set(AlertKind::ImageSingleCopy, alerts);
        tokio::select! {
            Ok(()) = changes.changed() => {}
            () = images.changed() => {}
            () = sleep(COPY_RETRY_INTERVAL) => {}
        }
    }
}

fn keeps_spares(leader: &Leader, state: &State) -> bool {
    leader.store.settings(state).get(SPARE_IMAGES)
}

fn alert(copy: &MissingCopy, CopyError { node, reason, .. }: &CopyError) -> Option<Alert> {
    let what = match copy.purpose {
        CopyPurpose::Replica => format!(
            "its app's volume would fail over to {node}, which cannot get this image: {reason}"
        ),
        CopyPurpose::Last | CopyPurpose::Loaded if copy.image.is_loaded() => {
            format!("only one node has this image, and copying it failed: {reason}")
        }
        _ => return None,
    };
    let remedy = format!("free disk space on {node}, or provide the image for its architecture");
    Some(AlertSubject::Image(copy.image.name()).alert(
        AlertKind::ImageSingleCopy,
        what,
        Remedy::outside(remedy),
    ))
}

/// Tries the candidates in order. With `repeats`, that includes those that have just failed.
async fn make(leader: &Leader, copy: &MissingCopy, repeats: bool) -> Result<(), CopyError> {
    let (images, connected) = (&leader.leader_state.images, leader.streams.trusted());
    let mut result = Ok(());
    for agent_id in copy.candidates.iter().filter(|id| connected.contains(id)) {
        let error = match images.recent_copy(&copy.image.reference, agent_id).filter(|_| !repeats) {
            Some(attempt) => attempt.error,
            None => {
                let error =
                    fetch(leader, agent_id, copy).await.err().map(|error| error.to_string());
                images.record_copy(&copy.image.reference, agent_id, error.clone());
                error
            }
        };
        let Some(reason) = error else { return Ok(()) };
        result =
            Err(CopyError { image: copy.image.name(), node: leader.agent_name(agent_id), reason });
    }
    result
}

async fn fetch(leader: &Leader, agent_id: &AgentId, copy: &MissingCopy) -> Result<(), StreamError> {
    let ImagePull { reference, digests, login_secret, .. } = copy.image.clone();
    tracing::info!(%agent_id, image = reference, "copying image to a second node");
    let login = leader.store.read(|state| leader.vault.registry_login(state, login_secret));
    let request =
        StreamRequest::FetchImage { reference, digests, size_bytes: copy.size_bytes, login };
    let fetched = timeout(COPY_TIMEOUT, leader.streams.open(agent_id, request)).await;
    fetched.map_err(|elapsed| StreamError::no_response(agent_id, &elapsed))?.map(drop)
}

fn last_copies_on(leader: &Leader, agent_id: &AgentId) -> Vec<MissingCopy> {
    let holdings = leader.leader_state.images.holdings();
    leader.store.read(|state| last_copies(state, &holdings, agent_id, keeps_spares(leader, state)))
}

/// Returns the names of the images for which a drain still waits.
pub fn leaving(leader: &Leader, agent_id: &AgentId) -> Vec<String> {
    let is_pending = |copy: &MissingCopy| {
        let attempt = |id| leader.leader_state.images.recent_copy(&copy.image.reference, id);
        copy.candidates.iter().any(|id| attempt(id).is_none_or(|attempt| attempt.error.is_none()))
    };
    last_copies_on(leader, agent_id)
        .into_iter()
        .filter(is_pending)
        .map(|copy| copy.image.name())
        .collect()
}

/// Copies the images that would be lost with an agent.
///
/// # Errors
/// No node could take an image that no registry has.
pub async fn take_from(leader: &Leader, agent_id: &AgentId) -> Result<(), CopyError> {
    let mut result = Ok(());
    for copy in last_copies_on(leader, agent_id) {
        let made = make(leader, &copy, true).await;
        if copy.image.is_loaded() {
            result = result.and(made);
        }
    }
    result
}

//! Handles the frames that an agent sends in its session.

use super::gateways::Gateway;
use super::restriction::AgentRights;
use super::updates::Outbound;
use super::{DispatchError, Dispatcher, holders};
use bramble_core::command::Command;
use bramble_core::model::{AgentId, TaskStatus};
use bramble_net as frame;
use bramble_protocol::message::{StatusKey, ToAgent, ToMaster};
use tokio::io::AsyncRead;
use tokio::sync::mpsc;

/// Maximum number of frames read ahead while earlier frames are being committed. Their statuses
/// share one commit, because a commit per frame would fall behind when hundreds of tasks start or
/// exit.
const FRAMES_AHEAD_MAX: usize = 256;

/// Reads the agent's frames until the agent closes the stream.
pub(super) async fn listen(
    dispatcher: &Dispatcher,
    peer: (&AgentId, Option<&Gateway<'_>>),
    receive: impl AsyncRead + Unpin,
    outbox: mpsc::Sender<Outbound>,
    lease_requests: mpsc::Sender<u64>,
) -> Result<(), DispatchError> {
    let (ahead, frames) = mpsc::channel(FRAMES_AHEAD_MAX);
    let processing = process_frames(dispatcher, peer, frames, &outbox, &lease_requests);
    tokio::pin!(processing);
    tokio::select! {
        result = &mut processing => return result,
        read = read_ahead(dispatcher, peer, receive, ahead, (&outbox, &lease_requests)) => read?,
    }
    processing.await
}

/// Handles the frames at once that must not wait for a commit, and queues the others.
async fn read_ahead(
    dispatcher: &Dispatcher,
    peer: (&AgentId, Option<&Gateway<'_>>),
    mut receive: impl AsyncRead + Unpin,
    ahead: mpsc::Sender<Box<ToMaster>>,
    (outbox, lease_requests): (&mpsc::Sender<Outbound>, &mpsc::Sender<u64>),
) -> Result<(), DispatchError> {
    while let Some(frame) = frame::read_frame::<Box<ToMaster>>(&mut receive).await? {
        let is_open = match *frame {
            ToMaster::Renew { .. } | ToMaster::Images(_) | ToMaster::FindHolders { .. } => {
                match Box::pin(handle_frame(dispatcher, peer, *frame, lease_requests)).await? {
                    Some(reply) => outbox.send(reply).await.is_ok(),
                    None => true,
                }
            }
            _ => ahead.send(frame).await.is_ok(),
        };
        if !is_open {
            break;
        }
    }
    Ok(())
}

async fn process_frames(
    dispatcher: &Dispatcher,
    peer: (&AgentId, Option<&Gateway<'_>>),
    mut frames: mpsc::Receiver<Box<ToMaster>>,
    outbox: &mpsc::Sender<Outbound>,
    lease_requests: &mpsc::Sender<u64>,
) -> Result<(), DispatchError> {
    let mut batch = Vec::new();
    while frames.recv_many(&mut batch, FRAMES_AHEAD_MAX).await > 0 {
        for frame in merged(batch.drain(..).map(|frame| *frame)) {
            if let Some(reply) = handle_frame(dispatcher, peer, frame, lease_requests).await?
                && outbox.send(reply).await.is_err()
            {
                return Ok(());
            }
        }
    }
    Ok(())
}

/// Merges all statuses into one frame and puts it first, because an offer depends on the statuses
/// sent before it. Merging ends at a status with an executor's updates, which may be large.
fn merged(batch: impl Iterator<Item = ToMaster>) -> Vec<ToMaster> {
    let (mut statuses, mut frames) = (Vec::new(), Vec::new());
    let mut is_full = false;
    for frame in batch {
        match frame {
            ToMaster::Statuses(more) if !is_full => {
                is_full = more.iter().any(|status| !status.executor_updates.is_empty());
                statuses.extend(more);
            }
            other => frames.push(other),
        }
    }
    if !statuses.is_empty() {
        frames.insert(0, ToMaster::Statuses(statuses));
    }
    frames
}

/// Handles a frame and returns the response, if any.
async fn handle_frame(
    dispatcher: &Dispatcher,
    (agent_id, gateway): (&AgentId, Option<&Gateway<'_>>),
    mut message: ToMaster,
    lease_requests: &mpsc::Sender<u64>,
) -> Result<Option<Outbound>, DispatchError> {
    // A status that is dropped is acknowledged too, or the agent would keep it.
    let key = |s: &TaskStatus| StatusKey { task_id: s.task_id.clone(), sequence: s.sequence };
    let keys = match &message {
        ToMaster::Statuses(statuses) => statuses.iter().map(key).collect(),
        _ => Vec::new(),
    };
    if !dispatcher.store.read(|state| AgentRights::of(state, agent_id).admits(&mut message)) {
        return Ok(None);
    }
    match message {
        ToMaster::Hello { .. } => return Err(DispatchError::NoHello),
        ToMaster::Offer(offer) => dispatcher.leader_state.offers.put(offer),
        ToMaster::TableApplied(number) => {
            gateway.iter().for_each(|gateway| gateway.set_applied(number))
        }
        ToMaster::Statuses(statuses) => {
            if !statuses.is_empty() {
                dispatcher.propose.propose(Command::RecordStatus { statuses }).await?;
            }
            return Ok(Some(Outbound::Frame(ToAgent::Acknowledge(keys).into())));
        }
        ToMaster::VolumesRemoved(ids) => {
            tracing::info!(%agent_id, volumes = ids.len(), "agent removed released volumes");
            let agent_id = agent_id.clone();
            dispatcher.propose.propose(Command::ForgetVolumes { agent_id, ids }).await?;
        }
        ToMaster::Renew { requested_ms } => {
            // If the queue is full, the pending request has the same effect.
            let _ = lease_requests.try_send(requested_ms);
        }
        ToMaster::Volumes(update) => dispatcher.leader_state.volumes.apply(agent_id, update),
        ToMaster::Images(images) => dispatcher.leader_state.images.put(agent_id, images),
        ToMaster::FindHolders { request_id, reference, digest, claim } => {
            let puller = claim.and_then(|claim| {
                dispatcher.leader_state.pull_claims.update(agent_id, &reference, claim)
            });
            let puller = puller.and_then(|id| {
                dispatcher.store.read(|state| Some(state.agents.get(&id)?.name.clone()))
            });
            let holders = if dispatcher.is_restricted(agent_id) {
                holders::relay(dispatcher)
            } else {
                holders::of(dispatcher, agent_id, &reference, digest.as_deref())
            };
            return Ok(Some(Outbound::Frame(
                ToAgent::Holders { request_id, holders, puller }.into(),
            )));
        }
        ToMaster::Disk(stamp) => {
            // The first record comes from a hello, once the cluster and the agent may have one.
            if dispatcher.store.read(|state| state.disks.contains_key(agent_id)) {
                let agent_id = agent_id.clone();
                dispatcher.propose.propose(Command::RecordDisk { agent_id, stamp }).await?;
            }
        }
        ToMaster::Renewed { ca } => dispatcher.confirm_ca(agent_id, ca).await?,
        ToMaster::Resync => return Ok(Some(Outbound::Resync)),
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use super::*;
    use bramble_core::model::{TaskId, TaskState};

    fn status(sequence: u32) -> TaskStatus {
        TaskStatus::new(TaskId::new("a.instance-1._app.1"), sequence, TaskState::Running)
    }

    #[test]
    fn statuses_go_before_the_other_frames_and_keep_their_order() {
        let batch = [
            ToMaster::Statuses(vec![status(1), status(2)]),
            ToMaster::TableApplied(7),
            ToMaster::Statuses(vec![status(3)]),
            ToMaster::Resync,
        ];
        let frames = merged(batch.into_iter());
        let all = ToMaster::Statuses(vec![status(1), status(2), status(3)]);
        assert_eq!(frames, [all, ToMaster::TableApplied(7), ToMaster::Resync]);
    }
}

//! Starts and stops draining an agent, and lists its remaining tasks.

use super::agents::{drain_state, find, leaving_volumes};
use crate::api::call::RequestContext;
use crate::api::change;
use crate::api::error::ApiError;
use crate::api::transport::reply::{self, Reply};
use bramble_core::command::{Command, VolumeChange};
use bramble_core::deploy::{self, DrainStatus, RemainingTask};
use bramble_core::model::{AgentId, State};
use bramble_core::scheduler::Reason;
use bramble_protocol::native::{DrainTask, DrainView};
use bramble_protocol::timestamp;
use http::StatusCode;

/// `GET agents/{agent}/drain`.
pub(in crate::api) fn one(call: &RequestContext, name: &str) -> Result<Reply, ApiError> {
    let response = call.api().store.read(|state| view(state, name))?;
    Ok(reply::json(StatusCode::OK, &response))
}

/// `POST` and `DELETE agents/{agent}/drain`. Both are idempotent.
pub(in crate::api) async fn change(
    call: &RequestContext,
    name: &str,
    draining: bool,
) -> Result<Reply, ApiError> {
    let agent_id = call.api().store.read(|state| find(state, name).map(|a| a.id.clone()))?;
    tracing::info!(%agent_id, draining = draining, "changing agent drain state");
    let moves_volumes = draining && call.query.flag("moveVolumes", false);
    if moves_volumes {
        super::volumes::require_level(call)?;
    }
    let evacuate = Command::ChangeVolume(VolumeChange::Evacuate { agent_id: agent_id.clone() });
    let command =
        if draining { Command::Drain { agent_id } } else { Command::Undrain { agent_id } };
    change::commit(call, command).await?;
    if moves_volumes {
        change::commit(call, evacuate).await?;
    }
    one(call, name)
}

fn view(state: &State, name: &str) -> Result<DrainView, ApiError> {
    let agent = find(state, name)?;
    let tasks = deploy::remaining_tasks(state, &agent.id);
    Ok(DrainView {
        agent_id: agent.id.to_string(),
        host: agent.name.clone(),
        state: drain_state(state, &agent.id).into(),
        since: state.draining.get(&agent.id).map(|drain| timestamp::format(drain.since)),
        tasks: tasks.iter().map(|remaining| task(state, &agent.id, remaining)).collect(),
        volumes: leaving_volumes(state, &agent.id).map(|volume| volume.name.clone()).collect(),
    })
}

fn task(state: &State, agent_id: &AgentId, remaining: &RemainingTask<'_>) -> DrainTask {
    DrainTask {
        id: remaining.task.id.to_string(),
        app: remaining.instance.app_id.to_string(),
        goes: remaining.status.leaves_automatically(),
        message: describe_drain_status(state, agent_id, &remaining.status),
    }
}

/// Explains why a task is still on an agent.
fn describe_drain_status(state: &State, agent_id: &AgentId, status: &DrainStatus) -> String {
    match status {
        DrainStatus::Run => "waiting for the job run or framework task to finish".into(),
        DrainStatus::NotDraining => "its agent is not draining".into(),
        DrainStatus::Stopping => "stopping".into(),
        DrainStatus::Migrating => "will migrate as soon as its app can spare it".into(),
        DrainStatus::Unreachable => {
            "its agent is unreachable; the app's unreachableStrategy applies".into()
        }
        DrainStatus::Data => "cannot migrate: its app has a volume on this node. Drain with \
             --move-volumes, or run `bramble volume move`"
            .into(),
        DrainStatus::Device => {
            "cannot migrate: it uses a device on this node. Unplug the device to move the \
             task"
                .into()
        }
        DrainStatus::Deployments(ids) => {
            let ids: Vec<&str> = ids.iter().map(|id| id.as_str()).collect();
            format!("will migrate after deployment {} finishes", ids.join(", "))
        }
        DrainStatus::NoCapacity(agents) => {
            let others = agents.iter().filter(|(id, _)| id != agent_id);
            let others: Vec<String> = others.map(|(id, why)| refusal(state, id, why)).collect();
            if others.is_empty() {
                "cannot migrate: there is no other agent".into()
            } else {
                format!("cannot migrate: no other agent can run it: {}", others.join("; "))
            }
        }
    }
}

fn refusal(state: &State, agent_id: &AgentId, reasons: &[Reason]) -> String {
    let host = state.agents.get(agent_id).map_or(agent_id.as_str(), |agent| agent.name.as_str());
    let reasons: Vec<String> = reasons.iter().map(Reason::describe).collect();
    format!("{host}: {}", reasons.join(", "))
}

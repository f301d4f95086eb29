//! Starts and stops draining an agent, and lists its remaining tasks.

use super::agents::{drain_state, find};
use crate::call::RequestContext;
use crate::change;
use crate::error::ApiError;
use bramble_core::command::{Command, FrameworkChange, VolumeChange};
use bramble_core::deploy::{self, DrainStatus, RemainingTask};
use bramble_core::model::{Agent, AgentId, AppId, Goal, Instance, State};
use bramble_core::scheduler::Reason;
use bramble_core::volumes::{evacuations, move_to_retry};
use bramble_protocol::native::{BlockedVolume, DrainTask, DrainView};
use bramble_protocol::operations as op;
use bramble_protocol::timestamp;

pub(crate) fn one(call: &RequestContext, name: &str) -> Result<DrainView, ApiError> {
    let mut response = call.api().store.read(|state| view(state, name))?;
    if let Ok(leader) = call.api().leader()
        && response.since.is_some()
        && !call.is_partial
    {
        response.images =
            bramble_master::image_copies::leaving(&leader, &AgentId::new(&*response.agent_id));
    }
    if !response.images.is_empty() {
        response.state = "draining".into();
    }
    Ok(response)
}

pub(crate) async fn start_drain(
    call: &RequestContext,
    op: &op::DrainAgent,
) -> Result<DrainView, ApiError> {
    let store = &call.api().store;
    let agent_id = store.read(|state| find(state, &op.agent).map(|agent| agent.id.clone()))?;
    tracing::info!(%agent_id, draining = true, "changing agent drain state");
    change::commit(call, Command::Drain { agent_id: agent_id.clone() }).await?;
    if op.move_volumes {
        let evacuate = VolumeChange::Evacuate { agent_id: agent_id.clone() };
        change::commit(call, Command::ChangeVolume(evacuate)).await?;
    }
    for id in store.read(|state| Vec::from_iter(state.volumes.keys().cloned())) {
        if let Some(retry) = store.read(|state| move_to_retry(state, &agent_id, &id)) {
            match change::commit(call, Command::ChangeVolume(retry)).await {
                Ok(_) => {}
                // The volume loop may have begun the same move, and otherwise retries it later.
                Err(error) => tracing::info!(volume_id = %id, %error, "failed to retry a move"),
            }
        }
    }
    if op.kill_framework_tasks {
        for kill in store.read(|state| framework_kills(state, &agent_id)) {
            change::commit(call, kill).await?;
        }
    }
    one(call, &op.agent)
}

pub(crate) async fn undrain(call: &RequestContext, name: &str) -> Result<DrainView, ApiError> {
    let agent_id =
        call.api().store.read(|state| find(state, name).map(|agent| agent.id.clone()))?;
    tracing::info!(%agent_id, draining = false, "changing agent drain state");
    change::commit(call, Command::Undrain { agent_id }).await?;
    one(call, name)
}

/// Returns the commands that stop the containers of frameworks on an agent. A custom executor may ignore a KILL event.
fn framework_kills(state: &State, agent_id: &AgentId) -> Vec<Command> {
    let kill = |instance: &Instance| {
        let run = instance.owner.framework().filter(|_| instance.goal == Goal::Running)?;
        let change = match run.task.clone() {
            Some(task_id) => FrameworkChange::Kill { task_id },
            None => FrameworkChange::Shutdown { executor: instance.id.clone() },
        };
        Some(Command::ChangeFramework { id: run.framework.clone(), change })
    };
    state.tasks_on(agent_id).filter_map(|(instance, _)| kill(instance)).collect()
}

/// Returns the name of a drained node with a task of this app that no other node can take.
pub(super) fn stranding_node<'a>(state: &'a State, app: &AppId) -> Option<&'a String> {
    let strands = |agent: &&Agent| {
        let tasks = deploy::remaining_tasks(state, &agent.id);
        let mut own = tasks.iter().filter(|remaining| remaining.instance.app_id == *app);
        agent.reachable
            && own.any(|remaining| rows(state, &agent.id, remaining).iter().any(|row| row.stranded))
    };
    Some(&state.draining.keys().filter_map(|id| state.agents.get(id)).find(strands)?.name)
}

fn view(state: &State, name: &str) -> Result<DrainView, ApiError> {
    let agent = find(state, name)?;
    let tasks = deploy::remaining_tasks(state, &agent.id);
    let mut volumes = Vec::new();
    let mut blocked_volumes = Vec::new();
    for (id, volume, evacuation) in evacuations(state, &agent.id) {
        let name = volume.name.clone();
        match evacuation.obstacle(state, id) {
            Some(message) => blocked_volumes.push(BlockedVolume { name, message }),
            None => volumes.push(name),
        }
    }
    Ok(DrainView {
        images: Vec::new(),
        agent_id: agent.id.to_string(),
        host: agent.name.clone(),
        state: drain_state(state, &agent.id).into(),
        since: state.draining.get(&agent.id).map(|drain| timestamp::format(drain.since)),
        tasks: tasks.iter().flat_map(|remaining| rows(state, &agent.id, remaining)).collect(),
        volumes,
        blocked_volumes,
    })
}

/// Lists the container of a framework as the tasks that it runs, under the framework's IDs.
fn rows(state: &State, agent_id: &AgentId, remaining: &RemainingTask<'_>) -> Vec<DrainTask> {
    let app = state.app_of(remaining.instance);
    let is_tied = app.is_some_and(|app| state.is_stranded(app, remaining.task));
    let goes = remaining.status.leaves_automatically();
    let mut row = DrainTask {
        id: remaining.task.id.to_string(),
        app: remaining.instance.app_id.to_string(),
        goes,
        stranded: (is_tied && !goes) || matches!(remaining.status, DrainStatus::NoCapacity(_)),
        message: describe_drain_status(state, agent_id, &remaining.status),
    };
    let Some(framework) =
        remaining.instance.owner.framework().and_then(|run| state.framework(&run.framework))
    else {
        return vec![row];
    };
    let tasks =
        framework.tasks.iter().filter(|(_, task)| task.instance_id == remaining.instance.id);
    let mut ids: Vec<String> = tasks.map(|(id, _)| id.clone()).collect();
    if remaining.status == DrainStatus::Run {
        let name = &framework.info.name;
        row.message = match ids.len() {
            0 => format!("an idle executor of framework {name}, which is being shut down"),
            _ => format!(
                "waiting for this task of framework {name} to end. Drain with --kill-framework-tasks, or run `bramble framework kill TASK`"
            ),
        };
    }
    ids.extend(ids.is_empty().then(|| row.id.clone()));
    ids.into_iter().map(|id| DrainTask { id, ..row.clone() }).collect()
}

/// Explains why a task is still on an agent.
fn describe_drain_status(state: &State, agent_id: &AgentId, status: &DrainStatus) -> String {
    match status {
        DrainStatus::Run => "waiting for the job run to finish".into(),
        DrainStatus::NotDraining => "its agent is not draining".into(),
        DrainStatus::Stopping => "stopping".into(),
        DrainStatus::Migrating => "will migrate as soon as its app can spare it".into(),
        DrainStatus::Unreachable => {
            "its agent is unreachable; the app's unreachableStrategy applies".into()
        }
        DrainStatus::Data => {
            "cannot migrate: its app has a volume on this node. Drain the node with \
             its volumes, or move them with `bramble volume move`"
                .into()
        }
        DrainStatus::VolumeBlocked => "cannot migrate until its volume has moved".into(),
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

//! Records an agent in the state when its session begins.

use super::{DispatchError, Dispatcher};
use bramble_core::changes::is_registered;
use bramble_core::command::Command;
use bramble_core::level::Gate;
use bramble_core::model::{Agent, AgentId, DiskStamp, Scope, State};
use bramble_core::taskenv;
use std::time::Duration;

/// Maximum number of agents that are registered at a time. All sessions of one commit then compute
/// their assignments at once, which must not delay Raft's heartbeats.
pub(super) const CONCURRENT_MAX: usize = 32;
/// How long the session of an agent that needs leases waits for a commit that changes nothing.
const COMMIT_WAIT: Duration = Duration::from_millis(500);

/// Returns the log index at which the state has this record of the agent.
///
/// An agent that reconnects while all disks are stalled must still get leases. A read is enough for
/// that if its record is unchanged.
pub(super) async fn register(dispatcher: &Dispatcher, agent: &Agent) -> Result<u64, DispatchError> {
    let committed = async {
        let _permit = dispatcher.registrations.acquire().await;
        let command = Command::RegisterAgent { agent: agent.clone() };
        Ok(dispatcher.propose.propose(command).await?.index)
    };
    let unchanged = async {
        tokio::time::sleep(COMMIT_WAIT).await;
        dispatcher.gate.read_barrier().await.ok()?;
        dispatcher.store.read(|state| {
            (is_registered(state, agent) && needs_leases(state, &agent.id))
                .then_some(state.applied_index)
        })
    };
    tokio::select! {
        biased;
        result = committed => result,
        Some(index) = unchanged => Ok(index),
    }
}

fn needs_leases(state: &State, agent_id: &AgentId) -> bool {
    let tasks = state.tasks_on(agent_id);
    tasks
        .filter_map(|(instance, _)| taskenv::assignment(state.assigned_app(instance)?, instance))
        .any(|assignment| assignment.spec.disconnect.needs_lease())
}

/// Records the agent's disk, which may take long on a stalled disk and so must not delay leases. Registers the agent
/// again whenever the feature level changes, because a higher level may store more of its data.
pub(super) async fn keep_current(
    dispatcher: &Dispatcher,
    agent: Agent,
    mut disk: Option<DiskStamp>,
    mut level: u32,
) -> DispatchError {
    let mut changes = dispatcher.facts.subscribe();
    loop {
        let current_level = dispatcher.store.read(|state| state.level);
        if current_level != level {
            level = current_level;
            let register = Command::RegisterAgent { agent: agent.clone() };
            if let Err(error) = dispatcher.propose.propose(register).await {
                return error.into();
            }
            dispatcher.wake(&Scope::Only([agent.id.clone()].into()));
        }
        let is_news = |stamp: &mut DiskStamp| {
            dispatcher.store.read(|state| {
                state.supports(Gate::KnownData)
                    && state.disks.get(&agent.id).is_none_or(|known| known.latest != *stamp)
            })
        };
        if let Some(stamp) = disk.take_if(is_news) {
            let record = Command::RecordDisk { agent_id: agent.id.clone(), stamp };
            if let Err(error) = dispatcher.propose.propose(record).await {
                return error.into();
            }
        }
        if changes.changed().await.is_err() {
            std::future::pending::<()>().await;
        }
    }
}

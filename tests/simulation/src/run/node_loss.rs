//! The end of a run: asks what the loss of an agent would cost, destroys that agent, and compares.

use super::{LIVENESS_TIMEOUT, Run};
use crate::client::Kind;
use crate::faults::{Fault, LONG_OUTAGE};
use crate::planted::Planted;
use crate::world::{AGENTS, MASTERS, World, node_id};
use bramble_core::command::{AppChange, Command};
use bramble_core::model::{AppId, DeploymentId, TaskId, TaskState};
use bramble_core::what_if::{Facts, loss_of};
use std::collections::BTreeMap;

const INVARIANT: &str = "what-if is right";

/// Returns whether each app with a task on the node would survive.
fn predict(world: &World, node: usize) -> Option<BTreeMap<AppId, bool>> {
    let leader = world.leader()?;
    let (state, offers) =
        (&leader.store.read(Clone::clone), &leader.leader_state().offers.current());
    let mut reports = leader.leader_state().volumes.read(Clone::clone);
    if world.planted == Some(Planted::WrongPrediction) {
        reports.clear();
    }
    let voters = &(0..MASTERS).map(|master| (node_id(master), true)).collect();
    let loss = loss_of(
        &Facts { state, offers, reports: &reports, holdings: &<_>::default(), voters },
        &node_id(node),
    );
    Some(loss.apps.into_iter().map(|(id, outcome)| (id, outcome.running > 0)).collect())
}

fn runs(world: &World, app: &AppId) -> bool {
    let mut containers =
        world.agents.iter().flat_map(|agent| agent.host.running_containers().into_values());
    containers.any(|process| process.app_id == app.as_str())
}

/// Returns the latest task of each app that failed by itself.
fn failed_tasks(world: &World) -> Option<Vec<TaskId>> {
    Some(world.leader()?.store.read(|state| {
        let failures = state.apps.values().filter_map(|record| record.last_failure.as_ref());
        failures.filter(|it| it.state == TaskState::Failed).map(|it| it.task_id.clone()).collect()
    }))
}

impl Run {
    /// A crash frees capacity that a replacement can take, which no prediction can know.
    fn remove_crashing_apps(&mut self) -> Result<(), String> {
        let leader = self.world.leader().ok_or("the leader is gone")?;
        let ids = leader.store.read(|state| Vec::from_iter(state.apps.keys().cloned()));
        let crashing = ids.into_iter().filter(|id| Kind::of(id.as_str()) == Some(Kind::Failing));
        let changes = Vec::from_iter(crashing.map(AppChange::Remove));
        if changes.is_empty() {
            return Ok(());
        }
        self.world.propose(Command::ChangeApps {
            deployment_id: DeploymentId::new("cleanup"),
            changes,
            force: true,
        });
        self.converge(self.world.now)
    }

    pub(super) fn lose_node(&mut self, seed: u64) -> Result<(), String> {
        let node = MASTERS + (seed % AGENTS as u64) as usize;
        self.world.client.is_paused = true;
        self.remove_crashing_apps()?;
        // The user would end a drain after the prediction.
        self.until(LIVENESS_TIMEOUT, "no agent is drained", |world| {
            world
                .leader()
                .is_some_and(|leader| leader.store.read(|state| state.draining.is_empty()))
        })?;
        self.until(LIVENESS_TIMEOUT, "all agents make offers", |world| {
            world
                .leader()
                .is_some_and(|leader| leader.leader_state().offers.current().len() == AGENTS)
        })?;
        let mut pending = predict(&self.world, node).ok_or("the leader is gone")?;
        let failed_before = failed_tasks(&self.world).unwrap_or_default();
        self.world.inject(Fault::Reboot(node));
        let began = self.world.now;
        while !pending.is_empty() {
            // The other invariants assume that a node returns.
            (0..super::CONVERGENCE_TICKS).for_each(|_| self.world.tick());
            let elapsed = self.world.now - began;
            // A replacement that fails to start leaves its capacity to an app that would not have fitted.
            if failed_tasks(&self.world).iter().flatten().any(|id| !failed_before.contains(id)) {
                pending.retain(|_, survives| *survives);
            }
            if let Some((app, _)) =
                pending.iter().find(|(app, survives)| !**survives && runs(&self.world, app))
            {
                return Err(
                    self.failed(INVARIANT, &format!("{app} was said to stay down, but runs"))
                );
            }
            pending.retain(|app, survives| {
                if *survives { !runs(&self.world, app) } else { elapsed < LONG_OUTAGE * 5 / 4 }
            });
            if let Some(app) =
                pending.keys().next().filter(|_| elapsed > LIVENESS_TIMEOUT + LONG_OUTAGE)
            {
                return Err(
                    self.failed(INVARIANT, &format!("{app} was said to survive, but is down"))
                );
            }
        }
        Ok(())
    }
}

//! Runs the leader's loops on a copy of the state in which one node is unreachable.

use super::Facts;
use crate::command::{Command, Entry};
use crate::deploy::{self, IdSource};
use crate::model::{
    AgentId, AppId, Goal, Instance, Offer, Scope, State, TaskState, TaskStatus, Time, without_ports,
};
use crate::scheduler::{self, Policy, Reason};
use crate::{state_machine, volumes};
use std::collections::{BTreeMap, BTreeSet};

/// A time that ends every toleration and launch delay.
const FOREVER_MS: u64 = 30 * 24 * 60 * 60 * 1000;
/// Deadlines after this many are treated as one.
const DEADLINES_MAX: usize = 16;
/// A replacement takes up to three rounds. A rolling update that is in progress can take any number.
const ROUNDS_MAX: usize = 24;

pub(super) struct Rehearsal {
    pub state: State,
    /// Why the last instance of each app could not be placed.
    pub blockers: BTreeMap<AppId, Vec<(AgentId, Vec<Reason>)>>,
    offers: Vec<Offer>,
    now: Time,
    /// When the lost node was last heard from.
    silent_since: Time,
    ids: Counter,
}

struct Counter(u64);

impl IdSource for Counter {
    fn uuid(&mut self) -> String {
        self.0 += 1;
        format!("what-if-{}", self.0)
    }
}

impl Rehearsal {
    /// Without a quorum, nothing follows the loss.
    pub fn of(facts: &Facts<'_>, lost: &AgentId, has_quorum: bool) -> Self {
        let (state, offers) = (facts.state.clone(), facts.offers.to_vec());
        let silent_since = state.now;
        let now = silent_since.plus_ms(state.dropout_tolerance_ms(lost, silent_since));
        let mut rehearsal =
            Self { now, silent_since, state, offers, blockers: BTreeMap::new(), ids: Counter(0) };
        rehearsal.apply(vec![Command::SetReachable { agent_id: lost.clone(), reachable: false }]);
        if has_quorum {
            rehearsal.run(facts, lost);
        }
        rehearsal
    }

    /// Advances from one deadline to the next, because the task that waits least is placed first.
    fn run(&mut self, facts: &Facts<'_>, lost: &AgentId) {
        for _ in 0..DEADLINES_MAX {
            self.fail_over(facts, lost);
            self.converge(facts, 0);
            let Some(deadline) = self.next_deadline(facts) else { break };
            self.now = deadline;
        }
        self.now = self.now.plus_ms(FOREVER_MS);
        self.fail_over(facts, lost);
        self.converge(facts, FOREVER_MS);
    }

    fn pending_failovers(&self, facts: &Facts<'_>) -> Vec<volumes::PendingFailover> {
        volumes::pending_failovers(&self.state, facts.reports, facts.voters.len())
    }

    fn next_deadline(&self, facts: &Facts<'_>) -> Option<Time> {
        let failovers = self.pending_failovers(facts).into_iter();
        failovers
            .map(|failover| self.silent_since.plus_ms(failover.after_ms))
            .chain(deploy::next_unreachable_deadline(&self.state, self.now))
            .chain(self.state.next_wake(self.now))
            .filter(|deadline| *deadline > self.now)
            .min()
    }

    fn apply(&mut self, commands: Vec<Command>) {
        for command in commands {
            let entry = Entry {
                index: self.state.applied_index + 1,
                now: self.now,
                command: command.into(),
                requester: None,
            };
            let _also_rejected_in_the_cluster = state_machine::apply(&mut self.state, &entry);
        }
    }

    fn fail_over(&mut self, facts: &Facts<'_>, lost: &AgentId) {
        let seen = volumes::Observations {
            reports: facts.reports,
            voters: facts.voters.len(),
            now: self.now,
            unreachable_ms: &[(lost.clone(), self.now.since_ms(self.silent_since))].into(),
            failing_ms: &BTreeMap::new(),
            paused: &[],
        };
        for id in facts.state.volumes.keys() {
            let change = self
                .state
                .volumes
                .get(id)
                .and_then(|volume| volumes::automatic_failover(&self.state, id, volume, &seen));
            self.apply(change.map(Command::ChangeVolume).into_iter().collect());
        }
    }

    /// Runs the loops until nothing changes. `round_ms` pass in each round.
    fn converge(&mut self, facts: &Facts<'_>, round_ms: u64) {
        for _ in 0..ROUNDS_MAX {
            let index = self.state.applied_index;
            self.now = self.now.plus_ms(round_ms);
            self.apply(deploy::unreachable_commands(&self.state, self.now, &|_| true));
            let scaled = deploy::scale_global(&self.state, &Scope::All, &mut self.ids);
            self.apply(scaled);
            let steps = self.state.deployments.values().flat_map(|deployment| {
                deploy::advance(deployment, &self.state, self.now, &mut self.ids).commands
            });
            let steps = steps.collect();
            self.apply(steps);
            let replaced = deploy::reconcile(&self.state, &mut self.ids);
            self.apply(replaced);
            self.schedule(facts);
            self.follow_assignments();
            if self.state.applied_index == index {
                break;
            }
        }
    }

    fn schedule(&mut self, facts: &Facts<'_>) {
        let state = &self.state;
        let mut demands = state.demands(self.now);
        deploy::prefer_holders(state, facts.holdings, &mut demands);
        let offers = scheduler::of_reachable_agents(state, self.offers.clone());
        let mut offers =
            scheduler::enrich_offers(state, scheduler::without_reserved(state, offers), &demands);
        volumes::keep_room(&self.pending_failovers(facts), &mut offers);
        let placement = scheduler::place(&offers, &demands, &Policy::default());
        self.blockers = placement
            .refused
            .into_iter()
            .map(|refused| (refused.app_id, refused.per_agent))
            .collect();
        let placed: BTreeSet<_> =
            placement.decisions.iter().map(|decision| decision.instance_id.clone()).collect();
        if !placed.is_empty() {
            self.apply(vec![Command::Assign { assignments: placement.decisions }]);
        }
        for task in placed.iter().filter_map(|id| self.state.instances.get(id)?.task.as_ref()) {
            let Some(offer) = self.offers.iter_mut().find(|offer| offer.agent_id == task.agent_id)
            else {
                continue;
            };
            offer.free = offer.free.minus(&task.resources);
            offer.ports = without_ports(&offer.ports, &task.ports);
            offer.mark_devices(&task.devices, true);
        }
    }

    /// Lets the reachable agents start and stop their tasks.
    fn follow_assignments(&mut self) {
        let (mut statuses, mut stopped) = (Vec::new(), Vec::<&Instance>::new());
        for instance in self.state.instances.values() {
            let Some(task) = instance.task.as_ref().filter(|task| !self.state.is_unreachable(task))
            else {
                continue;
            };
            let target =
                if instance.goal == Goal::Running { TaskState::Running } else { TaskState::Killed };
            stopped.extend((target == TaskState::Killed).then_some(instance));
            if task.state != target {
                let status =
                    TaskStatus::new(task.id.clone(), task.last_sequence.saturating_add(1), target);
                statuses.push(TaskStatus {
                    healthy: Some(true),
                    restarts: task.restarts,
                    ..status
                });
            }
        }
        scheduler::return_resources(&mut self.offers, &stopped);
        if !statuses.is_empty() {
            self.apply(vec![Command::RecordStatus { statuses }]);
        }
    }
}

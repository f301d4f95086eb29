//! Resource allocations by agent and scheduler, and their fair-share limits.

use super::drf::{Claim, WHOLE, dominant_share, fair_shares, portion, share_at};
use crate::model::{AgentId, App, FrameworkId, ROLE_ANY, Resources, State, Usage};
use std::collections::BTreeMap;

/// A scheduler in one role. `None` is the built-in scheduler of apps and jobs.
pub(super) type Client = (Option<FrameworkId>, String);

/// A client's known demand.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Want {
    /// The size of its next task, if known.
    pub shape: Option<Resources>,
    /// All that it is waiting for, if known.
    pub amount: Option<Resources>,
}

#[derive(Clone, Debug, Default)]
pub struct Holdings {
    /// The resources of all reachable agents.
    pub total: Resources,
    pub by_agent: BTreeMap<AgentId, Usage>,
    pub by_client: BTreeMap<Client, Resources>,
}

impl Holdings {
    pub fn of(state: &State) -> Self {
        let reachable = state.agents.values().filter(|agent| agent.reachable);
        let total = reachable.fold(Resources::default(), |sum, agent| sum.plus(&agent.total));
        let mut holdings = Self { total, ..Self::default() };
        for (agent_id, reserved) in state.reserved() {
            holdings.by_agent.entry(agent_id.clone()).or_default().resources = reserved;
        }
        for instance in state.instances.values() {
            let Some(task) = instance.task.as_ref().filter(|task| !state.is_unreachable(task))
            else {
                continue;
            };
            let client = match instance.owner.framework() {
                Some(run) => (Some(run.framework.clone()), run.role.clone()),
                None => (None, state.app_of(instance).map_or(ROLE_ANY, App::sharing_role).into()),
            };
            holdings.add(client, &task.agent_id, &task.resources, &task.ports);
        }
        holdings
    }

    pub(super) fn add(
        &mut self,
        client: Client,
        agent_id: &AgentId,
        resources: &Resources,
        ports: &[u16],
    ) {
        let usage = self.by_agent.entry(agent_id.clone()).or_default();
        usage.resources = usage.resources.plus(resources);
        usage.ports.extend(ports);
        self.charge(client, resources);
    }

    pub(super) fn charge(&mut self, client: Client, resources: &Resources) {
        let held = self.by_client.entry(client).or_default();
        *held = held.plus(resources);
    }

    pub(super) fn held(&self, client: &Client) -> Resources {
        self.by_client.get(client).copied().unwrap_or_default()
    }

    fn sum(&self, is_included: impl Fn(&Client) -> bool) -> Resources {
        let included = self.by_client.iter().filter(|entry| is_included(entry.0));
        included.fold(Resources::default(), |sum, held| sum.plus(held.1))
    }

    pub fn of_role(&self, role: &str) -> Resources {
        self.sum(|client| client.1 == role)
    }

    /// Returns how much more a role may hold under its quota.
    pub(super) fn quota_left(&self, state: &State, role: &str) -> Resources {
        state.role(role).quota.minus(&self.of_role(role))
    }

    /// Returns the key by which clients are served: the weighted share of the role, and then the
    /// client's own share.
    pub(super) fn rank(&self, state: &State, client: &Client) -> (u64, u64) {
        let of_role = dominant_share(&self.of_role(&client.1), &self.total);
        let weight = u64::from(state.role(&client.1).weight_milli).max(1);
        (of_role / weight, dominant_share(&self.held(client), &self.total))
    }

    /// Returns the most that `client` may hold while the clients in `wants` compete with it. Other
    /// clients keep what they have.
    pub(super) fn fair_limit(
        &self,
        state: &State,
        wants: &BTreeMap<Client, Want>,
        client: &Client,
    ) -> Resources {
        let mut wants = wants.clone();
        wants.entry(client.clone()).or_default();
        if wants.len() == 1 {
            return self.total;
        }
        let claim = |(client @ (_, role), want): (&Client, &Want)| {
            let peers = wants.keys().filter(|other| other.1 == *role).count() as u64;
            let idle = self.sum(|other| other.1 == *role && !wants.contains_key(other));
            let (settings, shape) = (state.role(role), want.shape.unwrap_or(self.total));
            let wanted = want.amount.map(|amount| self.held(client).plus(&amount));
            let wanted = wanted.map_or(WHOLE, |all| dominant_share(&all, &self.total));
            Claim {
                weight: (u64::from(settings.weight_milli) * 1000 / peers).max(1),
                shape,
                base: dominant_share(&idle, &self.total).min(WHOLE) / peers,
                ceiling: wanted.min(share_at(&settings.quota.minus(&idle), &shape, &self.total)),
            }
        };
        let claims: Vec<Claim> = wants.iter().map(claim).collect();
        let available = self.total.minus(&self.sum(|other| !wants.contains_key(other)));
        let shares = fair_shares(&self.total, &available, &claims);
        let share =
            wants.keys().zip(shares).find(|entry| entry.0 == client).map_or(0, |entry| entry.1);
        portion(&self.total, share)
    }

    /// Returns whether a client is unlimited or holds less than `limit`. It may then get one more task.
    pub(super) fn is_below(&self, client: &Client, limit: &Resources) -> bool {
        *limit == self.total
            || dominant_share(&self.held(client), &self.total) < dominant_share(limit, &self.total)
    }
}

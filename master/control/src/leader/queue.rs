//! Why pending apps have declined offers.

use bramble_core::model::{AgentId, Offer, Time};
use bramble_core::scheduler::{Reason, Unplaced};
use std::collections::BTreeMap;

/// The offers that an app has declined since it became pending.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct QueueEntry {
    /// Number of offers checked, counted once per instance and scheduling pass.
    pub processed_offers: u64,
    /// Number of checked offers that were not used.
    pub unused_offers: u64,
    pub last_unused_at: Option<Time>,
    /// Number of declined offers by [`Reason::as_str`]. Each offer counts only towards its first
    /// reason.
    pub declined: BTreeMap<&'static str, u64>,
    /// The reasons for declining each agent's offer in the last pass, in Marathon's order.
    pub last: Vec<(AgentId, Vec<Reason>)>,
    /// The offers of the last pass.
    pub last_offers: Vec<Offer>,
}

impl QueueEntry {
    /// Records that an instance fits none of the `offers`.
    pub fn refuse(&mut self, unplaced: &Unplaced, offers: &[Offer], now: Time) {
        let offer_count = offers.len() as u64;
        self.processed_offers += offer_count;
        self.unused_offers += offer_count;
        if offer_count > 0 {
            self.last_unused_at = Some(now);
        }
        for (reason, count) in first_reasons(&unplaced.per_agent) {
            *self.declined.entry(reason).or_default() += count;
        }
        self.last = unplaced.per_agent.clone();
        self.last_offers = offers.to_vec();
    }

    /// Counts the offers declined in the last pass by reason. Each offer counts only towards its
    /// first reason.
    pub fn last_declined(&self) -> BTreeMap<&'static str, u64> {
        first_reasons(&self.last)
    }
}

fn first_reasons(per_agent: &[(AgentId, Vec<Reason>)]) -> BTreeMap<&'static str, u64> {
    let mut counts = BTreeMap::new();
    for reason in per_agent.iter().filter_map(|(_, reasons)| reasons.first()) {
        *counts.entry(reason.as_str()).or_default() += 1;
    }
    counts
}

#[cfg(test)]
mod tests {
    use super::*;
    use bramble_core::model::AppId;
    use bramble_core::model::{InstanceId, Resources};

    fn offer(agent: &str) -> Offer {
        Offer {
            id: format!("o-{agent}"),
            agent_id: AgentId::new(agent),
            hostname: agent.into(),
            free: Resources::default(),
            ports: vec![],
            attributes: BTreeMap::new(),
            roles: <_>::default(),
            generation: 1,
            devices: <_>::default(),
            vitals: <_>::default(),
            own_ports: vec![],
            occupied_ports: vec![],
            denied: <_>::default(),
            knows_jobs: true,
            kv: <_>::default(),
            api_port: None,
            tunnels: <_>::default(),
        }
    }

    #[test]
    fn a_declined_offer_counts_only_towards_its_first_reason() {
        let cpus = Reason::InsufficientCpus { need_milli: 2, free_milli: 1 };
        let memory = Reason::InsufficientMemory { need_bytes: 2, free_bytes: 1 };
        let unplaced = Unplaced {
            instance_id: InstanceId::new("i"),
            app_id: AppId::new("/a"),
            per_agent: vec![
                (AgentId::new("a"), vec![cpus, memory.clone()]),
                (AgentId::new("b"), vec![memory]),
            ],
        };
        let offers = [offer("a"), offer("b")];
        let mut entry = QueueEntry::default();
        entry.refuse(&unplaced, &offers, Time(5));
        entry.refuse(&unplaced, &offers, Time(6));
        assert_eq!((entry.processed_offers, entry.unused_offers), (4, 4));
        assert_eq!(entry.last_unused_at, Some(Time(6)));
        assert_eq!(entry.declined, [("InsufficientCpus", 2), ("InsufficientMemory", 2)].into());
        assert_eq!(
            entry.last_declined(),
            [("InsufficientCpus", 1), ("InsufficientMemory", 1)].into()
        );
        assert_eq!(entry.last_offers.len(), 2);
    }

    #[test]
    fn nothing_is_recorded_without_offers() {
        let unplaced = Unplaced {
            instance_id: InstanceId::new("i"),
            app_id: AppId::new("/a"),
            per_agent: vec![],
        };
        let mut entry = QueueEntry::default();
        entry.refuse(&unplaced, &[], Time(5));
        assert_eq!(entry.last_unused_at, None);
        assert_eq!(entry.processed_offers, 0);
    }
}

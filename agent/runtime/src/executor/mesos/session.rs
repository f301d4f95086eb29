//! The state of an executor's endpoint, which outlives its streams. It does no I/O.

use bramble_core::model::ExecutorUpdate;
use bramble_protocol::mesos::event::id;
use serde_json::{Value, json};
use std::collections::{BTreeSet, VecDeque};

/// Further updates wait while those that are not committed have this size. A terminal status must hold them all.
const PENDING_BYTES_MAX: usize = 1024 * 1024;

#[derive(Debug, Default)]
pub struct Session {
    /// The latest SUBSCRIBED event.
    greeting: Option<Value>,
    /// The tasks that the executor has, but that the leader may send again because it has no update on them.
    launched: BTreeSet<String>,
    /// The numbered updates that are not committed, oldest first.
    pending: VecDeque<(u64, ExecutorUpdate)>,
    stored: u64,
}

impl Session {
    /// Begins a stream for an executor that has these tasks without an acknowledged update.
    pub fn subscribe(&mut self, received: BTreeSet<String>) {
        self.launched = received;
        self.launched.extend(self.pending.iter().map(|(_, update)| update.task_id.clone()));
    }

    pub fn greeting(&self) -> Option<&Value> {
        self.greeting.as_ref()
    }

    /// Returns the body of the SUBSCRIBE call to a leader.
    pub fn subscription(&self) -> Value {
        let tasks: Value =
            self.launched.iter().map(|task| json!({ "task_id": id(task) })).collect();
        json!({ "unacknowledged_tasks": tasks })
    }

    /// Notes an event from a leader, and returns whether the executor gets it.
    pub fn receive(&mut self, event: &Value) -> bool {
        match event["type"].as_str().unwrap_or_default() {
            "SUBSCRIBED" => self.greeting.replace(event.clone()).is_none(),
            "LAUNCH" => {
                self.launched
                    .extend(event["launch"]["task"]["task_id"]["value"].as_str().map(String::from));
                true
            }
            "ACKNOWLEDGED" | "HEARTBEAT" | "" => false,
            _ => true,
        }
    }

    /// A repetition needs no room.
    pub fn has_room_for(&self, update: &ExecutorUpdate) -> bool {
        let bytes: usize = self.pending.iter().map(|(_, other)| other.details.len()).sum();
        bytes < PENDING_BYTES_MAX || self.is_pending(update)
    }

    fn is_pending(&self, update: &ExecutorUpdate) -> bool {
        self.pending.iter().any(|(_, other)| other.uuid == update.uuid)
    }

    /// Queues an update, and returns its number unless it is a repetition.
    pub fn store(&mut self, update: &ExecutorUpdate) -> Option<u64> {
        (!self.is_pending(update)).then(|| {
            self.stored += 1;
            self.launched.insert(update.task_id.clone());
            self.pending.push_back((self.stored, update.clone()));
            self.stored
        })
    }

    pub fn pending(&self) -> &VecDeque<(u64, ExecutorUpdate)> {
        &self.pending
    }

    /// Forgets an update once it is committed.
    pub fn commit(&mut self, number: u64) {
        if let Some((_, update)) = self.pending.front().filter(|oldest| oldest.0 == number) {
            self.launched.remove(&update.task_id);
            self.pending.pop_front();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bramble_core::model::MesosState;

    #[test]
    fn a_task_is_not_requested_again_while_its_update_is_only_stored() {
        let mut session = Session::default();
        let (task_id, uuid, details) = ("a".into(), "AA==".into(), "x".repeat(PENDING_BYTES_MAX));
        let update =
            ExecutorUpdate { task_id, state: MesosState::Running, uuid, healthy: None, details };
        let greeting = json!({"type": "SUBSCRIBED"});
        assert!(session.receive(&greeting) && !session.receive(&greeting));
        assert_eq!([session.store(&update), session.store(&update)], [Some(1), None]);
        session.subscribe(["b".to_string()].into());
        assert_eq!(session.subscription()["unacknowledged_tasks"].as_array().unwrap().len(), 2);
        let next = ExecutorUpdate { uuid: "AQ==".into(), ..update.clone() };
        assert!(session.has_room_for(&update) && !session.has_room_for(&next));
        session.commit(1);
        assert_eq!(
            session.subscription(),
            json!({"unacknowledged_tasks": [{"task_id": {"value": "b"}}]})
        );
        assert!(session.has_room_for(&next));
    }
}

//! The alerts that the leader's loops raise, because only they can observe the problem.

use bramble_core::alerts::{Alert, AlertKind};
use parking_lot::Mutex;
use std::collections::BTreeMap;

#[derive(Default)]
pub struct AlertBoard(Mutex<BTreeMap<AlertKind, Vec<Alert>>>);

impl AlertBoard {
    /// Replaces the alerts of one kind.
    pub fn set(&self, kind: AlertKind, alerts: Vec<Alert>) {
        self.0.lock().insert(kind, alerts);
    }

    pub fn current(&self) -> Vec<Alert> {
        self.0.lock().values().flatten().cloned().collect()
    }
}

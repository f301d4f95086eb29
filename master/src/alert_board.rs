//! The alerts that the leader's loops raise, because only they can observe the problem.

use bramble_core::alerts::{Alert, AlertKind};
use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

#[derive(Default)]
pub struct AlertBoard(Mutex<BTreeMap<AlertKind, Vec<Alert>>>);

impl AlertBoard {
    /// Replaces the alerts of one kind.
    pub fn set(&self, kind: AlertKind, alerts: Vec<Alert>) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).insert(kind, alerts);
    }

    pub fn current(&self) -> Vec<Alert> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).values().flatten().cloned().collect()
    }

    /// Removes all alerts, when the loops have stopped.
    pub fn clear(&self) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clear();
    }
}

//! Publishes the host's alerts as part of the latest hardware reading.

use super::Hardware;
use bramble_core::model::{HostAlert, HostAlertKind};
use std::sync::Arc;
use tokio::sync::watch;

#[derive(Clone)]
pub struct AlertSender(pub(super) watch::Sender<Arc<Hardware>>);

impl AlertSender {
    /// Replaces the alerts of the container check.
    pub fn set_check_failures(&self, failures: Vec<HostAlert>) {
        self.replace(failures, |alert| alert.kind.blocks().is_none());
    }

    /// Replaces all other alerts, and returns the complete list.
    pub fn set_others(&self, alerts: Vec<HostAlert>) -> Vec<HostAlert> {
        self.replace(alerts, |alert| alert.kind.blocks().is_some());
        self.0.borrow().vitals.alerts.clone()
    }

    fn replace(&self, mut alerts: Vec<HostAlert>, stays: impl Fn(&&HostAlert) -> bool) {
        use HostAlertKind as Kind;
        self.0.send_if_modified(|latest| {
            alerts.extend(latest.vitals.alerts.iter().filter(stays).cloned());
            let is_privilege = |kind| {
                matches!(kind, Kind::NotRoot | Kind::Unprivileged | Kind::NetworkUnprivileged)
            };
            if alerts.iter().any(|alert| is_privilege(alert.kind)) {
                // These follow from the missing privilege, and their remedies would mislead.
                alerts.retain(|alert| {
                    !matches!(alert.kind, Kind::RulesetRejected | Kind::OverlayFailed)
                });
            }
            alerts.sort();
            alerts.dedup();
            let is_changed = latest.vitals.alerts != alerts;
            if is_changed {
                Arc::make_mut(latest).vitals.alerts = alerts;
            }
            is_changed
        });
    }
}

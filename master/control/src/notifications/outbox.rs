//! The notices that a webhook has yet to receive.

use super::tracker::{AlertChanges, UNCLEAN_START, key_of};
use super::{Notifier, Webhook};
use bramble_core::alerts::AlertKind;
use bramble_protocol::journal::AlertKey;
use bramble_protocol::native::AlertView;
use bramble_protocol::settings::WebhookFormat;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// Delay before a failed request is retried.
const RETRY_DELAY: Duration = Duration::from_secs(30);
/// Alertmanager resolves an alert that is not repeated within five minutes.
const ALERTMANAGER_INTERVAL: Duration = Duration::from_secs(60);
/// The number of recoveries, and of incidents, that wait for an unreachable webhook.
const BACKLOG_MAX: usize = 200;

#[derive(Default)]
pub(super) struct Outbox {
    /// When each firing alert was last sent.
    sent_at: BTreeMap<AlertKey, Instant>,
    recoveries: Vec<AlertView>,
    incidents: Vec<AlertView>,
    retry_at: Option<Instant>,
}

impl Outbox {
    /// Sends at most one request. The remaining notices follow in the next calls.
    pub async fn deliver(&mut self, notifier: &Notifier, webhook: &Webhook, changes: AlertChanges) {
        let AlertChanges { mut firing, mut ended, incidents } = changes;
        let now = Instant::now();
        firing.retain(|alert| alert.kind != AlertKind::WebhookFailed);
        // A receiver of the generic format takes each request for a new problem.
        ended.retain(|alert| {
            alert.kind != AlertKind::WebhookFailed.name()
                && webhook.format != WebhookFormat::Generic
        });
        self.recoveries.extend(ended);
        self.recoveries.truncate(BACKLOG_MAX);
        self.incidents.extend(incidents.into_iter().filter(|incident| {
            incident.kind != UNCLEAN_START || webhook.format != WebhookFormat::Generic
        }));
        self.incidents.truncate(BACKLOG_MAX);
        let keys = firing.iter().map(key_of);
        self.sent_at = keys.filter_map(|key| self.sent_at.remove_entry(&key)).collect();
        let is_outdated = |at: &Instant| {
            webhook.format == WebhookFormat::Alertmanager && now - *at >= ALERTMANAGER_INTERVAL
        };
        firing.retain(|alert| self.sent_at.get(&key_of(alert)).is_none_or(is_outdated));
        if self.retry_at.is_some_and(|at| now < at) {
            return;
        }
        // Recoveries come first, because their alerts may be firing again.
        if !self.recoveries.is_empty() {
            let count = self.post(notifier, webhook, &self.recoveries.clone(), true).await;
            self.recoveries.drain(..count);
        } else if !self.incidents.is_empty() {
            let count = self.post(notifier, webhook, &self.incidents.clone(), false).await;
            self.incidents.drain(..count);
        } else if !firing.is_empty() {
            let views = Vec::from_iter(firing.iter().cloned().map(AlertView::from));
            let count = self.post(notifier, webhook, &views, false).await;
            self.sent_at.extend(firing[..count].iter().map(|alert| (key_of(alert), now)));
        }
    }

    /// Returns the number of alerts that need no further attempt.
    async fn post(
        &mut self,
        notifier: &Notifier,
        webhook: &Webhook,
        alerts: &[AlertView],
        have_ended: bool,
    ) -> usize {
        match notifier.post(webhook, alerts, have_ended).await {
            (_, Err(error)) if error.is_retryable() => {
                self.retry_at = Some(Instant::now() + RETRY_DELAY);
                0
            }
            (count, _) => count,
        }
    }
}

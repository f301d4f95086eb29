//! Delivers alerts to the operator's webhook. New alerts are sent in one POST request, in a format
//! that chat and alerting services accept.

use crate::store::Store;
use crate::vault::Vault;
use bramble_core::alerts::{Alert, AlertKind, AlertSubject, WebhookDelay};
use bramble_net::{Trust, http_client};
use bramble_protocol::native::AlertView;
use bramble_protocol::settings::WEBHOOK;
use bramble_storage::Timer;
use reqwest::StatusCode;
use serde::Serialize;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// How long a problem must persist before it is reported, so that a reboot does not trigger an
/// alert.
const ALERT_DELAY: Timer = Timer::new("webhook-delay", Duration::from_secs(20));
const LONG_ALERT_DELAY: Duration = Duration::from_secs(5 * 60);
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// Timeout for a single request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// Delay before a failed request is retried.
const RETRY_DELAY: Duration = Duration::from_secs(30);
/// Maximum text length per request in UTF-16 code units. Discord rejects longer messages.
const TEXT_UNITS_MAX: usize = 2000;

pub struct Webhook {
    pub vault: Arc<Vault>,
    pub store: Arc<Store>,
}

/// The body of a request.
#[derive(Serialize)]
struct WebhookPayload<'a> {
    /// Human-readable text, which Slack, Mattermost and others display.
    text: String,
    /// The same text under the field name that Discord expects.
    content: &'a str,
    cluster: Option<String>,
    problems: Vec<AlertView>,
}

/// When each alert was first seen, and whether it has been delivered. The text is not part of the
/// key, because it may contain a reading.
#[derive(Default)]
pub struct Deliveries(BTreeMap<(AlertKind, AlertSubject), (Instant, bool)>);

impl Deliveries {
    /// Returns the active alerts that have persisted long enough and are not delivered yet.
    pub fn due(&mut self, mut active: Vec<Alert>, now: Instant) -> Vec<Alert> {
        let previous = std::mem::take(&mut self.0);
        active.retain(|alert| {
            let key = (alert.kind, alert.subject.clone());
            let (since, is_delivered) = previous.get(&key).copied().unwrap_or((now, false));
            self.0.insert(key, (since, is_delivered));
            !is_delivered && now - since >= delay(alert.kind)
        });
        active
    }

    fn record(&mut self, delivered: Vec<Alert>) {
        for Alert { kind, subject, .. } in delivered {
            self.0.entry((kind, subject)).and_modify(|(_, is_delivered)| *is_delivered = true);
        }
    }
}

impl Webhook {
    fn url(&self) -> Option<String> {
        self.store.read(|state| {
            let settings = self.store.settings(state);
            if settings.is_own(&WEBHOOK) {
                return settings.get(WEBHOOK);
            }
            state.settings.masters.get(WEBHOOK.name)?;
            let secret = self.vault.open(state, &WEBHOOK.secret_name()).ok()??;
            String::from_utf8(secret.expose().to_vec()).ok()
        })
    }

    /// Delivers each alert once. A new leader or a new URL delivers the active alerts again.
    pub async fn run<F: Future<Output = Option<Vec<Alert>>>>(self, alerts: impl Fn() -> F) {
        let mut changes = self.store.watch();
        loop {
            match self.url() {
                Some(url) => self.deliver(&url, &alerts).await,
                None if changes.changed().await.is_err() => return,
                None => {}
            }
        }
    }

    /// Returns when the URL has changed.
    async fn deliver<F: Future<Output = Option<Vec<Alert>>>>(
        &self,
        url: &str,
        alerts: impl Fn() -> F,
    ) {
        let mut deliveries = Deliveries::default();
        while self.url().as_deref() == Some(url) {
            let mut due = deliveries.due(alerts().await.unwrap_or_default(), Instant::now());
            // The remaining alerts follow in the next passes.
            let (text, count) = join_lines(due.iter().map(format_alert));
            due.truncate(count);
            if due.is_empty() || self.post(url, text, &due).await {
                deliveries.record(due);
                sleep(POLL_INTERVAL).await;
            } else {
                sleep(RETRY_DELAY).await;
            }
        }
    }

    /// Returns `false` if the request should be retried.
    async fn post(&self, url: &str, text: String, due: &[Alert]) -> bool {
        let cluster =
            self.store.read(|state| state.cluster.as_ref().map(|record| record.id.clone()));
        let problems = due.iter().cloned().map(AlertView::from).collect();
        let payload = WebhookPayload { content: &text.clone(), text, cluster, problems };
        let Ok(body) = serde_json::to_vec(&payload) else { return true };
        let sending = async {
            let client = http_client(Trust::System).timeout(REQUEST_TIMEOUT).build()?;
            client
                .post(url)
                .header("Content-Type", "application/json")
                .body(body)
                .send()
                .await?
                .error_for_status()
        };
        match sending.await {
            Ok(_) => true,
            Err(error) => {
                let retry = error.status().is_none_or(is_retryable);
                // For Slack and Discord, the URL is the credential.
                let error: &dyn std::error::Error = &error.without_url();
                tracing::warn!(error, retry, "failed to deliver alerts to the webhook");
                !retry
            }
        }
    }
}

pub fn delay(kind: AlertKind) -> Duration {
    match kind.webhook_delay() {
        WebhookDelay::Immediate => Duration::ZERO,
        WebhookDelay::Short => ALERT_DELAY.duration(),
        WebhookDelay::Long => LONG_ALERT_DELAY,
    }
}

fn is_retryable(status: StatusCode) -> bool {
    status.is_server_error()
        || [StatusCode::REQUEST_TIMEOUT, StatusCode::TOO_MANY_REQUESTS].contains(&status)
}

fn format_alert(alert: &Alert) -> String {
    format!("{}: {} ({})", alert.subject.name(), alert.what, alert.remedy)
}

/// Joins as many lines as fit into one request, and returns their number. A first line that is too
/// long by itself is truncated.
fn join_lines(lines: impl Iterator<Item = String>) -> (String, usize) {
    let (mut text, mut count) = (String::new(), 0);
    for line in lines {
        let joined = if count == 0 { line } else { format!("{text}\n{line}") };
        let units: Vec<u16> = joined.encode_utf16().collect();
        match count {
            _ if units.len() <= TEXT_UNITS_MAX => (text, count) = (joined, count + 1),
            0 => return (String::from_utf16_lossy(&units[..TEXT_UNITS_MAX]), 1),
            _ => break,
        }
    }
    (text, count)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_texts_are_split_between_alerts() {
        let (text, count) = join_lines(std::iter::repeat_n("x".repeat(99), 50));
        assert_eq!((text.len(), count), (1999, 20));
        let (text, count) = join_lines(["🍇".repeat(1500), "next".into()].into_iter());
        assert_eq!((text.encode_utf16().count(), count), (TEXT_UNITS_MAX, 1));
    }

    #[test]
    fn an_alert_is_delivered_once_after_its_delay_although_its_reading_changes() {
        let (mut deliveries, start) = (Deliveries::default(), Instant::now());
        let mut pass = |seconds: u64, kinds: &[AlertKind]| {
            let alert =
                |kind: &AlertKind| AlertSubject::Cluster.alert(*kind, seconds.to_string(), "");
            let due = deliveries
                .due(kinds.iter().map(alert).collect(), start + Duration::from_secs(seconds));
            deliveries.record(due.clone());
            due.iter().map(|alert| alert.kind).collect::<Vec<_>>()
        };
        let both = [AlertKind::DiskFull, AlertKind::JobFailed];
        assert_eq!(pass(0, &both), [AlertKind::JobFailed]);
        assert_eq!(pass(19, &both), []);
        assert_eq!(pass(20, &both), [AlertKind::DiskFull]);
        assert_eq!(pass(60, &both[..1]), []);
        assert_eq!(pass(62, &both), [AlertKind::JobFailed]);
    }

    #[test]
    fn a_rejected_request_is_not_repeated() {
        let retried = |status| is_retryable(StatusCode::from_u16(status).unwrap());
        assert_eq!([400, 404, 429, 503].map(retried), [false, false, true, true]);
    }
}

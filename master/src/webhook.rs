//! Delivers alerts to the operator's webhook. New alerts are sent in one POST request, in a format
//! that chat and alerting services accept.

use crate::offers::OfferBook;
use crate::store::Store;
use bramble_core::alerts::{Alert, AlertKind, active_alerts};
use bramble_host::Timer;
use bramble_net::{Trust, http_client};
use bramble_protocol::native::AlertView;
use reqwest::{Client, StatusCode};
use serde::Serialize;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

/// How long a problem must persist before it is reported, so that a reboot does not trigger an
/// alert.
const ALERT_DELAY: Timer = Timer::new("webhook-delay", Duration::from_secs(20));
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// Timeout for a single request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// Delay before a failed request is retried.
const RETRY_DELAY: Duration = Duration::from_secs(30);
/// Maximum text length per request in UTF-16 code units. Discord rejects longer messages.
const TEXT_UNITS_MAX: usize = 2000;

/// Delivers alerts. Runs only on the leader.
#[derive(Clone)]
pub struct Webhook {
    pub url: Option<String>,
    pub store: Arc<Store>,
    pub offers: Arc<OfferBook>,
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

/// When each alert was first seen, and whether it has been delivered.
type TrackedAlerts = BTreeMap<Alert, (Instant, bool)>;

impl Webhook {
    /// Delivers each alert once, until `stop` is cancelled. A new leader delivers the active alerts
    /// again.
    pub async fn run(self, stop: CancellationToken) {
        let Some(url) = &self.url else { return };
        let client = match http_client(Trust::System).timeout(REQUEST_TIMEOUT).build() {
            Ok(client) => client,
            Err(error) => {
                return tracing::error!(%error, "failed to create HTTP client for the webhook");
            }
        };
        let mut tracked = TrackedAlerts::new();
        loop {
            let mut due = self.due(&mut tracked);
            // The remaining alerts follow in the next passes.
            let (text, count) = join_lines(due.iter().map(format_alert));
            due.truncate(count);
            let delay = match due.is_empty() || self.post(&client, url, text, &due).await {
                true => {
                    due.into_iter()
                        .for_each(|alert| drop(tracked.entry(alert).and_modify(|k| k.1 = true)));
                    POLL_INTERVAL
                }
                false => RETRY_DELAY,
            };
            tokio::select! {
                () = stop.cancelled() => return,
                () = sleep(delay) => {}
            }
        }
    }

    /// Returns the alerts that have persisted long enough and are not delivered yet.
    fn due(&self, tracked: &mut TrackedAlerts) -> Vec<Alert> {
        let offers = self.offers.current().into_iter();
        let vitals = offers.map(|offer| (offer.agent_id, offer.vitals)).collect();
        let now = self.store.now();
        let active = self.store.read(|state| active_alerts(state, &vitals, now));
        tracked.retain(|alert, _| active.contains(alert));
        for alert in active {
            tracked.entry(alert).or_insert((Instant::now(), false));
        }
        let due = tracked.iter().filter(|(alert, (since, delivered))| {
            !delivered && is_due(alert.kind, since.elapsed())
        });
        due.map(|(alert, _)| alert.clone()).collect()
    }

    /// Returns `false` if the request should be retried.
    async fn post(&self, client: &Client, url: &str, text: String, due: &[Alert]) -> bool {
        let cluster =
            self.store.read(|state| state.cluster.as_ref().map(|record| record.id.clone()));
        let problems = due.iter().map(AlertView::from).collect();
        let payload = WebhookPayload { content: &text.clone(), text, cluster, problems };
        let Ok(body) = serde_json::to_vec(&payload) else { return true };
        let request = client.post(url).header("Content-Type", "application/json").body(body);
        match request.send().await.and_then(reqwest::Response::error_for_status) {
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

/// A failed job does not resolve itself, so it is reported immediately.
fn is_due(kind: AlertKind, active_for: Duration) -> bool {
    kind == AlertKind::JobFailed || active_for >= ALERT_DELAY.duration()
}

fn is_retryable(status: StatusCode) -> bool {
    status.is_server_error()
        || [StatusCode::REQUEST_TIMEOUT, StatusCode::TOO_MANY_REQUESTS].contains(&status)
}

fn format_alert(alert: &Alert) -> String {
    format!("{}: {} ({})", alert.subject.name(), alert.describe(), alert.remedy())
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
    fn an_alert_is_due_after_twenty_seconds_and_a_failed_job_at_once() {
        let due = |kind| [0, 19, 20].map(|seconds| is_due(kind, Duration::from_secs(seconds)));
        assert_eq!(due(AlertKind::DiskFull), [false, false, true]);
        assert_eq!(due(AlertKind::JobFailed), [true; 3]);
    }

    #[test]
    fn a_rejected_request_is_not_repeated() {
        let retried = |status| is_retryable(StatusCode::from_u16(status).unwrap());
        assert_eq!([400, 404, 429, 503].map(retried), [false, false, true, true]);
    }
}

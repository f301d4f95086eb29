//! The notices that a webhook has yet to receive.

use super::DeliveryError;
use super::tracker::{AlertChanges, UNCLEAN_START};
use bramble_core::alerts::AlertKind;
use bramble_protocol::journal::AlertKey;
use bramble_protocol::native::AlertView;
use bramble_protocol::settings::WebhookFormat;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::Instant;

/// Delay before any request follows one that found the receiver unavailable.
const OUTAGE_DELAY: Duration = Duration::from_secs(30);
/// Delay before a notice that the receiver has refused is sent again. Others may pass it meanwhile.
const REFUSAL_DELAY: Duration = Duration::from_secs(60);
/// Alertmanager resolves an alert that is not repeated within five minutes.
const ALERTMANAGER_INTERVAL: Duration = Duration::from_secs(60);
/// The number of recoveries, and of incidents, that wait for an unreachable webhook.
const BACKLOG_MAX: usize = 200;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Topic {
    Recovery,
    Incident,
    Firing,
}

/// Notices of one topic, of which a request takes as many as fit.
pub(super) struct Batch {
    topic: Topic,
    pub alerts: Vec<AlertView>,
}

impl Batch {
    pub fn have_ended(&self) -> bool {
        self.topic == Topic::Recovery
    }
}

#[derive(Default)]
pub(super) struct Outbox {
    /// When each open alert was last delivered.
    sent_at: BTreeMap<AlertKey, Instant>,
    recoveries: Vec<AlertView>,
    incidents: Vec<AlertView>,
    outage_at: Option<Instant>,
    refused_at: BTreeMap<(Topic, AlertKey), Instant>,
}

fn key_of(alert: &AlertView) -> AlertKey {
    AlertKey { kind: alert.kind.clone(), subject: alert.subject.clone() }
}

impl Outbox {
    /// Returns the notices that are due. The remaining ones follow in the next calls.
    pub fn next_batch(
        &mut self,
        format: WebhookFormat,
        changes: AlertChanges,
        now: Instant,
    ) -> Option<Batch> {
        let AlertChanges { firing, lingering, ended, incidents, is_webhook_failing } = changes;
        let mut firing = Vec::from_iter(firing.into_iter().map(AlertView::from));
        let open = BTreeSet::from_iter(firing.iter().chain(&lingering).map(key_of));
        let repeats = format == WebhookFormat::Alertmanager;
        if repeats {
            firing.extend(lingering);
        }
        // A receiver of the generic format takes each request for a new problem.
        let is_generic = format == WebhookFormat::Generic;
        if !is_generic {
            self.recoveries.extend(ended);
        }
        self.recoveries.retain(|alert| {
            !open.contains(&key_of(alert)) && alert.kind != AlertKind::WebhookFailed.name()
        });
        self.recoveries.truncate(BACKLOG_MAX);
        self.incidents
            .extend(incidents.into_iter().filter(|it| it.kind != UNCLEAN_START || !is_generic));
        self.incidents.truncate(BACKLOG_MAX);
        self.sent_at.retain(|key, _| open.contains(key));
        firing.retain(|alert| {
            let is_outdated = |at: &Instant| repeats && now - *at >= ALERTMANAGER_INTERVAL;
            alert.kind != AlertKind::WebhookFailed.name()
                && self.sent_at.get(&key_of(alert)).is_none_or(is_outdated)
        });
        self.refused_at.retain(|_, at| is_webhook_failing && now - *at < REFUSAL_DELAY);
        if is_webhook_failing && self.outage_at.is_some_and(|at| now - at < OUTAGE_DELAY) {
            return None;
        }
        let queues = [
            (Topic::Recovery, &self.recoveries),
            (Topic::Incident, &self.incidents),
            (Topic::Firing, &firing),
        ];
        queues.into_iter().find_map(|(topic, queue)| {
            let due =
                queue.iter().filter(|alert| !self.refused_at.contains_key(&(topic, key_of(alert))));
            Some(Batch { topic, alerts: due.cloned().collect() })
                .filter(|batch| !batch.alerts.is_empty())
        })
    }

    /// Records the result of a request with the first `count` notices of a batch.
    pub fn conclude(
        &mut self,
        batch: &Batch,
        count: usize,
        result: &Result<(), DeliveryError>,
        now: Instant,
    ) {
        let keys = batch.alerts.iter().take(count).map(key_of);
        let queue = match (result, batch.topic) {
            (Err(error), _) if error.is_outage() => return self.outage_at = Some(now),
            (Err(_), topic) => return self.refused_at.extend(keys.map(|key| ((topic, key), now))),
            (Ok(()), Topic::Firing) => return self.sent_at.extend(keys.map(|key| (key, now))),
            (Ok(()), Topic::Recovery) => &mut self.recoveries,
            (Ok(()), Topic::Incident) => &mut self.incidents,
        };
        for key in keys {
            if let Some(at) = queue.iter().position(|alert| key_of(alert) == key) {
                queue.remove(at);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bramble_core::alerts::AlertSubject;
    use bramble_core::remedy::Remedy;
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};
    use reqwest::StatusCode;

    /// Alerts come and go, and the receiver fails at random for a while. It always refuses the recovery of `0`.
    #[test]
    fn a_receiver_ends_up_with_exactly_the_active_alerts() {
        for seed in 0..200 {
            let (mut random, start) = (StdRng::seed_from_u64(seed), Instant::now());
            let (mut outbox, mut is_webhook_failing) = (Outbox::default(), false);
            let (mut active, mut received) = (BTreeSet::<String>::new(), BTreeSet::new());
            let alert = |name: &String| {
                AlertSubject::Volume(name.clone()).alert(
                    AlertKind::VolumeDegraded,
                    "",
                    Remedy::default(),
                )
            };
            for step in 0..200 {
                let (now, is_turbulent) = (start + Duration::from_secs(step * 2), step < 100);
                let mut changes = AlertChanges { is_webhook_failing, ..AlertChanges::default() };
                let name = random.random_range(0..8).to_string();
                if is_turbulent && !active.insert(name.clone()) {
                    active.remove(&name);
                    changes.ended.push(alert(&name).into());
                }
                changes.firing = active.iter().map(alert).collect();
                let Some(batch) = outbox.next_batch(WebhookFormat::Slack, changes, now) else {
                    continue;
                };
                let subject = batch.alerts[0].subject.clone();
                let result = match random.random_range(0..4) {
                    _ if batch.have_ended() && subject == "0" => Err(StatusCode::BAD_REQUEST),
                    0 if is_turbulent => Err(StatusCode::NOT_FOUND),
                    1 if is_turbulent => Err(StatusCode::BAD_GATEWAY),
                    _ => Ok(()),
                };
                is_webhook_failing = result.is_err();
                if result.is_ok() && batch.have_ended() {
                    received.remove(&subject);
                } else if result.is_ok() {
                    received.insert(subject);
                }
                outbox.conclude(&batch, 1, &result.map_err(DeliveryError::Status), now);
            }
            received.remove("0");
            active.remove("0");
            assert_eq!(received, active, "seed {seed}");
        }
    }

    #[test]
    fn only_alertmanager_is_reminded_of_alerts_that_cannot_be_observed() {
        for (format, requests) in [(WebhookFormat::Alertmanager, 2), (WebhookFormat::Slack, 0)] {
            let (mut outbox, start, mut count) = (Outbox::default(), Instant::now(), 0);
            for now in [0, 30, 60].map(|seconds| start + Duration::from_secs(seconds)) {
                let lingering = vec![AlertView::new(
                    "disk-full",
                    "pi".into(),
                    String::new(),
                    Remedy::default(),
                )];
                if let Some(batch) =
                    outbox.next_batch(format, AlertChanges { lingering, ..<_>::default() }, now)
                {
                    outbox.conclude(&batch, 1, &Ok(()), now);
                    count += 1;
                }
            }
            assert_eq!(count, requests);
        }
    }
}

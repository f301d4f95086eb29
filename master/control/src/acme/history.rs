//! The history of recent orders, from which the backoff follows. It is replicated, so that restarts,
//! leader changes and redeployed apps do not reset the backoff.

use super::certificate::Need;
use bramble_core::model::Time;
use bramble_protocol::secret::{SECRET_BYTES_MAX, Secret};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

const MINUTE_MS: u64 = 60 * 1000;
const HOUR_MS: u64 = 60 * MINUTE_MS;
/// Backoff after the first failure for a host; each consecutive failure multiplies it by five.
/// Public ACME servers block accounts that fail more often.
const BACKOFF_MIN_MS: u64 = MINUTE_MS;
const BACKOFF_FACTOR: u64 = 5;
const BACKOFF_MAX_MS: u64 = 24 * HOUR_MS;
/// Minimum backoff after a rate limit for which the server names no delay.
pub(super) const RATE_LIMIT_BACKOFF: Duration = Duration::from_secs(3600);
/// How long an order is remembered.
const WINDOW_MS: u64 = 7 * 24 * HOUR_MS;
/// Maximum number of certificates per host and window, apart from regular renewals. Let's Encrypt
/// allows five.
const ISSUED_MAX: usize = 4;
/// Maximum length of a stored error.
const ERROR_CHARS_MAX: usize = 500;

/// The records by server settings and host.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct History(BTreeMap<String, BTreeMap<String, Record>>);

/// The recent orders for one host. Times are cluster time in milliseconds.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
struct Record {
    attempted_at: u64,
    /// Consecutive attempts that did not succeed, including one in progress.
    failures: u32,
    retry_at: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<String>,
    /// When certificates were issued outside the regular renewal, oldest first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    issued_at: Vec<u64>,
}

impl Record {
    fn backoff_ms(&self) -> u64 {
        let factor = BACKOFF_FACTOR.saturating_pow(self.failures.saturating_sub(1));
        BACKOFF_MIN_MS.saturating_mul(factor).min(BACKOFF_MAX_MS)
    }

    /// Returns the time until [`ISSUED_MAX`] allows an order. The limit does not delay the regular
    /// renewal of a working certificate.
    fn limit_ms(&self, need: Need, now: Time) -> u64 {
        let applies = need == Need::Replacement || self.failures > 0;
        let oldest = self.issued_at.iter().rev().nth(ISSUED_MAX - 1).filter(|_| applies);
        oldest.map_or(0, |at| at.saturating_add(WINDOW_MS).saturating_sub(now.0))
    }
}

impl History {
    /// A damaged history counts as empty, and the next order overwrites it.
    pub fn decode(secret: &Secret) -> History {
        serde_json::from_slice(secret.expose()).unwrap_or_default()
    }

    /// Encodes the records that still matter. If they exceed the size of a secret, the errors are
    /// shortened.
    pub fn encode(mut self, now: Time) -> Secret {
        let is_recent = |at: u64| now.0.saturating_sub(at) < WINDOW_MS;
        self.0.retain(|_, hosts| {
            hosts.retain(|_, record| {
                record.issued_at.retain(|at| is_recent(*at));
                !record.issued_at.is_empty()
                    || (record.failures > 0 && is_recent(record.attempted_at))
            });
            !hosts.is_empty()
        });
        let mut bytes = serde_json::to_vec(&self).unwrap_or_default();
        if bytes.len() > SECRET_BYTES_MAX {
            let records = self.0.values_mut().flat_map(BTreeMap::values_mut);
            records.filter_map(|record| record.error.as_mut()).for_each(|error| {
                *error = "the ACME order failed; the leader's log has the reason".into();
            });
            bytes = serde_json::to_vec(&self).unwrap_or_default();
        }
        Secret::new(bytes)
    }

    fn get(&self, server: &str, host: &str) -> Option<&Record> {
        self.0.get(server)?.get(host)
    }

    fn entry(&mut self, server: &str, host: &str) -> &mut Record {
        self.0.entry(server.into()).or_default().entry(host.into()).or_default()
    }

    pub fn failures(&self, server: &str, host: &str) -> u32 {
        self.get(server, host).map_or(0, |record| record.failures)
    }

    pub fn last_attempt(&self, server: &str, host: &str) -> Option<u64> {
        self.get(server, host).map(|record| record.attempted_at)
    }

    /// Returns the time until the next order for a host.
    pub fn wait(&self, server: &str, host: &str, need: Need, now: Time) -> Duration {
        let held_ms = self.get(server, host).map_or(0, |record| {
            record.retry_at.saturating_sub(now.0).max(record.limit_ms(need, now))
        });
        match need {
            Need::Replacement => Duration::from_millis(held_ms),
            Need::Renewal(wait) => wait.max(Duration::from_millis(held_ms)),
        }
    }

    /// Returns why a host does not have the certificate that it needs, and when the next order is.
    pub fn obstacle(&self, server: &str, host: &str, need: Need, now: Time) -> Option<String> {
        let record = self.get(server, host).filter(|_| need.is_due())?;
        let reason = record.error.clone().or_else(|| {
            let limit = format!("{ISSUED_MAX} certificates were already issued within a week");
            (record.limit_ms(need, now) > 0).then_some(limit)
        })?;
        Some(match self.wait(server, host, need, now).as_secs().div_ceil(60) {
            minutes @ 0..120 => format!("{reason} (next attempt in {minutes} min)"),
            minutes => format!("{reason} (next attempt in {} h)", minutes / 60),
        })
    }

    /// Records the start of an order.
    pub fn begin(&mut self, server: &str, host: &str, now: Time) {
        let record = self.entry(server, host);
        record.attempted_at = now.0;
        record.failures = record.failures.saturating_add(1);
        record.retry_at = now.0.saturating_add(record.backoff_ms());
    }

    /// Records a certificate that counts towards [`ISSUED_MAX`].
    pub fn count_issued(&mut self, server: &str, host: &str, now: Time) {
        self.entry(server, host).issued_at.push(now.0);
    }

    pub fn succeed(&mut self, server: &str, host: &str) {
        let record = self.entry(server, host);
        (record.failures, record.retry_at, record.error) = (0, 0, None);
    }

    /// Records a failure, after which the server wants no order for `pause`.
    pub fn fail(&mut self, server: &str, host: &str, error: &str, pause: Duration, now: Time) {
        let record = self.entry(server, host);
        let minimum = pause.as_secs().saturating_mul(1000).min(WINDOW_MS);
        record.retry_at = now.0.saturating_add(record.backoff_ms().max(minimum));
        record.error = Some(error.chars().take(ERROR_CHARS_MAX).collect());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SERVER: &str = "https://one";
    const HOST: &str = "a.test";
    const DUE: Need = Need::Renewal(Duration::ZERO);

    /// Runs `order` whenever the history allows it, with a restart after each, and returns the
    /// minutes at which orders start within a week.
    fn week_of_orders(need: Need, order: impl Fn(&mut History, Time)) -> Vec<u64> {
        let (mut history, mut now, mut minutes) = (History::default(), Time(0), Vec::new());
        while now.0 < WINDOW_MS && minutes.len() < 100 {
            minutes.push(now.0 / MINUTE_MS);
            history.begin(SERVER, HOST, now);
            order(&mut history, now);
            history = History::decode(&history.encode(now));
            now.0 += history.wait(SERVER, HOST, need, now).as_secs() * 1000;
        }
        minutes
    }

    #[test]
    fn failed_and_interrupted_orders_back_off_across_restarts() {
        let failed = week_of_orders(DUE, |history, now| {
            history.fail(SERVER, HOST, "no", Duration::ZERO, now)
        });
        assert_eq!(failed[..8], [0, 1, 6, 31, 156, 781, 2221, 3661]);
        assert_eq!(week_of_orders(DUE, |_, _| {}), failed);
        let limited = week_of_orders(DUE, |history, now| {
            history.fail(SERVER, HOST, "no", RATE_LIMIT_BACKOFF, now)
        });
        assert_eq!(limited[..3], [0, 60, 120]);
        let two_days = Duration::from_secs(48 * 3600);
        let told =
            week_of_orders(DUE, |history, now| history.fail(SERVER, HOST, "no", two_days, now));
        assert_eq!(told, [0, 2880, 5760, 8640]);
    }

    #[test]
    fn certificates_that_never_get_used_are_limited_per_week() {
        let lost = week_of_orders(Need::Replacement, |history, now| {
            history.count_issued(SERVER, HOST, now);
            history.succeed(SERVER, HOST);
        });
        let not_stored = week_of_orders(DUE, |history, now| {
            history.count_issued(SERVER, HOST, now);
            history.fail(SERVER, HOST, "too many secrets", Duration::ZERO, now);
        });
        assert_eq!((lost.len(), not_stored.len()), (ISSUED_MAX, ISSUED_MAX));
    }

    #[test]
    fn the_limit_is_reported_and_spares_renewals_other_hosts_and_other_servers() {
        let (mut history, now) = (History::default(), Time(0));
        (0..ISSUED_MAX).for_each(|_| history.count_issued(SERVER, HOST, now));
        let obstacle = history.obstacle(SERVER, HOST, Need::Replacement, now).expect("a reason");
        assert!(obstacle.ends_with("within a week (next attempt in 168 h)"), "{obstacle}");
        assert_eq!(history.wait(SERVER, HOST, DUE, now), Duration::ZERO);
        assert_eq!(history.wait(SERVER, "b.test", Need::Replacement, now), Duration::ZERO);
        assert_eq!(history.wait("https://two", HOST, Need::Replacement, now), Duration::ZERO);
        assert_eq!(history.encode(Time(WINDOW_MS)).expose(), b"{}");
    }
}

//! Per-app request metrics and an in-memory access log.

use bramble_core::model::AppId;
use bramble_protocol::gateway::{AccessLogEntry, AppTraffic, Traffic};
use parking_lot::{Mutex, MutexGuard};
use std::collections::{BTreeMap, VecDeque};
use std::net::IpAddr;
use std::time::Duration;
use tokio::time::Instant;

/// Number of requests in the access log.
const LOG_MAX: usize = 1000;
/// Maximum length of each text field in a log entry, in bytes.
const TEXT_BYTES_MAX: usize = 256;
/// Number of latency buckets: 1 ms, 2 ms, 4 ms and so on up to 16 s, plus an overflow bucket.
const LATENCY_BUCKETS: usize = 16;

/// Request metrics since the gateway started.
pub(super) struct Counters {
    since: Instant,
    state: Mutex<CounterState>,
}

#[derive(Default)]
struct CounterState {
    apps: BTreeMap<AppId, AppTraffic>,
    in_flight: BTreeMap<AppId, InFlight>,
    log: AccessLog,
}

/// The in-flight requests of an app.
struct InFlight {
    requests: u32,
    /// When the request count last changed, and the total duration of all requests up to that time.
    changed: Instant,
    before: Duration,
}

impl InFlight {
    fn total(&self, now: Instant) -> Duration {
        self.before + (now - self.changed) * self.requests
    }

    fn add(&mut self, requests: i32) {
        let now = Instant::now();
        (self.before, self.changed) = (self.total(now), now);
        self.requests = self.requests.saturating_add_signed(requests);
    }
}

/// Counts a request as in flight until the guard is dropped.
pub(super) struct InFlightGuard<'a>(&'a Counters, &'a AppId);

impl Drop for InFlightGuard<'_> {
    fn drop(&mut self) {
        if let Some(in_flight) = self.0.state().in_flight.get_mut(self.1) {
            in_flight.add(-1);
        }
    }
}

/// A completed request.
pub(super) struct CompletedRequest<'a> {
    pub unix_ms: u64,
    pub client: IpAddr,
    pub method: &'a str,
    pub host: &'a str,
    /// Excludes the query string, which may contain secrets.
    pub path: &'a str,
    pub status: u16,
    pub took_ms: u64,
    pub app: Option<&'a AppId>,
}

/// The most recent requests. Their strings share one buffer: many small allocations between the
/// connection buffers would fragment the heap and prevent that memory from being released.
#[derive(Default)]
struct AccessLog {
    entries: VecDeque<Entry>,
    text: VecDeque<u8>,
}

struct Entry {
    unix_ms: u64,
    client: IpAddr,
    status: u16,
    took_ms: u64,
    /// The lengths of the method, host, path and app ID in bytes. The app ID's length is 0 if no
    /// app matched.
    texts: [u16; 4],
}

impl AccessLog {
    fn push(&mut self, request: &CompletedRequest<'_>) {
        if self.entries.len() == LOG_MAX {
            let bytes = self.entries.pop_front().map_or(0, |first| first.bytes());
            self.text.drain(..bytes);
        }
        let app = request.app.map_or("", AppId::as_str);
        let texts = [request.method, request.host, request.path, app].map(truncated);
        texts.iter().for_each(|text| self.text.extend(text.as_bytes()));
        self.entries.push_back(Entry {
            unix_ms: request.unix_ms,
            client: request.client,
            status: request.status,
            took_ms: request.took_ms,
            texts: texts.map(|text| text.len() as u16),
        });
    }

    fn all(&self) -> Vec<AccessLogEntry> {
        let mut text = self.text.iter().copied();
        let mut next = |length: u16| {
            let bytes = text.by_ref().take(length.into()).collect();
            String::from_utf8(bytes).unwrap_or_default()
        };
        let access = |entry: &Entry| {
            let [method, host, path, app] = entry.texts.map(&mut next);
            AccessLogEntry {
                unix_ms: entry.unix_ms,
                client: entry.client,
                method,
                host,
                path,
                status: entry.status,
                took_ms: entry.took_ms,
                app: (!app.is_empty()).then(|| AppId::new(app)),
            }
        };
        self.entries.iter().map(access).collect()
    }
}

impl Entry {
    fn bytes(&self) -> usize {
        self.texts.iter().map(|length| usize::from(*length)).sum()
    }
}

/// Truncates a string to the length that the log retains.
fn truncated(text: &str) -> &str {
    let mut ends = (0..=text.len().min(TEXT_BYTES_MAX)).rev();
    let end = ends.find(|end| text.is_char_boundary(*end));
    &text[..end.unwrap_or_default()]
}

impl Counters {
    pub fn new() -> Self {
        Self { since: Instant::now(), state: Mutex::default() }
    }

    fn state(&self) -> MutexGuard<'_, CounterState> {
        self.state.lock()
    }

    /// Records the start of a request to an app.
    pub fn start_request<'a>(&'a self, app: &'a AppId) -> InFlightGuard<'a> {
        let all = &mut self.state().in_flight;
        match all.get_mut(app) {
            Some(in_flight) => in_flight.add(1),
            None => {
                let (changed, before) = (Instant::now(), Duration::ZERO);
                all.insert(app.clone(), InFlight { requests: 1, changed, before });
            }
        }
        InFlightGuard(self, app)
    }

    /// Records a completed request.
    pub fn record(&self, request: &CompletedRequest<'_>) {
        let mut state = self.state();
        if let Some(app) = request.app {
            if !state.apps.contains_key(app) {
                let latency = vec![0; LATENCY_BUCKETS];
                state.apps.insert(app.clone(), AppTraffic { latency, ..AppTraffic::default() });
            }
            if let Some(traffic) = state.apps.get_mut(app) {
                traffic.requests += 1;
                traffic.errors += u64::from(request.status >= 500);
                traffic.total_ms += request.took_ms;
                let bucket = request.took_ms.max(1).next_power_of_two().trailing_zeros() as usize;
                traffic.latency[bucket.min(LATENCY_BUCKETS - 1)] += 1;
            }
        }
        state.log.push(request);
    }

    /// Drops the counters of deleted apps.
    pub fn retain_apps(&self, exists: impl Fn(&AppId) -> bool) {
        let mut state = self.state();
        state.apps.retain(|app, _| exists(app));
        state.in_flight.retain(|app, in_flight| in_flight.requests > 0 || exists(app));
    }

    /// Returns the metrics, including the access log only if `with_log` is set.
    pub fn report(&self, with_log: bool) -> Traffic {
        let state = self.state();
        let (mut apps, now) = (state.apps.clone(), Instant::now());
        for (app, in_flight) in &state.in_flight {
            let ms = u64::try_from(in_flight.total(now).as_millis()).ok();
            apps.entry(app.clone()).or_default().in_flight_ms = ms;
        }
        Traffic {
            seconds: self.since.elapsed().as_secs(),
            apps,
            log: if with_log { state.log.all() } else { Vec::new() },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_are_counted_by_app_status_and_time() {
        let counters = Counters::new();
        let web = AppId::new("/web");
        let path = "/\u{e4}".repeat(200);
        let record = |status, took_ms, app| {
            counters.record(&CompletedRequest {
                unix_ms: 0,
                client: [192, 0, 2, 1].into(),
                method: "GET",
                host: "a.com",
                path: &path,
                status,
                took_ms,
                app,
            });
        };
        for (status, took_ms) in [(200, 0), (200, 1), (503, 3), (200, 5), (200, 60_000)] {
            record(status, took_ms, Some(&web));
        }
        for _ in 0..LOG_MAX - 1 {
            record(404, 0, None);
        }
        let report = counters.report(true);
        let traffic = &report.apps[&web];
        assert_eq!((traffic.requests, traffic.errors), (5, 1));
        let percentiles = [20, 60, 80, 100].map(|percent| traffic.percentile_ms(percent));
        assert_eq!(percentiles, [Some(1), Some(4), Some(8), None]);
        assert_eq!(report.log.len(), LOG_MAX);
        assert!(report.log[0].app == Some(web) && report.log[0].took_ms == 60_000);
        let last = report.log.last().expect("one");
        assert_eq!((last.method.as_str(), last.host.as_str(), &last.app), ("GET", "a.com", &None));
        assert!(path.starts_with(&last.path) && last.path.len() > TEXT_BYTES_MAX - 2);
        counters.retain_apps(|_| false);
        assert!(counters.report(true).apps.is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn in_flight_requests_are_counted() {
        let (counters, web) = (Counters::new(), AppId::new("/web"));
        let mut in_flight = vec![counters.start_request(&web), counters.start_request(&web)];
        for expected in [2000, 3000, 3000] {
            tokio::time::advance(Duration::from_secs(1)).await;
            assert_eq!(counters.report(false).apps[&web].in_flight_ms, Some(expected));
            in_flight.pop();
        }
    }
}

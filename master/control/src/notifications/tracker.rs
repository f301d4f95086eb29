//! Decides when an alert has begun and ended, and records both in the journal.

use super::POLL_INTERVAL;
use crate::journal::Journal;
use bramble_core::alerts::{Alert, AlertKind, AlertSubject, WebhookDelay};
use bramble_core::model::AppId;
use bramble_core::remedy::{Operation, Remedy};
use bramble_protocol::journal::{
    Activity, AlertKey, JournalEntry, JournalFilter, Record, StartCause,
};
use bramble_protocol::native::AlertView;
use bramble_storage::Timer;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::Instant;

/// How long a problem must persist before it is reported, so that a reboot does not trigger an
/// alert.
const ALERT_DELAY: Timer = Timer::new("webhook-delay", Duration::from_secs(20));
const LONG_ALERT_DELAY: Duration = Duration::from_secs(5 * 60);
/// A new leader takes up to this long to find the problems that its predecessor has reported.
const REDISCOVERY: Duration = Duration::from_secs(90);
/// The number of journal entries that a new leader searches for undelivered recoveries.
const ALERT_HISTORY_MAX: usize = 1000;

pub(super) const UNCLEAN_START: &str = "unclean-start";
const ABSENCES: [AlertKind; 2] = [AlertKind::NodeDisconnected, AlertKind::NodeUnreachable];

#[derive(Default)]
pub struct AlertTracker {
    /// When each active alert was first seen. The text is not part of the key, because it may contain a reading.
    active_since: BTreeMap<AlertKey, Instant>,
    /// When each alert that the journal has as open will end, unless it is active again by then.
    ends_at: BTreeMap<AlertKey, Instant>,
    has_begun: bool,
}

#[derive(Default)]
pub struct AlertChanges {
    /// The active alerts that have been raised.
    pub firing: Vec<Alert>,
    /// The other alerts that have not ended, such as those of a disconnected node.
    pub lingering: Vec<AlertView>,
    /// Whether the last request to the webhook, which may have been a test, has failed.
    pub is_webhook_failing: bool,
    pub ended: Vec<AlertView>,
    /// Failovers, and outages that are already over and that no master may have been there to report.
    pub incidents: Vec<AlertView>,
}

pub fn delay(kind: AlertKind) -> Duration {
    match kind.webhook_delay() {
        WebhookDelay::Immediate => Duration::ZERO,
        WebhookDelay::Short => ALERT_DELAY.duration(),
        WebhookDelay::Long => LONG_ALERT_DELAY,
    }
}

fn key_of(alert: &Alert) -> AlertKey {
    AlertKey { kind: alert.kind.name().into(), subject: alert.subject.name().into() }
}

impl AlertTracker {
    /// `scope_of` returns the app or group of the volume with a given name.
    pub fn update(
        &mut self,
        journal: &Journal,
        active: Vec<Alert>,
        scope_of: impl Fn(&str) -> Option<AppId>,
        now: Instant,
    ) -> AlertChanges {
        let previous = std::mem::take(&mut self.active_since);
        let ends_at = std::mem::take(&mut self.ends_at);
        let hides_others = active
            .iter()
            .any(|alert| matches!(alert.kind, AlertKind::NoQuorum | AlertKind::NodeRefused));
        let absences = active.iter().filter(|alert| ABSENCES.contains(&alert.kind));
        let absent = BTreeSet::from_iter(absences.map(|alert| key_of(alert).subject));
        let mut open = journal.open_alerts();
        let is_webhook_failing = active.iter().any(|alert| alert.kind == AlertKind::WebhookFailed);
        let mut changes = AlertChanges { is_webhook_failing, ..AlertChanges::default() };
        if !std::mem::replace(&mut self.has_begun, true) {
            changes.ended = missed_recoveries(journal, &open);
        }
        if !hides_others {
            changes.incidents.extend(journal.take_incidents().into_iter().filter_map(notice));
        }
        for alert in active {
            let key = key_of(&alert);
            let since = previous.get(&key).copied().unwrap_or(now);
            self.active_since.insert(key.clone(), since);
            if open.contains_key(&key) || now - since >= delay(alert.kind) {
                open.entry(key).or_insert_with(|| raise(journal, &alert, &scope_of));
                changes.firing.push(alert);
            }
        }
        open.retain(|key, _| !self.active_since.contains_key(key));
        for (key, record) in open {
            let Some(view) = view_of(&record) else { continue };
            // Only a new reading shows that a node's problem is over.
            let is_unobserved = record.node.as_ref().is_some_and(|node| absent.contains(node))
                && ABSENCES.iter().all(|kind| kind.name() != key.kind);
            // A crashing app looks healthy for a moment after each start.
            let wait =
                if previous.contains_key(&key) { ALERT_DELAY.duration() } else { REDISCOVERY };
            let end = ends_at.get(&key).copied().unwrap_or(now + wait);
            if hides_others || is_unobserved {
                changes.lingering.push(view);
            } else if now < end {
                self.ends_at.insert(key, end);
                changes.lingering.push(view);
            } else {
                journal.record(Record { activity: Activity::AlertEnded { key }, ..record });
                changes.ended.push(view);
            }
        }
        changes
    }
}

fn view_of(record: &Record) -> Option<AlertView> {
    let Activity::AlertRaised { key, what } = &record.activity else { return None };
    Some(AlertView::new(&key.kind, key.subject.clone(), what.clone(), Remedy::default()))
}

/// Returns the alerts that have ended while the previous leader could not reach the webhook.
fn missed_recoveries(journal: &Journal, open: &BTreeMap<AlertKey, Record>) -> Vec<AlertView> {
    let is_outage = |key: &AlertKey| key.kind == AlertKind::WebhookFailed.name();
    if !open.keys().any(is_outage) {
        return Vec::new();
    }
    let newest_first = journal.query(&JournalFilter::default(), None, ALERT_HISTORY_MAX);
    let raised = newest_first.iter().find(|entry| matches!(&entry.record.activity, Activity::AlertRaised { key, .. } if is_outage(key)));
    let lead_ms = u64::try_from((delay(AlertKind::WebhookFailed) + POLL_INTERVAL * 3).as_millis())
        .unwrap_or_default();
    let began_ms = raised.map_or(0, |entry| entry.date.0.saturating_sub(lead_ms));
    let (mut views, mut missed) = (BTreeMap::new(), BTreeMap::new());
    for JournalEntry { date, record, .. } in newest_first.iter().rev() {
        match &record.activity {
            Activity::AlertRaised { key, .. } => {
                views.extend(view_of(record).map(|view| (key, view)))
            }
            Activity::AlertEnded { key } if date.0 >= began_ms && !open.contains_key(key) => {
                let unknown = || {
                    AlertView::new(
                        &key.kind,
                        key.subject.clone(),
                        key.kind.clone(),
                        Remedy::default(),
                    )
                };
                missed.insert(key, views.remove(key).unwrap_or_else(unknown));
            }
            _ => {}
        }
    }
    missed.into_values().collect()
}

fn notice(record: Record) -> Option<AlertView> {
    let node = record.node?;
    let (kind, subject, what, remedy) = match record.activity {
        Activity::NodeStarted(start) => {
            let what = match start.cause {
                StartCause::PowerLoss => "node has booted after a power cut or a system crash",
                _ => "bramble has restarted after an unexpected exit",
            };
            (UNCLEAN_START, node.clone(), what.into(), Operation::Events { node }.into())
        }
        Activity::VolumeFailedOver { volume } => (
            "volume-failed-over",
            volume,
            format!(
                "it has failed over to {node}. Writes since the last replication may be missing"
            ),
            Remedy::outside(
                "check its apps. If the previous owner returns, its data becomes a `diverged` snapshot",
            ),
        ),
        _ => return None,
    };
    Some(AlertView::new(kind, subject, what, remedy))
}

fn raise(journal: &Journal, alert: &Alert, scope_of: impl Fn(&str) -> Option<AppId>) -> Record {
    let root = || AppId::new("/");
    let activity = Activity::AlertRaised { key: key_of(alert), what: alert.what.clone() };
    let record = match &alert.subject {
        AlertSubject::Cluster => Record::new(activity),
        AlertSubject::Node { name, .. } => Record::new(activity).on(name),
        AlertSubject::App(id) => Record::of(id, activity),
        AlertSubject::Job(name) => Record::of(&name.path(), activity),
        AlertSubject::Volume(name) => Record::of(&scope_of(name).unwrap_or_else(root), activity),
        // Several groups may share these.
        AlertSubject::Image(_) | AlertSubject::Host(_) => Record::of(&root(), activity),
    };
    journal.record(record.clone());
    record
}

#[test]
fn an_alert_begins_after_its_delay_and_ends_once_also_under_a_new_leader() {
    use AlertKind::{DiskFull, JobFailed, NoQuorum, NodeDisconnected};
    let (_directory, journal) = empty_journal();
    let (mut trackers, start) = (<[AlertTracker; 2]>::default(), Instant::now());
    for (leader, seconds, kinds, firing, ended) in [
        (0, 0, &[DiskFull, JobFailed][..], 1, 0),
        (0, 19, &[DiskFull, JobFailed], 1, 0),
        (0, 20, &[DiskFull, JobFailed], 2, 0),
        (0, 22, &[DiskFull], 1, 0),
        (0, 42, &[DiskFull], 1, 1),
        (0, 44, &[NodeDisconnected], 0, 0),
        (0, 200, &[NodeDisconnected], 0, 0),
        (1, 500, &[NoQuorum], 0, 0),
        (1, 502, &[], 0, 0),
        (1, 590, &[], 0, 0),
        (1, 592, &[], 0, 1),
        (1, 900, &[], 0, 0),
    ] {
        let node =
            AlertSubject::Node { id: bramble_core::model::AgentId::new("a"), name: "pi".into() };
        let active =
            kinds.iter().map(|kind| node.alert(*kind, seconds.to_string(), Remedy::default()));
        let changes = trackers[leader].update(
            &journal,
            active.collect(),
            |_| None,
            start + Duration::from_secs(seconds),
        );
        assert_eq!((changes.firing.len(), changes.ended.len()), (firing, ended), "{seconds}");
    }
    assert_eq!(journal.query(&<_>::default(), None, 99).len(), 4);
}

#[test]
fn a_new_leader_continues_open_alerts_and_undelivered_recoveries() {
    use AlertKind::{DiskFull, HeartbeatFailed, JobFailed, WebhookFailed};
    let (_directory, journal) = empty_journal();
    let start = Instant::now();
    let update = |tracker: &mut AlertTracker, seconds, kinds: &[AlertKind]| {
        let active = kinds
            .iter()
            .map(|kind| AlertSubject::Cluster.alert(*kind, kind.name(), Remedy::default()));
        tracker.update(&journal, active.collect(), |_| None, start + Duration::from_secs(seconds))
    };
    let mut old = AlertTracker::default();
    let all = [HeartbeatFailed, DiskFull, WebhookFailed, JobFailed];
    for (seconds, count) in [(0, 4), (300, 4), (301, 3), (330, 3)] {
        update(&mut old, seconds, &all[..count]);
    }
    let changes = update(&mut AlertTracker::default(), 340, &[HeartbeatFailed]);
    let kinds = |views: &[AlertView]| Vec::from_iter(views.iter().map(|view| view.what.clone()));
    assert_eq!(changes.firing.len(), 1, "it does not wait for its delay again");
    assert_eq!(kinds(&changes.lingering), [DiskFull.name(), WebhookFailed.name()]);
    assert_eq!(kinds(&changes.ended), [JobFailed.name()]);
}

#[test]
fn a_failover_is_reported_once() {
    let (_directory, journal) = empty_journal();
    let mut tracker = AlertTracker::default();
    let activity = Activity::VolumeFailedOver { volume: "shop_db".into() };
    journal.record(Record::of(&AppId::new("/shop"), activity).on("pi-2"));
    let mut notices = || tracker.update(&journal, Vec::new(), |_| None, Instant::now()).incidents;
    let [notice] = &notices()[..] else { panic!("expected one notice") };
    assert!(notice.subject == "shop_db" && notice.what.contains("pi-2"), "{notice:?}");
    assert!(notices().is_empty());
}

#[test]
fn the_alert_of_a_volume_is_among_the_events_of_its_group() {
    let (_directory, journal) = empty_journal();
    let kind = AlertKind::VolumeDegraded;
    let alerts = ["shop_db", "wiki_db"]
        .map(|name| AlertSubject::Volume(name.into()).alert(kind, "", Remedy::default()));
    let scope_of = |name: &str| Some(AppId::new(format!("/{}", name.strip_suffix("_db")?)));
    let (mut tracker, start) = (AlertTracker::default(), Instant::now());
    for now in [start, start + delay(kind)] {
        tracker.update(&journal, alerts.to_vec(), scope_of, now);
    }
    let filter = JournalFilter { app: Some("shop".into()), ..<_>::default() };
    let [entry] = &journal.query(&filter, None, 99)[..] else { panic!("expected one entry") };
    assert!(
        matches!(&entry.record.activity, Activity::AlertRaised { key, .. } if key.subject == "shop_db")
    );
}

#[cfg(test)]
fn empty_journal() -> (tempfile::TempDir, Journal) {
    let directory = tempfile::tempdir().unwrap();
    let clock = crate::store::Store::new(<_>::default()).clock().clone();
    let journal = Journal::open(directory.path(), &bramble_core::model::NodeId::new("a"), clock);
    (directory, journal)
}

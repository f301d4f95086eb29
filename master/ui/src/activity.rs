//! The journal's entries as sentences.

use crate::components::{Tone, empty, icon, time};
use crate::context::{Context, Request};
use crate::texts::Language;
use crate::{links, reasons};
use bramble_core::model::{AppId, Outcome, State, Time};
use bramble_protocol::journal::{
    Activity, Actor, JournalEntry, JournalFilter, NodeStart, Object, Record, Severity, StartCause,
    Verb,
};
use bramble_protocol::timestamp;
use maud::{Markup, html};

/// The number of entries on the overview, on an app's page, and on the Events page.
const OVERVIEW_MAX: usize = 6;
const APP_MAX: usize = 100;
const PAGE_MAX: usize = 1000;

/// Returns the filter and the number of the entries that a page shows, if any.
pub fn events_query(request: Request<'_>) -> Option<(JournalFilter, usize)> {
    let parameter =
        |name| Some(request.get(name).trim().to_string()).filter(|text| !text.is_empty());
    let all = JournalFilter::default();
    match request.segments() {
        ("", "") => Some((all, OVERVIEW_MAX)),
        ("apps", id) if request.get("tab") == "events" => {
            Some((JournalFilter { app: Some(id.into()), ..all }, APP_MAX))
        }
        ("events", "") => {
            let severity = request.get("severity").parse().unwrap_or_default();
            // The browser sends its local time, and that zone's offset in minutes.
            let offset_ms = request.get("offset").parse::<i16>().map_or(0, i64::from) * 60_000;
            let time = |name, seconds: &str| {
                Some(Time(
                    timestamp::parse(&format!("{}:{seconds}Z", parameter(name)?))?
                        .0
                        .saturating_add_signed(-offset_ms),
                ))
            };
            let (since, until) = (time("since", "00.000"), time("until", "59.999"));
            Some((
                JournalFilter {
                    text: parameter("q"),
                    user: parameter("user"),
                    node: parameter("node"),
                    since,
                    until,
                    severity,
                    ..all
                },
                PAGE_MAX,
            ))
        }
        _ => None,
    }
}

/// Returns the name of a record's app or job, and its sentence in English.
pub fn event_text(state: &State, record: &Record) -> (Option<String>, String) {
    let t = Language::English;
    let name = workload(record).map(|path| links::workload(state, path).0);
    (name, format!("{} {}", subject(t, state, record).0, predicate(t, record)))
}

pub(crate) fn list(context: &Context<'_>, entries: &[JournalEntry]) -> Markup {
    let t = context.t;
    let existing_app =
        |record: &Record| record.path.clone().filter(|id| context.state.apps.contains_key(id));
    html! {
        @if entries.is_empty() { (empty(t.no_events(), "", html! {})) } @else {
            ol.card.list.events {
                @for JournalEntry { date, count, record } in entries {
                    @let tone = tone(&record.activity);
                    @let (name, url) = subject(t, context.state, record);
                    li {
                        (time::clock(*date)) span.state.(tone.class()) { (icon(tone.class())) }
                        p {
                            @match url { Some(url) => a href=(url) { (name) }, None => b { (name) } }
                            " " (predicate(t, record))
                            @if *count > 1 { " " span.badge.off { (count) "×" } }
                            @if let (Activity::TaskExited { task, .. }, Some(app)) = (&record.activity, existing_app(record)) {
                                " " a href=(links::output_url(&app, task)) { (t.view_output()) }
                            }
                        }
                    }
                }
            }
        }
    }
}

fn tone(activity: &Activity) -> Tone {
    match (activity.severity(), activity) {
        (Severity::Error, _) => Tone::Bad,
        (Severity::Warning, _) => Tone::Warn,
        (
            _,
            Activity::Deployed
            | Activity::RolledBack
            | Activity::DrainStarted
            | Activity::Scaled { .. }
            | Activity::Autoscaled { .. },
        ) => Tone::Busy,
        (
            _,
            Activity::Deleted
            | Activity::NodeRemoved
            | Activity::Changed { .. }
            | Activity::Request { .. }
            | Activity::LoggedIn
            | Activity::TaskExited { .. }
            | Activity::RunEnded { outcome: Outcome::Killed | Outcome::Unreported, .. },
        ) => Tone::Off,
        _ => Tone::Ok,
    }
}

fn workload(record: &Record) -> Option<&AppId> {
    record.path.as_ref().filter(|path| path.as_str() != "/")
}

/// Returns the name with which the sentence begins, and the URL of its page if that exists.
fn subject(t: Language, state: &State, record: &Record) -> (String, Option<String>) {
    match (&record.activity, workload(record), &record.node) {
        (Activity::Request { .. } | Activity::LoggedIn | Activity::LoginRefused, ..) => {
            (actor(t, record), None)
        }
        (Activity::Changed { object, name, .. }, ..) => (name_of(t, *object, name), None),
        (Activity::VolumeFailedOver { volume }, ..) => (volume.clone(), None),
        // The record's path is the volume's group, which decides who sees it.
        (Activity::AlertRaised { key, .. } | Activity::AlertEnded { key }, ..)
            if key.kind.starts_with("volume-") =>
        {
            (key.subject.clone(), None)
        }
        (_, Some(path), _) => {
            let (name, url) = links::workload(state, path);
            (name, (state.apps.contains_key(path) || !path.owner().is_app()).then_some(url))
        }
        (_, _, Some(node)) => {
            let agent = state.agents.values().find(|agent| agent.name == *node);
            (node.clone(), agent.map(|agent| links::node_url(agent.id.as_str())))
        }
        (Activity::AlertRaised { key, .. } | Activity::AlertEnded { key }, ..) => {
            (key.subject.clone(), None)
        }
        (Activity::KeysRotated, ..) => (t.the_cluster().into(), None),
        _ => (t.backup().into(), None),
    }
}

fn name_of(t: Language, object: Object, name: &str) -> String {
    let kind = match object {
        Object::Node | Object::Workload | Object::Project => return name.into(),
        Object::Volume => t.noun_volume(),
        Object::Data => t.noun_data(),
        Object::Secret => t.secret(),
        Object::Network => t.noun_network(),
        Object::Image => t.image(),
        Object::Registry => t.registry(),
        Object::User => t.noun_user(),
        Object::Token => t.token(),
        Object::Setting => t.noun_setting(),
        Object::Grant => t.grant(),
        Object::Backup => t.backup(),
        Object::BackupSchedule => t.noun_backup_schedule(),
        Object::Snapshot => t.noun_snapshot(),
        Object::Middleware => t.noun_middleware(),
        Object::Role => t.role(),
    };
    format!("{kind} {name}").trim_end().into()
}

fn done_by(t: Language, verb: Verb, user: String) -> String {
    match verb {
        Verb::Created => t.event_created(user),
        Verb::Changed => t.event_changed(user),
        Verb::Deleted => t.event_deleted(user),
        Verb::Started => t.event_started_by(user),
        Verb::Stopped => t.event_stopped_by(user),
        Verb::Restarted => t.event_restarted(user),
        Verb::Moved => t.event_moved(user),
        Verb::RolledBack => t.event_rolled_back(user),
        Verb::Replaced => t.event_replaced(user),
        Verb::Restored => t.event_restored(user),
        Verb::GivenUp => t.event_given_up(user),
        Verb::Protected => t.event_protected(user),
        Verb::Recovered => t.event_recovered(user),
        Verb::Entered => t.event_entered(user),
        Verb::Copied => t.event_copied(user),
        Verb::Downloaded => t.event_downloaded(user),
    }
}

/// For example `ann (token ci, 10.0.0.7)` or `local user (pi-2)`.
fn actor(t: Language, record: &Record) -> String {
    let Actor { user, token, address } = record.actor.clone().unwrap_or_default();
    let is_local = address.as_deref().is_none_or(|address| ["127.0.0.1", "::1"].contains(&address));
    let contacted = if record.activity.is_about_node() { None } else { record.node.clone() };
    let place = if is_local { contacted.or(address) } else { address };
    let details = Vec::from_iter(token.map(|name| t.with_token(name)).into_iter().chain(place));
    let name =
        user.as_deref().unwrap_or(if is_local { t.local_user() } else { t.anonymous_user() });
    if details.is_empty() { name.into() } else { format!("{name} ({})", details.join(", ")) }
}

fn predicate(t: Language, record: &Record) -> String {
    let node = record.node.as_deref().unwrap_or_default();
    let with_cause = |label: String, cause: &Option<String>| match cause {
        Some(cause) => format!("{label}: {cause}"),
        None => label,
    };
    match &record.activity {
        Activity::NodeStarted(NodeStart { cause, version }) => match cause {
            StartCause::Start => t.event_started(version),
            StartCause::Boot => t.event_booted(version),
            StartCause::Crash => t.event_crashed(version),
            StartCause::PowerLoss => t.event_power_lost(version),
        },
        Activity::Changed { verb, .. } => done_by(t, *verb, actor(t, record)),
        Activity::NodeRemoved if record.actor.is_some() => t.event_removed_by(actor(t, record)),
        Activity::DrainStarted if record.actor.is_some() => t.event_drained_by(actor(t, record)),
        Activity::DrainEnded if record.actor.is_some() => t.event_undrained_by(actor(t, record)),
        Activity::VolumeFailedOver { .. } if record.actor.is_some() => {
            t.event_failed_over_by(node, actor(t, record))
        }
        Activity::TaskUnreachable => t.event_task_unreachable(node),
        Activity::NodeJoined => t.event_joined().into(),
        Activity::NodeRemoved => t.event_node_removed().into(),
        Activity::NodeOffline => t.event_offline().into(),
        Activity::NodeOnline => t.event_online().into(),
        Activity::DrainStarted => t.event_draining().into(),
        Activity::DrainEnded => t.event_undrained().into(),
        Activity::LeaderElected => t.event_elected().into(),
        Activity::DateChanged { from, .. } => t.event_date_changed(from.to_timestamp()),
        Activity::BackupFinished => t.event_completed().into(),
        Activity::BackupFailed { error } => t.event_run_failed(error),
        Activity::AlertRaised { key, what } => t.event_alert_raised(&key.kind, what),
        Activity::AlertEnded { key } => t.event_alert_ended(&key.kind),
        Activity::DeploymentFinished => t.event_finished().into(),
        Activity::DeploymentTimedOut => t.event_timed_out().into(),
        Activity::Autoscaled { before, after, reason } => t.event_scaled(before, after, reason),
        exit @ Activity::TaskExited { .. } if exit.severity() == Severity::Info => {
            t.event_exited(node)
        }
        Activity::TaskExited { code, reason, cause, .. } => {
            t.event_exit(node, with_cause(reasons::exit_label(t, *reason, *code), cause))
        }
        Activity::TaskHealthy => t.event_healthy(node),
        Activity::TaskUnhealthy => t.event_unhealthy(node),
        Activity::RunEnded { outcome, duration_ms, code, reason, cause } => match outcome {
            Outcome::Succeeded => t.event_run_succeeded(t.duration(*duration_ms)),
            Outcome::Failed => {
                t.event_run_failed(with_cause(reasons::exit_label(t, *reason, *code), cause))
            }
            Outcome::Killed => t.event_run_stopped().into(),
            Outcome::Unknown | Outcome::Unreported => t.event_run_unknown().into(),
        },
        Activity::Scaled { before, after } => t.event_scaled_by(before, after, actor(t, record)),
        Activity::VolumeFailedOver { .. } => t.event_failed_over(node),
        Activity::KeysRotated => t.event_keys_rotated().into(),
        Activity::Restarted => t.event_restarted(actor(t, record)),
        Activity::NodeStopped => t.event_stopped().into(),
        Activity::Deployed => t.event_deployed(actor(t, record)),
        Activity::RolledBack => t.event_rolled_back(actor(t, record)),
        Activity::Deleted => t.event_deleted(actor(t, record)),
        Activity::Request { line, status: Some(403) } => t.event_request_denied(line),
        Activity::Request { line, status: Some(status) } => t.event_request(line, status),
        Activity::Request { line, status: None } => t.event_request_abandoned(line),
        Activity::LoggedIn => t.event_logged_in().into(),
        Activity::LoginRefused => t.event_login_refused().into(),
    }
}

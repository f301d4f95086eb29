//! Recent events as sentences, from the history in the state and from transitions.

use crate::components::{Tone, empty, icon, time};
use crate::context::Context;
use crate::transitions::TransitionKind;
use crate::{links, reasons};
use bramble_core::model::{
    AgentId, AppId, AuditEntry, AuditRecord, JobName, Node, Outcome, PastRun, Role, TaskExit, Time,
    Trigger,
};
use maud::{Markup, html};
use std::cmp::Reverse;

#[derive(Clone, Copy)]
pub enum Entry<'a> {
    Change(&'a AppId, &'a AuditRecord),
    Exit(&'a AppId, &'a TaskExit),
    Run(&'a JobName, &'a PastRun),
    Joined(&'a Node),
    Transition(&'a TransitionKind),
}

impl<'a> Entry<'a> {
    pub fn app(self) -> Option<&'a AppId> {
        match self {
            Entry::Change(id, _)
            | Entry::Exit(id, _)
            | Entry::Transition(
                TransitionKind::AppRemoved(id)
                | TransitionKind::Deployed(id, _)
                | TransitionKind::TimedOut(id)
                | TransitionKind::Health { app: id, .. },
            ) => Some(id),
            _ => None,
        }
    }
}

/// Returns up to `limit` of the selected events that the user may see, newest first.
pub fn recent<'a>(
    context: &Context<'a>,
    limit: usize,
    is_selected: impl Fn(Entry<'a>) -> bool,
) -> Vec<(Time, Entry<'a>)> {
    let state = context.state;
    let is_visible = |entry: Entry<'_>| {
        entry.app().is_none_or(|id| context.request.may(Role::View, id.as_str()))
    };
    // Among events with the same time, a deployment's end must be listed before its start.
    let transitions = context.snapshot.transitions.iter().rev();
    let transitions =
        transitions.map(|transition| (transition.at, Entry::Transition(&transition.kind)));
    let apps = state.apps.iter().flat_map(|(id, record)| {
        let changes = record.notes.iter().rev().map(move |note| (note.at, Entry::Change(id, note)));
        changes.chain(record.exits.iter().map(move |exit| (exit.at, Entry::Exit(id, exit))))
    });
    let jobs = state.jobs.iter().filter(|(_, record)| record.job.trigger != Trigger::Single);
    let runs = jobs.flat_map(|(name, record)| {
        record.runs.iter().map(move |run| (run.ended, Entry::Run(name, run)))
    });
    // The node that created the cluster has no admission time.
    let nodes = state.nodes.values().filter(|node| node.admitted_at != Time::default());
    let nodes = nodes.map(|node| (node.admitted_at, Entry::Joined(node)));
    let all =
        transitions.filter(|(_, entry)| is_visible(*entry)).chain(apps).chain(runs).chain(nodes);
    let mut all: Vec<_> = all.filter(|(_, entry)| is_selected(*entry)).collect();
    all.sort_by_key(|(at, _)| Reverse(*at));
    all.truncate(limit);
    all
}

pub fn list(context: &Context<'_>, events: &[(Time, Entry<'_>)]) -> Markup {
    html! {
        @if events.is_empty() { (empty(context.t.no_events(), "", html! {})) } @else {
            ol.card.list.events {
                @for (at, entry) in events {
                    @let (tone, subject, sentence) = describe(context, *entry);
                    li {
                        (time::clock(*at)) span.state.(tone.class()) { (icon(tone.class())) }
                        p { (subject) " " (sentence) }
                    }
                }
            }
        }
    }
}

/// Returns the name of an event's app, job or node.
pub fn subject_name(context: &Context<'_>, entry: Entry<'_>) -> String {
    match entry {
        Entry::Run(name, _) => name.to_string(),
        Entry::Joined(Node { name, .. }) | Entry::Transition(TransitionKind::NodeRemoved(name)) => {
            name.clone()
        }
        Entry::Transition(TransitionKind::Reachable(id, _) | TransitionKind::Draining(id, _)) => {
            context.state.agent_name(id)
        }
        _ => entry.app().map(ToString::to_string).unwrap_or_default(),
    }
}

fn describe(context: &Context<'_>, entry: Entry<'_>) -> (Tone, Markup, String) {
    let (t, state, name) = (context.t, context.state, subject_name(context, entry));
    let node = |id: &AgentId| state.agents.contains_key(id).then(|| links::node_url(id.as_str()));
    let url = match entry {
        Entry::Run(..) => Some(links::job_url(&name)),
        Entry::Joined(joined) => node(&joined.id.agent()),
        Entry::Transition(TransitionKind::Reachable(id, _) | TransitionKind::Draining(id, _)) => {
            node(id)
        }
        _ => entry.app().filter(|id| state.apps.contains_key(*id)).map(|_| links::app_url(&name)),
    };
    let (tone, sentence) = match entry {
        Entry::Change(_, note) => (Tone::Busy, change(context, note)),
        Entry::Exit(_, exit) => (
            Tone::Bad,
            t.event_exit(&exit.host, reasons::exit_label(t, exit.reason, exit.exit_code)),
        ),
        Entry::Run(_, run) => {
            let took = t.duration(run.ended.since_ms(run.started.unwrap_or(run.ended)));
            match run.outcome {
                Outcome::Succeeded => (Tone::Ok, t.event_run_succeeded(took)),
                Outcome::Failed => (
                    Tone::Bad,
                    t.event_run_failed(reasons::exit_label(t, run.reason, run.exit_code)),
                ),
                Outcome::Killed => (Tone::Off, t.event_run_stopped().into()),
                Outcome::Unknown | Outcome::Unreported => {
                    (Tone::Warn, t.event_run_unknown().into())
                }
            }
        }
        Entry::Joined(_) => (Tone::Ok, t.event_joined().into()),
        Entry::Transition(kind) => transition(context, kind),
    };
    (
        tone,
        html! { @match url { Some(url) => a href=(url) { (name) }, None => b { (name) } } },
        sentence,
    )
}

fn change(context: &Context<'_>, note: &AuditRecord) -> String {
    let t = context.t;
    let user = note.user.as_deref().unwrap_or(t.local_user());
    let user = if note.from.is_empty() { user.into() } else { format!("{user} ({})", note.from) };
    match &note.entry {
        AuditEntry::Deployed => t.event_deployed(user),
        AuditEntry::RolledBack => t.event_rolled_back(user),
        AuditEntry::Promoted => t.event_promoted(user),
        AuditEntry::Stopped { tasks } => t.event_stopped(tasks, user),
        AuditEntry::Scaled { before, instances, reason } => {
            t.event_scaled(before, instances, reason)
        }
    }
}

fn transition(context: &Context<'_>, kind: &TransitionKind) -> (Tone, String) {
    let t = context.t;
    match kind {
        TransitionKind::Reachable(_, true) => (Tone::Ok, t.event_online().into()),
        TransitionKind::Reachable(_, false) => (Tone::Bad, t.event_offline().into()),
        TransitionKind::Draining(_, true) => (Tone::Busy, t.event_draining().into()),
        TransitionKind::Draining(_, false) => (Tone::Ok, t.event_undrained().into()),
        TransitionKind::NodeRemoved(_) => (Tone::Off, t.event_node_removed().into()),
        TransitionKind::AppRemoved(_) => (Tone::Off, t.event_deleted().into()),
        TransitionKind::Deployed(_, 0) => (Tone::Ok, t.event_finished().into()),
        TransitionKind::Deployed(_, others) => (Tone::Ok, t.event_finished_with(others)),
        TransitionKind::TimedOut(_) => (Tone::Warn, t.event_timed_out().into()),
        TransitionKind::Health { host, healthy: true, .. } => (Tone::Ok, t.event_healthy(host)),
        TransitionKind::Health { host, .. } => (Tone::Warn, t.event_unhealthy(host)),
    }
}

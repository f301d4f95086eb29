//! A status is shown as a colour, a shape and a word.

use super::document::icon;
use crate::texts::Language;
use bramble_core::condition::{Condition, Phase};
use maud::{Markup, html};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Tone {
    Bad,
    Warn,
    Busy,
    Ok,
    Off,
}

impl Tone {
    /// The CSS class, which is also the name of the icon.
    pub fn class(self) -> &'static str {
        match self {
            Tone::Bad => "bad",
            Tone::Warn => "warn",
            Tone::Busy => "busy",
            Tone::Ok => "ok",
            Tone::Off => "off",
        }
    }
}

pub fn badge(tone: Tone, label: &str) -> Markup {
    html! { span.badge.(tone.class()) { (icon(tone.class())) (label) } }
}

/// Like [`badge`], but without a background.
pub fn state(tone: Tone, label: &str) -> Markup {
    html! { span.state.(tone.class()) { (icon(tone.class())) (label) } }
}

pub fn condition(t: Language, condition: Condition) -> (Tone, &'static str) {
    match condition {
        Condition::Down => (Tone::Bad, t.down()),
        Condition::Failing => (Tone::Bad, t.failing()),
        Condition::Unhealthy => (Tone::Warn, t.unhealthy()),
        Condition::Degraded => (Tone::Warn, t.degraded()),
        Condition::Deploying => (Tone::Busy, t.deploying()),
        Condition::Starting => (Tone::Busy, t.starting()),
        Condition::Running => (Tone::Ok, t.running()),
        Condition::Completed => (Tone::Ok, t.completed()),
        Condition::ScaledToZero => (Tone::Off, t.scaled_to_zero()),
        Condition::Suspended => (Tone::Off, t.suspended()),
    }
}

impl crate::context::Context<'_> {
    /// Withdraws a good status that may be out of date.
    pub(crate) fn current(&self, status: (Tone, &'static str)) -> (Tone, &'static str) {
        if status.0 == Tone::Ok && !self.has_leader() {
            (Tone::Off, self.t.status_unknown())
        } else {
            status
        }
    }
}

pub fn phase(t: Language, phase: Phase) -> (Tone, &'static str) {
    match phase {
        Phase::Failed => (Tone::Bad, t.failed()),
        Phase::Unhealthy => (Tone::Warn, t.unhealthy()),
        Phase::Unreachable => (Tone::Off, t.unreachable()),
        Phase::Pending => (Tone::Busy, t.pending()),
        Phase::Starting => (Tone::Busy, t.starting()),
        Phase::Stopping => (Tone::Off, t.stopping()),
        Phase::Healthy => (Tone::Ok, t.healthy()),
        Phase::Running => (Tone::Ok, t.running()),
        Phase::Completed => (Tone::Ok, t.completed()),
        Phase::Stopped => (Tone::Off, t.exit_stopped()),
    }
}

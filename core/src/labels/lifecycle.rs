//! Labels that decide how many instances an app has, when they are ready, and whether they restart.

use crate::level;
use crate::model::{App, State};

/// `true`: the app has as many instances as there are nodes that meet its constraints. The
/// constraint `hostname UNIQUE` puts one on each.
pub const LABEL_GLOBAL: &str = "BRAMBLE_GLOBAL";
/// `on-failure`: an instance whose task exits with code 0 is complete and is not restarted.
pub const LABEL_RESTART: &str = "BRAMBLE_RESTART";
pub const RESTART_ON_FAILURE: &str = "on-failure";
/// When a deployment goes on to the apps that depend on this one: see [`ReadyWhen`].
pub const LABEL_READY_WHEN: &str = "BRAMBLE_READY_WHEN";

/// Ordered from the earliest to the latest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ReadyWhen {
    /// New instances have started. Rolling updates still wait for health checks.
    Started,
    /// The default.
    Healthy,
    /// The instances have exited with code 0.
    Completed,
}

impl ReadyWhen {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Started => "started",
            Self::Healthy => "healthy",
            Self::Completed => "completed",
        }
    }

    pub fn parse(text: &str) -> Option<Self> {
        [Self::Started, Self::Healthy, Self::Completed].into_iter().find(|it| it.as_str() == text)
    }

    fn of(app: &App) -> Option<Self> {
        Self::parse(app.labels.get(LABEL_READY_WHEN)?)
    }
}

pub fn ready_when(state: &State, app: &App) -> ReadyWhen {
    ReadyWhen::of(app).filter(|_| state.level >= level::VOLUMES).unwrap_or(ReadyWhen::Healthy)
}

pub fn runs_to_completion(app: &App) -> bool {
    app.labels.get(LABEL_RESTART).is_some_and(|value| value == RESTART_ON_FAILURE)
        || ReadyWhen::of(app) == Some(ReadyWhen::Completed)
}

pub fn is_global(app: &App) -> bool {
    app.labels.get(LABEL_GLOBAL).is_some_and(|value| value == "true")
}

/// Whether a label can change without restarting the app's tasks.
pub(crate) fn is_lifecycle_label(label: &str) -> bool {
    matches!(label, LABEL_GLOBAL | LABEL_RESTART | LABEL_READY_WHEN)
}

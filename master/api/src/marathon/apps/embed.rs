//! Data embedded in app responses: counts, deployments, tasks and statistics.

use super::stats::{TaskStats, task_stats};
use crate::marathon::tasks;
use bramble_core::model::{AppRecord, Instance, State, Task, Time};
use bramble_protocol::rest::app::{AppView, Counts};
use bramble_protocol::rest::probing::{ReadinessCheckResultJson, readiness_results};
use bramble_protocol::rest::task as rest;
use serde::Serialize;

/// The data requested with `embed`. Counts and deployments are always included.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Embed {
    tasks: bool,
    last_failure: bool,
    stats: bool,
    readiness: bool,
}

impl Embed {
    /// Parses `embed` for an app list, which includes only the requested data.
    pub(crate) fn of_list(values: &[String]) -> Embed {
        let mut embed = Embed::default();
        for value in values {
            let prefixes = ["group.apps.", "apps.", "app."];
            let name = prefixes.iter().find_map(|p| value.strip_prefix(p)).unwrap_or(value);
            match name {
                "tasks" => embed.tasks = true,
                "lastTaskFailure" => embed.last_failure = true,
                "failures" => (embed.tasks, embed.last_failure) = (true, true),
                "taskStats" => embed.stats = true,
                "readiness" => embed.readiness = true,
                // Ignore unknown values, and values for data that is always included.
                _ => {}
            }
        }
        embed
    }

    /// Parses `embed` for a single app, which always includes its tasks and last failure.
    pub(super) fn of_one(values: &[String]) -> Embed {
        Embed { tasks: true, last_failure: true, ..Embed::of_list(values) }
    }
}

/// Marathon's AppInfo with the embedded data.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct AppInfo {
    #[serde(flatten)]
    view: AppView,
    #[serde(skip_serializing_if = "Option::is_none")]
    readiness_check_results: Option<Vec<ReadinessCheckResultJson>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    task_stats: Option<TaskStats>,
}

pub(crate) fn app_info(state: &State, record: &AppRecord, embed: Embed, now: Time) -> AppInfo {
    let app = &record.app;
    let active: Vec<(&Instance, &Task)> = state
        .instances_of(&app.id)
        .filter_map(|i| i.task.as_ref().map(|t| (i, t)))
        .filter(|(_, t)| !t.state.is_terminal())
        .collect();
    let mut view = AppView::new(app);
    let reachable = active.iter().map(|(_, task)| *task).filter(|task| !state.is_unreachable(task));
    view.counts = Some(Counts::of(reachable));
    view.deployments = Some(state.deployments_touching(&app.id).map(|d| (&d.id).into()).collect());
    if embed.tasks {
        view.tasks = Some(active.iter().map(|(i, t)| tasks::json(state, i, t, true)).collect());
    }
    if embed.last_failure {
        view.last_task_failure =
            record.last_failure.as_ref().map(|failure| rest::last_failure(&app.id, failure));
    }
    AppInfo {
        view,
        readiness_check_results: embed
            .readiness
            .then(|| active.iter().flat_map(|(_, task)| readiness_results(task)).collect()),
        task_stats: embed.stats.then(|| task_stats(record, &active, now)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn embed_values_accept_any_prefix() {
        let parse = |query: &str| {
            Embed::of_list(&Vec::from_iter(query.split('&').map(|pair| pair.replace("embed=", ""))))
        };
        let none = Embed::default();
        let rows = [
            ("", none),
            ("embed=tasks", Embed { tasks: true, ..none }),
            ("embed=apps.tasks&embed=app.taskStats", Embed { tasks: true, stats: true, ..none }),
            ("embed=group.apps.lastTaskFailure", Embed { last_failure: true, ..none }),
            ("embed=apps.failures", Embed { tasks: true, last_failure: true, ..none }),
            ("embed=apps.counts&embed=apps.deployments&embed=count&embed=x", none),
        ];
        for (query, expected) in rows {
            assert_eq!(parse(query), expected, "{query}");
        }
    }
}

//! The app list and task status indicators.

use crate::html::{Action, TABLE_END, TableHead, Text, UrlPart, add, size};
use crate::texts::Texts;
use crate::{ClusterSnapshot, Request, View, alerts, pager};
use bramble_core::model::{AppId, AppRecord, Goal, Instance, Role, State, Task, TaskState};

/// Maximum number of characters shown from a label.
const LABEL_CHARS_MAX: usize = 60;

/// A task status indicator: a colour, plus a symbol and label for users who cannot see colour.
pub struct StatusIndicator {
    pub class: &'static str,
    pub symbol: &'static str,
    pub label: &'static str,
}

pub fn status_indicator(
    texts: &Texts,
    state: &State,
    instance: &Instance,
    task: &Task,
) -> StatusIndicator {
    let indicator = |class, symbol, label| StatusIndicator { class, symbol, label };
    match task.state {
        _ if instance.goal != Goal::Running => indicator("stops", "&#9662;", texts.stopping),
        _ if state.unreachable_since.contains_key(&task.agent_id) => {
            indicator("bad", "?", texts.unreachable)
        }
        TaskState::Running if task.healthy == Some(false) => {
            indicator("bad", "&#10005;", texts.unhealthy)
        }
        TaskState::Running if task.healthy == Some(true) => {
            indicator("good", "&#10003;", texts.healthy)
        }
        TaskState::Running => indicator("good", "&#9679;", texts.running),
        TaskState::Staging | TaskState::Starting => indicator("starts", "&#8230;", texts.staging),
        _ => indicator("stops", "&#9662;", texts.stopping),
    }
}

pub fn view(snapshot: ClusterSnapshot<'_>, request: Request<'_>) -> View {
    let texts = request.texts;
    let matching: Vec<&AppRecord> = snapshot
        .state
        .apps
        .values()
        .filter(|record| pager::matches_search(record, request.search))
        .collect();
    let mut html = pager::search(request, texts.search_hint);
    html += &group_actions(snapshot, request);
    if matching.is_empty() {
        let text = if snapshot.state.apps.is_empty() { texts.no_apps } else { texts.none_found };
        add!(html, "<p>{} <a href=\"/ui/create\">{}</a></p>", Text(text), Text(texts.create));
        return View::new(texts.apps, html);
    }
    let head = [texts.name, texts.status, texts.instances, texts.cpus, texts.memory];
    add!(html, "{}", TableHead(&head));
    let (rows, pages) = pager::page(request, &matching);
    for record in rows {
        let app = &record.app;
        let counts = snapshot.state.counts(&app.id);
        add!(html, "<tr><td>{}", path(app.id.as_str()));
        for (name, value) in &app.labels {
            let label = format!("{name}={value}");
            let truncated: String = label.chars().take(LABEL_CHARS_MAX).collect();
            add!(
                html,
                " <a class=\"label\" href=\"/ui/apps?q={}\">{}</a>",
                UrlPart(&label),
                Text(truncated)
            );
        }
        add!(
            html,
            "</td><td>{}</td><td>{} {} {}</td><td>{}</td><td>{}</td></tr>",
            Text(status(snapshot, texts, record)),
            counts.running,
            Text(texts.of),
            app.instances,
            cores(app.resources.cpus_milli),
            size(app.resources.mem_bytes)
        );
    }
    html += TABLE_END;
    View::new(texts.apps, html + &pages)
}

/// Renders the group actions if the search query is a group path.
fn group_actions(snapshot: ClusterSnapshot<'_>, request: Request<'_>) -> String {
    let group = request.search.trim_end_matches('/');
    let is_group =
        group.len() > 1 && request.search.starts_with('/') && request.search.ends_with('/');
    let within =
        |id: &AppId| id.as_str().strip_prefix(group).is_some_and(|rest| rest.starts_with('/'));
    let count = snapshot.state.apps.keys().filter(|id| within(id)).count();
    if !is_group || count == 0 || !request.may(Role::Operate, group) {
        return String::new();
    }
    let texts = request.texts;
    let destroy = Action {
        label: texts.destroy,
        method: "DELETE",
        path: format!("/v2/groups{}?force=true", UrlPart(group)),
        body: String::new(),
        confirm: Some(format!("{group} ({}: {count}): {}", texts.apps, texts.confirm_destroy)),
    };
    format!("<div class=\"actions\">{destroy}</div>")
}

/// Renders an app ID, linking each parent group to a search for its apps.
fn path(id: &str) -> String {
    let name = id.rfind('/').map_or(0, |at| at + 1);
    let (groups, name) = id.split_at(name);
    let mut html = String::new();
    let mut begin = 0;
    for (end, _) in groups.match_indices('/').skip(1) {
        add!(
            html,
            "<a class=\"group\" href=\"/ui/apps?q={}\">{}</a>",
            UrlPart(&groups[..=end]),
            Text(&groups[begin..end])
        );
        begin = end;
    }
    add!(html, "/<a href=\"/ui/apps{}\">{}</a>", UrlPart(id), Text(name));
    html
}

pub fn status(snapshot: ClusterSnapshot<'_>, texts: &Texts, record: &AppRecord) -> String {
    let (state, id) = (snapshot.state, &record.app.id);
    // The reason a deployment is stuck is more useful than the status "deploying".
    let alert = bramble_core::alerts::app_alert(state, record, snapshot.now);
    if let Some(alert) = alert.filter(|_| record.app.instances > 0) {
        return alerts::describe(texts, alert).0;
    }
    let counts = state.counts(id);
    let label = match () {
        () if state.deployments_touching(id).next().is_some() => texts.deploying,
        () if record.scaled_to_zero => texts.scaled_to_zero,
        () if record.app.instances == 0 => texts.suspended,
        () if counts.unhealthy > 0 => texts.unhealthy,
        () if counts.running < record.app.instances => texts.waiting,
        () => texts.running,
    };
    label.into()
}

/// Formats millicores as a decimal number of cores.
pub fn cores(milli: u64) -> String {
    let text = format!("{}.{:03}", milli / 1000, milli % 1000);
    text.trim_end_matches('0').trim_end_matches('.').to_string()
}

//! An app's instances and recently exited tasks.

use crate::apps::status_indicator;
use crate::exit_reason::describe;
use crate::html::{Action, Since, TABLE_END, TableHead, Text, UrlPart, add};
use crate::texts::Texts;
use crate::{ClusterSnapshot, Request};
use bramble_core::model::{AppRecord, Instance, Role, Task, TaskExit, TaskId};

pub fn table(snapshot: ClusterSnapshot<'_>, request: Request<'_>, record: &AppRecord) -> String {
    let texts = request.texts;
    let head =
        [texts.status, texts.node, texts.address, texts.age, texts.restarts, texts.last_exit, ""];
    let mut html = TableHead(&head).to_string();
    for instance in snapshot.state.instances_of(&record.app.id) {
        match &instance.task {
            Some(task) => html += &row(snapshot, request, record, instance, task),
            None => add!(
                html,
                "<tr><td><i class=\"starts\" aria-hidden=\"true\">&#8230;</i> {}</td><td></td><td></td><td>{}</td>\
                 <td></td><td>{}</td><td></td></tr>",
                Text(texts.waiting),
                Since(instance.since),
                last_exit(texts, record, instance)
            ),
        }
    }
    html + TABLE_END
}

fn row(
    snapshot: ClusterSnapshot<'_>,
    request: Request<'_>,
    record: &AppRecord,
    instance: &Instance,
    task: &Task,
) -> String {
    let (texts, id) = (request.texts, record.app.id.as_str());
    // Label each instance's version while two versions run side by side.
    let config = |item: &Instance| snapshot.state.app_of(item).map(|app| app.last_config_change);
    let new = Some(record.app.last_config_change);
    let is_mixed = snapshot.state.instances_of(&record.app.id).any(|item| config(item) != new);
    let name = if config(instance) == new { texts.new_version } else { texts.old_version };
    let version = is_mixed.then_some(name);
    let indicator = status_indicator(texts, snapshot.state, instance, task);
    let mut html = format!(
        "<tr><td><i class=\"{}\" aria-hidden=\"true\">{}</i> {}",
        indicator.class,
        indicator.symbol,
        Text(indicator.label)
    );
    if let Some(version) = version {
        add!(html, "<br><small>{}</small>", Text(version));
    }
    if !task.message.is_empty() {
        add!(html, "<br><small>{}</small>", Text(&task.message));
    }
    add!(
        html,
        "</td><td><a href=\"/ui/machines/{}\">{}</a></td><td>",
        UrlPart(task.agent_id.as_str()),
        Text(&task.host)
    );
    let closed = bramble_core::services::closed_host_ports(snapshot.state, instance);
    for port in task.ports.iter().filter(|port| !closed.contains(port)) {
        let at = format!("{}:{port}", task.advertised_host());
        add!(html, "<a href=\"http://{}/\" rel=\"noreferrer\">{}</a> ", Text(&at), Text(&at));
    }
    let since = task.started_at.unwrap_or(task.staged_at);
    add!(
        html,
        "</td><td>{}</td><td>{}</td><td>{}</td><td>",
        Since(since),
        runs_before(&task.id) + task.restarts,
        last_exit(texts, record, instance)
    );
    if request.may(Role::Operate, id) {
        let container_task_id = |container: &str| task.id.of_container(container);
        let containers = record.app.pod.iter().flat_map(|pod| &pod.containers);
        let mut tasks: Vec<TaskId> =
            containers.filter_map(|item| container_task_id(&item.name)).collect();
        if tasks.is_empty() {
            tasks.push(task.id.clone());
        }
        for task in tasks {
            add!(
                html,
                "<a class=\"button\" href=\"/ui/terminal/{}\">{}</a> ",
                UrlPart(task.as_str()),
                Text(texts.terminal)
            );
        }
        if record.app.pod.is_none() {
            let kill = Action {
                label: texts.kill,
                method: "DELETE",
                path: format!("/v2/apps{}/tasks/{}", UrlPart(id), UrlPart(task.id.as_str())),
                body: String::new(),
                confirm: Some(format!("{id}, {}: {}", task.host, texts.confirm_kill)),
            };
            add!(html, "{kill}");
        }
    }
    html + "</td></tr>"
}

/// Returns the exit message of the instance's previous task.
fn last_exit(texts: &Texts, record: &AppRecord, instance: &Instance) -> String {
    let belongs_to_instance =
        |exit: &&TaskExit| exit.task_id.instance().as_ref() == Some(&instance.id);
    record
        .exits
        .iter()
        .rfind(belongs_to_instance)
        .map(|exit| describe(texts, exit.reason, &exit.message))
        .unwrap_or_default()
}

/// Returns the number of times the instance ran before this task.
fn runs_before(task: &TaskId) -> u32 {
    let number = task.as_str().rsplit('.').next().and_then(|number| number.parse::<u32>().ok());
    number.unwrap_or(1).saturating_sub(1)
}

/// Renders the tasks that exited unexpectedly, with their last output. The section starts expanded
/// unless `all_running` indicates that the app is running.
pub fn exited_tasks(request: Request<'_>, record: &AppRecord, all_running: bool) -> String {
    if record.exits.is_empty() {
        return String::new();
    }
    let texts = request.texts;
    let open = if all_running { "" } else { " open" };
    let mut html = format!("<details{open}><summary>{}</summary><ul>", Text(texts.exited_tasks));
    for exit in record.exits.iter().rev() {
        add!(
            html,
            "<li>{} {}: {} <a href=\"/ui/api/v1/bramble/tasks/{}/logs\">{}</a>",
            Since(exit.at),
            Text(&exit.host),
            describe(texts, exit.reason, &exit.message),
            UrlPart(exit.task_id.as_str()),
            Text(texts.logs)
        );
        if !exit.last_output.is_empty() {
            add!(html, "<pre>{}</pre>", Text(&exit.last_output));
        }
        html += "</li>";
    }
    html + "</ul></details>"
}

//! `ps`: lists tasks and their nodes, and with `--all` also tasks that exited.

use super::apps::port_list;
use super::pods;
use super::ps_filter::{Filter, TaskFacts};
use super::ps_format::Format;
use crate::api::Client;
use crate::api::marathon::Task;
use crate::commands::args::GlobalArgs;
use crate::commands::cluster::network;
use crate::commands::cluster::nodes::require_node;
use crate::output::{note, print, print_json};
use crate::table::{Table, age};
use anyhow::Result;
use bramble_core::model::{AppId, LABEL_PROJECT, LABEL_RESTART, LABEL_RESTART_ATTEMPTS, TaskId};
use bramble_core::services::name_of;
use bramble_protocol::native::{ContainerView, MemberInstance, TaskExitView};
use bramble_protocol::operations as op;
use bramble_protocol::timestamp;
use clap::Args;
use std::collections::BTreeMap;
use std::io::{IsTerminal, stdout};
use std::time::{SystemTime, UNIX_EPOCH};

/// A narrower terminal gets the columns that fit into this width.
const WIDTH_MIN: usize = 100;

#[derive(Args, Debug)]
pub struct PsArgs {
    /// Show only the tasks of these apps, pods, projects or frameworks
    #[arg(value_name = "NAME", value_parser = crate::commands::args::name)]
    pub(crate) names: Vec<String>,
    /// Print only task IDs
    #[arg(short, long)]
    pub(crate) quiet: bool,
    /// Also show tasks that exited unexpectedly, with exit codes and restart counts, and the services of
    /// projects that have no task
    #[arg(short, long)]
    pub(crate) all: bool,
    /// Show only tasks with `name=TEXT` in their app's ID or container's name, or with this `status=`, `health=` or `node=` (repeatable)
    #[arg(long, value_name = "KEY=VALUE", value_parser = Filter::parse)]
    filter: Vec<Filter>,
    /// Show complete IDs and all columns, as in a pipe
    #[arg(long)]
    no_trunc: bool,
    /// Like `--filter status=STATUS`
    #[arg(long, value_parser = |status: &str| Filter::parse(&format!("status={status}")))]
    status: Vec<Filter>,
    /// `table`, `json`, or a template with Docker's fields, such as `{{.Name}} {{.Status}}`
    #[arg(long, value_parser = Format::parse)]
    format: Option<Format>,
}

impl PsArgs {
    fn filters(&self) -> Vec<Filter> {
        [&self.filter[..], &self.status].concat()
    }

    pub fn has_filters(&self) -> bool {
        !self.filters().is_empty()
    }
}

/// Returns the selected instances as Docker's containers.
pub async fn containers(
    client: &Client,
    args: &PsArgs,
    prefix: Option<&str>,
) -> Result<Vec<ContainerView>> {
    let filters = args.filters();
    let mut all = client.call(op::ListContainers::new().prefix(prefix)).await?.parse()?;
    all.retain(|ContainerView { app, name, state, health, node, .. }| {
        let health = if health.is_empty() { "-" } else { health };
        (args.all || state != "exited" || filters.iter().any(Filter::selects_exited))
            && TaskFacts { app, name, status: state, health, node }.pass(&filters)
    });
    Ok(all)
}

/// Returns the longest prefix of all `ids`, by which the master leaves out most other apps.
pub fn common_prefix(ids: &[String]) -> &str {
    let first = ids.first().map_or("", String::as_str);
    let mut prefixes = (0..=first.len()).rev().filter_map(|end| first.get(..end));
    prefixes.find(|prefix| ids.iter().all(|id| id.starts_with(prefix))).unwrap_or_default()
}

pub async fn run(client: &Client, global: &GlobalArgs, args: PsArgs) -> Result<u8> {
    let mut ids = Vec::new();
    for name in &args.names {
        let apps = super::names::resolve(client, name).await?;
        if apps.is_empty() && client.pod(name).await.is_err() {
            let active = client.visible_framework_tasks(None).await;
            if active.iter().any(|task| task.framework == *name)
                || !client.visible_framework_tasks(Some(name)).await.is_empty()
            {
                ids.push(name.clone());
            } else {
                client.app(name).await?;
            }
        }
        ids.extend(
            apps.into_iter().map(|app| app.id).chain([format!("/{}", name.trim_matches('/'))]),
        );
    }
    let scope = (!args.names.is_empty()).then_some(ids);
    list(client, global.json, &args, async { Ok(scope) }).await
}

/// Lists the tasks of the apps, pods and frameworks that `scope` yields, or all. Over a long link, the number of
/// consecutive requests decides the duration, so `scope` runs beside those that do not depend on it.
pub async fn list(
    client: &Client,
    json: bool,
    args: &PsArgs,
    scope: impl Future<Output = Result<Option<Vec<String>>>>,
) -> Result<u8> {
    let contains = |scope: &Option<Vec<String>>, id: &str| {
        scope.as_ref().is_none_or(|all| all.iter().any(|it| it == id))
    };
    if let Some(Format::Template(template)) = &args.format {
        let scope = scope.await?;
        let mut all = containers(client, args, scope.as_deref().map(common_prefix)).await?;
        all.retain(|container| contains(&scope, &container.app));
        return print(&template.render(&all)).map(|()| 0);
    }
    let json = json || matches!(args.format, Some(Format::Json));
    let filters = args.filters();
    for node in filters.iter().filter_map(Filter::node) {
        require_node(client, node).await?;
    }
    let needs_names = !filters.is_empty() || !(json || args.quiet);
    let names = async { if needs_names { names(client).await } else { BTreeMap::new() } };
    let of_frameworks =
        async { if args.quiet { Vec::new() } else { client.visible_framework_tasks(None).await } };
    let of_pods =
        async { if json || args.quiet { Ok(Vec::new()) } else { pods::containers(client).await } };
    let rest = async {
        let scope = scope.await?;
        let prefix = scope.as_deref().map(common_prefix);
        // Without a leader, the names of containers are unknown.
        let named = async {
            if filters.is_empty() {
                Vec::new()
            } else {
                containers(client, args, prefix).await.unwrap_or_default()
            }
        };
        let members = async {
            if json || args.quiet {
                BTreeMap::new()
            } else {
                network::members(client, prefix).await
            }
        };
        let (response, named, members) =
            tokio::join!(client.tasks_with_prefix(prefix), named, members);
        anyhow::Ok((scope, response?, named, members))
    };
    let (rest, names, mut of_frameworks, containers) =
        tokio::join!(Box::pin(rest), names, Box::pin(of_frameworks), of_pods);
    let (scope, mut response, named, members) = rest?;
    let prefix = scope.as_deref().map(common_prefix);
    let is_shown = |id: &str| contains(&scope, id);
    let matches = |app: &str, status: &str, health: &str, node: &str| {
        let name = named
            .iter()
            .find(|container| container.app == app)
            .map_or("", |container| &container.name);
        TaskFacts { app, name, status, health, node }.pass(&filters)
    };
    let mut selected = response.parse()?.tasks.into_iter().map(|task| {
        let node = names.get(&task.slave_id).map_or("", String::as_str);
        is_shown(&task.app_id) && matches(&task.app_id, &state(&task), health(&task), node)
    });
    if let Some(tasks) = response.json["tasks"].as_array_mut() {
        tasks.retain(|_| selected.next().unwrap_or_default());
    }
    let selects_exited = filters.iter().any(Filter::selects_exited);
    let all = args.all || selects_exited;
    let mut exited = if all {
        client.call(op::ListExitedTasks::new().prefix(prefix)).await?.parse()?
    } else {
        Vec::new()
    };
    exited.retain(|exit| is_shown(&exit.app) && matches(&exit.app, "exited", "-", &exit.host));
    if args.quiet {
        let running = response.parse()?.tasks.into_iter().map(|task| task.id);
        // Scripts pass the output of a plain `ps -aq` to commands that need a running task.
        let exited = exited.into_iter().filter(|_| selects_exited).map(|exit| exit.task_id);
        return print(&String::from_iter(running.chain(exited).map(|id| id + "\n"))).map(|()| 0);
    }
    let is_stale = response.warn_if_incomplete();

    of_frameworks.retain(|task| is_shown(&task.framework) || is_shown(&task.id));
    for name in args.names.iter().filter(|name| !is_stale && is_shown(name)) {
        if of_frameworks.iter().all(|task| task.id != *name) {
            of_frameworks.extend(client.visible_framework_tasks(Some(name)).await);
        }
    }
    of_frameworks
        .retain(|task| matches(&task.framework, &display_state(&task.state), "-", &task.node));
    if json {
        let mut json = response.json;
        if !of_frameworks.is_empty() {
            json["frameworkTasks"] = serde_json::to_value(&of_frameworks)?;
        }
        if all {
            json["ended"] = serde_json::to_value(&exited)?;
        }
        print_json(&json)?;
        return Ok(0);
    }
    let is_narrow = stdout().is_terminal() && !args.no_trunc;

    let instances: BTreeMap<String, MemberInstance> =
        members.into_values().flat_map(|member| member.instances).collect();
    let member = |task: &str| instances.get(TaskId::new(task).instance()?.as_str());
    let mut head = vec!["TASK", "APP", "STATE", "HEALTH", "NODE", "HOST", "PORTS", "UP", "NAME"];
    if !instances.is_empty() {
        head.extend(["ADDRESS", "NETWORKS"]);
    }
    let mut table = Table::new(&head);
    for task in &response.parse()?.tasks {
        let member = member(&task.id);
        let row = vec![
            if is_narrow { short_id(&task.id) } else { &task.id }.into(),
            task.app_id.clone(),
            state(task),
            health(task).into(),
            names.get(&task.slave_id).cloned().unwrap_or_else(|| "-".into()),
            task.host.clone(),
            open_ports(&task.ports, member),
            since(&task.started_at),
            name_of(&AppId::new(task.app_id.as_str())),
        ];
        table.row(with_networks(row, member));
    }
    let containers = match containers {
        // A node that cannot reach a master knows its own tasks, but not which pods they belong to.
        Err(error) if is_stale => {
            note!("bramble: warning: containers of pods are not shown: {error}");
            Vec::new()
        }
        result => result?,
    };
    for container in containers.into_iter().filter(|container| is_shown(&container.pod)) {
        let uptime = since(&container.since);
        let pods::Container { id, pod, state, health, agent, host, ports, .. } = container;
        let name = names.get(&agent).cloned().unwrap_or_else(|| "-".into());
        if !matches(&pod, &state, health, &name) {
            continue;
        }
        let dns = name_of(&AppId::new(pod.as_str()));
        let member = member(&id);
        let ports = open_ports(&ports, member);
        let row = vec![id, pod, state, health.into(), name, host, ports, uptime, dns];
        table.row(with_networks(row, member));
    }
    for task in of_frameworks {
        let state = display_state(&task.state);
        table.row(vec![
            task.id,
            format!("framework:{}", task.framework),
            state,
            "-".into(),
            task.node,
        ]);
    }
    if all && !is_stale {
        let tasks = response.parse()?.tasks;
        for app in client.list_apps(op::ListApps::new().id(prefix)).await?.parse()?.apps {
            let is_service = is_shown(&app.id) && app.labels.contains_key(LABEL_PROJECT);
            if is_service && tasks.iter().all(|task| task.app_id != app.id) {
                let state = match app.instances {
                    0 => "stopped",
                    _ if client.call(op::ExplainApp::new(&app.id)).await?.parse()?.completed
                        > 0 =>
                    {
                        "completed"
                    }
                    _ if (app
                        .labels
                        .get(LABEL_RESTART)
                        .is_some_and(|policy| policy == "never")
                        || app.labels.contains_key(LABEL_RESTART_ATTEMPTS))
                        && client.call(op::ExplainApp::new(&app.id)).await?.parse()?.waiting
                            == 0 =>
                    {
                        "exited"
                    }
                    _ => "pending",
                };
                if matches(&app.id, state, "-", "") {
                    let task = if is_narrow { format!("({})", app.id) } else { "-".into() };
                    table.row(vec![task, app.id, state.into()]);
                }
            }
        }
    }
    let mut exited = exited_table(&exited);
    if is_narrow {
        let columns = crate::platform::terminal_size().map_or(0, |(_, columns)| columns.into());
        let width = WIDTH_MIN.max(columns);
        if !table.fits(width) {
            table.fit(0, &["HOST", "NAME", "ADDRESS", "NETWORKS"]);
        }
        table.fit(width, &["APP", "UP", "HEALTH", "PORTS"]);
        exited.fit(width, &["APP", "STATE", "MESSAGE", "RESTARTS", "NODE"]);
    }
    table.sorted().print()?;
    if all {
        print(&format!("\n{}", exited.render()))?;
    }
    Ok(0)
}

fn display_state(state: &str) -> String {
    state.trim_start_matches("TASK_").to_lowercase()
}

/// Returns the prefix of a task's ID by which `logs` and `exec` find it.
fn short_id(id: &str) -> &str {
    const INFIX: &str = ".instance-";
    id.find(INFIX)
        .and_then(|at| id.get(..at + INFIX.len() + super::logs::INSTANCE_CHARS))
        .unwrap_or(id)
}

/// Lists the host ports that accept connections.
fn open_ports(ports: &[u16], member: Option<&MemberInstance>) -> String {
    let is_open = |port: &u16| member.is_none_or(|member| !member.closed_host_ports.contains(port));
    port_list(ports.iter().copied().filter(is_open))
}

fn with_networks(mut row: Vec<String>, member: Option<&MemberInstance>) -> Vec<String> {
    row.extend(
        member.into_iter().flat_map(|member| [member.address.clone(), member.networks.join(",")]),
    );
    row
}

fn exited_table(exited: &[TaskExitView]) -> Table {
    let mut table =
        Table::new(&["EXITED TASK", "APP", "STATE", "EXIT", "RESTARTS", "NODE", "AGO", "MESSAGE"]);
    for exit in exited.iter().rev() {
        table.row(vec![
            exit.task_id.clone(),
            exit.app.clone(),
            display_state(&exit.state),
            exit.exit_code.map_or_else(|| "-".into(), |code| code.to_string()),
            (exit.restarts + runs_before(&exit.task_id)).to_string(),
            exit.host.clone(),
            age(exit.seconds_ago),
            exit.message.lines().next().unwrap_or_default().into(),
        ]);
    }
    table
}

/// Returns how many times the instance ran before this task. A task ID ends with its run number,
/// starting at 1.
fn runs_before(task_id: &str) -> u32 {
    let run = task_id.rsplit_once('.').and_then(|(_, run)| run.parse::<u32>().ok());
    run.map_or(0, |run| run.saturating_sub(1))
}

/// Maps agent IDs to node names. The map is empty if no master responds.
async fn names(client: &Client) -> BTreeMap<String, String> {
    let Ok(response) = client.call(op::ListAgents::new()).await else { return BTreeMap::new() };
    let agents = response.parse().unwrap_or_default();
    agents.into_iter().map(|agent| (agent.id, agent.name)).collect()
}

/// Formats a task's state for display, such as `running`.
pub(crate) fn state(task: &Task) -> String {
    display_state(&task.state)
}

pub(crate) fn health(task: &Task) -> &'static str {
    let results = &task.health_check_results;
    if results.is_empty() {
        return "-";
    }
    if results.iter().all(|result| result.alive) { "healthy" } else { "unhealthy" }
}

/// Formats the time elapsed since an API timestamp.
fn since(started: &str) -> String {
    let Some(started) = timestamp::parse(started) else { return "-".into() };
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    age(now.as_secs().saturating_sub(started.0 / 1_000))
}

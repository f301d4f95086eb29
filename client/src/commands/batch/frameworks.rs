//! `frameworks` and `roles`: Mesos frameworks, and how they share the cluster with apps and jobs.

use crate::api::Client;
use crate::commands::args::{GlobalArgs, Names};
use crate::commands::listings::{self, Kind};
use crate::output::print;
use crate::table::{Table, age};
use anyhow::Result;
use bramble_core::model::MesosState;
use bramble_protocol::native::{
    Amounts, FrameworkTaskView, FrameworkView, Quota, RoleUpdate, RoleView,
};
use bramble_protocol::operations as op;
use clap::{Args, Subcommand};

/// The number of a framework's failed tasks that `why` lists.
const FAILURES_SHOWN: usize = 5;

#[derive(Subcommand, Debug)]
pub enum FrameworksCommand {
    /// List frameworks
    Ls,
    /// Print the JSON of frameworks
    Inspect(Names),
    /// List a framework's active and recent tasks
    Tasks {
        /// Framework name or id
        framework: String,
    },
    /// Kill a task. Its scheduler gets TASK_KILLED, and may launch it again
    Kill {
        /// The framework's own ID for the task
        task: String,
        /// Framework name or id, if several have such a task
        #[arg(long)]
        framework: Option<String>,
    },
    /// Remove a framework and kill its tasks
    Rm {
        /// Framework name or id
        framework: String,
    },
}

#[derive(Subcommand, Debug)]
pub enum RolesCommand {
    /// List roles with their weights, quotas and shares
    Ls,
    /// Print the JSON of roles
    Inspect(Names),
    /// Change a role's weight, quota or mounts
    #[command(visible_alias = "create")]
    Set(SetArgs),
    /// Remove a role's weight, quota and mounts
    Rm {
        /// Role name
        role: String,
    },
}

#[derive(Args, Debug)]
pub struct SetArgs {
    /// Role name
    role: String,
    #[command(flatten)]
    settings: Settings,
}

#[derive(Args, Debug)]
#[group(required = true)]
struct Settings {
    /// Share relative to other roles, which have 1 by default
    #[arg(long, value_parser = amount)]
    weight: Option<f64>,
    /// Maximum number of cores that the role's tasks may reserve
    #[arg(long, value_parser = amount)]
    cpus: Option<f64>,
    /// Maximum memory that the role's tasks may reserve
    #[arg(long, value_name = "SIZE", value_parser = size_mib)]
    mem: Option<f64>,
    /// Maximum disk space that the role's tasks may reserve
    #[arg(long, value_name = "SIZE", value_parser = size_mib)]
    disk: Option<f64>,
    /// Maximum number of GPUs that the role's tasks may reserve
    #[arg(long)]
    gpus: Option<u32>,
    /// Mount a host path in the role's framework tasks that have no image (repeatable; replaces the list)
    #[arg(long = "mount", value_name = "PATH[:ro]")]
    mounts: Vec<String>,
}

fn size_mib(text: &str) -> Result<f64, &'static str> {
    amount(text).or_else(|_| crate::commands::args::mebibytes(text).map(f64::from))
}

fn amount(text: &str) -> Result<f64, &'static str> {
    text.parse()
        .ok()
        .filter(|number: &f64| number.is_finite())
        .ok_or("expected a number without a unit")
}

fn mib(amount: f64) -> String {
    format!("{amount:.0} MiB")
}

fn cells(amounts: Amounts) -> [String; 2] {
    [amounts.cpus.to_string(), mib(amounts.mem)]
}

pub async fn frameworks(
    client: &Client,
    global: &GlobalArgs,
    command: FrameworksCommand,
) -> Result<u8> {
    match command {
        FrameworksCommand::Inspect(args) => {
            return listings::inspect(client, Kind::Framework, &args).await;
        }
        FrameworksCommand::Ls => {
            let Some(all) = global.print_or_parse(client.call(op::ListFrameworks::new()).await?)?
            else {
                return Ok(0);
            };
            let mut table =
                Table::new(&["FRAMEWORK", "STATUS", "ROLES", "TASKS", "CPUS", "MEMORY", "ID"]);
            for framework in all {
                let status = if framework.connected { "connected" } else { "disconnected" };
                let [cpus, memory] = cells(framework.used);
                table.row(vec![
                    framework.name,
                    status.into(),
                    framework.roles.join(","),
                    framework.active_tasks.to_string(),
                    cpus,
                    memory,
                    framework.id,
                ]);
            }
            table.sorted().print()?;
        }
        FrameworksCommand::Tasks { framework } => {
            let Some(found) =
                global.print_or_parse(client.call(op::GetFramework::new(&framework)).await?)?
            else {
                return Ok(0);
            };
            let mut table =
                Table::new(&["TASK", "NAME", "STATE", "NODE", "CPUS", "MEMORY", "MESSAGE"]);
            for task in found.tasks {
                let [cpus, memory] = cells(task.resources);
                table.row(vec![
                    task.id,
                    task.name,
                    task.state,
                    task.node,
                    cpus,
                    memory,
                    task.message,
                ]);
            }
            table.print()?;
        }
        FrameworksCommand::Kill { task, framework } => {
            if let Some(task) = global.print_or_parse(
                client
                    .call(op::KillFrameworkTask::new().id(&task).framework(framework.as_deref()))
                    .await?,
            )? {
                print(&format!("killing task {} of framework {}\n", task.id, task.framework))?;
            }
        }
        FrameworksCommand::Rm { framework } => {
            if let Some(removed) =
                global.print_or_parse(client.call(op::TearDownFramework::new(&framework)).await?)?
            {
                print(&format!(
                    "removed framework {}; tasks killed: {}\n",
                    removed.id, removed.active_tasks
                ))?;
            }
        }
    }
    Ok(0)
}

/// Prints the state of a framework, or of the tasks with this ID. Returns `false` if there is neither.
pub(crate) async fn explain(client: &Client, global: &GlobalArgs, id: &str) -> Result<bool> {
    if explain_tasks(client, global, id).await? {
        return Ok(true);
    }
    let Ok(response) = client.call(op::GetFramework::new(id)).await else { return Ok(false) };
    if let Some(framework) = global.print_or_parse(response)? {
        let active = client.call(op::ListFrameworks::new()).await?.parse()?;
        print(&diagnosis(&framework, active.iter().any(|other| other.id == framework.id)))?;
    }
    Ok(true)
}

fn diagnosis(framework: &FrameworkView, is_active: bool) -> String {
    let FrameworkView { name, active_tasks, offered, failover_timeout_seconds, .. } = framework;
    let status = match (is_active, framework.connected) {
        (false, _) => "removed",
        (true, false) => "disconnected",
        (true, true) => "connected",
    };
    let mut lines = vec![format!("framework {name}: {status}, active tasks: {active_tasks}")];
    lines.push(if !is_active {
        "it was torn down. Its scheduler must subscribe with a new ID".into()
    } else if !framework.connected {
        let timeout = age(*failover_timeout_seconds);
        format!("start its scheduler: the framework and its tasks are removed after {timeout} without one")
    } else if offered.cpus > 0.0 || offered.mem > 0.0 {
        format!("its scheduler holds offers of {} cpus and {}", offered.cpus, mib(offered.mem))
    } else {
        "its scheduler holds no offers. If it waits for one, check its quota and share with `bramble role ls`".into()
    });
    let failed = framework.tasks.iter().filter(|task| {
        use MesosState::{Dropped, Error, Failed, Gone, Lost, Unreachable};
        matches!(
            MesosState::parse(&task.state),
            Some(Failed | Error | Lost | Dropped | Gone | Unreachable)
        )
    });
    let describe = |task: &FrameworkTaskView| {
        format!("task {}: {} on {}: {}", task.id, task.state, task.node, task.message)
    };
    lines.extend(failed.rev().take(FAILURES_SHOWN).map(describe));
    lines.join("\n") + "\n"
}

async fn explain_tasks(client: &Client, global: &GlobalArgs, id: &str) -> Result<bool> {
    let response = client.call(op::ListFrameworkTasks::new().id(Some(id))).await.ok();
    let Some(response) = response.filter(|response| response.json.get(0).is_some()) else {
        return Ok(false);
    };
    for task in global.print_or_parse(response)?.into_iter().flatten() {
        let FrameworkTaskView { id, framework, state, node, message, .. } = task;
        let message = if message.is_empty() { message } else { format!("{message}\n") };
        print(&format!("task {id} of framework {framework}: {state} on {node}\n{message}"))?;
    }
    Ok(true)
}

pub async fn roles(client: &Client, global: &GlobalArgs, command: RolesCommand) -> Result<u8> {
    let (role, update) = match command {
        RolesCommand::Inspect(args) => return listings::inspect(client, Kind::Role, &args).await,
        RolesCommand::Ls => {
            return print_roles(global.print_or_parse(client.call(op::ListRoles::new()).await?)?);
        }
        RolesCommand::Rm { role } => (role, RoleUpdate::default()),
        RolesCommand::Set(SetArgs { role, settings: new }) => {
            let current = client
                .call(op::ListRoles::new())
                .await?
                .parse()?
                .into_iter()
                .find(|other| other.name == role);
            let (weight, old, mounts) = current
                .map(|current| (Some(current.weight), current.quota, current.mounts))
                .unwrap_or_default();
            let mounts = if new.mounts.is_empty() { mounts } else { new.mounts };
            let quota = Quota {
                cpus: new.cpus.or(old.cpus),
                mem: new.mem.or(old.mem),
                disk: new.disk.or(old.disk),
                gpus: new.gpus.or(old.gpus),
            };
            (role, RoleUpdate { weight: new.weight.or(weight), quota, mounts })
        }
    };
    print_roles(
        global
            .print_or_parse(client.send(op::PutRole::new(&role), &update).await?)?
            .map(|role| vec![role]),
    )
}

fn print_roles(roles: Option<Vec<RoleView>>) -> Result<u8> {
    let Some(roles) = roles else { return Ok(0) };
    let mut table = Table::new(&["ROLE", "WEIGHT", "SHARE", "CPUS", "MEMORY", "QUOTA", "MOUNTS"]);
    for RoleView { name, weight, quota, used, dominant_share, mounts, .. } in roles {
        let limits = [
            quota.cpus.map(|cpus| format!("{cpus} cpus")),
            quota.mem.map(|mem| format!("{} memory", mib(mem))),
            quota.disk.map(|disk| format!("{} disk", mib(disk))),
            quota.gpus.map(|gpus| format!("{gpus} gpus")),
        ];
        let ([cpus, memory], limits) = (cells(used), Vec::from_iter(limits.into_iter().flatten()));
        let share = format!("{:.0}%", dominant_share * 100.0);
        table.row(vec![
            name,
            weight.to_string(),
            share,
            cpus,
            memory,
            limits.join(", "),
            mounts.join(", "),
        ]);
    }
    table.print().map(|()| 0)
}

//! `jobs` and `job`: manage scheduled jobs and inspect their runs.

use super::runs;
use crate::api::Client;
use crate::commands::args::{GlobalArgs, Names, for_each};
use crate::commands::workloads::logs;
use crate::output::{print, print_json};
use crate::table::{Table, age};
use anyhow::{Context, Result, bail};
use bramble_core::model::BACKUP_JOB;
use bramble_core::remedy::Operation;
use bramble_protocol::native::JobPatch;
use bramble_protocol::native::{JobDetails, JobSummary, RunView};
use bramble_protocol::operations as op;
use bramble_protocol::timestamp;
use clap::{Args, Subcommand};
use http::StatusCode;
use std::time::{SystemTime, UNIX_EPOCH};

/// Maximum number of characters of a command shown in the job list.
const COMMAND_CHARS: usize = 40;

#[derive(Args, Debug)]
pub struct JobsArgs {
    /// Include one-off runs started by `bramble run`
    #[arg(short, long)]
    all: bool,
}

#[derive(Subcommand, Debug)]
pub enum JobAction {
    /// Run a job now and stream its output
    ///
    /// Exits with the job's exit code.
    Run {
        #[arg(value_parser = crate::commands::args::name)]
        job: String,
        /// Do not wait for the run to finish
        #[arg(short, long)]
        detach: bool,
        /// Override the job's arguments
        #[arg(last = true, value_name = "ARGUMENTS")]
        arguments: Vec<String>,
    },
    /// List a job's runs, newest first
    History {
        #[arg(value_parser = crate::commands::args::name)]
        job: String,
        /// Only show runs whose state, node, message or time contains this text
        #[arg(value_name = "FILTER")]
        filter: Option<String>,
    },
    /// Print the output of a job's latest run
    Logs {
        #[arg(value_parser = crate::commands::args::name)]
        job: String,
        /// Show an earlier run, by its ID, or by its position in the history (1 is the latest)
        #[arg(long, value_name = "RUN")]
        run: Option<String>,
        /// Follow the output
        #[arg(short, long)]
        follow: bool,
        /// Show only the last N lines
        #[arg(short = 'n', long, value_name = "N")]
        tail: Option<u32>,
    },
    /// Print a job's definition in the format that `deploy` accepts
    Show {
        #[arg(value_parser = crate::commands::args::name)]
        job: String,
    },
    /// Disable a job
    ///
    /// The job is no longer started by its schedule or by the jobs that it depends on. A run in
    /// progress continues.
    Disable {
        #[arg(value_parser = crate::commands::args::name)]
        job: String,
    },
    /// Enable a disabled job
    Enable {
        #[arg(value_parser = crate::commands::args::name)]
        job: String,
    },
    /// Kill a job's active runs
    Kill {
        #[arg(value_parser = crate::commands::args::name)]
        job: String,
    },
    /// Remove a job and kill its active runs
    Rm(Names),
}

/// Runs `bramble job ls`.
pub async fn list(client: &Client, global: &GlobalArgs, args: JobsArgs) -> Result<u8> {
    let jobs = client.call(op::ListJobs::new()).await?.parse()?;
    let visible = jobs.iter().filter(|job| args.all || !job.single);
    if global.json {
        print_json(&serde_json::to_value(visible.collect::<Vec<_>>())?)?;
        return Ok(0);
    }
    let mut table = Table::new(&["JOB", "SCHEDULE", "NEXT", "LAST", "ACTIVE", "COMMAND"]);
    for job in visible {
        table.row(vec![
            job.name.clone(),
            format_trigger(job),
            job.next.as_deref().map_or_else(|| "-".into(), format_time_until),
            format_last_run(job),
            format_active_runs(job),
            truncate_command(&format!("{} {}", job.image, job.command)),
        ]);
    }
    table.sorted().print()?;
    Ok(0)
}

/// Joins arguments with shell quoting.
fn quoted(arguments: &[String]) -> Result<String> {
    shlex::try_join(arguments.iter().map(String::as_str)).context("an argument contains a NUL byte")
}

fn format_trigger(job: &JobSummary) -> String {
    let when = match (job.schedule.as_str(), job.parents.is_empty()) {
        ("", false) => format!("after {}", job.parents.join(", ")),
        ("", true) if job.name == BACKUP_JOB => "see `bramble backup`".into(),
        ("", true) => "on demand".into(),
        (schedule, _) if job.time_zone.is_empty() => schedule.into(),
        (schedule, _) => format!("{schedule} {}", job.time_zone),
    };
    if job.disabled { format!("{when} (disabled)") } else { when }
}

fn format_last_run(job: &JobSummary) -> String {
    match (&job.last, &job.last_at) {
        (Some(state), Some(at)) => format!("{state} {} ago", format_age(at)),
        _ => "-".into(),
    }
}

fn format_active_runs(job: &JobSummary) -> String {
    match (job.running, job.waiting) {
        (0, 0) => "-".into(),
        (running, 0) => format!("{running} running"),
        (0, waiting) => format!("{waiting} waiting"),
        (running, waiting) => format!("{running} running, {waiting} waiting"),
    }
}

fn truncate_command(command: &str) -> String {
    let line = command.split_whitespace().collect::<Vec<_>>().join(" ");
    match line.char_indices().nth(COMMAND_CHARS) {
        Some((end, _)) => format!("{}...", &line[..end]),
        None => line,
    }
}

fn seconds_since(time: &str) -> i64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |now| now.as_secs());
    let at = timestamp::parse(time).map_or(0, |time| time.0 / 1000);
    i64::try_from(now).unwrap_or(i64::MAX) - i64::try_from(at).unwrap_or(i64::MAX)
}

fn format_age(time: &str) -> String {
    age(u64::try_from(seconds_since(time)).unwrap_or(0))
}

fn format_time_until(time: &str) -> String {
    format!("in {}", age(u64::try_from(-seconds_since(time)).unwrap_or(0)))
}

/// Runs a `bramble job` subcommand.
pub async fn run(client: &Client, global: &GlobalArgs, command: JobAction) -> Result<u8> {
    match command {
        JobAction::Run { job, detach, arguments } => {
            let arguments = quoted(&arguments)?;
            let mut run = runs::start(
                global,
                client.call(op::StartRun::new(&job).arguments(Some(&arguments))),
            )
            .await?;
            if !detach {
                return run.follow(client).await;
            }
            if !global.json {
                print(&format!(
                    "started {job}. Follow its output with `{}`\n",
                    Operation::JobLogs { job: job.to_string(), follow: true }
                ))?;
            }
            Ok(0)
        }
        JobAction::History { job, filter } => history(client, global, &job, filter).await,
        JobAction::Logs { job, run, follow, tail } => {
            let task = task_of(client, &job, run.as_deref()).await?;
            logs::run(client, logs::LogsArgs::of_task(task, follow, tail)).await
        }
        JobAction::Show { job } => {
            // Check that the job exists first, because the Chronos endpoint reports an unknown job
            // as a bad request.
            runs::details(client, &job).await?;
            print_json(&client.call(op::ChronosGetJob::new(&job)).await?.json)?;
            Ok(0)
        }
        JobAction::Disable { job } => set_disabled(client, global, &job, true).await,
        JobAction::Enable { job } => set_disabled(client, global, &job, false).await,
        JobAction::Kill { job } => {
            client.call(op::StopRuns::new(&job)).await?;
            print(&format!("killed the runs of {job}\n"))?;
            Ok(0)
        }
        JobAction::Rm(args) => for_each(&args.names, async |job| remove(client, job).await).await,
    }
}

async fn remove(client: &Client, job: &str) -> Result<u8> {
    let before = client.call(op::ListJobs::new()).await?.parse()?;
    client.call(op::RemoveJob::new(job)).await?;
    print(&format!("removed job {job}\n"))?;
    let was_dependent = |other: &&JobSummary| {
        before.iter().any(|candidate| {
            candidate.name == other.name && candidate.parents.iter().any(|parent| parent == job)
        })
    };
    for other in client.call(op::ListJobs::new()).await?.parse()?.iter().filter(was_dependent) {
        print(&format!(
            "{} depended on this job and now starts {}\n",
            other.name,
            format_trigger(other)
        ))?;
    }
    Ok(0)
}

async fn set_disabled(
    client: &Client,
    global: &GlobalArgs,
    job: &str,
    disabled: bool,
) -> Result<u8> {
    let response = client.send(op::ChangeJob::new(job), &JobPatch { disabled }).await?;
    if global.json {
        print_json(&response.json)?
    } else {
        print(if disabled { "disabled\n" } else { "enabled\n" })?
    }
    Ok(0)
}

/// Returns the first group of digits of a run's UUID.
fn short_id(run: &RunView) -> &str {
    let uuid = run.id.rsplit(".instance-").next().unwrap_or_default();
    uuid.split('-').next().unwrap_or_default()
}

async fn history(
    client: &Client,
    global: &GlobalArgs,
    job: &str,
    filter: Option<String>,
) -> Result<u8> {
    let mut details = runs::details(client, job).await?;
    let filter = filter.unwrap_or_default().to_lowercase();
    let mut runs: Vec<(usize, RunView)> = details.runs.drain(..).enumerate().collect();
    runs.retain(|(_, run)| {
        let fields = [
            &run.state,
            &run.cause,
            &run.due,
            runs::message(run),
            run.host.as_ref().unwrap_or(&run.id),
            &run.id,
        ];
        fields.iter().any(|field| field.to_lowercase().contains(&filter))
    });
    if global.json {
        details.runs = runs.into_iter().map(|(_, run)| run).collect();
        print_json(&serde_json::to_value(&details)?)?;
        return Ok(0);
    }
    let headers =
        ["RUN", "DUE", "TRIGGER", "STATE", "DURATION", "ATTEMPTS", "EXIT", "NODE", "MESSAGE"];
    let mut table = Table::new(&headers);
    let skipped = details
        .skips
        .into_iter()
        .filter(|due| "skipped".contains(&filter) || due.contains(&filter));
    let (state, cause) = ("skipped".to_string(), "schedule".to_string());
    let skipped = skipped.map(|due| {
        (
            "-".into(),
            RunView { due, state: state.clone(), cause: cause.clone(), ..RunView::default() },
        )
    });
    let mut skipped = skipped.peekable();
    let mut rows = Vec::new();
    for (_, run) in runs {
        rows.extend(std::iter::from_fn(|| skipped.next_if(|(_, skip)| skip.due > run.due)));
        rows.push((short_id(&run).into(), run));
    }
    for (number, run) in rows.into_iter().chain(skipped) {
        table.row(vec![
            number,
            run.due.clone(),
            run.cause.clone(),
            run.state.clone(),
            run_duration(&run),
            run.tries.to_string(),
            run.exit_code.map_or_else(|| "-".into(), |code| code.to_string()),
            run.host.clone().unwrap_or_else(|| "-".into()),
            runs::message(&run).replace('\n', " "),
        ]);
    }
    table.print()?;
    Ok(0)
}

/// Prints a job's scheduling status. Returns `false` if the job does not exist.
pub(crate) async fn explain(client: &Client, global: &GlobalArgs, job: &str) -> Result<bool> {
    let response = match client.call(op::GetJob::new(job)).await {
        Err(error) if error.status() == Some(StatusCode::NOT_FOUND) => return Ok(false),
        response => response?,
    };
    if let Some(details) = global.print_or_parse(response)? {
        print(&why(&details))?;
    }
    Ok(true)
}

/// Describes a job's next start, its active runs and the result of its last run.
fn why(details: &JobDetails) -> String {
    let job = &details.job;
    let next = job.next.iter().map(|at| format!(", next {}", format_time_until(at)));
    let mut text =
        format!("{}: starts {}{}\n", job.name, format_trigger(job), next.collect::<String>());
    if !job.waits_for.is_empty() {
        let missing = job.waits_for.join(", ");
        text += &format!("waiting for the next successful run of {missing}\n");
    }
    if job.next.is_none() && !job.schedule.is_empty() && !job.disabled {
        text += "no scheduled runs left\n";
    }
    let first_finished = details.runs.iter().position(|run| run.ended.is_some());
    let active_count = first_finished.unwrap_or(details.runs.len());
    for run in details.runs.iter().take(active_count + 1) {
        let when =
            run.ended.as_ref().map(|at| format!(" {} ago", format_age(at))).unwrap_or_default();
        let host = run.host.iter().map(|host| format!(" on {host}")).collect::<String>();
        let message = if run.message.is_empty() { "" } else { ": " };
        text += &format!(
            "run of {}: {}{when}{host}{message}{}\n",
            run.due,
            run.state,
            runs::message(run)
        );
    }
    if details.runs.iter().any(|run| run.task.is_some()) {
        text += &format!(
            "run `{}` for details\n",
            Operation::JobLogs { job: job.name.clone(), follow: false }
        );
    }
    text
}

fn run_duration(run: &RunView) -> String {
    let time = |text: &Option<String>| timestamp::parse(text.as_deref()?);
    match (time(&run.started), time(&run.ended)) {
        (Some(started), Some(finished)) => {
            format!("{:.1}s", finished.since_ms(started) as f64 / 1000.0)
        }
        (Some(_), None) => format_age(run.started.as_deref().unwrap_or_default()),
        _ => "-".into(),
    }
}

/// Returns the task that holds a run's output.
async fn task_of(client: &Client, job: &str, run: Option<&str>) -> Result<String> {
    let details = runs::details(client, job).await?;
    let first = details.runs.first().filter(|run| run.task.is_none());
    let pending_reason = first.map(|run| run.message.clone()).unwrap_or_default();
    let selected = match run {
        // A pending run has no output.
        None => details.runs.into_iter().find(|run| run.task.is_some()),
        Some(id) if details.runs.iter().any(|run| short_id(run) == id) => {
            details.runs.into_iter().find(|run| short_id(run) == id)
        }
        Some(run) => match run.parse::<usize>() {
            Ok(number) => details.runs.into_iter().nth(number.saturating_sub(1)),
            Err(_) => details.runs.into_iter().find(|candidate| candidate.id == run),
        },
    };
    match (selected.and_then(|run| run.task), run) {
        (Some(task), _) => Ok(task),
        (None, None) if pending_reason.is_empty() => {
            bail!(
                "{job} has not run yet. Start it with `{}`",
                Operation::RunJob { job: job.into() }
            )
        }
        (None, None) => bail!("{job} has no output yet: {pending_reason}"),
        (None, Some(run)) => {
            bail!(
                "{job} has no output for run {run}. See `{}`",
                Operation::JobHistory { job: job.into() }
            )
        }
    }
}

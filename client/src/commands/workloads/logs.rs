//! `logs`: prints the output of tasks. With several tasks, each line is prefixed with its task.

mod merged;

use crate::api::{Client, with_retries};
use crate::output::{Stream, note, write_to};
use anyhow::{Context, Result};
use bramble_core::model::Time;
use bramble_protocol::lines::LinePrefixer;
use bramble_protocol::operations as op;
use bramble_protocol::timestamp;
use clap::Args;
use http_body_util::BodyExt;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};
use tokio::task::JoinSet;

/// Poll interval for new tasks while following an app's output.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How long a node may take to reconnect after a leader change.
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(20);
/// The value of `--tail all`.
const TAIL_ALL: u32 = u32::MAX;
/// Largest byte offset at which a reconnect can resume. A longer log may have been rotated, which
/// shifts its offsets.
const RESUME_BYTES_MAX: usize = 4 << 20;
/// Number of instance ID characters shown in a line prefix.
pub(super) const INSTANCE_CHARS: usize = 6;

#[derive(Args, Clone, Debug)]
pub struct LogsArgs {
    /// Task ID, task ID prefix, or an app or project for all of its tasks
    pub(crate) task: String,
    #[command(flatten)]
    options: LogOptions,
}

#[derive(Args, Clone, Debug, Default)]
pub struct LogOptions {
    /// Follow the output, including that of replacement tasks
    #[arg(short, long)]
    pub(crate) follow: bool,
    /// Do not prefix lines with their task
    #[arg(long)]
    no_log_prefix: bool,
    /// Show only standard error
    #[arg(long)]
    stderr: bool,
    /// Show only standard output
    #[arg(long, conflicts_with = "stderr")]
    stdout: bool,
    /// Show only the last N lines of each app, or `all`
    #[arg(short = 'n', long, value_name = "N", value_parser = parse_tail)]
    tail: Option<u32>,
    /// Show only lines since a relative duration (10m, 1h30m), a date (2026-01-02), an RFC 3339
    /// timestamp (2026-01-02T15:04:05Z) or a Unix timestamp. A date or time without an offset is in
    /// UTC
    #[arg(long, value_name = "TIME", value_parser = crate::commands::time_arg::parse)]
    since: Option<Time>,
    /// Show only lines up to this time
    #[arg(long, value_name = "TIME", value_parser = crate::commands::time_arg::parse)]
    until: Option<Time>,
    /// Show only lines that contain this text, in any case
    #[arg(long, value_name = "TEXT")]
    grep: Option<String>,
    /// Prefix each line with the time at which it was written, in UTC
    ///
    /// Without --follow, the lines of all tasks and streams are sorted by time.
    #[arg(short, long)]
    timestamps: bool,
    /// The task has a log, but its node may be reconnecting. Until then, an exited task is unknown.
    #[arg(skip)]
    waits_for_node: bool,
}

impl LogOptions {
    fn needs_search(&self) -> bool {
        self.until.is_some() || self.grep.is_some()
    }
}

impl LogsArgs {
    /// Selects both standard output and standard error of one task, which may have exited.
    pub fn of_task(task: String, follow: bool, tail: Option<u32>) -> Self {
        Self { task, options: LogOptions { follow, tail, ..<_>::default() } }
    }
}

fn parse_tail(text: &str) -> Result<u32, String> {
    match text {
        "all" => Ok(TAIL_ALL),
        _ => text.parse().map_err(|_| "expected a number of lines or `all`".into()),
    }
}

/// Follows a task's standard output and standard error until the task exits.
pub async fn of_task(client: &Client, task: &str) -> Result<()> {
    let options = LogOptions { follow: true, waits_for_node: true, ..<_>::default() };
    run(client, LogsArgs { task: task.into(), options }).await.map(|_| ())
}

/// One log stream (standard output or standard error) of a task.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Source {
    task: String,
    stderr: bool,
    /// The local stream that the log is written to.
    to: Stream,
    /// Prefix of each line.
    prefix: String,
}

pub async fn run(client: &Client, LogsArgs { task, options }: LogsArgs) -> Result<u8> {
    let apps = super::names::resolve(client, &task).await.unwrap_or_default();
    let includes_history = !task.contains(".instance-");
    let names =
        if apps.is_empty() { vec![task] } else { apps.into_iter().map(|app| app.id).collect() };
    if includes_history || options.needs_search() {
        return print_history(client, &names, options).await;
    }
    print_current(client, &names, options).await
}

/// Prints the logs of apps across restarts and nodes, if the cluster can provide them.
pub async fn print_history(client: &Client, names: &[String], args: LogOptions) -> Result<u8> {
    let request = merged::request(names, &args);
    match merged::open(client, &request).await {
        Ok(body) => {
            let is_prefixed = !args.no_log_prefix
                && (names.len() > 1 || tasks_of_all(client, names).await.len() > 1);
            Box::pin(merged::print(client, request, body, (is_prefixed, args.timestamps)))
                .await
                .map(|()| 0)
        }
        // The node has no master.
        Err(error) if !args.needs_search() => {
            match error.status() {
                Some(http::StatusCode::SERVICE_UNAVAILABLE) => {
                    note!("no leader is available, so only current tasks are shown")
                }
                Some(http::StatusCode::NOT_ACCEPTABLE) => {
                    note!("the leader has an earlier release, so only current tasks are shown")
                }
                _ => {}
            }
            print_current(client, names, args).await
        }
        Err(error) => Err(error).context("cannot search the logs"),
    }
}

/// Prints the logs of tasks, or of the current tasks of apps and pods.
pub async fn print_current(client: &Client, names: &[String], args: LogOptions) -> Result<u8> {
    let mut known: BTreeSet<String> = tasks_of_all(client, names).await.into_iter().collect();
    let multiple_tasks = known.len() > 1 || names.len() > 1;
    let mut reading = JoinSet::new();
    let mut initial_sources: Vec<Source> =
        known.iter().flat_map(|task| sources(&args, task, multiple_tasks)).collect();
    // With `--follow`, use the resolved task ID, so that a reconnect cannot resume in a replacement
    // task's log.
    if let [name] = names
        && (known.is_empty() || !(multiple_tasks || args.follow))
    {
        // Use the name as given, because it may refer to a task that has exited.
        initial_sources = sources(&args, name.trim_start_matches('/'), false);
    }
    // An app that has no task may have the log of one that has exited.
    for name in names.iter().filter(|_| names.len() > 1).map(|name| name.trim_start_matches('/')) {
        let has_task = known
            .iter()
            .any(|task| task.starts_with(&format!("{}.instance-", name.replace('/', "_"))));
        let exited = if has_task { Vec::new() } else { sources(&args, name, true) };
        if let Some(first) = exited.first()
            && client.download(request(&LogOptions::default(), first)).await.is_ok()
        {
            initial_sources.extend(exited);
        }
    }
    if args.timestamps && !args.follow {
        return print_in_time_order(client, &args, &initial_sources).await.map(|()| 0);
    }
    for source in initial_sources {
        reading.spawn(print_log(client.clone(), args.clone(), source));
    }
    let mut polls = tokio::time::interval(POLL_INTERVAL);
    loop {
        tokio::select! {
            result = reading.join_next() => {
                // All logs have been read, or standard output is closed.
                let Some(result) = result else { return Ok(0) };
                if !result.context("failed to read a log")?? {
                    return Ok(0);
                }
            }
            _ = polls.tick(), if args.follow && !known.is_empty() => {
                let current_tasks = tasks_of_all(client, names).await;
                let new: Vec<String> = current_tasks.into_iter().filter(|id| known.insert(id.clone())).collect();
                for source in new.iter().flat_map(|task| sources(&args, task, multiple_tasks)) {
                    reading.spawn(print_log(client.clone(), args.clone(), source));
                }
            }
        }
    }
}

/// Returns the log streams to print for a task. With `multiple_tasks`, each line gets a prefix.
fn sources(args: &LogOptions, task: &str, multiple_tasks: bool) -> Vec<Source> {
    let prefix = if multiple_tasks && !args.no_log_prefix { prefix(task) } else { String::new() };
    let source = |stderr, to| Source { task: task.into(), stderr, to, prefix: prefix.clone() };
    match (args.stdout, args.stderr) {
        (false, false) => vec![source(false, Stream::Out), source(true, Stream::Err)],
        (_, stderr) => vec![source(stderr, Stream::Out)],
    }
}

async fn tasks_of_all(client: &Client, names: &[String]) -> Vec<String> {
    futures_util::future::join_all(names.iter().map(|name| tasks(client, name))).await.concat()
}

/// Returns the task IDs of an app or pod, or an empty list if `name` is a task or is unknown.
async fn tasks(client: &Client, name: &str) -> Vec<String> {
    if name.contains(".instance-") {
        return Vec::new();
    }
    if let Ok(response) = client.app_tasks(name).await {
        let tasks = response.parse().unwrap_or_default().tasks;
        return tasks.into_iter().map(|task| task.id).collect();
    }
    let Ok(response) = client.pod_status(name).await else { return Vec::new() };
    let instances = response.parse().unwrap_or_default().instances;
    let containers = instances.into_iter().flat_map(|instance| instance.containers);
    containers.map(|container| container.container_id).filter(|id| !id.is_empty()).collect()
}

/// Returns a task's line prefix, such as `web.7f3a1c | `. For a pod, it includes the container
/// name.
fn prefix(task: &str) -> String {
    let Some((app, rest)) = task.split_once(".instance-") else { return format!("{task} | ") };
    let mut parts = rest.split('.');
    let instance: String = parts.next().unwrap_or_default().chars().take(INSTANCE_CHARS).collect();
    match parts.next().filter(|container| *container != "_app") {
        Some(container) => format!("{app}.{instance}.{container} | "),
        None => format!("{app}.{instance} | "),
    }
}

/// Prints a log stream to its end. Returns `false` if the local output stream is closed.
async fn print_log(client: Client, args: LogOptions, source: Source) -> Result<bool> {
    let logs = request(&args, &source);
    let tail = args.tail.filter(|lines| *lines != TAIL_ALL);
    let (deadline, mut has_noted) = (Instant::now() + RECONNECT_TIMEOUT, source.stderr);
    let mut body = loop {
        match client.download(logs.clone().tail(tail)).await {
            Err(error)
                if args.waits_for_node
                    && Instant::now() < deadline
                    && error
                        .status()
                        .is_none_or(|status| status == 404 || status.is_server_error()) =>
            {
                if !std::mem::replace(&mut has_noted, true) {
                    note!("waiting for the node that has the output");
                }
                tokio::time::sleep(POLL_INTERVAL).await;
            }
            result => break result?,
        }
    };
    let mut lines = LinePrefixer::new(source.prefix);
    // Bytes printed so far, and bytes to skip after a reconnect.
    let (mut printed, mut skip_bytes) = (0, 0);
    while let Some(frame) = body.frame().await {
        let data = match frame {
            Ok(frame) => frame.into_data().unwrap_or_default(),
            Err(error) if !args.follow => return Err(error).context("log stream interrupted"),
            // The leader changed or the node is restarting.
            Err(_) => {
                // Without a reliable byte offset, resume at the end.
                let at_end = tail.is_some() || printed > RESUME_BYTES_MAX;
                if at_end {
                    note!("log stream of {} interrupted; some lines may be missing", source.task);
                }
                body = with_retries(|| client.download(logs.clone().tail(at_end.then_some(0))))
                    .await?;
                skip_bytes = if at_end { 0 } else { printed };
                continue;
            }
        };
        let new = data.slice(skip_bytes.min(data.len())..);
        skip_bytes -= data.len() - new.len();
        printed += new.len();
        // Stop when the reader exits, as in `bramble logs | head`.
        if !write_to(source.to, &lines.push(&new))? {
            return Ok(false);
        }
    }
    write_to(source.to, &lines.flush())
}

/// Reads all streams to their end, then prints their lines merged by timestamp.
async fn print_in_time_order(client: &Client, args: &LogOptions, sources: &[Source]) -> Result<()> {
    let mut logs = Vec::new();
    for source in sources {
        let body = client.download(request(args, source).tail(args.tail)).await?;
        logs.push(body.collect().await.context("log stream interrupted")?.to_bytes());
    }
    let mut lines = Vec::new();
    for (source, log) in sources.iter().zip(&logs) {
        lines.extend(log.split_inclusive(|byte| *byte == b'\n').map(|line| (source, line)));
    }
    // The sort is stable, and lines without a timestamp come first.
    lines.sort_by_cached_key(|(_, line)| {
        let first_word = line.split(|byte| *byte == b' ').next()?;
        timestamp::parse(str::from_utf8(first_word).ok()?)
    });
    for (source, line) in lines {
        let newline: &[u8] = if line.ends_with(b"\n") { b"" } else { b"\n" };
        if !write_to(source.to, &[source.prefix.as_bytes(), line, newline].concat())? {
            break;
        }
    }
    Ok(())
}

/// Returns the request for a stream, without `tail`.
fn request(args: &LogOptions, source: &Source) -> op::GetTaskLogs {
    op::GetTaskLogs {
        task: source.task.clone(),
        stderr: source.stderr,
        follow: args.follow,
        timestamps: args.timestamps,
        since: args.since.map(timestamp::format),
        tail: None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_prefixed_with_their_task() {
        for (task, expected) in [
            ("shop_web.instance-7f3a1c99-0._app.3", "shop_web.7f3a1c | "),
            ("pair.instance-7f3a1c99-0.side.1", "pair.7f3a1c.side | "),
        ] {
            assert_eq!(prefix(task), expected);
        }
    }
}

//! `top`: shows live resource usage of nodes and apps.

use crate::api::Client;
use crate::commands::args::GlobalArgs;
use crate::output::{print, print_json};
use crate::table::Table;
use anyhow::Result;
use bramble_core::units::format_size;
use bramble_protocol::gateway::AppTraffic;
use bramble_protocol::native::NodeUsageView;
use bramble_protocol::operations as op;
use clap::Args;
use serde_json::json;
use std::collections::BTreeMap;
use std::io::IsTerminal;
use std::time::{Duration, Instant};

/// Escape sequence that clears the terminal and moves the cursor to the top.
const CLEAR: &str = "\x1b[H\x1b[2J\x1b[3J";
/// Maximum number of apps shown, so that the table fits on one screen.
const APPS_SHOWN: usize = 30;

#[derive(Args, Clone, Debug)]
pub struct TopArgs {
    /// Refresh interval
    #[arg(short, long, value_name = "DURATION", default_value_t = 2,
        value_parser = delay)]
    delay: u64,
    /// Print once and exit (the default without a terminal)
    #[arg(long, alias = "no-stream")]
    once: bool,
}

/// An app's usage since the previous sample.
#[derive(Clone, Debug, Default, PartialEq)]
struct AppRow {
    tasks: usize,
    cpus: f64,
    memory: u64,
    requests: f64,
    errors: f64,
}

fn delay(text: &str) -> Result<u64, &'static str> {
    let seconds = crate::commands::args::seconds(text)?;
    (1..=3600).contains(&seconds).then_some(seconds).ok_or("expected a duration from 1s to 1h")
}

pub async fn run(client: &Client, global: &GlobalArgs, args: TopArgs) -> Result<u8> {
    let once = args.once || global.json || !std::io::stdout().is_terminal();
    let (mut previous, mut sampled_at) =
        (client.call(op::GetUsage::new()).await?.parse()?, Instant::now());
    loop {
        tokio::time::sleep(Duration::from_secs(args.delay)).await;
        let current = client.call(op::GetUsage::new()).await?.parse()?;
        let seconds = sampled_at.elapsed().as_secs_f64();
        if global.json {
            print_json(&as_json(&previous, &current, seconds))?;
            return Ok(0);
        }
        let text = render(&previous, &current, seconds);
        if !once {
            crate::output::write(CLEAR.as_bytes())?;
        }
        print(&text)?;
        if once {
            return Ok(0);
        }
        (previous, sampled_at) = (current, Instant::now());
    }
}

/// Returns the average number of busy cores between two CPU time samples (in milliseconds).
fn busy_cores(previous: u64, current: u64, seconds: f64) -> f64 {
    current.saturating_sub(previous) as f64 / 1000.0 / seconds
}

fn node_cpu_usage(
    previous: &[NodeUsageView],
    current: &[NodeUsageView],
    seconds: f64,
) -> Vec<(String, f64)> {
    let cpus = |node: &NodeUsageView| {
        let previous_busy_ms =
            previous.iter().find(|entry| entry.id == node.id)?.measured.host.busy_ms;
        Some(busy_cores(previous_busy_ms, node.measured.host.busy_ms, seconds))
    };
    current.iter().map(|entry| (entry.name.clone(), cpus(entry).unwrap_or_default())).collect()
}

fn apps(
    previous: &[NodeUsageView],
    current: &[NodeUsageView],
    seconds: f64,
) -> BTreeMap<String, AppRow> {
    let mut rows: BTreeMap<String, AppRow> = BTreeMap::new();
    for node in current {
        let previous_sample =
            previous.iter().find(|entry| entry.id == node.id).map(|entry| &entry.measured);
        for task in &node.measured.tasks {
            let earlier =
                previous_sample.and_then(|all| all.tasks.iter().find(|entry| entry.id == task.id));
            let row = rows.entry(task.app.to_string()).or_default();
            row.tasks += 1;
            row.memory += task.memory_bytes;
            // A task that started after the previous sample used all its CPU time since then.
            row.cpus +=
                busy_cores(earlier.map_or(0, |earlier| earlier.busy_ms), task.busy_ms, seconds);
        }
        for (app, traffic) in &node.measured.traffic {
            let Some(earlier) = previous_sample.and_then(|all| all.traffic.get(app)) else {
                continue;
            };
            let rate = |count: fn(&AppTraffic) -> u64| {
                count(traffic).saturating_sub(count(earlier)) as f64 / seconds
            };
            let row = rows.entry(app.to_string()).or_default();
            row.requests += rate(|entry| entry.requests);
            row.errors += rate(|entry| entry.errors);
        }
    }
    rows
}

fn render(previous: &[NodeUsageView], current: &[NodeUsageView], seconds: f64) -> String {
    let mut table = Table::new(&["NODE", "CPUS", "MEMORY", "DISK FREE", "TEMP"]);
    for ((name, cpus), node) in node_cpu_usage(previous, current, seconds).into_iter().zip(current)
    {
        let host = &node.measured.host;
        let memory = host.memory_bytes.saturating_sub(host.memory_available_bytes);
        let temperature = node.measured.vitals.temperature_c;
        table.row(vec![
            name,
            format!("{cpus:.2}/{}", host.cpus),
            format!("{}/{}", format_size(memory), format_size(host.memory_bytes)),
            format_size(host.disk_free_bytes),
            temperature.map_or_else(|| "-".into(), |degrees| format!("{degrees}C")),
        ]);
    }
    let mut rows: Vec<(String, AppRow)> = apps(previous, current, seconds).into_iter().collect();
    rows.sort_by(|(_, entry), (_, other)| other.cpus.total_cmp(&entry.cpus));
    let mut list = Table::new(&["APP", "TASKS", "CPUS", "MEMORY", "REQUESTS/S", "ERRORS/S"]);
    for (app, row) in rows.iter().take(APPS_SHOWN) {
        list.row(vec![
            app.clone(),
            row.tasks.to_string(),
            format!("{:.2}", row.cpus),
            format_size(row.memory),
            format!("{:.1}", row.requests),
            format!("{:.1}", row.errors),
        ]);
    }
    format!("{}\n{}", table.render(), list.render())
}

fn as_json(
    previous: &[NodeUsageView],
    current: &[NodeUsageView],
    seconds: f64,
) -> serde_json::Value {
    let node = |(name, cpus): (String, f64)| json!({"name": name, "cpus": cpus});
    let app = |(app, row): (String, AppRow)| {
        json!({"app": app, "tasks": row.tasks, "cpus": row.cpus, "memoryBytes": row.memory,
            "requestsPerSecond": row.requests, "errorsPerSecond": row.errors})
    };
    json!({
        "machines": node_cpu_usage(previous, current, seconds).into_iter().map(node).collect::<Vec<_>>(),
        "apps": apps(previous, current, seconds).into_iter().map(app).collect::<Vec<_>>(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use bramble_core::model::{AppId, TaskId};
    use bramble_protocol::usage::{HostUsage, TaskUsage, UsageReport};

    #[test]
    fn shows_the_difference_between_samples() {
        let at = |busy_ms, requests| {
            let task = TaskUsage {
                pids: None,
                network: None,
                id: TaskId::new("a"),
                app: AppId::new("/web"),
                busy_ms: busy_ms / 2,
                memory_bytes: 2_000_000,
            };
            let traffic = AppTraffic { requests, ..AppTraffic::default() };
            let node = HostUsage { cpus: 4, busy_ms, ..HostUsage::default() };
            let traffic = [(AppId::new("/web"), traffic)].into();
            let measured =
                UsageReport { host: node, tasks: vec![task], traffic, ..UsageReport::default() };
            vec![NodeUsageView { id: "1".into(), name: "pi-1".into(), measured }]
        };
        let text = render(&at(1000, 5), &at(5000, 105), 2.0);
        let rows: Vec<Vec<&str>> =
            text.lines().map(|line| line.split_whitespace().collect()).collect();
        assert_eq!(rows[1][..2], ["pi-1", "2.00/4"]);
        assert_eq!(rows[4], ["/web", "1", "1.00", "1.9", "MiB", "50.0", "0.0"]);
    }
}

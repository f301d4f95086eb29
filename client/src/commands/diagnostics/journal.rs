//! `events --since`: lists the entries of the journal.

use crate::api::Client;
use crate::commands::args::GlobalArgs;
use crate::commands::cluster::nodes::require_node;
use crate::commands::time_arg;
use crate::output::{escape_line, note, print};
use anyhow::{Result, bail};
use bramble_core::model::Time;
use bramble_protocol::journal::Severity;
use bramble_protocol::native::{EVENTS_DEFAULT, EVENTS_MAX, EventView};
use bramble_protocol::operations as op;
use bramble_protocol::timestamp;
use clap::Args;
use http::StatusCode;

#[derive(Args, Clone, Debug)]
pub struct JournalArgs {
    /// List the events since a relative duration (12h), a date or a timestamp, as for `logs`
    #[arg(long, value_name = "TIME", value_parser = time_arg::parse)]
    since: Option<Time>,
    /// List the events up to this time
    #[arg(long, value_name = "TIME", value_parser = time_arg::parse)]
    until: Option<Time>,
    /// List the events of this node
    #[arg(long, value_name = "NAME")]
    node: Option<String>,
    /// List the requests of this user
    #[arg(long, value_name = "NAME")]
    user: Option<String>,
    /// List the events with at least this severity: info, warning or error
    #[arg(long, value_name = "LEVEL")]
    severity: Option<Severity>,
    /// List the last N events, at most 10000 [default: 1000]
    #[arg(short = 'n', long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=i64::from(EVENTS_MAX)))]
    tail: Option<u32>,
}

pub async fn run(
    client: &Client,
    global: &GlobalArgs,
    app: Option<String>,
    args: JournalArgs,
) -> Result<u8> {
    let request = op::ListEvents {
        since: args.since.map(timestamp::format),
        until: args.until.map(timestamp::format),
        app,
        node: args.node.clone(),
        user: args.user,
        severity: args.severity.map(|severity| severity.as_str().into()),
        limit: args.tail,
    };
    let response = match client.call(request).await {
        Err(error) if error.status() == Some(StatusCode::NOT_FOUND) => {
            bail!("the journal needs bramble 0.4.0 on this node and on the leader")
        }
        response => response?,
    };
    // The journal outlives a node.
    if let Some(node) = &args.node
        && response.json.as_array().is_some_and(Vec::is_empty)
    {
        require_node(client, node).await?;
    }
    let Some(events) = global.print_or_parse(response)? else { return Ok(0) };
    print(&events.iter().map(render).collect::<String>())?;
    if events.is_empty() {
        note!("no events match");
    } else if args.tail.is_none() && events.len() == EVENTS_DEFAULT as usize {
        note!("these are the last {EVENTS_DEFAULT} events; --tail or --until shows earlier ones");
    }
    Ok(0)
}

fn render(EventView { time, severity, message, count, task, .. }: &EventView) -> String {
    let mut line = format!("{time}  {:<7}  {message}", severity.as_str());
    line.extend((*count > 1).then(|| format!(" ({count} times)")));
    line.extend(task.iter().map(|task| format!(" Task: {task}")));
    escape_line(&line) + "\n"
}

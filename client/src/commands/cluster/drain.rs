//! `drain` and `undrain`: migrate tasks off a node for maintenance, and resume scheduling on it.

use crate::api::{ApiResponse, Client, ClientError};
use crate::commands::args::GlobalArgs;
use crate::commands::args::seconds;

use crate::output::{print, print_json};
use crate::table::Table;
use anyhow::Result;
use bramble_protocol::native::{BlockedVolume, DrainTask, DrainView};
use bramble_protocol::operations as op;
use clap::Args;
use std::time::{Duration, Instant};

const POLL_INTERVAL: Duration = Duration::from_millis(200);

#[derive(Args, Debug)]
pub struct DrainArgs {
    /// Agent name, ID or ID prefix
    #[arg(value_parser = crate::commands::args::name)]
    agent: String,
    /// Also move plain volumes, which stops their apps while the data is copied. Replicated volumes
    /// always move
    #[arg(long)]
    move_volumes: bool,
    /// Kill the tasks of Mesos frameworks, so that their schedulers can launch them elsewhere
    #[arg(long)]
    kill_framework_tasks: bool,
    /// Wait until the tasks and volumes have moved. On timeout, list those that remain and exit with 4
    #[arg(long)]
    wait: bool,
    /// Maximum time to wait
    #[arg(long, value_name = "DURATION", value_parser = seconds::<u64>, default_value_t = 300, requires = "wait")]
    timeout: u64,
}

#[derive(Args, Debug)]
pub struct UndrainArgs {
    /// Agent name, ID or ID prefix
    #[arg(value_parser = crate::commands::args::name)]
    agent: String,
}

pub async fn drain(client: &Client, global: &GlobalArgs, args: DrainArgs) -> Result<u8> {
    let drain = op::DrainAgent::new(&args.agent)
        .move_volumes(args.move_volumes)
        .kill_framework_tasks(args.kill_framework_tasks);
    let mut response = client.call(drain).await?;
    if !args.wait {
        return show(global, response);
    }
    let deadline = Instant::now() + Duration::from_secs(args.timeout);
    let mut last_progress = String::new();
    loop {
        let view = response.parse()?;
        let progress = progress(&view);
        if progress != last_progress && !global.json {
            print(&progress)?;
        }
        last_progress = progress;
        if view.state != "draining" {
            break;
        }
        if Instant::now() >= deadline {
            let message = remaining(&view);
            return Err(ClientError::TimedOut { seconds: args.timeout, message }.into());
        }
        tokio::time::sleep(POLL_INTERVAL).await;
        response = client.call(op::GetDrain::new(&args.agent)).await?;
    }
    if global.json {
        print_json(&response.json)?;
    }
    Ok(0)
}

pub async fn undrain(client: &Client, global: &GlobalArgs, args: UndrainArgs) -> Result<u8> {
    show(global, client.call(op::UndrainAgent::new(&args.agent)).await?)
}

fn show(global: &GlobalArgs, response: ApiResponse<DrainView>) -> Result<u8> {
    if let Some(view) = global.print_or_parse(response)? {
        print(&render(&view))?;
    }
    Ok(0)
}

fn render(view: &DrainView) -> String {
    let mut summary = match view.state.as_str() {
        "open" => format!("{} is schedulable\n", view.host),
        _ => format!("{} is {}, {} left\n", view.host, view.state, tasks(view.tasks.len())),
    };
    summary.extend(volume_lines(view).map(|line| format!("  {line}\n")));
    if view.state == "open" || view.tasks.is_empty() {
        return summary;
    }
    let mut table = Table::new(&["TASK", "APP", "STATUS"]);
    for task in &view.tasks {
        table.row(vec![task.id.clone(), task.app.clone(), task.message.clone()]);
    }
    summary + &table.render()
}

/// Formats the drain progress, which the caller prints only when it changes.
fn progress(view: &DrainView) -> String {
    if view.state == "open" {
        return format!("{} was undrained\n", view.host);
    }
    let mut text = format!("{}: {} left\n", view.host, tasks(view.tasks.len()));
    text.extend(volume_lines(view).map(|line| format!("  {line}\n")));
    view.images.iter().for_each(|image| text.push_str(&format!("  copying image {image}\n")));
    let blocked = view.tasks.iter().filter(|task| !task.goes);
    blocked.for_each(|task| text.push_str(&format!("  {}\n", line(task))));
    text
}

fn remaining(view: &DrainView) -> String {
    let lines: Vec<String> = view.tasks.iter().map(line).chain(volume_lines(view)).collect();
    format!("{} left on {}: {}", tasks(view.tasks.len()), view.host, lines.join("; "))
}

fn volume_lines(view: &DrainView) -> impl Iterator<Item = String> {
    let moving = view.volumes.iter().map(|name| format!("moving volume {name}"));
    let blocked = view.blocked_volumes.iter();
    moving.chain(blocked.map(|BlockedVolume { name, message }| format!("volume {name}: {message}")))
}

fn line(task: &DrainTask) -> String {
    format!("{}: {}", task.id, task.message)
}

fn tasks(count: usize) -> String {
    if count == 1 { "1 task".into() } else { format!("{count} tasks") }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn view(state: &str, tasks: &[(&str, bool, &str)]) -> DrainView {
        let task = |(id, goes, message): &(&str, bool, &str)| DrainTask {
            id: (*id).into(),
            app: "/a".into(),
            goes: *goes,
            stranded: false,
            message: (*message).into(),
        };
        DrainView {
            host: "pi-1".into(),
            state: state.into(),
            tasks: tasks.iter().map(task).collect(),
            ..DrainView::default()
        }
    }

    #[derive(Debug, clap::Parser)]
    struct Line {
        #[command(flatten)]
        args: DrainArgs,
    }

    #[test]
    fn timeout_requires_wait() {
        use clap::Parser;
        let parse = |line: &str| Line::try_parse_from(line.split(' ')).map(|line| line.args);
        assert_eq!(parse("drain pi-1").expect("valid arguments").timeout, 300);
        assert_eq!(parse("drain pi-1 --wait --timeout 5").expect("valid arguments").timeout, 5);
        let error =
            parse("drain pi-1 --timeout 5").expect_err("--timeout requires --wait").to_string();
        assert!(error.contains("--wait"), "{error}");
        let error = parse("drain ").expect_err("no name").to_string();
        assert!(error.contains("must not be empty"), "{error}");
    }

    #[test]
    fn reports_remaining_and_unmovable_tasks() {
        let both = view("draining", &[("t1", true, "stops"), ("t2", false, "stays")]);
        assert_eq!(progress(&both), "pi-1: 2 tasks left\n  t2: stays\n");
        assert_eq!(remaining(&both), "2 tasks left on pi-1: t1: stops; t2: stays");
        let text = render(&both);
        assert!(text.starts_with("pi-1 is draining, 2 tasks left\nTASK"), "{text}");
        assert!(text.contains("t1     /a    stops"), "{text}");
        let single = view("draining", &[("t1", true, "stops")]);
        assert_eq!(progress(&single), "pi-1: 1 task left\n");
        assert_eq!(render(&view("drained", &[])), "pi-1 is drained, 0 tasks left\n");
        assert_eq!(render(&view("open", &[("t1", true, "x")])), "pi-1 is schedulable\n");
        assert_eq!(progress(&view("open", &[])), "pi-1 was undrained\n");
    }
}

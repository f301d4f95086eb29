//! `why`: diagnoses an app or job and suggests fixes.

use crate::api::{ApiResponse, Client};
use crate::commands::args::GlobalArgs;
use crate::commands::batch::{frameworks, jobs};
use crate::commands::workloads::names;
use crate::output::{print, print_json};
use crate::table::age;
use anyhow::Result;
use bramble_core::alerts::AlertScope;
use bramble_core::remedy::Operation;
use bramble_protocol::native::DeploymentView;
use bramble_protocol::native::{ForecastView, ObstacleView, PortConflictView, TaskExitView, Why};
use bramble_protocol::operations as op;
use clap::Args;
use serde_json::Value;

/// How long a task exit still counts as a problem, in seconds.
const RECENT_EXIT_S: u64 = 300;

#[derive(Args, Debug)]
pub struct WhyArgs {
    /// App ID (the leading slash is optional), project, container name, job name, framework name or ID, or a framework's task ID
    pub(crate) app: String,
}

pub async fn run(client: &Client, global: &GlobalArgs, args: WhyArgs) -> Result<u8> {
    let response = match client.call(op::ExplainApp::new(&args.app)).await {
        Err(error) => {
            if jobs::explain(client, global, &args.app).await?
                || frameworks::explain(client, global, &args.app).await?
            {
                return Ok(0);
            }
            let apps = names::resolve(client, &args.app).await.unwrap_or_default();
            let prefix = format!("{}/", bramble_compose::project_id(&args.app));
            let mut scheduled = match client.call(op::ListJobs::new()).await {
                Ok(all) => all.parse()?,
                Err(_) => Vec::new(),
            };
            scheduled.retain(|job| job.name.starts_with(&prefix) && !job.schedule.is_empty());
            if apps.is_empty() && scheduled.is_empty() {
                return Err(error.into());
            }
            let requests = apps.iter().map(|app| client.call(op::ExplainApp::new(&app.id)));
            let mut responses = Vec::new();
            for request in requests {
                responses.push(request.await?);
            }
            if global.json {
                let mut all = Vec::from_iter(responses.into_iter().map(|it| it.json));
                for job in &scheduled {
                    all.push(client.call(op::GetJob::new(&job.name)).await?.json);
                }
                return print_json(&Value::from(all)).map(|()| 0);
            }
            for response in responses {
                explain(client, global, response).await?;
            }
            for job in &scheduled {
                jobs::explain(client, global, &job.name).await?;
            }
            return Ok(0);
        }
        response => response?,
    };
    explain(client, global, response).await
}

async fn explain(client: &Client, global: &GlobalArgs, response: ApiResponse<Why>) -> Result<u8> {
    let Some(why) = global.print_or_parse(response)? else { return Ok(0) };
    let mut text = render(&why);
    if !why.deployments.is_empty() {
        let all = client.call(op::ListDeployments::new()).await?.parse()?;
        let affecting = all.iter().filter(|deployment| why.deployments.contains(&deployment.id));
        affecting
            .flat_map(DeploymentView::promotion_prompts)
            .for_each(|line| text.push_str(&format!("{line}\n")));
    }
    print(&text)?;
    Ok(0)
}

/// Renders the diagnosis, one fact per line.
fn render(why: &Why) -> String {
    let mut lines = vec![format!(
        "{}: {}/{} running, {} starting, {} pending",
        why.app, why.running, why.instances, why.staging, why.waiting
    )];
    if why.completed > 0 {
        lines[0].push_str(&format!(", {} completed with exit code 0", why.completed));
    }
    if let Some(outage) = &why.outage {
        lines[0].push_str(" (last known state)");
        return format!("{}\n{}\n  {}\n", lines[0], outage.what, outage.remedy);
    }
    if has_no_problems(why) {
        lines.push("no problems found".into());
    }
    lines.extend(
        why.failed_deployment
            .iter()
            .map(|reason| format!("the project's last deployment failed: {reason}")),
    );
    if let Some(rollback) = &why.taken_back {
        lines.push(format!(
            "version {} was rolled back at {}: {}",
            rollback.version, rollback.at, rollback.reason
        ));
    }
    lines.extend(why.scaled.clone());
    let metric_error = why.unread_metric.iter();
    lines.extend(
        metric_error
            .map(|why| format!("autoscaling is paused because a metric is unavailable: {why}")),
    );
    lines.extend(why.progress.iter().map(|(task, message)| format!("task {task}: {message}")));
    if why.delay_seconds > 0 {
        lines.push(format!("backing off after failures; next launch in {} s", why.delay_seconds));
    }
    if why.ends.is_empty() {
        lines.extend(why.last_failure.iter().map(|text| format!("last failure: {text}")))
    } else {
        lines.extend(exit_lines(why))
    }
    if !why.deployments.is_empty() {
        lines.push(format!("in deployment {}", why.deployments.join(", ")));
    }
    lines.extend(why.lost_ports.iter().flat_map(port_conflict_lines));
    lines.extend(why.unreached.iter().cloned());
    lines.extend(
        why.waits_for
            .iter()
            .filter(|cause| why.alerts.iter().all(|alert| !alert.what.contains(*cause)))
            .cloned(),
    );
    lines.extend(forecast_lines(&why.outlook));
    for alert in &why.alerts {
        // The lines above explain the app's own alerts, and repeat problems of tunnels.
        if alert.scope() == AlertScope::Workload {
            lines.insert(1, alert.what.clone());
        } else if !why.unreached.iter().any(|line| line.contains(&alert.what)) {
            lines.push(alert.to_string());
        }
    }
    lines.push(String::new());
    lines.join("\n")
}

fn has_no_problems(why: &Why) -> bool {
    let ready = why.running.saturating_sub(why.not_ready) + why.completed;
    let no_recent_exits = why.ends.iter().all(|exit| exit.seconds_ago >= RECENT_EXIT_S);
    let settled =
        why.deployments.is_empty() && why.taken_back.is_none() && why.failed_deployment.is_none();
    why.alerts.is_empty()
        && why.lost_ports.is_empty()
        && why.unreached.is_empty()
        && why.unread_metric.is_none()
        && why.waiting == 0
        && why.staging == 0
        && ready >= why.instances
        && no_recent_exits
        && settled
}

/// Explains why clients cannot reach the app on a service port.
fn port_conflict_lines(conflict: &PortConflictView) -> Vec<String> {
    let port = conflict.port;
    let app = conflict.app.iter().map(|app| {
        format!("service port {port} is already assigned to {app}. Choose another port")
    });
    let hosts = (!conflict.hosts.is_empty()).then(|| {
        let hosts = conflict.hosts.join(", ");
        format!("service port {port} is in use by another process or task on {hosts}")
    });
    app.chain(hosts).collect()
}

/// Lists recent task exits, the nodes on which the app fails, and where to find logs.
fn exit_lines(why: &Why) -> Vec<String> {
    let mut lines: Vec<String> = why.ends.iter().rev().flat_map(describe_exit).collect();
    for agent in &why.avoided {
        let (host, failures) = (&agent.host, agent.failures);
        lines.push(format!("failed {failures} times in a row on {host}; preferring other nodes"));
    }
    // A task that never ran has no output.
    if let Some(exit) = why.ends.iter().rev().find(|exit| exit.ran_seconds.is_some()) {
        let logs = Operation::Logs { target: exit.task_id.clone(), stderr: true, since: None };
        lines.push(format!("run `{logs}` for details"));
        // The first failure of a crash loop often differs from the last ones.
        if why.ends.len() > 1 {
            let target = why.app.trim_start_matches('/').into();
            let logs = Operation::Logs { target, stderr: false, since: Some("30d".into()) };
            lines.push(format!("run `{logs}` for the first failure"));
        }
    }
    lines
}

fn describe_exit(exit: &TaskExitView) -> Vec<String> {
    let mut line =
        format!("exited {} ago on {}: {}", age(exit.seconds_ago), exit.host, exit.message);
    match exit.exit_code {
        Some(code) if !exit.message.contains(&code.to_string()) => {
            line.push_str(&format!(" (exit code {code})"));
        }
        _ => {}
    }
    match exit.ran_seconds {
        Some(seconds) => line.push_str(&format!(", after {}", age(seconds))),
        None => line.push_str(", before it started"),
    }
    if exit.restarts > 0 {
        line.push_str(&format!(" and {} local restarts", exit.restarts));
    }
    let output = exit.last_output.lines().map(|output| format!("    {output}"));
    std::iter::once(line).chain(output).chain(dns_port_hint(&exit.last_output)).collect()
}

/// Explains a failure to bind port 53, which only the task's own output shows.
fn dns_port_hint(output: &str) -> Option<String> {
    let names_port = output.split(|c: char| !c.is_ascii_digit()).any(|number| number == "53");
    (names_port && output.to_ascii_lowercase().contains("in use")).then(|| {
        "  bramble's DNS server may have port 53. Declare the port in the app, or set `dns` to `off` \
         on that node"
            .into()
    })
}

fn forecast_lines(outlook: &ForecastView) -> Vec<String> {
    let mut lines = Vec::new();
    for placement in &outlook.placements {
        lines.push(format!("{}: has capacity for {}", placement.host, placement.instances));
    }
    if outlook.unplaced == 0 {
        return lines;
    }
    lines.push(format!("cannot schedule {} more:", outlook.unplaced));
    if outlook.agents.is_empty() {
        lines.push("  the cluster has no agents".into());
    }
    lines.extend(outlook.agents.iter().flat_map(obstacle_lines));
    lines
}

fn obstacle_lines(agent: &ObstacleView) -> Vec<String> {
    if !agent.offers {
        return vec![format!("  {}: no resource offers; is the node running?", agent.host)];
    }
    let line = |reason: &bramble_protocol::native::ReasonView| {
        format!("  {}: {} ({})", agent.host, reason.missing, reason.change)
    };
    agent.reasons.iter().map(line).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use bramble_core::alerts::{AlertKind, AlertSubject};
    use bramble_protocol::native::{AvoidedView, PlacementView, ReasonView, RolledBackView};

    #[test]
    fn output_names_missing_resources_and_remedies() {
        let reason = ReasonView {
            steps: <_>::default(),
            reason: "InsufficientCpus".into(),
            missing: "cpus: needs 2, 0.5 free, 1.5 short".into(),
            change: "set cpus to 0.5 or less, or free 1.5".into(),
        };
        let agent = |host: &str, offers, reasons| ObstacleView {
            agent_id: host.into(),
            host: host.into(),
            offers,
            reasons,
        };
        let placement = PlacementView { agent_id: "a".into(), host: "a".into(), instances: 1 };
        let why = Why {
            app: "/web".into(),
            instances: 3,
            running: 1,
            waiting: 2,
            delay_seconds: 4,
            outlook: ForecastView {
                app: "/web".into(),
                wanted: 2,
                considered: 2,
                placements: vec![placement],
                unplaced: 1,
                agents: vec![agent("a", true, vec![reason]), agent("b", false, vec![])],
            },
            ..Why::default()
        };
        let text = render(&why);
        for line in [
            "/web: 1/3 running, 0 starting, 2 pending",
            "backing off after failures; next launch in 4 s",
            "a: has capacity for 1",
            "cannot schedule 1 more:",
            "  a: cpus: needs 2, 0.5 free, 1.5 short (set cpus to 0.5 or less, or free 1.5)",
            "  b: no resource offers; is the node running?",
        ] {
            assert!(text.lines().any(|l| l == line), "{line:?} in {text}");
        }
    }

    #[test]
    fn every_kind_of_alert_is_a_problem() {
        for &kind in AlertKind::ALL {
            let alerts = vec![
                AlertSubject::Cluster
                    .alert(kind, "broken", bramble_core::remedy::Remedy::outside("fix it"))
                    .into(),
            ];
            let text = render(&Why { alerts, ..Why::default() });
            assert!(text.contains("broken") && !text.contains("no problems found"), "{text}");
        }
    }

    #[test]
    fn recent_failures_count_as_problems() {
        let healthy = Why { app: "/web".into(), instances: 1, running: 1, ..Why::default() };
        assert!(render(&healthy).contains("no problems found"));
        let exit = |seconds_ago| TaskExitView {
            task_id: "web.1".into(),
            host: "pi-1".into(),
            message: "Command exited with status 3".into(),
            exit_code: Some(3),
            seconds_ago,
            ran_seconds: Some(2),
            last_output: "no such table\nbye".into(),
            ..TaskExitView::default()
        };
        let earlier = Why { ends: vec![exit(900)], ..healthy.clone() };
        assert!(render(&earlier).contains("no problems found"));
        let avoided = AvoidedView { host: "pi-1".into(), failures: 4, ..AvoidedView::default() };
        let crashes =
            Why { ends: vec![exit(20), exit(4)], avoided: vec![avoided], ..healthy.clone() };
        let text = render(&crashes);
        assert!(!text.contains("no problems found"), "{text}");
        let lines: Vec<&str> = text.lines().skip(1).take(3).collect();
        let expected = "exited 4s ago on pi-1: Command exited with status 3, after 2s";
        assert_eq!(lines, [expected, "    no such table", "    bye"]);
        assert!(text.contains("failed 4 times in a row on pi-1"), "{text}");
        assert!(text.contains("`bramble logs web.1 --stderr`"), "{text}");

        let reason = "not healthy within 20 s".to_string();
        let rollback = RolledBackView { version: "B".into(), at: "A".into(), reason };
        let text = super::render(&Why { taken_back: Some(rollback), ..healthy });
        assert!(text.contains("version B was rolled back at A: not healthy within 20 s"), "{text}");
        assert!(!text.contains("no problems found"), "{text}");
    }
}

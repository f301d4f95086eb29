//! `status`: prints an overview of the cluster.

use super::agents::{state, used};
use crate::api::Client;
use crate::api::marathon::App;
use crate::commands::args::GlobalArgs;
use crate::output::print;
use crate::table::{Table, age};
use anyhow::Result;
use bramble_core::alerts::AlertKind;
use bramble_protocol::native::DeploymentView;
use bramble_protocol::native::{LocalNode, MasterView};
use bramble_protocol::operations as op;

/// Maximum number of apps listed; degraded apps come first.
const APPS_SHOWN: usize = 15;
/// Seconds without contact after which a master counts as unreachable.
const UNREACHABLE_AFTER_S: u64 = 5;

pub async fn run(client: &Client, global: &GlobalArgs) -> Result<u8> {
    let mut response = client.call(op::GetStatus::new()).await?;
    // The leader serves the status, so its fields about "this node" describe the leader.
    let local = client.call(op::GetLocalNode::new()).await.ok();
    if let Some(LocalNode { name, version: Some(version), uptime_seconds: Some(uptime), .. }) =
        local.and_then(|local| local.parse().ok())
        && response.json.is_object()
    {
        response.json["node"] = name.into();
        response.json["version"] = version.into();
        response.json["uptimeSeconds"] = uptime.into();
    }
    let Some(status) = global.print_or_parse(response)? else { return Ok(0) };
    let masters =
        client.call(op::ListMasters::new()).await.ok().and_then(|response| response.parse().ok());
    let mut summary = format!(
        "cluster  {}\nnode     {} (bramble {}, up {})\nleader   {}\n",
        status.cluster.as_deref().unwrap_or("not bootstrapped yet"),
        status.node,
        status.version,
        age(status.uptime_seconds),
        status.leader.as_deref().unwrap_or("none")
    );
    if let Some(address) = &status.cluster_address {
        summary += &format!("address  {address}\n");
    }
    if let Some(date) = &status.date {
        summary += &format!("date     {date}\n");
    }
    if let Some(masters) = masters {
        summary +=
            &format!("masters  {}\n", masters.iter().map(master).collect::<Vec<_>>().join(", "));
    }
    summary += &format!(
        "apps     {}, pods {}, tasks {}, deployments {}\n\n",
        status.apps, status.pods, status.tasks, status.deployments
    );
    let mut table = Table::new(&["AGENT", "STATE", "CPUS", "MEM MIB", "DISK MIB", "TASKS"]);
    for agent in &status.agents {
        table.row(vec![
            agent.name.clone(),
            state(agent),
            used(agent.used.cpus, agent.total.cpus),
            used(agent.used.mem, agent.total.mem),
            used(agent.used.disk, agent.total.disk),
            agent.tasks.to_string(),
        ]);
    }
    let mut out = String::new();
    if let Ok(response) = client.apps_with_counts().await {
        response.warn_if_incomplete();
        out += &render_apps(&response.parse().unwrap_or_default().apps);
    }
    if let Some(verdict) = &status.verdict {
        out += &format!("\n{verdict}\n");
    }
    let waiting: Vec<String> = client
        .call(op::ListDeployments::new())
        .await?
        .parse()?
        .iter()
        .flat_map(DeploymentView::promotion_prompts)
        .collect();
    if !waiting.is_empty() {
        out += &format!("\nawaiting promotion\n  {}\n", waiting.join("\n  "));
    }
    // Deployments that await promotion are listed above in more detail.
    let mut alerts = status
        .attention
        .iter()
        .filter(|alert| alert.kind != AlertKind::AwaitingPromotion.name())
        .peekable();
    if alerts.peek().is_some() {
        out += "\nalerts\n";
        out.extend(alerts.map(|alert| format!("  {}\n", alert.to_string().replace('\n', "\n  "))));
    }
    print(&summary)?;
    table.sorted().print()?;
    print(&out)?;
    Ok(0)
}

fn master(master: &MasterView) -> String {
    let unreachable =
        !master.answers && master.heard_seconds_ago.is_none_or(|ago| ago > UNREACHABLE_AFTER_S);
    let note = match (master.leader, unreachable, master.standing.as_str()) {
        (true, ..) => " (leader)",
        (false, true, _) => " (unreachable)",
        (false, false, "voter") => "",
        _ => " (non-voter)",
    };
    format!("{}{note}", master.name)
}

/// Renders the app table, degraded apps first.
fn render_apps(apps: &[App]) -> String {
    if apps.is_empty() {
        return String::new();
    }
    let is_healthy = |app: &&App| {
        let running = app.tasks_running >= app.instances;
        running && app.tasks_unhealthy == 0
    };
    let mut sorted: Vec<&App> = apps.iter().collect();
    sorted.sort_by_key(|app| is_healthy(app));
    let mut table = Table::new(&["APP", "RUNNING", "HEALTHY", "UNHEALTHY"]);
    for app in sorted.iter().take(APPS_SHOWN) {
        table.row(vec![
            app.id.clone(),
            format!("{}/{}", app.tasks_running, app.instances),
            app.tasks_healthy.to_string(),
            app.tasks_unhealthy.to_string(),
        ]);
    }
    let more = match sorted.len().saturating_sub(APPS_SHOWN) {
        0 => String::new(),
        more => format!("{more} more: bramble app ls\n"),
    };
    format!("\n{}{more}", table.render())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn degraded_apps_come_first() {
        let app = |id: &str, tasks_running| App {
            id: id.into(),
            instances: 2,
            tasks_running,
            ..App::default()
        };
        let mut apps: Vec<App> = (0..20).map(|n| app(&format!("/a{n}"), 2)).collect();
        apps.push(app("/broken", 1));
        let text = render_apps(&apps);
        let lines: Vec<&str> = text.lines().collect();
        assert!(lines[2].starts_with("/broken") && lines[2].contains("1/2"), "{text}");
        assert_eq!(lines.last(), Some(&"6 more: bramble app ls"));
        assert_eq!(render_apps(&[]), "");
    }
}

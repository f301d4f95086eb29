//! `status`: prints an overview of the cluster.

use super::agents::{state, used};
use crate::client::Client;
use crate::commands::deployment::rollouts;
use crate::commands::{GlobalArgs, list, number, text};
use crate::output::{print, print_json};
use crate::table::{Table, age};
use anyhow::{Context, Result};
use bramble_protocol::native::{LocalNode, MasterView, Status};
use serde_json::Value;

/// Maximum number of apps listed; degraded apps come first.
const APPS_SHOWN: usize = 15;
/// Seconds without contact after which a master counts as unreachable.
const UNREACHABLE_AFTER_S: u64 = 5;

pub async fn run(client: &Client, global: &GlobalArgs) -> Result<u8> {
    let mut response: Value = client.get("/v1/bramble/status").await?;
    // The leader serves the status, so its fields about "this node" describe the leader.
    let local = client.get("/v1/bramble/node").await.ok();
    if let Some(LocalNode { name, version: Some(version), uptime_seconds: Some(uptime), .. }) =
        local.and_then(|local| serde_json::from_value(local).ok())
        && response.is_object()
    {
        response["node"] = name.into();
        response["version"] = version.into();
        response["uptimeSeconds"] = uptime.into();
    }
    if global.json {
        print_json(&response)?;
        return Ok(0);
    }
    let status: Status = serde_json::from_value(response).context("failed to parse the status")?;
    let masters = client.get("/v1/bramble/masters").await.ok();
    let masters = masters.and_then(|all| serde_json::from_value::<Vec<MasterView>>(all).ok());
    let mut out = format!(
        "cluster  {}\nnode     {} (bramble {}, up {})\nleader   {}\n",
        status.cluster.as_deref().unwrap_or("not bootstrapped yet"),
        status.node,
        status.version,
        age(status.uptime_seconds),
        status.leader.as_deref().unwrap_or("none")
    );
    if let Some(masters) = masters {
        out += &format!("masters  {}\n", masters.iter().map(master).collect::<Vec<_>>().join(", "));
    }
    out += &format!(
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
    out += &table.sorted().render();
    if let Ok(apps) = client.get("/v2/apps?embed=apps.counts").await {
        out += &render_apps(list(&apps, "apps"));
    }
    if let Some(verdict) = &status.verdict {
        out += &format!("\n{verdict}\n");
    }
    for clone in &status.clones {
        out += &format!(
            "\nanother host is using the key of {} ({}); connections from {} are rejected. \
             Run `bramble reset-identity` on that host\n",
            clone.name, clone.address, clone.refused
        );
    }
    let waiting: Vec<String> =
        rollouts::in_progress(client).await?.iter().flat_map(rollouts::promotion_prompts).collect();
    if !waiting.is_empty() {
        out += &format!("\nawaiting promotion\n  {}\n", waiting.join("\n  "));
    }
    // Deployments that await promotion are listed above in more detail.
    let mut alerts =
        status.attention.iter().filter(|alert| alert.kind != "waits-for-you").peekable();
    if alerts.peek().is_some() {
        out += "\nalerts\n";
        alerts.for_each(|alert| {
            out += &format!("  {}: {}\n    {}\n", alert.subject, alert.what, alert.remedy)
        });
    }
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
fn render_apps(apps: &[Value]) -> String {
    if apps.is_empty() {
        return String::new();
    }
    let is_healthy = |app: &&Value| {
        let running = number(app, "tasksRunning") >= number(app, "instances");
        running && number(app, "tasksUnhealthy") == 0
    };
    let mut sorted: Vec<&Value> = apps.iter().collect();
    sorted.sort_by_key(|app| is_healthy(app));
    let mut table = Table::new(&["APP", "RUNNING", "HEALTHY", "UNHEALTHY"]);
    for app in sorted.iter().take(APPS_SHOWN) {
        table.row(vec![
            text(app, "id").to_string(),
            format!("{}/{}", number(app, "tasksRunning"), number(app, "instances")),
            number(app, "tasksHealthy").to_string(),
            number(app, "tasksUnhealthy").to_string(),
        ]);
    }
    let more = match sorted.len().saturating_sub(APPS_SHOWN) {
        0 => String::new(),
        more => format!("{more} more: bramble apps\n"),
    };
    format!("\n{}{more}", table.render())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn apps_with_trouble_come_first() {
        let app = |id: &str, running: u32| {
            json!({"id": id, "instances": 2, "tasksRunning": running, "tasksHealthy": 0,
                "tasksUnhealthy": 0})
        };
        let mut apps: Vec<Value> = (0..20).map(|n| app(&format!("/a{n}"), 2)).collect();
        apps.push(app("/broken", 1));
        let text = render_apps(&apps);
        let lines: Vec<&str> = text.lines().collect();
        assert!(lines[2].starts_with("/broken") && lines[2].contains("1/2"), "{text}");
        assert_eq!(lines.last(), Some(&"6 more: bramble apps"));
        assert_eq!(render_apps(&[]), "");
    }
}

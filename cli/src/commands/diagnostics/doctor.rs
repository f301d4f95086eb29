//! `doctor`: reports node problems and how to fix them.

use crate::client::{Client, ClientError};
use crate::commands::args::GlobalArgs;
use crate::output::{print, print_json};
use anyhow::Result;
use bramble_core::alerts::AlertKind;
use bramble_core::model::HostAlert;
use bramble_protocol::native::{AgentView, AlertView, HardwareView, TunnelProblemKind, Tunnels};
use bramble_protocol::{ALERTS_FILE, codec};
use http::StatusCode;
use serde_json::json;

/// Temperature in degrees Celsius at which a node is reported as hot. A Raspberry Pi throttles at
/// 80.
const HOT_C: i32 = 75;
/// Wear percentage at which an SD card is reported as worn.
const WORN_PERCENT: u8 = 80;
/// Exit code when a problem was found.
const EXIT_FOUND: u8 = 1;

/// A problem found on a node.
#[derive(Debug, PartialEq, Eq)]
struct Finding {
    host: String,
    problem: String,
    advice: String,
}

pub async fn run(client: &Client, global: &GlobalArgs) -> Result<u8> {
    let (agents, alerts) = match client.status().await {
        Err(ClientError::Refused { status: StatusCode::SERVICE_UNAVAILABLE, message }) => {
            (Vec::new(), vec![AlertView::no_quorum(&message)])
        }
        response => {
            let status = response?.parse()?;
            // Only the leader knows which nodes are connected.
            (if status.elected { status.agents } else { Vec::new() }, status.attention)
        }
    };
    // Without a leader, or without a role for the whole cluster, there is no list to check.
    let certificates = if agents.is_empty() { None } else { client.certificates().await.ok() };
    let certificates =
        certificates.and_then(|list| list.parse().ok()).map(|list| list.certificates);
    let alerts =
        alerts.into_iter().chain(certificates.iter().flatten().filter_map(|it| it.alert()));
    // Skip the alert kinds that concern apps or duplicate the findings of `examine`.
    let elections = AlertKind::FrequentElections { count: 0 }.kind();
    let alerts =
        alerts.filter(|it| it.kind == elections || !AlertKind::KINDS.contains(&it.kind.as_str()));
    let alerts = alerts.map(|a| Finding { host: a.subject, problem: a.what, advice: a.remedy });
    let mut findings: Vec<Finding> = alerts.chain(agents.iter().flat_map(examine)).collect();
    if !agents.is_empty() {
        findings.extend(fetch_network_findings(client).await?);
    }
    if agents.is_empty() && client.is_local() {
        findings.extend(local_findings(global));
    }
    if global.json {
        let finding =
            |f: &Finding| json!({ "host": f.host, "what": f.problem, "advice": f.advice });
        print_json(&findings.iter().map(finding).collect())?;
    } else {
        print(&render(&findings, agents.len()))?;
    }
    Ok(if findings.is_empty() { 0 } else { EXIT_FOUND })
}

async fn fetch_network_findings(client: &Client) -> Result<Vec<Finding>> {
    let networks = match client.networks().await {
        // The leader runs a version without networks.
        Err(error) if error.status() == Some(StatusCode::NOT_FOUND) => return Ok(Vec::new()),
        response => response?.parse()?.networks,
    };
    match networks.is_empty() {
        true => Ok(Vec::new()),
        false => Ok(network_findings(client.tunnels().await?.parse()?)),
    }
}

/// Returns the nodes that cannot run tasks on networks. The other problems of the overlay are host
/// alerts, which [`examine`] reports.
fn network_findings(tunnels: Tunnels) -> Vec<Finding> {
    use TunnelProblemKind::{AddressesExhausted, Unsupported};
    let problems = tunnels
        .problems
        .into_iter()
        .filter(|it| matches!(it.kind, Unsupported | AddressesExhausted));
    problems.map(|it| Finding { host: it.node, problem: it.message, advice: it.fix }).collect()
}

/// Reads the local agent's alerts from disk, because the agent cannot report them without a leader.
fn local_findings(global: &GlobalArgs) -> impl Iterator<Item = Finding> {
    let bytes = std::fs::read(global.run_dir().join(ALERTS_FILE)).unwrap_or_default();
    let alerts: Vec<HostAlert> = codec::from_bytes(&bytes).unwrap_or_default();
    alerts.into_iter().map(|alert| Finding {
        host: "this node".into(),
        problem: alert.describe(),
        advice: alert.remedy(),
    })
}

fn render(findings: &[Finding], agents: usize) -> String {
    if findings.is_empty() {
        return match agents {
            1 => "no problems found on 1 node\n".into(),
            _ => format!("no problems found on {agents} nodes\n"),
        };
    }
    let line = |f: &Finding| format!("{}: {}\n  {}\n", f.host, f.problem, f.advice);
    findings.iter().map(line).collect()
}

/// Returns all problems found on one node.
fn examine(agent: &AgentView) -> Vec<Finding> {
    let finding = |(problem, advice): (String, &str)| Finding {
        host: agent.name.clone(),
        problem,
        advice: advice.into(),
    };
    let findings = match (&agent.hardware, agent.connected) {
        (Some(hardware), _) => hardware_findings(hardware),
        (None, true) => Vec::new(),
        (None, false) => {
            vec![("node is unreachable".into(), "check its power and network connection")]
        }
    };
    let ports = agent.occupied_ports.iter().map(|port| {
        let problem = format!("service port {port} is in use by another process or task");
        (problem, "choose another service port for the app, or connect through other nodes")
    });
    let alerts = agent.hardware.iter().flat_map(|hardware| &hardware.alerts);
    let alerts = alerts.map(|alert| finding((alert.describe(), &alert.remedy())));
    findings.into_iter().chain(ports).map(finding).chain(alerts).collect()
}

fn hardware_findings(hardware: &HardwareView) -> Vec<(String, &'static str)> {
    let mut findings: Vec<(String, &'static str)> = Vec::new();
    let when = |reading: &Option<String>| match reading.as_deref() {
        Some("now") => Some("now"),
        Some("earlier") => Some("since boot"),
        _ => None,
    };
    if let Some(when) = when(&hardware.undervoltage) {
        let advice = "use a stronger power supply and a short, thick cable; undervoltage can corrupt \
             files";
        findings.push((format!("undervoltage detected {when}"), advice));
    }
    if let Some(when) = when(&hardware.throttled) {
        let advice = "improve cooling or use a stronger power supply; performance is reduced";
        findings.push((format!("CPU throttling detected {when}"), advice));
    }
    if let Some(degrees) = hardware.temperature.filter(|degrees| *degrees >= HOT_C) {
        findings.push((format!("temperature is {degrees} degrees Celsius"), "improve cooling"));
    }
    if let Some(percent) = hardware.disk_wear.filter(|percent| *percent >= WORN_PERCENT) {
        let problem = format!("SD card reports {percent}% of its lifetime used");
        findings.push((problem, "drain the node and replace the SD card before it loses writes"));
    }
    if let Some(left) = hardware.disk_left {
        let advice = "run `bramble images prune` to remove unused images and `bramble volume ls` to \
             find data of removed apps; files outside bramble may also use space";
        findings.push((format!("disk is nearly full: {left} MiB free"), advice));
    }
    if !hardware.memory_limits {
        let advice = "add cgroup_enable=memory cgroup_memory=1 to the kernel command line \
             (cmdline.txt on a Raspberry Pi) and reboot";
        findings.push(("kernel does not enforce memory limits".into(), advice));
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::*;

    fn descriptions(hardware: HardwareView) -> Vec<String> {
        hardware_findings(&hardware).into_iter().map(|(problem, _)| problem).collect()
    }

    #[test]
    fn network_findings_do_not_repeat_host_alerts() {
        let kinds =
            ["unsupported", "unreachable", "addresses-exhausted", "host", "tunnel", "later"];
        let problems = kinds.map(|kind| json!({ "kind": kind, "node": "pi", "message": kind }));
        let tunnels = crate::client::fixture(json!({ "problems": problems }));
        let found: Vec<String> =
            network_findings(tunnels).into_iter().map(|it| it.problem).collect();
        assert_eq!(found, ["unsupported", "addresses-exhausted"]);
    }

    #[test]
    fn reports_only_actual_problems() {
        let healthy = HardwareView {
            temperature: Some(74),
            undervoltage: Some("never".into()),
            throttled: Some("never".into()),
            disk_wear: Some(79),
            page_size: 16384,
            memory_limits: true,
            ..HardwareView::default()
        };
        assert_eq!(descriptions(healthy.clone()), Vec::<String>::new());
        let faulty = HardwareView {
            temperature: Some(83),
            undervoltage: Some("now".into()),
            throttled: Some("earlier".into()),
            disk_wear: Some(90),
            disk_left: Some(96),
            memory_limits: false,
            ..healthy
        };
        assert_eq!(
            descriptions(faulty),
            [
                "undervoltage detected now",
                "CPU throttling detected since boot",
                "temperature is 83 degrees Celsius",
                "SD card reports 90% of its lifetime used",
                "disk is nearly full: 96 MiB free",
                "kernel does not enforce memory limits",
            ]
        );
        let finding =
            Finding { host: "pi-1".into(), problem: "hot".into(), advice: "cool it".into() };
        assert_eq!(render(&[finding], 2), "pi-1: hot\n  cool it\n");
        assert_eq!(render(&[], 2), "no problems found on 2 nodes\n");
    }
}

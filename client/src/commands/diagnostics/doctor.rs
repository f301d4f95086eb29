//! `doctor`: reports the active alerts and how to fix them.

use crate::api::{Client, ClientError};
use crate::commands::args::GlobalArgs;
use crate::output::{print, print_json};
use anyhow::Result;
use bramble_core::alerts::{Alert, AlertKind, AlertScope, AlertSubject, host_alert};
use bramble_core::level::check_window;
use bramble_core::model::{AgentId, HostAlert};
use bramble_core::remedy::Remedy;
use bramble_protocol::native::AlertView;
use bramble_protocol::operations as op;
use bramble_protocol::{ALERTS_FILE, codec};
use http::StatusCode;
use serde_json::json;

pub async fn run(client: &Client, global: &GlobalArgs) -> Result<u8> {
    let (mut alerts, notes, agents) = match client.call(op::GetStatus::new()).await {
        Err(ClientError::Refused { status: StatusCode::SERVICE_UNAVAILABLE, message }) => {
            (vec![Alert::no_quorum(&message).into()], Vec::new(), 0)
        }
        response => {
            let mut status = response?.parse()?;
            // A leader outside the window cannot report it.
            if status.elected
                && let Err(mismatch) = check_window(status.feature_level)
            {
                let what = format!(
                    "this program does not work with the leader, because {}",
                    mismatch.problem()
                );
                let remedy = Remedy::outside(
                    "use the cluster's release on all nodes, or follow \"Skip releases\" in the upgrade guide",
                );
                status.attention.push(
                    AlertSubject::Cluster.alert(AlertKind::VersionMismatch, what, remedy).into(),
                );
            }
            // Only the leader knows which nodes are connected.
            (status.attention, status.notes, if status.elected { status.agents.len() } else { 0 })
        }
    };
    if agents == 0 && client.is_local() {
        alerts.extend(local_alerts(global));
    }
    if global.json {
        let finding = |alert: &AlertView| {
            let AlertView { kind, subject, what, remedy, steps } = alert;
            json!({ "kind": kind, "host": subject, "what": what, "advice": remedy, "steps": steps })
        };
        print_json(&alerts.iter().map(finding).collect())?;
    } else {
        print(&render(&alerts, agents))?;
        print(&String::from_iter(notes.iter().map(|note| format!("note: {note}\n"))))?;
    }
    Ok(exit_code(&alerts))
}

/// Reads the local agent's alerts from disk, because the agent cannot report them without a leader.
fn local_alerts(global: &GlobalArgs) -> Vec<AlertView> {
    let bytes = std::fs::read(global.run_dir().join(ALERTS_FILE)).unwrap_or_default();
    let problems: Vec<HostAlert> = codec::from_bytes(&bytes).unwrap_or_default();
    let node = AlertSubject::Node { id: AgentId::new(""), name: "this node".into() };
    problems.iter().map(|problem| host_alert(&node, problem).into()).collect()
}

fn exit_code(alerts: &[AlertView]) -> u8 {
    u8::from(alerts.iter().any(|alert| alert.scope() == AlertScope::Cluster))
}

fn render(alerts: &[AlertView], agents: usize) -> String {
    match (alerts, agents) {
        ([], 1) => "no problems found on 1 node\n".into(),
        ([], _) => format!("no problems found on {agents} nodes\n"),
        _ => alerts.iter().map(|alert| format!("{alert}\n")).collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bramble_core::alerts::AlertKind;

    #[test]
    fn every_kind_is_reported_and_only_apps_and_jobs_keep_the_exit_code() {
        assert_eq!(
            (render(&[], 2).as_str(), exit_code(&[])),
            ("no problems found on 2 nodes\n", 0)
        );
        for kind in AlertKind::ALL.iter().map(|kind| kind.name()).chain(["from-a-later-release"]) {
            let alerts =
                [AlertView::new(kind, "x".into(), "broken".into(), Remedy::outside("fix it"))];
            assert_eq!(render(&alerts, 2), "x: broken\n  fix it\n");
            let is_workload =
                ["app-", "job-", "update-", "route-", "authentication-", "waits-for-you"]
                    .iter()
                    .any(|start| kind.starts_with(start));
            assert_eq!(exit_code(&alerts), u8::from(!is_workload), "{kind}");
        }
    }
}

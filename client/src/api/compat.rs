//! Support for clusters that run an earlier release.

use super::Client;
use bramble_core::alerts::{AlertSubject, vitals_alerts};
use bramble_core::model::{AgentId, ExitReason, Occurrence, TIME_LIMIT_MESSAGE, Vitals};
use bramble_protocol::native::{AlertView, HardwareView, HostCertificate, RunView, Status};
use bramble_protocol::operations as op;

/// Adds the alerts that a leader before 0.3 left to `doctor`.
pub async fn complete_alerts(client: &Client, status: &mut Status) {
    if !status.elected || !["0.1.", "0.2."].iter().any(|old| status.version.starts_with(old)) {
        return;
    }
    let mut alerts = Vec::new();
    for agent in &status.agents {
        let Some(hardware) = &agent.hardware else { continue };
        let node = AlertSubject::Node { id: AgentId::new(&agent.id), name: agent.name.clone() };
        alerts.extend(vitals_alerts(&node, &vitals(hardware), &agent.occupied_ports));
    }
    // Listing certificates needs a role for the whole cluster.
    if let Ok(Ok(list)) =
        client.call(op::ListCertificates::new()).await.map(|response| response.parse())
    {
        alerts.extend(list.certificates.iter().filter_map(HostCertificate::alert));
    }
    for alert in alerts.iter().map(|alert| (alert.kind.name(), alert.subject.name())) {
        status.attention.retain(|old| (old.kind.as_str(), old.subject.as_str()) != alert);
    }
    status.attention.extend(alerts.into_iter().map(AlertView::from));
}

fn vitals(hardware: &HardwareView) -> Vitals {
    let occurrence = |text: &Option<String>| {
        let mut all = [Occurrence::Now, Occurrence::Earlier].into_iter();
        all.find(|occurrence| Some(occurrence.as_str()) == text.as_deref())
    };
    Vitals {
        temperature_c: hardware.temperature,
        undervoltage: occurrence(&hardware.undervoltage),
        throttled: occurrence(&hardware.throttled),
        wear_percent: hardware.disk_wear,
        memory_limits: hardware.memory_limits,
        disk_left_mib: hardware.disk_left,
        alerts: hardware.alerts.clone(),
        ..Vitals::default()
    }
}

/// Clusters below `level::EXIT_REASONS` report only a message.
pub fn exit_reason(run: &RunView) -> Option<ExitReason> {
    run.reason.or(match run.message.as_str() {
        TIME_LIMIT_MESSAGE => Some(ExitReason::TimeLimitExceeded),
        message => message.starts_with("Command exited").then_some(ExitReason::Exited),
    })
}

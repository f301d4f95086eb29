//! Alerts and their remedies.

use crate::html::{Text, UrlPart, add};
use crate::texts::{Language, Texts};
use crate::{ClusterSnapshot, Request};
use bramble_core::alerts::{AlertKind, AlertSubject, active_alerts};

/// Renders the active alerts, each with its remedy.
pub fn list(snapshot: ClusterSnapshot<'_>, request: Request<'_>) -> String {
    let texts = request.texts;
    let all = active_alerts(snapshot.state, snapshot.vitals, snapshot.now);
    if all.is_empty() {
        return format!("<p class=\"well\">{}</p>", Text(texts.no_alerts));
    }
    let mut html = format!("<section class=\"trouble\"><h2>{}</h2><ul>", Text(texts.attention));
    let full_stop = match texts.language {
        Language::Chinese | Language::Japanese => "。",
        _ => ". ",
    };
    for alert in &all {
        let link = match &alert.subject {
            AlertSubject::Node { id, .. } => format!("machines/{}", UrlPart(id.as_str())),
            AlertSubject::App(id) => format!("apps{}", UrlPart(id.as_str())),
            AlertSubject::Job(name) => format!("jobs/{}", UrlPart(name.as_str())),
        };
        let (summary, remedy) = describe(texts, alert.kind);
        add!(
            html,
            "<li><a href=\"/ui/{link}\">{}</a>: {}{full_stop}{}</li>",
            Text(alert.subject.name()),
            Text(summary),
            Text(remedy)
        );
    }
    html + "</ul></section>"
}

pub fn describe(texts: &Texts, alert_kind: AlertKind) -> (String, &'static str) {
    let (summary, remedy) = match alert_kind {
        AlertKind::NodeUnreachable => (texts.node_unreachable, texts.node_unreachable_remedy),
        AlertKind::Undervoltage => (texts.undervoltage, texts.undervoltage_remedy),
        AlertKind::Throttled => (texts.throttled, texts.throttled_remedy),
        AlertKind::DiskFull => (texts.disk_full, texts.disk_full_remedy),
        AlertKind::HostNetwork => (texts.network_broken, texts.run_doctor_remedy),
        AlertKind::Storage => (texts.storage_damaged, texts.run_doctor_remedy),
        AlertKind::AppFails { machines: 0 | 1 } => (texts.failing, texts.failing_remedy),
        AlertKind::AppFails { machines: node_count } => {
            return (
                texts.failing_on_nodes.replace("{n}", &node_count.to_string()),
                texts.failing_remedy,
            );
        }
        AlertKind::AppPending { for_secret: false } | AlertKind::JobPending => {
            (texts.unschedulable, texts.pending_remedy)
        }
        AlertKind::AppPending { for_secret: true } => (texts.missing_secret, texts.pending_remedy),
        AlertKind::JobFailed => (texts.job_failed, texts.job_failed_remedy),
        AlertKind::AwaitingPromotion => (texts.awaiting_promotion, texts.awaiting_promotion_remedy),
    };
    (summary.into(), remedy)
}

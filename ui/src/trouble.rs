//! Alerts and their remedies.

use crate::html::{Part, Text, add};
use crate::texts::{Language, Texts};
use crate::{Request, Seen};
use bramble_core::attention::{Concern, Subject, attention};

/// Renders the active alerts, each with its remedy.
pub fn list(seen: Seen<'_>, request: Request<'_>) -> String {
    let texts = request.texts;
    let all = attention(seen.state, seen.vitals, seen.now);
    if all.is_empty() {
        return format!("<p class=\"well\">{}</p>", Text(texts.all_well));
    }
    let mut html = format!("<section class=\"trouble\"><h2>{}</h2><ul>", Text(texts.attention));
    let end = match texts.language {
        Language::Chinese | Language::Japanese => "。",
        _ => ". ",
    };
    for one in &all {
        let link = match &one.subject {
            Subject::Machine { id, .. } => format!("machines/{}", Part(id.as_str())),
            Subject::App(id) => format!("apps{}", Part(id.as_str())),
            Subject::Job(name) => format!("jobs/{}", Part(name.as_str())),
        };
        let (what, remedy) = words(texts, one.concern);
        add!(
            html,
            "<li><a href=\"/ui/{link}\">{}</a>: {}{end}{}</li>",
            Text(one.subject.name()),
            Text(what),
            Text(remedy)
        );
    }
    html + "</ul></section>"
}

pub fn words(texts: &Texts, concern: Concern) -> (String, &'static str) {
    let (what, remedy) = match concern {
        Concern::MachineAway => (texts.away, texts.away_remedy),
        Concern::Undervoltage => (texts.undervoltage, texts.undervoltage_remedy),
        Concern::Throttled => (texts.throttled, texts.throttled_remedy),
        Concern::DiskFull => (texts.disk_full, texts.disk_full_remedy),
        Concern::HostNetwork => (texts.network_broken, texts.network_broken_remedy),
        Concern::Storage => (texts.storage_damaged, texts.network_broken_remedy),
        Concern::AppFails { machines: 0 | 1 } => (texts.fails, texts.fails_remedy),
        Concern::AppFails { machines } => {
            return (texts.fails_on.replace("{n}", &machines.to_string()), texts.fails_remedy);
        }
        Concern::AppWaits { for_secret: false } | Concern::JobWaits => {
            (texts.waits_for_place, texts.waits_remedy)
        }
        Concern::AppWaits { for_secret: true } => (texts.waits_for_secret, texts.waits_remedy),
        Concern::JobFailed => (texts.job_failed, texts.job_failed_remedy),
        Concern::WaitsForYou => (texts.waits_for_you, texts.waits_for_you_remedy),
    };
    (what.into(), remedy)
}

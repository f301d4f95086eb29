//! An app's versions, their differences, and the change history.

use crate::Request;
use crate::html::{Action, Since, Text, UrlPart, add};
use bramble_core::model::{App, AppRecord, AuditEntry, Role};
use bramble_protocol::rest::app::{canonical, differences};
use bramble_protocol::timestamp;

pub fn list(request: Request<'_>, record: &AppRecord) -> String {
    if record.app.pod.is_some() {
        return history(request, record);
    }
    let texts = request.texts;
    let definition = serde_json::to_string_pretty(&canonical(&record.app)).unwrap_or_default();
    format!(
        "{}{}<details><summary>{}</summary><pre tabindex=\"0\">{}</pre></details>",
        versions(request, record),
        history(request, record),
        Text(texts.definition),
        Text(definition)
    )
}

fn versions(request: Request<'_>, record: &AppRecord) -> String {
    let (texts, id) = (request.texts, record.app.id.as_str());
    let mut html = format!("<details><summary>{}</summary><ul>", Text(texts.versions));
    for app in record.versions.iter().chain([&record.app]).rev() {
        let version = timestamp::format(app.version);
        add!(html, "<li>{} ", Since(app.version));
        if app.version == record.app.version {
            add!(html, "<b>{}</b></li>", Text(texts.now));
            continue;
        }
        if request.may(Role::Operate, id) {
            let action = Action {
                label: texts.roll_back_to_version,
                method: "PUT",
                path: format!("/v2/apps{}", UrlPart(id)),
                body: format!("{{\"version\":\"{version}\"}}"),
                confirm: None,
            };
            add!(html, "{action}");
        }
        add!(html, "{}</li>", changes(request, &record.app, app));
    }
    html + "</ul></details>"
}

/// Renders the changes that rolling back to a version would make.
fn changes(request: Request<'_>, current: &App, previous: &App) -> String {
    let changes = differences(current, previous);
    let mut html = match changes.is_empty() {
        true => return format!(" <small>{}</small>", Text(request.texts.no_difference)),
        false => String::from("<ul class=\"changes\">"),
    };
    changes.iter().for_each(|change| add!(html, "<li>{}</li>", Text(change)));
    html + "</ul>"
}

fn history(request: Request<'_>, record: &AppRecord) -> String {
    let texts = request.texts;
    let mut html = format!("<details><summary>{}</summary><ul>", Text(texts.history));
    for note in record.notes.iter().rev() {
        let user = note.user.as_deref().unwrap_or(texts.local_user);
        let attributed = |action: &str| format!("{user} ({}): {action}", note.from);
        let summary = match &note.entry {
            AuditEntry::Deployed => attributed(texts.deployed),
            AuditEntry::RolledBack => attributed(texts.roll_back),
            AuditEntry::Promoted => attributed(texts.promote),
            AuditEntry::Stopped { .. } => attributed(texts.kill),
            AuditEntry::Scaled { before, instances, reason } => {
                format!("{}: {before} -> {instances}. {reason}", texts.instances)
            }
        };
        add!(html, "<li>{} {}</li>", Since(note.at), Text(summary));
    }
    html + "</ul></details>"
}

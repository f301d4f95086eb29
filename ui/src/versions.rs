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
                label: texts.go_back,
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
fn changes(request: Request<'_>, now: &App, then: &App) -> String {
    let changes = differences(now, then);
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
        let who = note.user.as_deref().unwrap_or(texts.this_machine);
        let by = |action: &str| format!("{who} ({}): {action}", note.from);
        let what = match &note.entry {
            AuditEntry::Deployed => by(texts.deployed),
            AuditEntry::RolledBack => by(texts.take_back),
            AuditEntry::Promoted => by(texts.promote),
            AuditEntry::Stopped { .. } => by(texts.kill),
            AuditEntry::Scaled { before, instances, reason } => {
                format!("{}: {before} -> {instances}. {reason}", texts.instances)
            }
        };
        add!(html, "<li>{} {}</li>", Since(note.at), Text(what));
    }
    html + "</ul></details>"
}

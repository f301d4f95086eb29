//! `deploy --dry-run`: prints what a definition would change.

use super::definition::Definition;
use crate::api::Client;
use crate::commands::args::GlobalArgs;
use crate::commands::batch::job_files;
use crate::output::{note, print, print_json};
use crate::table::{Table, short_digest};
use anyhow::{Result, bail};
use bramble_protocol::native::{PlanRequest, PlannedAction, PlannedChange, VolumeView};
use bramble_protocol::operations as op;
use bramble_protocol::rest::parse::Kind;
use http::StatusCode;
use serde_json::json;

pub async fn run(client: &Client, global: &GlobalArgs, mut definition: Definition) -> Result<u8> {
    definition.preserve_instance_counts(client).await?;
    let (request, body) = match definition {
        Definition::Jobs(jobs) => return job_files::dry_run(client, global, &jobs).await,
        Definition::Apps(apps) => (PlanRequest::Apps(apps.clone()), apps),
        Definition::One { kind, body, .. } => match kind {
            Kind::App => (PlanRequest::Apps(json!([body])), body),
            Kind::Group => (PlanRequest::Group(body.clone()), body),
            Kind::Pod => (PlanRequest::Pod(body.clone()), body),
        },
    };
    let mut response = match client.send(op::PlanDeployment::new(), &request).await {
        Err(error) if error.status() == Some(StatusCode::NOT_FOUND) => {
            bail!("--dry-run needs a newer version of bramble on the masters; nothing was changed")
        }
        response => response?,
    };
    let changes = response.parse()?.changes;
    response.json["definition"] = body;
    print_changes(client, global, &changes, &response.json).await
}

pub async fn print_changes(
    client: &Client,
    global: &GlobalArgs,
    changes: &[PlannedChange],
    json: &serde_json::Value,
) -> Result<u8> {
    let deployments = client.deployments().await?.parse()?;
    let busy: Vec<&String> =
        deployments.iter().flat_map(|deployment| &deployment.affected_apps).collect();
    for change in changes.iter().filter(|change| change.action != PlannedAction::Unchanged) {
        if busy.contains(&&change.id) {
            note!("note: {} is being deployed, so this change would need --force", change.id);
        }
    }
    if global.json {
        return print_json(json).map(|()| 0);
    }
    let mut head = vec!["APP", "ACTION", "INSTANCES", "DATA", "CHANGED FIELDS"];
    if changes.iter().any(|change| !change.nodes.is_empty()) {
        head.extend(["NODES", "DIGEST"]);
    }
    let mut table = Table::new(&head);
    let mut existing = Vec::new();
    if changes.iter().any(|change| !change.named_volumes.is_empty()) {
        existing = client.call(op::ListVolumes::new().usage(Some(false))).await?.parse()?;
    }
    changes.iter().for_each(|change| table.row(row(change, &existing)[..head.len()].to_vec()));
    print(&format!("{}\nDry run: nothing was changed.\n", table.render())).map(|()| 0)
}

fn row(change: &PlannedChange, existing: &[VolumeView]) -> Vec<String> {
    let PlannedChange { id, action, instances_before: before, instances, fields, .. } = change;
    let action = match action {
        PlannedAction::Create => "create",
        PlannedAction::Restart => "update and restart",
        PlannedAction::Update => "update in place",
        PlannedAction::Scale => "scale",
        PlannedAction::Remove => "remove",
        PlannedAction::Unchanged => "none",
    };
    let count = if before == instances {
        instances.to_string()
    } else {
        format!("{before} -> {instances}")
    };
    let fields = if fields.is_empty() { "-".into() } else { fields.join(", ") };
    vec![
        id.clone(),
        action.into(),
        count,
        data(change, existing),
        fields,
        change.nodes.join(","),
        short_digest(change.digest.as_ref()),
    ]
}

fn data(change: &PlannedChange, existing: &[VolumeView]) -> String {
    let outcome = match change.action {
        PlannedAction::Create if change.reuses_data => "reused from the removed app",
        PlannedAction::Create => "new",
        PlannedAction::Remove => "deleted after 7 days",
        _ => "kept",
    };
    let persistent = Some(&change.volumes).filter(|paths| !paths.is_empty());
    let persistent = persistent.map(|paths| format!("{}: {outcome}", paths.join(", ")));
    let has_old_data =
        existing.iter().any(|volume| !volume.named && volume.app.as_ref() == Some(&change.id));
    let named = change.named_volumes.iter().map(|name| {
        match existing.iter().any(|volume| volume.name.as_ref() == Some(name)) {
            true => format!("{name}: kept"),
            false if has_old_data => format!("{name}: new or converted (see the notes)"),
            false => format!("{name}: new"),
        }
    });
    let all: Vec<String> = persistent.into_iter().chain(named).collect();
    if all.is_empty() { "-".into() } else { all.join("; ") }
}

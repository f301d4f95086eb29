//! `deploy --dry-run`: prints what a definition would change.

use super::definition::Definition;
use crate::client::Client;
use crate::commands::args::GlobalArgs;
use crate::commands::batch::job_files;
use crate::output::{note, print, print_json};
use crate::table::Table;
use anyhow::{Result, bail};
use bramble_protocol::native::{PlanRequest, PlannedAction, PlannedChange};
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
    let mut response = match client.plan(&request).await {
        Err(error) if error.status() == Some(StatusCode::NOT_FOUND) => {
            bail!("--dry-run needs a newer version of bramble on the masters; nothing was changed")
        }
        response => response?,
    };
    let changes = response.parse()?.changes;
    let deployments = client.deployments().await?.parse()?;
    let busy: Vec<&String> = deployments.iter().flat_map(|it| &it.affected_apps).collect();
    for change in changes.iter().filter(|it| it.action != PlannedAction::Unchanged) {
        if busy.contains(&&change.id) {
            note!("note: {} is being deployed, so this change would need --force", change.id);
        }
    }
    if global.json {
        response.json["definition"] = body;
        return print_json(&response.json).map(|()| 0);
    }
    let mut table = Table::new(&["APP", "ACTION", "INSTANCES", "DATA", "CHANGED FIELDS"]);
    changes.iter().for_each(|change| table.row(row(change)));
    print(&format!("{}\nDry run: nothing was changed.\n", table.render())).map(|()| 0)
}

fn row(change: &PlannedChange) -> Vec<String> {
    let PlannedChange { id, action, instances_before: before, instances, fields, .. } = change;
    let action = match action {
        PlannedAction::Create => "create",
        PlannedAction::Restart => "update and restart",
        PlannedAction::Update => "update in place",
        PlannedAction::Scale => "scale",
        PlannedAction::Remove => "remove",
        PlannedAction::Unchanged => "none",
    };
    let count = match before == instances {
        true => instances.to_string(),
        false => format!("{before} -> {instances}"),
    };
    let fields = if fields.is_empty() { "-".into() } else { fields.join(", ") };
    vec![id.clone(), action.into(), count, data(change), fields]
}

fn data(change: &PlannedChange) -> String {
    let outcome = match change.action {
        _ if change.volumes.is_empty() => return "-".into(),
        PlannedAction::Create if change.reuses_data => "reused from the removed app",
        PlannedAction::Create => "new",
        PlannedAction::Remove => "deleted after 7 days",
        _ => "kept",
    };
    format!("{}: {outcome}", change.volumes.join(", "))
}

//! `versions`: lists an app's versions and marks the default target of `rollback`.

use crate::api::Client;
use crate::api::marathon::App;
use crate::commands::args::GlobalArgs;
use crate::output::print;
use crate::table::Table;
use anyhow::Result;
use bramble_protocol::operations as op;
use clap::Args;
use serde_json::Value;
use std::collections::BTreeSet;

#[derive(Args, Debug)]
pub struct VersionsArgs {
    /// App ID (the leading slash is optional)
    #[arg(value_parser = crate::commands::args::name)]
    pub(crate) app: String,
}

pub async fn run(client: &Client, global: &GlobalArgs, args: VersionsArgs) -> Result<u8> {
    let Some(list) = global.print_or_parse(client.app_versions(&args.app).await?)? else {
        return Ok(0);
    };
    let why = client.call(op::ExplainApp::new(&args.app)).await?.parse().unwrap_or_default();
    let target = why.way_back.unwrap_or_default().version;
    let mut definitions = Vec::new();
    for version in &list.versions {
        definitions.push(client.app_version(&args.app, version).await?);
    }
    // Scripts expect the marker right after the command.
    let mut table = Table::new(&["VERSION", "INSTANCES", "IMAGE/COMMAND", "", "CHANGED"]);
    for (index, (version, definition)) in list.versions.into_iter().zip(&definitions).enumerate() {
        let app = definition.parse()?;
        let previous = definitions.get(index + 1).unwrap_or(definition);
        let changed = changed_fields(&previous.json, &definition.json);
        let note = match index {
            0 => "current",
            _ if version == target => "rollback target",
            _ => "",
        };
        let instances = app.instances.to_string();
        table.row(vec![version, instances, image_or_command(&app), note.into(), changed]);
    }
    print(&table.render())?;
    Ok(0)
}

/// Lists the top-level fields in which two definitions differ.
fn changed_fields(old: &Value, new: &Value) -> String {
    let objects = [old, new].into_iter().filter_map(Value::as_object);
    let names: BTreeSet<&str> =
        objects.flat_map(|fields| fields.keys().map(String::as_str)).collect();
    let is_changed = |name: &&str| !name.starts_with("version") && old[name] != new[name];
    let changed: Vec<&str> = names.into_iter().filter(is_changed).collect();
    if changed.is_empty() { "-".into() } else { changed.join(",") }
}

/// Returns the app's image, or else its command, truncated to one short line.
fn image_or_command(app: &App) -> String {
    const CHARS_MAX: usize = 50;
    let image = app.container.docker.image.as_deref();
    let line = image.unwrap_or(&app.cmd).lines().next().unwrap_or_default();
    match line.char_indices().nth(CHARS_MAX) {
        Some((end, _)) => format!("{}...", &line[..end]),
        None => line.into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::fixture;
    use serde_json::json;

    #[test]
    fn version_shows_its_image_or_command() {
        let long = "x".repeat(60);
        for (app, expected) in [
            (json!({"cmd": "a", "container": {"docker": {"image": "web:2"}}}), "web:2"),
            (json!({"cmd": "sleep 1\nsleep 2"}), "sleep 1"),
            (json!({"args": ["a"]}), ""),
            (json!({ "cmd": long }), &format!("{}...", &long[..50])),
        ] {
            assert_eq!(image_or_command(&fixture(app)), expected);
        }
    }
}

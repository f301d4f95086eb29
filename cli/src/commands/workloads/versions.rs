//! `versions`: lists an app's versions and marks the default target of `rollback`.

use super::why;
use crate::client::Client;
use crate::commands::{GlobalArgs, app_path, list, number, text};
use crate::output::{print, print_json};
use crate::table::Table;
use anyhow::Result;
use clap::Args;
use serde_json::Value;

#[derive(Args, Debug)]
pub struct VersionsArgs {
    /// App ID (the leading slash is optional)
    #[arg(value_parser = crate::commands::name)]
    pub(crate) app: String,
}

pub async fn run(client: &Client, global: &GlobalArgs, args: VersionsArgs) -> Result<u8> {
    let path = format!("{}/versions", app_path(&args.app));
    let response = client.get(&path).await?;
    if global.json {
        print_json(&response)?;
        return Ok(0);
    }
    let target = why::fetch(client, &args.app).await?;
    let target = target.get("wayBack").map(|target| text(target, "version")).unwrap_or_default();
    let mut table = Table::new(&["VERSION", "INSTANCES", "IMAGE/COMMAND", ""]);
    for (index, version) in list(&response, "versions").iter().filter_map(Value::as_str).enumerate()
    {
        let app = client.get(&format!("{path}/{version}")).await?;
        let note = match index {
            0 => "current",
            _ if version == target => "rollback target",
            _ => "",
        };
        let instances = number(&app, "instances").to_string();
        table.row(vec![version.into(), instances, image_or_command(&app), note.into()]);
    }
    print(&table.render())?;
    Ok(0)
}

/// Returns the app's image, or else its command, truncated to one short line.
fn image_or_command(app: &Value) -> String {
    const CHARS_MAX: usize = 50;
    let image = app.pointer("/container/docker/image").and_then(Value::as_str);
    let line = image.unwrap_or_else(|| text(app, "cmd")).lines().next().unwrap_or_default();
    match line.char_indices().nth(CHARS_MAX) {
        Some((end, _)) => format!("{}...", &line[..end]),
        None => line.into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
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
            assert_eq!(image_or_command(&app), expected);
        }
    }
}

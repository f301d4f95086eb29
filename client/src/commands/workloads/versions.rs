//! `versions`: lists an app's versions and marks the default target of `rollback`.

use crate::api::Client;
use crate::api::marathon::App;
use crate::commands::args::GlobalArgs;
use crate::output::print;
use crate::table::Table;
use anyhow::Result;
use clap::Args;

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
    let why = client.why(&args.app).await?.parse().unwrap_or_default();
    let target = why.way_back.unwrap_or_default().version;
    let mut table = Table::new(&["VERSION", "INSTANCES", "IMAGE/COMMAND", ""]);
    for (index, version) in list.versions.into_iter().enumerate() {
        let app = client.app_version(&args.app, &version).await?.parse()?;
        let note = match index {
            0 => "current",
            _ if version == target => "rollback target",
            _ => "",
        };
        let instances = app.instances.to_string();
        table.row(vec![version, instances, image_or_command(&app), note.into()]);
    }
    print(&table.render())?;
    Ok(0)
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

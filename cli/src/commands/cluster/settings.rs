//! `settings`: shows and changes cluster-wide settings.

use crate::client::Client;
use crate::commands::GlobalArgs;
use crate::output::{print, print_json};
use crate::table::Table;
use anyhow::Result;
use clap::Args;
use http::Method;
use serde_json::Value;

const PATH: &str = "/v1/bramble/settings";

#[derive(Args, Debug)]
pub struct SettingsArgs {
    /// Settings to change
    #[arg(value_name = "NAME=VALUE", value_parser = assignment)]
    changes: Vec<(String, String)>,
}

fn assignment(text: &str) -> Result<(String, String), &'static str> {
    let (name, value) =
        text.split_once('=').ok_or("expected NAME=VALUE, for example dropout-tolerance=30s")?;
    Ok((name.into(), value.into()))
}

pub async fn run(client: &Client, global: &GlobalArgs, args: SettingsArgs) -> Result<u8> {
    let settings = if args.changes.is_empty() {
        client.get(PATH).await?
    } else {
        let body = args.changes.into_iter().collect::<Value>().to_string();
        client.call(Method::PATCH, PATH, Some(body.as_bytes())).await?
    };
    if global.json {
        print_json(&settings)?;
        return Ok(0);
    }
    let mut table = Table::new(&["SETTING", "VALUE"]);
    for (name, value) in settings.as_object().into_iter().flatten() {
        table.row(vec![name.clone(), value.as_str().unwrap_or_default().into()]);
    }
    print(&table.render())?;
    Ok(0)
}

//! `history`: shows an app's change history.

use crate::client::Client;
use crate::commands::{GlobalArgs, encode};
use crate::output::{print, print_json};
use crate::table::Table;
use anyhow::{Context, Result};
use bramble_protocol::native::AppHistory;
use clap::Args;

#[derive(Args, Debug)]
pub struct HistoryArgs {
    /// App ID (the leading slash is optional)
    #[arg(value_parser = crate::commands::name)]
    app: String,
}

pub async fn run(client: &Client, global: &GlobalArgs, args: HistoryArgs) -> Result<u8> {
    let path = format!("/v1/bramble/history/{}", encode(args.app.trim_start_matches('/')));
    let response = client.get(&path).await?;
    if global.json {
        print_json(&response)?;
        return Ok(0);
    }
    let history: AppHistory =
        serde_json::from_value(response).context("failed to parse the response")?;
    let mut table = Table::new(&["TIME", "USER", "SOURCE", "CHANGE"]);
    for change in history.changes {
        let description = match change.differs.is_empty() {
            true => change.what,
            false => format!("{}: {}", change.what, change.differs.join(", ")),
        };
        table.row(vec![
            change.at,
            change.user.unwrap_or_else(|| "-".into()),
            change.from,
            description,
        ]);
    }
    print(&table.render())?;
    Ok(0)
}

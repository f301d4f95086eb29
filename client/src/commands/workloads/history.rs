//! `history`: shows an app's change history.

use crate::api::Client;
use crate::commands::args::GlobalArgs;
use crate::output::print;
use crate::table::Table;
use anyhow::Result;
use bramble_protocol::operations as op;
use clap::Args;

#[derive(Args, Debug)]
pub struct HistoryArgs {
    /// App ID (the leading slash is optional)
    #[arg(value_parser = crate::commands::args::name)]
    pub(crate) app: String,
}

pub async fn run(client: &Client, global: &GlobalArgs, args: HistoryArgs) -> Result<u8> {
    let Some(history) =
        global.print_or_parse(client.call(op::GetHistory::new(&args.app)).await?)?
    else {
        return Ok(0);
    };
    let mut table = Table::new(&["TIME", "USER", "SOURCE", "CHANGE"]);
    for change in history.changes {
        let description = if change.differs.is_empty() {
            change.what
        } else {
            format!("{}: {}", change.what, change.differs.join(", "))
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

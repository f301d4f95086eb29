//! `backup confirm`: grants the access that has waited since a restore.

use super::parts::ask;
use crate::api::Client;
use crate::commands::args::GlobalArgs;
use crate::output::{escape_line, note, print, print_json};
use anyhow::Result;
use bramble_protocol::native::RestoredAccess;
use bramble_protocol::operations as op;

const REVOKING: &str = "If any of them was revoked or changed after the backup, first repeat that with `bramble node rm NAME --lost`, \
    `bramble user rm`, `bramble user passwd` or `bramble user rm-token`";

fn lines(access: &RestoredAccess) -> String {
    let kinds =
        [("node", &access.nodes), ("password of", &access.passwords), ("token", &access.tokens)];
    let lines = kinds.into_iter().flat_map(|(kind, names)| {
        names.iter().map(move |name| format!("  {kind} {}\n", escape_line(name)))
    });
    lines.collect()
}

/// Describes the access of a backup that has just been restored.
pub fn describe(access: &RestoredAccess, is_confirmed: bool) -> String {
    if access.is_empty() {
        String::new()
    } else if is_confirmed {
        format!("these have access again:\n{}", lines(access))
    } else {
        format!(
            "these have no access until you run `bramble backup confirm`:\n{}{REVOKING}\n",
            lines(access)
        )
    }
}

pub(super) async fn run(client: &Client, global: &GlobalArgs, yes: bool) -> Result<u8> {
    let waiting = client.call(op::GetRestoredAccess::new()).await?.parse()?;
    if !waiting.is_empty() && !yes {
        note!("these wait since the restore:\n{}{REVOKING}", lines(&waiting));
        ask("Give them access?", false)?;
    }
    let response = client.call(op::ConfirmRestore::new()).await?;
    if global.json {
        print_json(&response.json)?;
    } else if waiting.is_empty() {
        print("nothing waits for a confirmation\n")?;
    } else {
        print(&describe(&response.parse()?, true))?;
    }
    Ok(0)
}

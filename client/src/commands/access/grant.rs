//! `grant`: extends the allowlist of the role `deploy` for a group.

use crate::api::Client;
use crate::commands::args::GlobalArgs;
use crate::output::note;
use crate::table::Table;
use anyhow::Result;
use bramble_core::model::Grant;
use bramble_protocol::native::GrantChange;
use bramble_protocol::operations as op;
use clap::{Args, Subcommand};

#[derive(Subcommand, Debug)]
pub enum GrantCommand {
    /// Let the role deploy use a host path, a port or another item in a group
    #[command(after_help = "Example:\n  bramble grant create /shop port:443 read-path:/srv/media")]
    Create(GrantArgs),
    /// List grants
    Ls,
    /// Remove grants. Apps that use them keep running
    Rm(GrantArgs),
}

#[derive(Args, Debug)]
pub struct GrantArgs {
    /// Group or project, such as /shop
    group: String,
    /// Grants, as a refusal names them
    #[arg(required = true, value_name = "GRANT")]
    grants: Vec<Grant>,
}

pub async fn run(client: &Client, global: &GlobalArgs, command: GrantCommand) -> Result<u8> {
    let texts = |grants: Vec<Grant>| Vec::from_iter(grants.iter().map(Grant::to_string));
    let change = match command {
        GrantCommand::Ls => return list(client, global).await,
        GrantCommand::Create(GrantArgs { group, grants }) => {
            GrantChange { group, add: texts(grants), remove: Vec::new() }
        }
        GrantCommand::Rm(GrantArgs { group, grants }) => {
            GrantChange { group, add: Vec::new(), remove: texts(grants) }
        }
    };
    client.send(op::ChangeGrants::new(), &change).await?;
    if change.remove.is_empty() {
        note!("granted to {}: {}", change.group, change.add.join(" "));
    } else {
        note!(
            "removed from {}: {}. Apps that use them keep running",
            change.group,
            change.remove.join(" ")
        );
    }
    Ok(0)
}

async fn list(client: &Client, global: &GlobalArgs) -> Result<u8> {
    let Some(all) = global.print_or_parse(client.call(op::ListGrants::new()).await?)? else {
        return Ok(0);
    };
    let mut table = Table::new(&["GROUP", "GRANT"]);
    for view in all {
        table.row(vec![view.group, view.grant]);
    }
    table.print()?;
    Ok(0)
}

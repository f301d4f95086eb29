//! Lists a node's disks, and puts them to use.

use crate::api::Client;
use crate::commands::args::GlobalArgs;
use crate::commands::terminal::confirm;
use crate::output::{note, print};
use crate::table::Table;
use anyhow::{Context, Result, bail};
use bramble_core::remedy::Operation;
use bramble_core::units::format_size;
use bramble_protocol::message::{DiskChange, DiskUse, OsDisk};
use bramble_protocol::operations as op;
use clap::Args;
use std::io::{IsTerminal, stdin};

#[derive(Args, Debug)]
pub struct DiskArgs {
    /// Node name or ID
    node: String,
    /// Disk name from `bramble os disks`, such as sda
    disk: String,
    /// Erase the disk without asking
    #[arg(long)]
    yes: bool,
    /// Reboot the node even if the cluster then loses quorum
    #[arg(long)]
    force: bool,
}

pub async fn list(client: &Client, global: &GlobalArgs, node: &str) -> Result<u8> {
    let Some(view) = global.print_or_parse(client.call(op::ListDisks::new(node)).await?)? else {
        return Ok(0);
    };
    let mut table = Table::new(&["DISK", "MODEL", "SIZE", "FILE SYSTEMS", "USE"]);
    for disk in view.disks {
        let roles =
            [(disk.system, "system"), (disk.data, "data")].into_iter().filter(|role| role.0);
        let mounts = disk.mounts.iter().map(|name| format!("/mnt/{name}"));
        let uses: Vec<String> = roles.map(|role| role.1.into()).chain(mounts).collect();
        table.row(vec![
            disk.name,
            disk.model,
            format_size(disk.size_bytes),
            disk.content.join(", "),
            uses.join(", "),
        ]);
    }
    print(&table.render())?;
    for warning in view.warnings {
        note!("warning: {warning}");
    }
    Ok(0)
}

/// `name` is the directory of a further disk, which is erased only with `format`.
pub async fn put_to_use(
    client: &Client,
    global: &GlobalArgs,
    DiskArgs { node, disk, yes, force }: DiskArgs,
    (purpose, name, format): (DiskUse, String, bool),
) -> Result<u8> {
    let found = client
        .call(op::ListDisks::new(&node))
        .await?
        .parse()?
        .disks
        .into_iter()
        .find(|other| other.name == disk);
    let disk = found.with_context(|| {
        format!(
            "{node} has no disk '{disk}'. List them with `{}`",
            Operation::ListDisks { node: node.to_string() }
        )
    })?;
    // The node refuses a disk that is in use, unless its data moves back to the system disk.
    let erase = (format || purpose != DiskUse::Mount) && !disk.is_in_use();
    if erase {
        note!("this erases {} on {node}", describe(&disk));
        if !yes && !stdin().is_terminal() {
            bail!("nothing was changed. To erase the disk, add --yes");
        }
        if !yes && !confirm(&format!("Erase {}?", disk.name))? {
            bail!("nothing was changed");
        }
    }
    let outcome = match purpose {
        DiskUse::Mount => format!("mounted {} at /mnt/{name} on {node}\n", disk.name),
        DiskUse::Data => {
            format!("{node} reboots, and moves its data to {} before it starts\n", disk.name)
        }
        DiskUse::System => format!(
            "{node} reboots, installs itself on {}, and powers off. Then remove its old disk, and power it on\n",
            disk.name
        ),
    };
    let change = DiskChange { id: disk.id, purpose, name, erase };
    match global.print_or_parse(
        client.send(op::UseDisk::new(&node, &disk.name).force(force), &change).await?,
    )? {
        Some(_) => print(&outcome).map(|()| 0),
        None => Ok(0),
    }
}

fn describe(disk: &OsDisk) -> String {
    let content =
        if disk.content.is_empty() { "no file system".into() } else { disk.content.join(", ") };
    let model = format!("{} {}", disk.model, format_size(disk.size_bytes));
    format!("{} ({}, {content})", disk.name, model.trim())
}

//! `os`: the updates, logs, disks and power of nodes that run from a node image.

mod apps;
mod disks;
mod file;
mod guard;
mod node;
mod requests;
mod update;

use crate::api::{Client, EXIT_REFUSED};
use crate::commands::args::GlobalArgs;
use crate::output::{note, print, print_json};
use crate::table::Table;
use anyhow::Result;
use bramble_core::model::Time;
use bramble_protocol::message::DiskUse;
use bramble_protocol::native::{NewDate, OsView};
use bramble_protocol::operations as op;
use clap::{Args, Subcommand};

#[derive(Args, Debug)]
pub struct OsArgs {
    #[command(subcommand)]
    command: OsCommand,
}

#[derive(Subcommand, Debug)]
enum OsCommand {
    /// Show the OS image and boot slot of each node
    Status,
    /// Roll out a new OS image, one node at a time
    ///
    /// The image is written to each node's inactive slot, then the node is drained and rebooted
    /// into it. Once the node is healthy, the image is confirmed and the node is undrained. The
    /// next node is updated once the apps that the reboot interrupted are running again.
    ///
    /// A node that does not come back reverts to its old image automatically, and the update stops.
    /// Run the command again to resume. Ctrl-C stops the update gracefully; losing the terminal
    /// does not stop it.
    Update(update::UpdateArgs),
    /// Show the end of the logs of a node's kernel, init process and bramble
    Log {
        /// Node name or ID
        node: String,
        /// Show the logs that were saved at the last shutdown and the last failure
        #[arg(long)]
        saved: bool,
    },
    /// Reboot a node
    ///
    /// Its apps stop until it is back. To move them away, drain the node first.
    Reboot {
        /// Node name or ID
        node: String,
        /// Reboot even if the cluster then loses quorum
        #[arg(long)]
        force: bool,
    },
    /// Power off a node, or all nodes
    Shutdown {
        /// Node name or ID
        #[arg(required_unless_present = "all")]
        node: Option<String>,
        /// Power off all nodes that run from a node image
        #[arg(long, conflicts_with_all = ["node", "force"])]
        all: bool,
        /// Power off even if the cluster then loses quorum
        #[arg(long)]
        force: bool,
    },
    /// Manage the date of a cluster without NTP
    #[command(subcommand)]
    Time(TimeCommand),
    /// List a node's disks
    Disks {
        /// Node name or ID
        node: String,
    },
    /// Erase a disk, and move a node's data to it
    ///
    /// The node reboots, and copies its data before it starts. From then on, it waits for that disk at
    /// every boot. Name the system disk to move the data back, which erases nothing.
    MoveData(disks::DiskArgs),
    /// Erase a disk, and move a node's system and data to it
    ///
    /// The node reboots, copies itself and powers off. Then remove the stick or card from which it has
    /// booted, and power it on.
    Install(disks::DiskArgs),
    /// Mount a further disk at /mnt/NAME, also after a reboot
    Mount {
        #[command(flatten)]
        disk: disks::DiskArgs,
        /// Name of the directory in /mnt
        name: String,
        /// Erase the disk and create an ext4 file system
        #[arg(long)]
        format: bool,
    },
    /// Unmount a further disk, and keep its files
    Unmount {
        /// Node name or ID
        node: String,
        /// Name of the directory in /mnt
        name: String,
    },
}

#[derive(Subcommand, Debug)]
enum TimeCommand {
    /// Set the clocks of all node images to this computer's time
    ///
    /// Battery clocks are set too. A node that has NTP keeps its time.
    Set {
        /// Use this time instead, such as 2027-03-01T14:30:00+01:00
        date: Option<String>,
    },
}

pub async fn run(client: &Client, global: &GlobalArgs, args: OsArgs) -> Result<u8> {
    match args.command {
        OsCommand::Status => status(client, global).await,
        OsCommand::Update(args) => update::run(client, global, args).await,
        OsCommand::Log { node, saved } => {
            let Some(log) =
                global.print_or_parse(client.call(op::GetOsLog::new(&node).saved(saved)).await?)?
            else {
                return Ok(0);
            };
            if log.text.is_empty() {
                note!("{node} has saved no log");
            }
            print(&log.text).map(|()| 0)
        }
        OsCommand::Reboot { node, force } => {
            let view = global
                .print_or_parse(client.call(op::RebootNode::new(&node).force(force)).await?)?;
            report(view, "is rebooting")
        }
        OsCommand::Shutdown { node: Some(node), force, .. } => {
            let view = global
                .print_or_parse(client.call(op::ShutDownNode::new(&node).force(force)).await?)?;
            report(view, "is shutting down")
        }
        OsCommand::Shutdown { node: None, .. } => {
            let views = client.call(op::ShutDownAllNodes::new()).await?.parse()?;
            report_all(global, &views, "is shutting down", "was not shut down")
        }
        OsCommand::Time(TimeCommand::Set { date }) => {
            let now = || {
                let since_epoch = std::time::UNIX_EPOCH.elapsed().unwrap_or_default();
                Time(since_epoch.as_millis().try_into().unwrap_or_default()).to_timestamp()
            };
            let date = NewDate { date: date.unwrap_or_else(now) };
            let views = client.send(op::SetDate::new(), &date).await?.parse()?;
            report_all(global, &views, &format!("has the date {}", date.date), "has kept its date")
        }
        OsCommand::Disks { node } => disks::list(client, global, &node).await,
        OsCommand::MoveData(disk) => {
            disks::put_to_use(client, global, disk, (DiskUse::Data, String::new(), true)).await
        }
        OsCommand::Install(disk) => {
            disks::put_to_use(client, global, disk, (DiskUse::System, String::new(), true)).await
        }
        OsCommand::Mount { disk, name, format } => {
            disks::put_to_use(client, global, disk, (DiskUse::Mount, name, format)).await
        }
        OsCommand::Unmount { node, name } => {
            let view =
                global.print_or_parse(client.call(op::UnmountDisk::new(&node, &name)).await?)?;
            report(view, &format!("has unmounted /mnt/{name}"))
        }
    }
}

/// `view` is `None` if the response was printed as JSON.
fn report(view: Option<OsView>, outcome: &str) -> Result<u8> {
    view.map_or(Ok(()), |view| print(&format!("{} {outcome}\n", view.host))).map(|()| 0)
}

/// A view with a message stands for a failure.
fn report_all(global: &GlobalArgs, views: &[OsView], success: &str, failure: &str) -> Result<u8> {
    if global.json {
        print_json(&serde_json::json!(views))?;
    }
    for view in views.iter().filter(|_| !global.json) {
        match &view.message {
            Some(reason) => note!("{} {failure}: {reason}", view.host),
            None => print(&format!("{} {success}\n", view.host))?,
        }
    }
    Ok(if views.iter().any(|view| view.message.is_some()) { EXIT_REFUSED } else { 0 })
}

async fn status(client: &Client, global: &GlobalArgs) -> Result<u8> {
    let Some(views) = global.print_or_parse(client.call(op::ListOs::new()).await?)? else {
        return Ok(0);
    };
    print(&table(&views))?;
    Ok(0)
}

fn table(views: &[OsView]) -> String {
    let mut table = Table::new(&["NODE", "BOARD", "IMAGE", "SLOT", "SPARE", ""]);
    for view in views {
        let row = match &view.slots {
            None => {
                let message = view.message.clone().unwrap_or_default();
                let dash = || "-".to_string();
                vec![view.host.clone(), dash(), dash(), dash(), dash(), message]
            }
            Some(slots) => {
                let unconfirmed = slots.trial_seconds_left.map(|seconds_left| {
                    format!("unconfirmed; reverts to slot {} in {seconds_left} s", slots.default)
                });
                let spare_version = slots.spare_version.as_deref();
                vec![
                    view.host.clone(),
                    slots.board.clone(),
                    slots.version.clone(),
                    slots.slot.clone(),
                    spare_version
                        .unwrap_or(if slots.writing { "being written" } else { "empty" })
                        .into(),
                    unconfirmed.unwrap_or_default(),
                ]
            }
        };
        table.row(row);
    }
    table.sorted().render()
}

#[cfg(test)]
mod tests {
    use super::*;
    use bramble_protocol::message::OsSlots;

    #[test]
    fn every_node_has_a_line() {
        let slots = OsSlots {
            board: "pi".into(),
            version: "2".into(),
            slot: "b".into(),
            default: "a".into(),
            spare_version: Some("1".into()),
            trial_seconds_left: Some(90),
            writing: false,
        };
        let view = |host: &str| OsView { host: host.into(), ..OsView::default() };
        let text = table(&[
            OsView { slots: Some(slots), ..view("pi-1") },
            OsView { message: Some("agent x is not connected".into()), ..view("pi-2") },
        ]);
        let lines: Vec<&str> = text.lines().collect();
        assert_eq!(
            lines[1].split_whitespace().collect::<Vec<_>>()[..5],
            ["pi-1", "pi", "2", "b", "1"]
        );
        assert!(lines[1].ends_with("unconfirmed; reverts to slot a in 90 s"), "{text}");
        assert!(lines[2].ends_with("agent x is not connected"), "{text}");
    }
}

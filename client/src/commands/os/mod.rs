//! `os`: shows the image that each node booted from, and rolls out a new image one node at a time.

mod apps;
mod file;
mod guard;
mod node;
mod requests;
mod update;

use crate::api::Client;
use crate::commands::args::GlobalArgs;
use crate::output::print;
use crate::table::Table;
use anyhow::Result;
use bramble_protocol::native::OsView;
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
}

pub async fn run(client: &Client, global: &GlobalArgs, args: OsArgs) -> Result<u8> {
    match args.command {
        OsCommand::Status => status(client, global).await,
        OsCommand::Update(args) => update::run(client, global, args).await,
    }
}

async fn status(client: &Client, global: &GlobalArgs) -> Result<u8> {
    let Some(views) = global.print_or_parse(client.os_images().await?)? else { return Ok(0) };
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

//! `volume`: lists and removes persistent volumes.

use crate::client::Client;
use crate::commands::args::GlobalArgs;
use crate::output::{print, print_json};
use crate::table::{Table, size};
use anyhow::Result;
use bramble_protocol::native::{VolumeState, VolumeView};
use clap::{Args, Subcommand};
use std::collections::BTreeSet;

/// Length of the date part of a timestamp.
const DATE_CHARS: usize = 10;

#[derive(Args, Debug)]
pub struct VolumeArgs {
    #[command(subcommand)]
    command: VolumeCommand,
}

#[derive(Subcommand, Debug)]
enum VolumeCommand {
    /// List persistent volumes with their apps and disk usage
    Ls,
    /// Remove an unused volume and its data
    ///
    /// If the volume belongs to a stopped instance, that instance's other volumes are removed too.
    Rm(IdArgs),
}

#[derive(Args, Debug)]
struct IdArgs {
    /// Volume ID
    id: String,
}

pub async fn run(client: &Client, global: &GlobalArgs, args: VolumeArgs) -> Result<u8> {
    match args.command {
        VolumeCommand::Ls => list(client, global).await,
        VolumeCommand::Rm(args) => remove(client, global, &args.id).await,
    }
}

async fn list(client: &Client, global: &GlobalArgs) -> Result<u8> {
    let Some(volumes) = global.print_or_parse(client.volumes().await?)? else { return Ok(0) };
    table(volumes).print()?;
    Ok(0)
}

/// Renders a table of the volumes on a node, given its name or ID prefix. Returns an empty string
/// if the node has no volumes.
pub(crate) async fn on_node(client: &Client, node: &str) -> Result<String> {
    let mut volumes = client.volumes().await?.parse()?;
    let by_name = volumes.iter().any(|volume| volume.host == node);
    volumes.retain(|volume| {
        let is_on_node =
            if by_name { volume.host == node } else { volume.agent_id.starts_with(node) };
        is_on_node && volume.app.is_some()
    });
    Ok(if volumes.is_empty() { String::new() } else { table(volumes).render() })
}

fn table(volumes: Vec<VolumeView>) -> Table {
    let mut table = Table::new(&["VOLUME", "APP", "AGENT", "STATE", "RESERVED", "USED"]);
    for volume in volumes {
        let state = state_label(&volume);
        table.row(vec![
            volume.id,
            volume.app.unwrap_or_else(|| "-".into()),
            volume.host,
            state,
            size(volume.reserved_bytes),
            volume.used_bytes.map_or_else(|| "?".into(), size),
        ]);
    }
    table.sorted()
}

fn state_label(volume: &VolumeView) -> String {
    match (volume.state, &volume.kept_until) {
        (VolumeState::Used, _) => "in use".into(),
        (VolumeState::Kept, None) => "retained".into(),
        (VolumeState::Kept, Some(until)) => {
            format!("app removed, retained until {}", until.get(..DATE_CHARS).unwrap_or(until))
        }
        (VolumeState::GivenUp, _) => "being removed".into(),
        (VolumeState::LeftOver, _) => "orphaned".into(),
    }
}

/// Returns a notice about the volumes that are retained after an app is removed, or an empty string
/// if the app has no volumes.
pub(crate) async fn retention_notice(client: &Client, app: &str) -> Result<String> {
    let volumes = client.volumes().await?.parse()?;
    let belongs_to_app = |volume: &&VolumeView| {
        let is_same_app = |owner: &str| owner.trim_matches('/') == app.trim_matches('/');
        volume.state != VolumeState::GivenUp && volume.app.as_deref().is_some_and(is_same_app)
    };
    let hosts: BTreeSet<&str> =
        volumes.iter().filter(belongs_to_app).map(|v| v.host.as_str()).collect();
    if hosts.is_empty() {
        return Ok(String::new());
    }
    let hosts = hosts.into_iter().collect::<Vec<_>>().join(", ");
    Ok(format!(
        "volume data is retained on {hosts} for 7 days and reused if you redeploy the app. \
         Manage it with `bramble volume ls` and `bramble volume rm`\n"
    ))
}

async fn remove(client: &Client, global: &GlobalArgs, id: &str) -> Result<u8> {
    let response = client.remove_volume(id).await?;
    if global.json {
        print_json(&response.json)?;
        return Ok(0);
    }
    print(&format!("removing {id}; its agent will delete the data\n"))?;
    Ok(0)
}

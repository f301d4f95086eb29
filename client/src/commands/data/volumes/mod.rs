//! `volume`: manages volumes, their copies and their snapshots.

mod archive;
mod list;
mod node_removal;
mod operations;
mod removal;

pub(crate) use list::retention_notice;
pub(crate) use node_removal::NodeVolumes;
pub(crate) use operations::wait_for_replication;
pub(crate) use operations::{is_of_project, remove_unused};

pub(crate) use archive::{create_for_import, import_with};
pub(crate) use operations::follow;

use crate::api::Client;
use crate::commands::args::{GlobalArgs, Names, for_each, name};
use crate::output::{note, print};
use anyhow::{Result, bail};
use bramble_protocol::native::{VolumeAction, VolumeSettings};
use bramble_protocol::operations as op;
use clap::{Args, Subcommand};

#[derive(Args, Debug)]
pub struct VolumeArgs {
    #[command(subcommand)]
    command: VolumeCommand,
}

#[derive(Subcommand, Debug)]
enum VolumeCommand {
    /// List volumes with their apps, disk usage and copies
    Ls {
        /// Print only names
        #[arg(short, long)]
        quiet: bool,
    },
    /// Create a named volume
    ///
    /// Without --node, the volume is placed with the first task that mounts it. A volume that an app
    /// names is also created automatically.
    Create(CreateArgs),
    /// Show a volume with its copies and problems
    Inspect(Named),
    /// Change a volume's size or replication
    ///
    /// Replicating a plain volume stops its apps while the data is copied into a btrfs file system.
    Update {
        #[command(flatten)]
        volume: Named,
        #[command(flatten)]
        settings: SettingArgs,
    },
    /// Remove an unused volume and its data
    ///
    /// If the volume belongs to a stopped instance, that instance's other volumes are removed too.
    Rm {
        #[command(flatten)]
        volumes: Names,
        /// Remove only this snapshot
        #[arg(long, value_name = "ID")]
        snapshot: Option<String>,
        /// Remove a volume whose node is unreachable or whose data is missing, even if apps use it.
        /// They restart with an empty volume
        #[arg(long, conflicts_with = "snapshot")]
        force: bool,
        /// Do not prompt before --force deletes a usable copy
        #[arg(long, requires = "force")]
        yes: bool,
    },
    /// Remove the volumes that are retained for removed apps
    Prune {
        /// Also remove the named volumes that no app or job uses
        #[arg(short, long)]
        all: bool,
        /// Do not prompt for confirmation
        #[arg(long, visible_alias = "force", visible_short_alias = 'f')]
        yes: bool,
    },
    /// Write a volume to standard output as a tar archive
    ///
    /// A replicated volume is read from a snapshot. A plain volume is read while its apps run, so stop
    /// a database first.
    Export {
        #[command(flatten)]
        volume: Named,
        /// Export this snapshot instead of the current data
        #[arg(long, value_name = "ID")]
        snapshot: Option<String>,
    },
    /// Replace a volume's data with a tar archive from standard input
    ///
    /// The archive may be compressed with gzip. The volume is created if it does not exist. Its apps
    /// restart after the upload, and its previous data is kept as a snapshot.
    Import(Named),
    /// Move a volume and its apps to another node, without losing data
    ///
    /// Volumes that are mounted together move together. The apps stop during the final sync of a
    /// replicated volume, and for the whole copy of a plain volume. Ctrl-C cancels the move.
    Move {
        #[command(flatten)]
        volume: Named,
        /// Destination node [default: a node with a copy, or with the most free memory]
        #[arg(value_parser = name)]
        node: Option<String>,
    },
    /// Make a volume's newest copy the primary, losing the writes since that copy
    ///
    /// If the volume's node is healthy, use `volume move` instead.
    Failover {
        #[command(flatten)]
        volume: Named,
        /// Use the copy on this node
        #[arg(long, value_parser = name)]
        node: Option<String>,
        /// Fail over even if the owner is unreachable and may still be writing
        #[arg(long)]
        force: bool,
    },
    /// Take a snapshot of a replicated volume, which is kept until you remove it
    Snapshot(Named),
    /// List a volume's snapshots
    Snapshots(Named),
    /// Replace a volume's data with a snapshot, and restart its apps
    ///
    /// The replaced data is kept as a snapshot.
    Rollback {
        #[command(flatten)]
        volume: Named,
        /// Snapshot ID, from `volume snapshots`
        snapshot: String,
    },
}

#[derive(Args, Debug)]
struct Named {
    /// Volume name or ID
    #[arg(value_name = "VOLUME", value_parser = name)]
    name: String,
}

#[derive(Args, Debug)]
struct SettingArgs {
    /// Size, such as 500M or 2G. Required for replication, which reserves twice this size per copy
    #[arg(long)]
    size: Option<String>,
    /// Number of copies, including the primary. With 1, the volume has snapshots but no replica
    #[arg(long, value_name = "N")]
    copies: Option<u32>,
    /// Time between replication rounds, such as 30s [default: 5m]
    #[arg(long, value_name = "DURATION")]
    interval: Option<String>,
    /// Whether the cluster fails over automatically, which needs three masters [default: manual]
    #[arg(long, value_parser = ["manual", "auto"])]
    failover: Option<String>,
    /// How long the owner must be unreachable before an automatic failover, at least 15s [default: 2m]
    #[arg(long, value_name = "DURATION")]
    failover_after: Option<String>,
}

#[derive(Args, Debug)]
struct CreateArgs {
    /// Volume name
    name: String,
    #[command(flatten)]
    settings: SettingArgs,
    /// Node that holds the volume
    #[arg(long, value_parser = name)]
    node: Option<String>,
    /// Group whose operators may use the volume [default: /]
    #[arg(long)]
    group: Option<String>,
    /// Label (repeatable)
    #[arg(long = "label", value_name = "KEY=VALUE")]
    labels: Vec<String>,
    /// Take over the data of this persistent or orphaned volume, in place
    #[arg(long, value_name = "ID", conflicts_with = "node")]
    from: Option<String>,
}

impl From<SettingArgs> for VolumeSettings {
    fn from(SettingArgs { size, copies, interval, failover, failover_after }: SettingArgs) -> Self {
        Self { size, copies, interval, failover, failover_after, ..Self::default() }
    }
}

pub async fn run(client: &Client, global: &GlobalArgs, args: VolumeArgs) -> Result<u8> {
    match args.command {
        VolumeCommand::Ls { quiet: true } => list::names(client).await,
        VolumeCommand::Ls { quiet: false } => list::list(client, global).await,
        VolumeCommand::Inspect(volume) => list::inspect(client, global, &volume.name).await,
        VolumeCommand::Snapshots(volume) => list::snapshots(client, global, &volume.name).await,
        VolumeCommand::Create(args) => create(client, global, args).await,
        VolumeCommand::Update { volume, settings } => {
            update(client, global, &volume.name, settings.into()).await
        }
        VolumeCommand::Rm { volumes, snapshot: Some(snapshot), .. } => {
            let [name] = &volumes.names[..] else {
                anyhow::bail!("with --snapshot, name only one volume")
            };
            let removed = global
                .print_or_parse(client.call(op::RemoveSnapshot::new(name, &snapshot)).await?)?;
            removed.map_or(Ok(()), |_| print(&format!("removed snapshot {snapshot}\n"))).map(|()| 0)
        }
        VolumeCommand::Rm { volumes, force, yes, .. } => {
            for_each(&volumes.names, async |name| {
                removal::remove(client, global, name, force, yes).await
            })
            .await
        }
        VolumeCommand::Prune { all, yes } => removal::prune(client, global, all, yes).await,
        VolumeCommand::Snapshot(volume) => {
            let taken =
                global.print_or_parse(client.call(op::TakeSnapshot::new(&volume.name)).await?)?;
            taken.map_or(Ok(()), |snapshot| print(&format!("{}\n", snapshot.id))).map(|()| 0)
        }
        VolumeCommand::Export { volume, snapshot } => {
            archive::export(client, &volume.name, snapshot.as_deref()).await
        }
        VolumeCommand::Import(volume) => archive::import(client, global, &volume.name).await,
        VolumeCommand::Move { volume, node } => {
            operations::move_to(client, global, &volume.name, node).await
        }
        VolumeCommand::Failover { volume, node, force } => {
            let action = VolumeAction { node, force, snapshot: None };
            operations::fail_over(client, global, &volume.name, &action).await
        }
        VolumeCommand::Rollback { volume, snapshot } => {
            operations::roll_back(client, global, &volume.name, snapshot).await
        }
    }
}

async fn create(client: &Client, global: &GlobalArgs, args: CreateArgs) -> Result<u8> {
    let CreateArgs { name, settings, node, group, labels, from } = args;
    let label = |text: &String| {
        let (key, value) = text.split_once('=').unwrap_or((text, ""));
        (key.to_string(), value.to_string())
    };
    let labels = labels.iter().map(label).collect();
    let settings =
        VolumeSettings { name: Some(name.clone()), node, group, labels, from, ..settings.into() };
    let created = client.send(op::CreateVolume::new(), &settings).await?.parse()?;
    if settings.from.is_some() && created.replication.is_some() {
        wait_for_replication(client, &name).await?;
    }
    operations::finish(client, global, &name, &format!("{name}\n")).await
}

async fn update(
    client: &Client,
    global: &GlobalArgs,
    name: &str,
    settings: VolumeSettings,
) -> Result<u8> {
    if settings == VolumeSettings::default() {
        bail!(
            "nothing to change. Set --size, --copies, --interval, --failover or --failover-after"
        );
    }
    client.send(op::ChangeVolume::new(name), &settings).await?;
    let volume = wait_for_replication(client, name).await?;
    if let Some(reason) = volume.replication.and_then(|replication| replication.failover_blocked) {
        note!("note: automatic failover is not possible yet: {reason}");
    }
    operations::finish(client, global, name, &format!("updated {name}\n")).await
}

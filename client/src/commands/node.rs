//! The verbs of `bramble node`.

use super::args::Names;
use super::{backups, cluster, workloads};
use crate::api::Client;
use crate::commands::args::GlobalArgs;
use anyhow::Result;
use clap::Subcommand;

#[derive(Subcommand, Debug)]
pub enum NodeCommand {
    /// List nodes with their role and status
    Ls,
    /// Print the JSON of nodes
    Inspect(Names),
    /// Remove a node from the cluster
    ///
    /// Revokes the node's access, and reschedules its tasks on other nodes. Its replicated
    /// volumes move first, if it is running.
    Rm(cluster::members::RemoveArgs),
    /// Give the apps and the data of a lost node to another
    ///
    /// Replicated volumes fail over, other data comes from the newest backup, and pins and projects pass to the
    /// new node. The lost node is removed.
    #[command(
        after_help = "Examples:\n  bramble node replace pi-2 pi-4\n  bramble node replace pi-2 --from /mnt/usb/home"
    )]
    Replace(backups::replace::ReplaceArgs),
    /// Show what the loss of a node would cost, without changing anything
    WhatIf(cluster::what_if::WhatIfArgs),
    /// Stop scheduling on a node and migrate its tasks
    ///
    /// Tasks are migrated as fast as each app's `upgradeStrategy` allows.
    #[command(
        after_help = "Examples:\n  bramble node drain pi-2 --wait; bramble node undrain pi-2"
    )]
    Drain(cluster::drain::DrainArgs),
    /// Resume scheduling on a drained node
    Undrain(cluster::drain::UndrainArgs),
    /// List masters and their Raft status
    Masters,
    #[command(flatten)]
    Agent(cluster::agents::AgentsCommand),
}

pub async fn run(client: &Client, global: &GlobalArgs, command: NodeCommand) -> Result<u8> {
    match command {
        NodeCommand::Ls => cluster::nodes::list(client, global).await,
        NodeCommand::Inspect(args) => workloads::inspect::nodes(client, &args.names).await,
        NodeCommand::Rm(args) => cluster::members::remove(client, global, args).await,
        NodeCommand::Replace(args) => Box::pin(backups::replace::run(client, global, args)).await,
        NodeCommand::WhatIf(args) => cluster::what_if::run(client, global, args).await,
        NodeCommand::Drain(args) => cluster::drain::drain(client, global, args).await,
        NodeCommand::Undrain(args) => cluster::drain::undrain(client, global, args).await,
        NodeCommand::Masters => cluster::members::masters(client, global).await,
        NodeCommand::Agent(command) => cluster::agents::run(client, global, command).await,
    }
}

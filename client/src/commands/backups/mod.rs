//! Commands that back up and restore a cluster.

mod args;
mod confirm;
mod copies;
mod directory;
mod excerpt;
mod full;
mod inspect;
mod leader_restores;
mod parts;
pub mod passphrase;
pub(super) mod replace;
mod report;
pub mod restore;
pub(super) mod schedule;
mod sealed_file;
mod source;
mod state;

use crate::api::Client;
use crate::commands::args::GlobalArgs;
use anyhow::{Result, bail};
use args::ContentArgs;
use clap::{Args, Subcommand};
use std::io::{IsTerminal, stdin};
use std::num::NonZeroUsize;
use std::path::PathBuf;

#[derive(Args, Debug)]
pub struct BackupArgs {
    /// Output file (mode 0600), which is overwritten. With --all, a directory in which each backup gets a subdirectory
    path: PathBuf,
    /// Also back up loaded images, project files and volumes
    #[arg(long)]
    all: bool,
    /// Read the encryption passphrase from a file instead of prompting
    #[arg(long, value_name = "FILE")]
    passphrase_file: Option<PathBuf>,
    /// Do not encrypt the backup, which contains all cluster keys
    #[arg(long, conflicts_with = "passphrase_file")]
    unencrypted: bool,
    /// Delete all but this many of the cluster's backups in the directory. The last copy of each item stays
    #[arg(long, value_name = "N", requires = "all")]
    keep: Option<NonZeroUsize>,
    #[command(flatten)]
    content: ContentArgs,
}

#[derive(Subcommand, Debug)]
pub enum BackupCommand {
    /// Back up the cluster state, or everything, with encryption
    ///
    /// The state has the definitions, versions, deployments, secrets, the key-value store and cluster
    /// keys. With --all, the backup also has loaded images, project files and volumes. Restore it with
    /// `bramble restore`.
    #[command(
        after_help = "Examples:\n  bramble backup create home.backup\n  bramble backup create --all /mnt/usb/home --pause"
    )]
    Create(BackupArgs),
    /// Read all data of the repository or of a directory, and report damage
    Verify(args::PlaceArgs),
    /// List the items of a backup, or the files of one item
    Files(inspect::FilesArgs),
    /// Copy files from a backup to a local directory
    #[command(
        after_help = "Examples:\n  bramble backup extract pgdata postgresql.conf --to ./old\n  bramble backup extract /srv/home/config --from /mnt/usb/home --to ./old"
    )]
    Extract(inspect::ExtractArgs),
    /// Give the nodes, passwords and tokens of a restored backup access again
    ///
    /// A backup cannot know what was revoked after it was taken. Repeat such changes first.
    #[command(after_help = "Examples:\n  bramble backup confirm")]
    Confirm {
        /// Do not prompt for confirmation
        #[arg(long)]
        yes: bool,
    },
    #[command(flatten)]
    Offsite(schedule::BackupsCommand),
}

pub async fn run(client: &Client, global: &GlobalArgs, command: BackupCommand) -> Result<u8> {
    match command {
        BackupCommand::Create(args) => create(client, global, args).await,
        BackupCommand::Verify(place) => inspect::verify(client, global, &place).await,
        BackupCommand::Files(args) => inspect::files(client, global, &args).await,
        BackupCommand::Extract(args) => inspect::extract(client, &args).await,
        BackupCommand::Confirm { yes } => confirm::run(client, global, yes).await,
        BackupCommand::Offsite(command) => schedule::run(client, global, command).await,
    }
}

async fn create(client: &Client, global: &GlobalArgs, args: BackupArgs) -> Result<u8> {
    let options = args.content.options();
    if !args.all && options != <_>::default() {
        bail!("only a full backup contains volumes and directories. Add --all");
    }
    let parent = args.path.parent().filter(|dir| !dir.as_os_str().is_empty());
    if let Some(dir) = parent.filter(|dir| !dir.is_dir()) {
        bail!("{} is not a directory. Create it or choose another path", dir.display());
    }
    // Get the passphrase first, because the download would be wasted without it.
    let passphrase = if args.unencrypted {
        None
    } else {
        if args.passphrase_file.is_none() && stdin().is_terminal() {
            crate::output::note!("Writing a backup to {}", args.path.display());
        }
        let Some(entered) = passphrase::read(args.passphrase_file.as_deref(), true).await? else {
            bail!(
                "a backup contains all cluster keys. Provide a passphrase with \
                 --passphrase-file FILE, or use --unencrypted"
            );
        };
        Some(entered)
    };
    if args.all {
        Box::pin(full::back_up(
            client,
            global,
            &args.path,
            passphrase.as_ref(),
            &options,
            args.keep,
        ))
        .await?;
    } else {
        state::back_up(client, global, &args.path, passphrase.as_ref()).await?;
    }
    if passphrase.is_none() {
        crate::output::note!(
            "bramble: warning: the backup is not encrypted. Anyone who can read it has full \
             access to the cluster and its secrets"
        );
    }
    Ok(0)
}

//! `backups`: shows, changes and runs the scheduled backup.

use super::args::{ContentArgs, RepositoryArgs};
use super::{passphrase, report};
use crate::api::{ApiResponse, Client, with_retries};
use crate::commands::args::GlobalArgs;
use crate::commands::terminal::unless_interrupted;
use crate::output::{escape_line, note, print, print_json};
use crate::table::Table;
use anyhow::{Context, Result, anyhow, bail};
use bramble_core::model::PlainVolumeCopy;
use bramble_protocol::backup::{RepositoryRequest, StoredBackup};
use bramble_protocol::native::{BackupSchedulePatch, BackupScheduleView};
use bramble_protocol::operations as op;
use clap::{Args, Subcommand};
use http::StatusCode;
use std::path::PathBuf;
use std::time::Duration;

const POLL_INTERVAL: Duration = Duration::from_millis(250);

#[derive(Subcommand, Debug)]
pub enum BackupsCommand {
    /// Show the schedule and the result of the last off-site backup
    Status,
    /// Create or change the scheduled backup
    ///
    /// Flags that you omit keep their values. A new repository or new credentials are tested with a
    /// first backup.
    #[command(
        after_help = "Examples:\n  bramble backup schedule --repository s3:https://s3.example.com/home --env-file restic.env --pause\n  bramble backup schedule --cron '30 4 * * *' --time-zone Europe/Berlin"
    )]
    Schedule(Box<ScheduleArgs>),
    /// Take a backup now, and wait for it
    Run,
    /// List the complete backups in the repository
    Ls {
        /// Include partial backups, and show what they lack
        #[arg(short, long)]
        all: bool,
    },
    /// Suspend the schedule
    Pause,
    /// Continue a paused schedule
    Resume,
    /// Remove the schedule and its credentials, but not the repository
    Unschedule,
}

#[derive(Args, Debug)]
pub struct ScheduleArgs {
    #[command(flatten)]
    restic: RepositoryArgs,
    /// Read the passphrase that encrypts the cluster state from a file instead of prompting
    #[arg(long, value_name = "FILE")]
    passphrase_file: Option<PathBuf>,
    /// When to back up, as a cron expression [default: 0 3 * * *]
    #[arg(long, value_name = "EXPRESSION")]
    cron: Option<String>,
    /// Time zone of the schedule, such as Europe/Berlin [default: UTC]
    #[arg(long, value_name = "ZONE")]
    time_zone: Option<String>,
    /// Keep the last backup of this many days [default: 7]
    #[arg(long, value_name = "N")]
    keep_daily: Option<u32>,
    /// Keep the last backup of this many weeks [default: 4]
    #[arg(long, value_name = "N")]
    keep_weekly: Option<u32>,
    /// Keep the last backup of this many months [default: 6]
    #[arg(long, value_name = "N")]
    keep_monthly: Option<u32>,
    #[command(flatten)]
    content: ContentArgs,
    /// Forget the earlier values of --exclude and --host-dir
    #[arg(long)]
    reset_contents: bool,
}

pub(in crate::commands) async fn run(
    client: &Client,
    global: &GlobalArgs,
    command: BackupsCommand,
) -> Result<u8> {
    let set_paused = async |paused| {
        client
            .send(
                op::ChangeBackupSchedule::new(),
                &BackupSchedulePatch { paused: Some(paused), ..<_>::default() },
            )
            .await
    };
    let response = match command {
        BackupsCommand::Status => client.call(op::GetBackupSchedule::new()).await?,
        BackupsCommand::Schedule(args) => schedule(client, &args).await?,
        BackupsCommand::Run => back_up_now(client).await?,
        BackupsCommand::Ls { all } => return list(client, global, all).await.map(|()| 0),
        BackupsCommand::Pause | BackupsCommand::Resume => {
            client.call(op::GetBackupSchedule::new()).await?;
            set_paused(matches!(command, BackupsCommand::Pause)).await?
        }
        BackupsCommand::Unschedule => {
            client.call(op::RemoveBackupSchedule::new()).await?;
            note!("removed the schedule. The backups remain in the repository");
            return Ok(0);
        }
    };
    global.print_or_parse(response)?.map_or(Ok(()), |view| print_status(&view)).map(|()| 0)
}

async fn schedule(client: &Client, args: &ScheduleArgs) -> Result<ApiResponse<BackupScheduleView>> {
    let (access, options) = (args.restic.patch()?, args.content.options());
    let is_new = match client.call(op::GetBackupSchedule::new()).await {
        Err(error) if error.status() == Some(StatusCode::NOT_FOUND) => true,
        response => !response?.parse()?.has_passphrase,
    };
    let passphrase = if is_new || args.passphrase_file.is_some() {
        let entered = passphrase::read(args.passphrase_file.as_deref(), true).await?;
        let entered = entered.context(
            "a backup contains all cluster keys. Provide a passphrase with --passphrase-file FILE",
        )?;
        Some(
            String::from_utf8(entered.expose().to_vec())
                .context("the passphrase must be UTF-8 text")?,
        )
    } else {
        None
    };
    let (needs_test, has_passphrase) =
        (is_new || access != BackupSchedulePatch::default(), passphrase.is_some());
    let patch = BackupSchedulePatch {
        passphrase,
        schedule: args.cron.clone(),
        time_zone: args.time_zone.clone(),
        plain_volumes: options.plain_volumes,
        exclude: Some(options.exclude).filter(|names| args.reset_contents || !names.is_empty()),
        host_directories: Some(options.host_directories)
            .filter(|paths| args.reset_contents || !paths.is_empty()),
        keep_daily: args.keep_daily,
        keep_weekly: args.keep_weekly,
        keep_monthly: args.keep_monthly,
        paused: is_new.then_some(false),
        ..access
    };
    let response = client.send(op::ChangeBackupSchedule::new(), &patch).await?;
    if has_passphrase {
        note!(
            "Keep the passphrase and the file with restic's variables outside the cluster. No restore is possible without them."
        );
    }
    if !needs_test {
        return Ok(response);
    }
    unless_interrupted(back_up_now(client)).await.map_err(|error| {
        anyhow!("{error:#}. The settings are saved; correct them with `bramble backup schedule`")
    })
}

async fn back_up_now(client: &Client) -> Result<ApiResponse<BackupScheduleView>> {
    let (mut response, mut shown) = (client.call(op::RequestBackup::new()).await?, None);
    loop {
        let view = response.parse()?;
        match view.last_error {
            Some(error) if !view.requested => bail!("the backup failed: {error}"),
            None if !view.requested => return Ok(response),
            _ => {}
        }
        if let Some(step) =
            view.progress.filter(|step| !step.is_empty() && Some(step) != shown.as_ref())
        {
            note!("{step}");
            shown = Some(step);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
        response = with_retries(|| client.call(op::GetBackupSchedule::new())).await?;
    }
}

async fn list(client: &Client, global: &GlobalArgs, all: bool) -> Result<()> {
    let mut stored: Vec<StoredBackup> =
        client.use_repository(&RepositoryRequest::List, &<_>::default()).await?.json().await?;
    if stored.extract_if(.., |backup| backup.partial && !all).count() > 0 {
        note!("note: there are partial backups too. Add --all to list them");
    }
    if let Some(error) = client.call(op::GetBackupSchedule::new()).await?.parse()?.last_error {
        note!("warning: the last backup failed: {}", escape_line(&error));
    }
    if global.json {
        return print_json(&serde_json::to_value(stored)?);
    }
    let has_status = all || stored.iter().any(|backup| backup.damaged);
    let mut table = Table::new(if has_status {
        &["ID", "RESTIC HOST", "STATUS", "LACKS"]
    } else {
        &["ID", "RESTIC HOST"]
    });
    for backup in stored {
        let missing: Vec<&str> = backup.missing.iter().map(|item| &*item.name).collect();
        let status = match backup {
            StoredBackup { damaged: true, .. } => "damaged",
            StoredBackup { partial: true, .. } => "partial",
            _ => "complete",
        };
        let lacks = missing.join(", ");
        let mut row = vec![backup.id, backup.host];
        if has_status {
            row.extend([status.into(), lacks]);
        }
        table.row(row);
    }
    table.print()
}

fn print_status(view: &BackupScheduleView) -> Result<()> {
    let BackupScheduleView { repository, keep, options, .. } = view;
    let directories: Vec<String> = options
        .host_directories
        .iter()
        .map(|host| format!("{}:{}", host.node, host.path))
        .collect();
    let plain_volumes = options.plain_volumes.map(|copy| match copy {
        PlainVolumeCopy::Pause => "their apps are paused",
        PlainVolumeCopy::Live => "copied live",
    });
    let fields = [
        (
            "repository",
            Some(
                view.node
                    .as_ref()
                    .map_or(repository.clone(), |node| format!("{repository} on {node}")),
            ),
        ),
        ("schedule", Some(format!("{} ({})", view.schedule, view.time_zone))),
        (
            "keeps",
            Some(format!("{} daily, {} weekly, {} monthly", keep.daily, keep.weekly, keep.monthly)),
        ),
        ("plain volumes", plain_volumes.map(str::to_string)),
        ("directories", (!directories.is_empty()).then(|| directories.join(", "))),
        ("last backup", Some(view.last_success.clone().unwrap_or("none".into()))),
        ("last error", view.last_error.clone()),
        ("running", view.progress.clone()),
        (
            "next backup",
            Some(view.next.clone().unwrap_or(if view.paused { "paused" } else { "none" }.into())),
        ),
    ];
    for (name, value) in fields.into_iter().filter_map(|(name, value)| Some((name, value?))) {
        print(&format!("{:<15}{}\n", format!("{name}:"), escape_line(&value)))?;
    }
    report::print_omitted(&view.omitted)
}

//! `restore --all` and `restore --volume`, which restore a full backup through the API.

use super::args::RepositoryArgs;
use super::source::Source;
use crate::api::full_body;
use crate::api::{Client, ResticOverrides, find_clusters};
use crate::commands::args::GlobalArgs;
use crate::commands::data::images::{UploadRejected, progress_bar, upload_image};
use crate::commands::data::volumes::{follow, import_with};
use crate::commands::terminal::{Interrupted, prompt_line, unless_interrupted};
use crate::output::{note, print, print_json};
use crate::table::size;
use anyhow::{Context, Result, bail, ensure};
use bramble_io::backup::{self, Backup};
use bramble_protocol::backup::{BackupItem, ItemKind, RepositoryRequest};
use bramble_protocol::native::{BackupSchedulePatch, RestoreView};
use bramble_protocol::operations as op;
use bramble_protocol::timestamp;
use clap::Args;
use http::StatusCode;
use indicatif::ProgressBar;
use std::io::{IsTerminal, stdin};
use std::path::PathBuf;

#[derive(Args, Debug)]
pub struct RestoreArgs {
    /// Backup file, or the directory of `bramble backup create --all` [default: with --all or --volume, the
    /// restic repository; otherwise this master's latest automatic backup]
    pub path: Option<PathBuf>,
    /// Restore everything from a full backup into a running, empty cluster
    #[arg(long, conflicts_with = "volume")]
    all: bool,
    /// Replace the data of one volume with that in a full backup. The previous data is kept as a snapshot
    #[arg(long, value_name = "NAME", value_parser = crate::commands::args::name)]
    volume: Option<String>,
    /// Read the backup's passphrase from a file instead of prompting
    #[arg(long, value_name = "FILE")]
    pub passphrase_file: Option<PathBuf>,
    /// Confirm that the old masters are permanently stopped
    #[arg(long)]
    pub yes: bool,
    /// Choose the node that takes the place of an old node (repeatable)
    #[arg(long, value_name = "OLD=NEW", requires = "all")]
    node_map: Vec<String>,
    /// Start the apps without the host directories that no node can take
    #[arg(long, requires = "all")]
    skip_host_dirs: bool,
    /// Backup in the repository, from `bramble backup ls` [default: the newest]
    #[arg(long, value_name = "ID", conflicts_with = "path")]
    backup: Option<String>,
    #[command(flatten)]
    restic: RepositoryArgs,
}

impl RestoreArgs {
    /// Whether the restore goes through the API, and not into the data directory of a stopped node.
    pub fn uses_api(&self) -> bool {
        self.all || self.volume.is_some()
    }
}

/// # Errors
/// The backup cannot be read, or the cluster cannot take it.
pub async fn run(global: &GlobalArgs, args: RestoreArgs) -> Result<u8> {
    let (client, patch) = (global.client()?, args.restic.patch()?);
    let passphrase_file = args.passphrase_file.as_deref();
    let has_repository = patch != BackupSchedulePatch::default();
    let source = match &args.path {
        Some(_) if has_repository => bail!("name either a directory or a repository"),
        Some(path) => Source::from_directory(path, passphrase_file).await?,
        None if !has_repository && !has_schedule(&client).await? => {
            bail!(
                "name the directory of a backup, or a restic repository with --repository and --env-file"
            )
        }
        None => {
            let restic =
                ResticOverrides { image: patch.image.clone(), memory_mib: patch.memory_mib };
            if has_repository {
                let has_credentials = !patch.environment.is_empty() || patch.ssh_key.is_some();
                if client.open_repository(patch).await?.parse()?.has_passphrase && has_credentials {
                    note!(
                        "note: the credentials of the cluster's schedule are used, not those of this command"
                    );
                }
            }
            note!("opening the repository");
            Source::from_repository(&client, restic, args.backup.as_deref(), passphrase_file)
                .await?
        }
    };
    let restore = Restore { client: &client, source: &source };
    match &args.volume {
        Some(name) => restore.one_volume(global, name).await.map(|()| 0),
        None => Box::pin(restore.everything(global, &args)).await,
    }
}

async fn has_schedule(client: &Client) -> Result<bool> {
    match client.call(op::GetBackupSchedule::new()).await {
        Err(error) if error.status() == Some(StatusCode::NOT_FOUND) => Ok(false),
        response => Ok(response.map(|_| true)?),
    }
}

struct Restore<'a> {
    client: &'a Client,
    source: &'a Source,
}

impl Restore<'_> {
    fn items(&self, kind: ItemKind) -> impl Iterator<Item = &BackupItem> {
        self.source.contents.items.iter().filter(move |item| item.kind == kind)
    }

    fn made_at(&self) -> String {
        timestamp::format(self.source.contents.started_at)
    }

    async fn one_volume(&self, global: &GlobalArgs, name_or_id: &str) -> Result<()> {
        // A backup has only names, and its volumes may be gone from the cluster.
        let name = match self.client.call(op::GetVolume::new(name_or_id).usage(Some(false))).await {
            Err(error) if error.status() == Some(StatusCode::NOT_FOUND) => None,
            response => response?.parse()?.name,
        };
        let name = name.as_deref().unwrap_or(name_or_id);
        let item =
            self.items(ItemKind::Volume).find(|item| item.name == name).with_context(|| {
                let names: Vec<&str> =
                    self.items(ItemKind::Volume).map(|item| item.name.as_str()).collect();
                format!(
                    "the backup of {} has no volume {name}. Its volumes are: {}",
                    self.made_at(),
                    names.join(", ")
                )
            })?;
        self.source.check(item)?;
        self.step(item, async |bar| self.volume(item, bar).await).await?;
        if global.json {
            return print_json(
                &self.client.call(op::GetVolume::new(name).usage(Some(false))).await?.json,
            );
        }
        print(&format!("restored {name} as of {}\n", self.made_at()))
    }

    async fn everything(&self, global: &GlobalArgs, args: &RestoreArgs) -> Result<u8> {
        self.source.contents.items.iter().try_for_each(|item| self.source.check(item))?;
        // The new cluster has no use for the old one's keys.
        let state =
            backup::write(&Backup { ca_key: None, join_token: None, ..self.source.state.clone() })?;
        let plan = self
            .client
            .upload(op::RestoreState::new().node(&args.node_map).dry_run(true), full_body(&state))
            .await?
            .parse()?;
        self.check_old_masters().await?;
        ensure!(
            plan.missing.is_empty() || plan.has_apps || args.skip_host_dirs,
            "{}. Correct that, choose another node with --node-map, or add --skip-host-dirs",
            plan.missing.join(". ")
        );
        self.confirm(&plan, args.yes).await?;
        let resumable = async {
            // Apps start as soon as the state has them, so their images and host directories come first.
            let mut missing = [self.images(plan.has_apps).await?, plan.missing.clone()].concat();
            for item in self.items(ItemKind::HostDirectory) {
                let is_pending = plan
                    .pending_directories
                    .iter()
                    .any(|pending| pending.node == item.node && pending.path == item.name);
                if let Some(agent) = plan.nodes.get(&item.node).filter(|_| is_pending) {
                    self.step(item, async |bar| {
                        unless_interrupted(self.directory(item, agent, bar)).await
                    })
                    .await?;
                }
            }
            let plan = self
                .client
                .upload(
                    op::RestoreState::new().node(&args.node_map).dry_run(false),
                    full_body(&state),
                )
                .await?
                .parse()?;
            let mut failures = Vec::new();
            for name in &plan.pending_volumes {
                match self.items(ItemKind::Volume).find(|item| item.name == *name) {
                    // One volume that fails must not keep the apps of the others waiting.
                    Some(item) => match self.pending_volume(item).await {
                        Err(error) if !error.is::<Interrupted>() => failures.push(format!("{error:#}")),
                        result => result?,
                    },
                    None => missing.push(format!(
                        "the volume {name} is not in the backup, so its apps wait. Run `bramble volume import {name}`, or \
                         start with an empty volume: `bramble volume rm --force {name}`"
                    )),
                }
            }
            ensure!(failures.is_empty(), "{}", failures.join("; "));
            anyhow::Ok(missing)
        };
        let missing = resumable
            .await
            .context("the restore is incomplete; run the same command to resume it")?;
        self.report(global, &plan, &missing)?;
        Ok(u8::from(!missing.is_empty()))
    }

    async fn check_old_masters(&self) -> Result<()> {
        // The leader has tried the old masters' addresses, so this check can do without multicast.
        let clusters = find_clusters().await.unwrap_or_default();
        let old = clusters.iter().filter(|cluster| cluster.id == self.source.state.cluster_id);
        match old.flat_map(|cluster| &cluster.masters).next() {
            Some(name) => bail!(
                "{name}, a master of the old cluster, is running. Switch all old nodes off first"
            ),
            None => Ok(()),
        }
    }

    async fn confirm(&self, plan: &RestoreView, yes: bool) -> Result<()> {
        let bytes = size(self.source.contents.items.iter().map(|item| item.bytes).sum());
        note!(
            "{} the backup of {}: {} apps, {} jobs, {} images and {} volumes, {bytes}",
            if plan.resumed { "resuming the restore of" } else { "restoring" },
            self.made_at(),
            plan.apps,
            plan.jobs,
            self.items(ItemKind::Image).count(),
            self.items(ItemKind::Volume).count()
        );
        plan.nodes.iter().for_each(|(old, new)| note!("  {new} takes the place of {old}"));
        plan.warnings.iter().chain(&plan.missing).for_each(|warning| note!("warning: {warning}"));
        self.source.contents.omitted.iter().for_each(|what| note!("not in the backup: {what}"));
        if yes || plan.resumed {
            return Ok(());
        }
        ensure!(
            stdin().is_terminal(),
            "if the old cluster runs again, its apps and jobs run twice. Switch all its nodes off, then add --yes"
        );
        let prompt =
            || prompt_line("Are all nodes of the old cluster switched off for good? [y/N] ");
        let answer =
            unless_interrupted(async { tokio::task::spawn_blocking(prompt).await? }).await?;
        ensure!(
            matches!(answer.to_lowercase().as_str(), "y" | "yes"),
            "canceled; nothing was restored"
        );
        Ok(())
    }

    async fn step<T>(
        &self,
        item: &BackupItem,
        work: impl AsyncFnOnce(&ProgressBar) -> Result<T>,
    ) -> Result<T> {
        note!("restoring {item} ({})", size(item.bytes));
        let bar =
            if item.is_archive { progress_bar(Some(item.bytes)) } else { ProgressBar::hidden() };
        let result = work(&bar).await;
        bar.finish_and_clear();
        result.with_context(|| format!("failed to restore {item}"))
    }

    /// Loads the images that the cluster lacks, and describes those that no node accepts.
    async fn images(&self, may_be_newer: bool) -> Result<Vec<String>> {
        let (present, agents) = (
            self.client.call(op::ListImages::new()).await?.parse()?,
            self.client.call(op::ListAgents::new()).await?.parse()?,
        );
        let is_present = |item: &&BackupItem| {
            present.iter().any(|image| {
                image.reference == item.name
                    && (may_be_newer || Some(&image.digest) == item.digest.as_ref())
            })
        };
        let mut rejected = Vec::new();
        for item in self.items(ItemKind::Image).filter(|item| !is_present(item)) {
            // In a cluster with several architectures, only some agents accept an image.
            let singly =
                agents.iter().filter(|_| agents.len() > 1).map(|agent| Some(agent.id.as_str()));
            let load = async |bar: &ProgressBar| {
                let mut reason = None;
                for agent in [None].into_iter().chain(singly) {
                    bar.reset();
                    let archive =
                        self.source.archive(self.client, item, &ProgressBar::hidden()).await?;
                    match unless_interrupted(upload_image(
                        self.client,
                        op::LoadImage::new().agent(agent),
                        archive,
                        bar,
                    ))
                    .await
                    {
                        Ok(_) => return Ok(None),
                        Err(error) => reason = Some(error.downcast::<UploadRejected>()?),
                    }
                }
                Ok(reason)
            };
            rejected.extend(
                self.step(item, load)
                    .await?
                    .map(|reason| format!("no node accepted {item}: {reason}")),
            );
        }
        Ok(rejected)
    }

    async fn directory(&self, item: &BackupItem, agent: &str, bar: &ProgressBar) -> Result<()> {
        if item.is_archive {
            let archive = self.source.archive(self.client, item, bar).await?;
            self.client
                .upload(op::RestoreDirectory::new().agent(agent).path(&item.name), archive)
                .await?;
            return Ok(());
        }
        let request =
            RepositoryRequest::RestoreDirectory { item: item.clone(), agent: agent.into() };
        self.client.use_repository(&request, &self.source.restic).await?.all_data().await.map(drop)
    }

    async fn pending_volume(&self, item: &BackupItem) -> Result<()> {
        // An interrupted restore may have sent the data, and the apps may have used it since.
        let _may_have_failed = follow(
            self.client,
            self.client.call(op::GetVolume::new(&item.name).usage(Some(false))).await?.parse()?,
        )
        .await;
        if self
            .client
            .call(op::GetVolume::new(&item.name).usage(Some(false)))
            .await?
            .parse()?
            .awaits_restore
        {
            self.step(item, async |bar| self.volume(item, bar).await).await?;
        }
        Ok(())
    }

    async fn volume(&self, item: &BackupItem, bar: &ProgressBar) -> Result<()> {
        let send = async {
            let begun = if item.is_archive {
                self.client
                    .upload(
                        op::ImportVolume::new(&item.name),
                        self.source.archive(self.client, item, bar).await?,
                    )
                    .await?
                    .parse()?
            } else {
                self.client
                    .use_repository(
                        &RepositoryRequest::RestoreVolume(item.clone()),
                        &self.source.restic,
                    )
                    .await?
                    .json()
                    .await?
            };
            bar.finish_and_clear();
            Ok(begun)
        };
        import_with(self.client, &item.name, unless_interrupted(send)).await
    }

    fn report(&self, global: &GlobalArgs, plan: &RestoreView, missing: &[String]) -> Result<()> {
        if global.json {
            return print_json(&serde_json::json!({
                "cluster": self.source.state.cluster_id, "madeAt": self.made_at(), "apps": plan.apps, "jobs": plan.jobs,
                "nodes": plan.nodes, "warnings": plan.warnings, "missing": missing,
            }));
        }
        missing.iter().for_each(|what| note!("bramble: {what}"));
        let extent = if missing.is_empty() { "restored" } else { "partly restored" };
        print(&format!(
            "{extent} the cluster as of {}. Its apps are starting; see `bramble status`\n",
            self.made_at()
        ))?;
        if plan.has_schedule {
            print(
                "scheduled backups are paused. Check your data, then run `bramble backup resume`\n",
            )?;
        }
        Ok(())
    }
}

//! `restore` of a full backup through the API, and the order in which `--all` fills an empty cluster.

use super::args::RepositoryArgs;
use super::copies::{self, Copy, step};
use super::parts::{self, Consent, PartArgs};
use super::source::{Backups, Source};
use crate::api::full_body;
use crate::api::{Client, find_clusters};
use crate::commands::args::GlobalArgs;
use crate::commands::data::upload::{UploadRejected, upload_image};
use crate::commands::terminal::{prompt_line, unless_interrupted};
use crate::output::{note, print, print_json};
use anyhow::{Context, Result, bail, ensure};
use bramble_core::model::{BackupOptions, DataItem, HostDirectory};
use bramble_core::units::format_size;
use bramble_io::backup::{self, Backup};
use bramble_protocol::backup::{BackupItem, ItemKind, backup_id};
use bramble_protocol::native::{DataItemList, DataItemView};
use bramble_protocol::native::{RestoreView, RestoredAccess, SavedBackup};
use bramble_protocol::operations as op;
use clap::Args;
use indicatif::ProgressBar;
use std::io::{IsTerminal, stdin};
use std::path::{Path, PathBuf};
use std::rc::Rc;

pub use super::confirm::describe as describe_access;

#[derive(Args, Debug)]
pub struct RestoreArgs {
    /// Backup file, or the directory of `bramble backup create --all` [default: with --all or a part, the
    /// restic repository; otherwise this master's latest automatic backup]
    pub path: Option<PathBuf>,
    /// Restore everything from a full backup into a running, empty cluster
    #[arg(long, conflicts_with = "part")]
    all: bool,
    #[command(flatten)]
    part: PartArgs,
    /// Read the backup's passphrase from a file instead of prompting
    #[arg(long, value_name = "FILE")]
    pub passphrase_file: Option<PathBuf>,
    /// Confirm that the old masters are permanently stopped, or that data is replaced
    #[arg(long)]
    pub yes: bool,
    /// Give the backup's nodes, passwords and tokens access at once, although they may have been revoked since
    #[arg(long, conflicts_with = "part")]
    pub confirm: bool,
    /// Restore even if the data seems too large for its disk, as with sparse files
    #[arg(long)]
    ignore_space: bool,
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
        self.all || self.part.is_set()
    }
}

/// # Errors
/// The backup cannot be read, or the cluster cannot take it.
pub async fn run(global: &GlobalArgs, args: RestoreArgs) -> Result<u8> {
    let client = &global.client()?;
    if args.part.skip_data {
        return parts::skip(client, &args.part).await;
    }
    let mut backups =
        Backups::open(client, args.path.as_deref(), &args.restic, args.passphrase_file.as_deref())
            .await?;
    if !args.all {
        let list = client.data_items().await?;
        let backups = backups.select(args.backup.as_deref(), &list.cluster)?;
        return Box::pin(parts::restore(
            client,
            global,
            (&backups, &list),
            &args.part,
            Consent { yes: args.yes, ignore_space: args.ignore_space },
        ))
        .await;
    }
    backups.start_at(args.backup.as_deref(), "")?;
    let (state, source) = backups.with_state(&backups.entries[0]).await?;
    Box::pin(
        Restore { client, state, backups: &backups, source: Rc::new(source) }
            .everything(global, &args),
    )
    .await
}

struct Restore<'a> {
    client: &'a Client,
    state: Backup,
    backups: &'a Backups<'a>,
    source: Rc<Source>,
}

impl Restore<'_> {
    fn items(&self, kind: ItemKind) -> impl Iterator<Item = &BackupItem> {
        self.source.contents.items.iter().filter(move |item| item.kind == kind)
    }

    async fn everything(&self, global: &GlobalArgs, args: &RestoreArgs) -> Result<u8> {
        self.source.contents.items.iter().try_for_each(|item| self.source.file(item).map(drop))?;
        // The new cluster has no use for the old one's keys.
        let state =
            backup::write(&Backup { ca_key: None, join_token: None, ..self.state.clone() })?;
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
            // Apps start as soon as the state has them, so what they do not wait for comes first.
            let mut missing = [self.images(plan.has_apps).await?, plan.missing.clone()].concat();
            let images = self.source.contents.missing().filter(|item| item.kind == ItemKind::Image);
            missing
                .extend(images.map(|image| format!("{image} is not in the backup. Load it again")));
            let plan = self
                .client
                .upload(
                    op::RestoreState::new().node(&args.node_map).dry_run(false),
                    full_body(&state),
                )
                .await?
                .parse()?;
            let paths = plan.pending_directories.iter().cloned().map(DataItem::Path);
            let mut pending = Vec::new();
            for item in paths.chain(plan.pending_volumes.iter().cloned().map(DataItem::Volume)) {
                match self.copy_for(&plan, item.clone()).await? {
                    Some(copy) => pending.push(copy),
                    None => missing.push(copies::lacks(&successor(&plan, &item))),
                }
            }
            if !plan.has_apps {
                self.record(args.path.as_deref(), &pending).await?;
            }
            if args.confirm {
                let access = self.client.call(op::ConfirmRestore::new()).await?.parse()?;
                note!("{}", describe_access(&access, true).trim_end());
            }
            if !args.ignore_space {
                copies::check_space(self.client, &pending, None).await?;
            }
            copies::restore_all(self.client, &pending, |_| Ok(())).await?;
            anyhow::Ok(missing)
        };
        let missing = resumable.await.context(
            "the restore is incomplete; run the same command to resume it, or name an older backup",
        )?;
        // The previous release lets nothing wait.
        let waiting = self.client.call(op::GetRestoredAccess::new()).await.ok();
        let waiting = waiting.map(|response| response.parse()).transpose()?.unwrap_or_default();
        self.report(global, &plan, &missing, &waiting)?;
        Ok(u8::from(!missing.is_empty()))
    }

    /// Tells the new cluster which of its items this backup has, in case it loses a node before its own first backup.
    async fn record(&self, directory: Option<&Path>, copies: &[Copy]) -> Result<()> {
        let paths = copies.iter().filter_map(|copy| copy.target.item.path());
        let options =
            BackupOptions { host_directories: paths.cloned().collect(), ..<_>::default() };
        let items =
            copies.iter().filter(|copy| Rc::ptr_eq(&copy.source, &self.source)).map(|copy| {
                let node =
                    copy.target.item.path().map_or(&copy.saved.node, |path| &path.node).clone();
                BackupItem { node, ..copy.saved.clone() }
            });
        let directory =
            directory.map(std::path::absolute).transpose()?.map(|path| path.display().to_string());
        let id = backup_id(self.source.contents.started_at);
        self.client
            .send(
                op::RecordBackup::new(),
                &SavedBackup { id, directory, options, items: items.collect() },
            )
            .await?;
        Ok(())
    }

    /// Returns the copy of an item of the old cluster. If this backup has failed to save it, an earlier one may have it.
    async fn copy_for(&self, plan: &RestoreView, old: DataItem) -> Result<Option<Copy>> {
        let (contents, is_same) =
            (&self.source.contents, |saved: &BackupItem| saved.data_item().as_ref() == Some(&old));
        let target =
            DataItemView { awaits_restore: true, ..DataItemView::new(successor(plan, &old)) };
        if let Some(saved) = contents.items.iter().find(|saved| is_same(saved)) {
            return Ok(Some(Copy { target, saved: saved.clone(), source: self.source.clone() }));
        }
        let wanted = contents.missing().any(is_same).then(|| DataItemView::new(old.clone()));
        let mut found =
            copies::find(self.backups, &DataItemList::default(), Vec::from_iter(wanted)).await?;
        let earlier = found
            .copies
            .pop()
            .inspect(|copy| note!("warning: {old} is restored as of {}", copy.source.made_at()));
        Ok(earlier.map(|copy| Copy { target, ..copy }))
    }

    async fn check_old_masters(&self) -> Result<()> {
        // The leader has tried the old masters' addresses, so this check can do without multicast.
        let clusters = find_clusters().await.unwrap_or_default();
        let old = clusters.iter().filter(|cluster| cluster.id == self.state.cluster_id);
        match old.flat_map(|cluster| &cluster.masters).next() {
            Some(name) => bail!(
                "{name}, a master of the old cluster, is running. Switch all old nodes off first"
            ),
            None => Ok(()),
        }
    }

    async fn confirm(&self, plan: &RestoreView, yes: bool) -> Result<()> {
        let bytes = format_size(self.source.contents.items.iter().map(|item| item.bytes).sum());
        note!(
            "{} the backup of {}: {} apps, {} jobs, {} images and {} volumes, {bytes}",
            if plan.resumed { "resuming the restore of" } else { "restoring" },
            self.source.made_at(),
            plan.apps,
            plan.jobs,
            self.items(ItemKind::Image).count(),
            self.items(ItemKind::Volume).count()
        );
        plan.nodes.iter().for_each(|(old, new)| note!("  {new} takes the place of {old}"));
        plan.warnings.iter().chain(&plan.missing).for_each(|warning| note!("warning: {warning}"));
        self.source.contents.omitted.iter().for_each(|what| note!("not in the backup: {what}"));
        self.source
            .contents
            .missing()
            .for_each(|item| note!("warning: this backup is partial, and lacks {item}"));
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
                step(item, load).await?.map(|reason| format!("no node accepted {item}: {reason}")),
            );
        }
        Ok(rejected)
    }

    fn report(
        &self,
        global: &GlobalArgs,
        plan: &RestoreView,
        missing: &[String],
        waiting: &RestoredAccess,
    ) -> Result<()> {
        if global.json {
            return print_json(&serde_json::json!({
                "cluster": self.state.cluster_id, "madeAt": self.source.made_at(), "apps": plan.apps, "jobs": plan.jobs,
                "nodes": plan.nodes, "warnings": plan.warnings, "missing": missing, "unconfirmed": waiting,
            }));
        }
        missing.iter().for_each(|what| note!("bramble: {what}"));
        let extent = if missing.is_empty() { "restored" } else { "partly restored" };
        print(&format!(
            "{extent} the cluster as of {}. Its apps are starting; see `bramble status`\n",
            self.source.made_at()
        ))?;
        print(&describe_access(waiting, false))?;
        if plan.has_schedule {
            print(
                "scheduled backups are paused. Check your data, then run `bramble backup resume`\n",
            )?;
        }
        Ok(())
    }
}

/// Returns the name that an item of the old cluster has in the new one.
fn successor(plan: &RestoreView, old: &DataItem) -> DataItem {
    let moved = old.path().and_then(|old| {
        Some(HostDirectory { node: plan.nodes.get(&old.node)?.clone(), path: old.path.clone() })
    });
    moved.map_or_else(|| old.clone(), DataItem::Path)
}

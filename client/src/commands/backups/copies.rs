//! Finds the newest copy of each item in a series of backups, and sends it to the cluster.

use super::leader_restores;
use super::source::{Backups, Source};
use crate::api::Client;
use crate::commands::data::upload::progress_bar;
use crate::commands::data::volumes::{create_for_import, follow, import_with};
use crate::commands::terminal::{Interrupted, unless_interrupted};
use crate::output::note;
use anyhow::{Context, Result, ensure};
use bramble_core::model::{DataItem, HostDirectory};
use bramble_core::remedy::Operation;
use bramble_core::units::format_size;
use bramble_protocol::backup::BackupItem;
use bramble_protocol::native::{DataItemList, DataItemView, ItemRestores, RestoredPath};
use bramble_protocol::operations as op;
use indicatif::ProgressBar;
use std::rc::Rc;

/// An item's data in one backup.
pub(super) struct Copy {
    pub target: DataItemView,
    pub saved: BackupItem,
    pub source: Rc<Source>,
}

pub(super) struct Found {
    pub copies: Vec<Copy>,
    pub lacking: Vec<DataItemView>,
}

pub(super) async fn find(
    backups: &Backups<'_>,
    list: &DataItemList,
    wanted: Vec<DataItemView>,
) -> Result<Found> {
    let (mut copies, mut lacking) = (Vec::new(), wanted);
    for (at, entry) in backups.entries.iter().enumerate() {
        if lacking.is_empty() {
            break;
        }
        let source = match backups.source(entry).await {
            // It may have an earlier passphrase.
            Err(error) if at > 0 => {
                note!("warning: {error:#}");
                continue;
            }
            source => Rc::new(source?),
        };
        lacking.retain(|target| {
            if source.contents.missing().any(|item| item.data_item().as_ref() == Some(&target.item))
                && at == 0
            {
                note!(
                    "warning: the backup of {} is partial, and lacks {}",
                    source.made_at(),
                    target.item
                );
            }
            let saved = list.copy_of(target, &source.contents.items);
            copies.extend(saved.map(|saved| Copy {
                target: target.clone(),
                saved: saved.clone(),
                source: source.clone(),
            }));
            saved.is_none()
        });
    }
    Ok(Found { copies, lacking })
}

/// Returns the name of a volume that may be given by its ID. A backup has only names, and its volumes may be gone
/// from the cluster.
pub(super) async fn volume_name(client: &Client, text: &str) -> Result<String> {
    match client.call(op::GetVolume::new(text).usage(Some(false))).await {
        Err(error) if error.status() == Some(http::StatusCode::NOT_FOUND) => Ok(text.into()),
        response => Ok(response?.parse()?.name.unwrap_or(text.into())),
    }
}

/// Finds the copy of an item that the user has named. A path needs its node only if several have it.
pub(super) async fn find_one(
    backups: &Backups<'_>,
    list: &DataItemList,
    text: &str,
) -> Result<Copy> {
    let newest = backups.source(&backups.entries[0]).await?;
    let saved: Vec<DataItem> =
        newest.contents.items.iter().filter_map(BackupItem::data_item).collect();
    let has_path =
        |item: &DataItem| item.path().is_some_and(|host| host.path == text.trim_end_matches('/'));
    let mut paths: Vec<DataItem> =
        list.items.iter().map(|view| view.item.clone()).filter(has_path).collect();
    for entry in backups.entries.iter().filter(|_| text.starts_with('/')) {
        if !paths.is_empty() {
            break;
        }
        // `find` reports a backup that cannot be opened.
        let Ok(source) = backups.source(entry).await else { continue };
        paths.extend(
            source.contents.items.iter().filter_map(BackupItem::data_item).filter(has_path),
        );
    }
    ensure!(paths.len() < 2, "several nodes have {text}. Name it as NODE:PATH");
    let item = paths.pop().unwrap_or_else(|| text.trim_end_matches('/').to_string().into());
    let wanted = list.get(&item).cloned().unwrap_or_else(|| DataItemView::new(item));
    find(backups, list, vec![wanted]).await?.copies.pop().with_context(|| {
        let names: Vec<String> = saved.iter().map(ToString::to_string).collect();
        let names = if names.is_empty() { "none".into() } else { names.join(", ") };
        format!("the backup of {} has no volume or path {text}. It has: {names}", newest.made_at())
    })
}

/// Describes an item for which apps wait, and which no backup has.
pub(super) fn lacks(item: &DataItem) -> String {
    let skip = Operation::SkipData { item: item.clone() };
    format!(
        "{item} is not in the backup, so its apps wait. Restore it from another one, or start without it: `{skip}`"
    )
}

pub(super) async fn step<T>(
    item: &BackupItem,
    work: impl AsyncFnOnce(&ProgressBar) -> Result<T>,
) -> Result<T> {
    note!("restoring {item} ({})", format_size(item.bytes));
    let bar = if item.is_archive { progress_bar(Some(item.bytes)) } else { ProgressBar::hidden() };
    let result = work(&bar).await;
    bar.finish_and_clear();
    result.with_context(|| format!("failed to restore {item}"))
}

fn request_for(copies: &[Copy]) -> ItemRestores {
    let items = copies.iter().map(|copy| (copy.target.item.clone(), copy.saved.clone()));
    let resumes = copies.iter().all(|copy| copy.target.awaits_restore);
    ItemRestores { items: items.collect(), resumes, node: None }
}

/// Fails if the copies do not fit on their nodes, or on the `successor` of those.
pub(super) async fn check_space(
    client: &Client,
    copies: &[Copy],
    successor: Option<&str>,
) -> Result<()> {
    let request = ItemRestores { node: successor.map(String::from), ..request_for(copies) };
    match client.send(op::RestoreItems::new().dry_run(true), &request).await {
        // The previous release cannot check.
        Err(error) if error.status() == Some(http::StatusCode::NOT_FOUND) => Ok(()),
        response => Ok(response.map(drop)?),
    }
}

/// Restores copies from one place. One item that fails does not keep the apps of the others waiting.
pub(super) async fn restore_all(
    client: &Client,
    copies: &[Copy],
    report: impl Fn(&Copy) -> Result<()>,
) -> Result<()> {
    let failures = if copies.iter().any(|copy| copy.saved.snapshot.is_some()) {
        restore_from_repository(client, copies, report).await?
    } else {
        upload_all(client, copies, report).await?
    };
    ensure!(failures.is_empty(), "{}", failures.join("; "));
    Ok(())
}

async fn upload_all(
    client: &Client,
    copies: &[Copy],
    report: impl Fn(&Copy) -> Result<()>,
) -> Result<Vec<String>> {
    let request = request_for(copies);
    if copies.len() > 1 && !request.resumes {
        client.send(op::RestoreItems::new(), &request).await?;
    }
    let mut failures = Vec::new();
    for copy in copies {
        match Box::pin(copy.upload(client)).await {
            Err(error) if !error.is::<Interrupted>() => failures.push(format!("{error:#}")),
            result => result.and_then(|()| report(copy))?,
        }
    }
    Ok(failures)
}

async fn restore_from_repository(
    client: &Client,
    copies: &[Copy],
    report: impl Fn(&Copy) -> Result<()>,
) -> Result<Vec<String>> {
    let mut created = Vec::new();
    for Copy { target, saved, .. } in copies {
        if let DataItem::Volume(name) = &target.item
            && create_for_import(client, name).await?
        {
            created.push(&target.item);
        }
        note!("restoring {saved} ({})", format_size(saved.bytes));
    }
    let restic = copies[0].source.restic.clone();
    let operation =
        op::RestoreItems { dry_run: false, image: restic.image, memory_mib: restic.memory_mib };
    let request = request_for(copies);
    let statuses = match leader_restores::follow(client, client.send(operation, &request)).await? {
        Ok(response) => response.parse()?,
        Err(followed) => followed,
    };
    let (mut failures, items) = (Vec::new(), client.data_items().await?);
    for copy in copies {
        let item = &copy.target.item;
        match statuses.iter().find(|status| status.item == *item) {
            Some(status) if let Some(error) = &status.error => {
                if created.contains(&item) {
                    // The restore's error matters more than a failure to clean up.
                    let _ = client.call(op::RemoveVolume::new(&item.to_string())).await;
                }
                failures.push(format!("failed to restore {}: {error}", copy.saved));
            }
            Some(status) => {
                note_previous(item, status.previous.as_deref());
                report(copy)?;
            }
            None if request.resumes && items.get(item).is_some_and(|view| !view.awaits_restore) => {
                note!("{item} has stopped waiting in the meantime");
            }
            None => failures.push(format!("the restore of {item} was cancelled, or begun again")),
        }
    }
    Ok(failures)
}

fn note_previous(item: &DataItem, previous: Option<&str>) {
    if let Some((target, previous)) = item.path().zip(previous) {
        note!(
            "note: the previous files are kept in {}:{previous}. Delete them there when you no longer need them",
            target.node
        );
    }
}

impl Copy {
    async fn upload(&self, client: &Client) -> Result<()> {
        self.source.file(&self.saved)?;
        match &self.target.item {
            DataItem::Volume(name)
                if self.target.awaits_restore && !still_waits(client, name).await? =>
            {
                Ok(())
            }
            DataItem::Volume(name) => {
                step(&self.saved, async |bar| self.volume(client, name, bar).await).await
            }
            DataItem::Path(target) => {
                let restored = step(&self.saved, async |bar| {
                    unless_interrupted(self.path(client, target, bar)).await
                })
                .await?;
                note_previous(&self.target.item, restored.previous.as_deref());
                Ok(())
            }
        }
    }

    async fn path(
        &self,
        client: &Client,
        target: &HostDirectory,
        bar: &ProgressBar,
    ) -> Result<RestoredPath> {
        let archive = self.source.archive(client, &self.saved, bar).await?;
        client
            .upload(op::ReplacePath::new().node(&target.node).path(&target.path), archive)
            .await?
            .parse()
    }

    async fn volume(&self, client: &Client, name: &str, bar: &ProgressBar) -> Result<()> {
        let send = async {
            let archive = self.source.archive(client, &self.saved, bar).await?;
            let begun = client.upload(op::ImportVolume::new(name), archive).await?.parse()?;
            bar.finish_and_clear();
            Ok(begun)
        };
        import_with(client, name, unless_interrupted(send)).await
    }
}

/// An interrupted restore may have sent the data, and the apps may have used it since.
async fn still_waits(client: &Client, name: &str) -> Result<bool> {
    let get = || client.call(op::GetVolume::new(name).usage(Some(false)));
    let _may_have_failed = follow(client, get().await?.parse()?).await;
    Ok(get().await?.parse()?.awaits_restore)
}

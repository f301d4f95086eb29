//! `backup --all`: writes the state, images, volumes and host directories to a directory.

use super::directory::{self, Unfinished};
use super::sealed_file::ItemWriter;
use super::{report, state};
use crate::api::Client;
use crate::commands::args::GlobalArgs;
use crate::commands::data::upload::progress_bar;
use crate::commands::terminal::unless_interrupted;
use crate::output::{escape_line, note, print, print_json};
use anyhow::{Context, Result, bail};
use bramble_core::model::BackupOptions;
use bramble_core::units::format_size;
use bramble_io::SealingKey;
use bramble_io::backup::Backup;
use bramble_protocol::backup::{BackupContents, BackupFrame, BackupItem, STATE_FILE, backup_id};
use bramble_protocol::native::SavedBackup;
use bramble_protocol::operations as op;
use bramble_protocol::secret::Secret;
use bramble_protocol::timestamp;
use indicatif::ProgressBar;
use std::num::NonZeroUsize;
use std::path::Path;
use std::sync::Arc;

pub(super) async fn back_up(
    client: &Client,
    global: &GlobalArgs,
    parent: &Path,
    passphrase: Option<&Secret>,
    options: &BackupOptions,
    keep: Option<NonZeroUsize>,
) -> Result<()> {
    check_outside_items(client, parent, options).await?;
    let saved = state::download(client).await?;
    let (unfinished, cluster) =
        (Unfinished::create(parent, &saved.cluster_id)?, saved.cluster_id.clone());
    let bar = progress_bar(None);
    let contents = unless_interrupted(receive(client, options, &unfinished.path, &bar)).await;
    bar.finish_and_clear();
    let contents = contents.context("no backup was saved")?;
    let saved = Backup { contents: Some(contents.clone()), ..saved };
    state::write(&unfinished.path.join(STATE_FILE), &saved, passphrase)
        .context("no backup was saved")?;
    let BackupContents { started_at, items, omitted, failures, .. } = contents.clone();
    let (path, made_at) = (
        unfinished.finish(&backup_id(started_at), !failures.is_empty())?,
        timestamp::format(started_at),
    );
    if global.json {
        print_json(&serde_json::json!({
            "directory": path, "cluster": cluster, "madeAt": made_at, "sealed": passphrase.is_some(),
            "items": items, "omitted": omitted, "failures": failures,
        }))?;
    } else {
        report::print_items(&items)?;
        report::print_omitted(&omitted)?;
        let bytes = format_size(items.iter().map(|item| item.bytes).sum());
        print(&format!(
            "wrote {}: cluster {cluster} as of {made_at}, with {bytes} of data\n",
            path.display()
        ))?;
    }
    keep.map(|keep| directory::expire((&path, &contents), &cluster, keep, passphrase))
        .transpose()?;
    let directory = Some(std::path::absolute(parent)?.display().to_string());
    let record =
        SavedBackup { id: backup_id(started_at), directory, options: options.clone(), items };
    client
        .send(op::RecordBackup::new(), &record)
        .await
        .context("the backup is saved, but the cluster has no record of it")?;
    contents.shortfall().map_or(Ok(()), |shortfall| bail!("the backup failed: {shortfall}"))
}

/// Fails if each backup would contain all earlier ones.
async fn check_outside_items(
    client: &Client,
    target: &Path,
    options: &BackupOptions,
) -> Result<()> {
    if !client.is_local() {
        return Ok(());
    }
    let (node, target) =
        (client.call(op::GetLocalNode::new()).await?.parse()?.name, std::path::absolute(target)?);
    let Some(real) = target.ancestors().find_map(|path| path.canonicalize().ok()) else {
        return Ok(());
    };
    let items = client.data_items().await?.items;
    let bound =
        items.iter().filter(|view| view.project.is_some()).filter_map(|view| view.item.path());
    let included = bound.filter(|host| !options.excludes(host));
    for host in included.chain(&options.host_directories).filter(|host| host.node == node) {
        if Path::new(&host.path).canonicalize().is_ok_and(|path| real.starts_with(path)) {
            bail!(
                "{} is inside {}, which the backup contains. Choose another directory, or leave that path out with --exclude",
                target.display(),
                host.path
            );
        }
    }
    Ok(())
}

/// Writes each item that the leader sends to its own file.
async fn receive(
    client: &Client,
    options: &BackupOptions,
    directory: &Path,
    bar: &ProgressBar,
) -> Result<BackupContents> {
    let secret = SealingKey::generate()?;
    let (key, mut frames) =
        (Arc::new(SealingKey::new(&secret)?), client.backup_data(options).await?);
    let (mut items, mut writer): (Vec<BackupItem>, Option<ItemWriter>) = (Vec::new(), None);
    while let Some(frame) = frames.next().await? {
        match frame {
            BackupFrame::Progress(step) if bar.is_hidden() => note!("{step}"),
            BackupFrame::Progress(step) => bar.set_message(escape_line(&step)),
            BackupFrame::Item(item) => {
                let path = format!("{:05}.tar.sealed", items.len() + 1);
                let next = ItemWriter::create(directory, &path, key.clone())?;
                writer.replace(next).map(ItemWriter::finish).transpose()?;
                items.push(BackupItem { path, ..item });
            }
            BackupFrame::Data(bytes) => {
                let (item, writer) =
                    items.last_mut().zip(writer.as_mut()).context("unexpected response")?;
                writer.write(&bytes)?;
                item.bytes += bytes.len() as u64;
                bar.inc(bytes.len() as u64);
            }
            BackupFrame::Done(_) | BackupFrame::Failed(_) => {}
        }
    }
    writer.map(ItemWriter::finish).transpose()?;
    let mut contents = BackupContents { key: Some(secret), ..frames.result };
    for failed in contents.set_items(items) {
        std::fs::remove_file(directory.join(failed.path))?;
    }
    Ok(contents)
}

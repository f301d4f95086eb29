//! `backup --all`: writes the state, images, volumes and host directories to a directory.

use super::directory::{self, Partial};
use super::sealed_file::SealedWriter;
use super::{report, state};
use crate::api::Client;
use crate::commands::args::GlobalArgs;
use crate::commands::data::images::progress_bar;
use crate::commands::terminal::unless_interrupted;
use crate::output::{escape_line, note, print, print_json};
use crate::table::size;
use anyhow::{Context, Result};
use bramble_core::model::BackupOptions;
use bramble_io::SealingKey;
use bramble_io::backup::Backup;
use bramble_protocol::backup::{BackupContents, BackupFrame, BackupItem, STATE_FILE, backup_id};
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
    let saved = state::download(client).await?;
    let (partial, cluster) =
        (Partial::create(parent, &saved.cluster_id)?, saved.cluster_id.clone());
    let bar = progress_bar(None);
    let contents = unless_interrupted(receive(client, options, &partial.path, &bar)).await;
    bar.finish_and_clear();
    let contents = contents.context("no backup was saved")?;
    let saved = Backup { contents: Some(contents.clone()), ..saved };
    state::write(&partial.path.join(STATE_FILE), &saved, passphrase)
        .context("no backup was saved")?;
    let BackupContents { started_at, items, omitted, .. } = contents;
    let (path, made_at) =
        (partial.complete(&backup_id(started_at))?, timestamp::format(started_at));
    if global.json {
        print_json(&serde_json::json!({
            "directory": path, "cluster": cluster, "madeAt": made_at, "sealed": passphrase.is_some(),
            "items": items, "omitted": omitted,
        }))?;
    } else {
        report::print_items(&items)?;
        report::print_omitted(&omitted)?;
        let bytes = size(items.iter().map(|item| item.bytes).sum());
        print(&format!(
            "wrote {}: cluster {cluster} as of {made_at}, with {bytes} of data\n",
            path.display()
        ))?;
    }
    keep.map_or(Ok(()), |keep| directory::expire(&path, &cluster, keep))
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
    let (mut items, mut writer): (Vec<BackupItem>, Option<SealedWriter>) = (Vec::new(), None);
    while let Some(frame) = frames.next().await? {
        match frame {
            BackupFrame::Progress(step) if bar.is_hidden() => note!("{step}"),
            BackupFrame::Progress(step) => bar.set_message(escape_line(&step)),
            BackupFrame::Item(item) => {
                let path = format!("{:05}.tar.sealed", items.len() + 1);
                let next = SealedWriter::create(directory, &path, key.clone())?;
                writer.replace(next).map(SealedWriter::finish).transpose()?;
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
    writer.map(SealedWriter::finish).transpose()?;
    Ok(BackupContents { items, key: Some(secret), ..frames.result })
}

//! `backup verify`, `files` and `extract`: reads a backup without restoring it. A directory needs no cluster.

use super::args::PlaceArgs;
use super::source::{Backups, Source};
use super::{copies, excerpt, report};
use crate::api::Client;
use crate::commands::args::{GlobalArgs, name};
use crate::output::{note, print, print_json};
use anyhow::{Context, Result, ensure};
use bramble_core::model::HostDirectory;
use bramble_protocol::backup::{BackupItem, RepositoryRequest, SINGLE_FILE};
use bramble_protocol::native::DataItemList;
use clap::Args;
use http_body_util::BodyExt;
use indicatif::ProgressBar;
use serde_json::json;
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

#[derive(Args, Debug)]
pub struct ChoiceArgs {
    #[command(flatten)]
    place: PlaceArgs,
    /// Backup in the repository, from `bramble backup ls` [default: the newest]
    #[arg(long, value_name = "ID")]
    backup: Option<String>,
}

#[derive(Args, Debug)]
pub struct FilesArgs {
    /// Volume or [NODE:]PATH whose files to list [default: list the items]
    #[arg(value_parser = name)]
    item: Option<String>,
    #[command(flatten)]
    choice: ChoiceArgs,
}

#[derive(Args, Debug)]
pub struct ExtractArgs {
    /// Volume or [NODE:]PATH, which may be a file or directory within a saved path
    #[arg(value_parser = name)]
    item: String,
    /// Files or directories within it [default: all]
    files: Vec<String>,
    /// Local directory, which must be new or empty
    #[arg(long, value_name = "DIRECTORY")]
    to: PathBuf,
    #[command(flatten)]
    choice: ChoiceArgs,
}

impl ChoiceArgs {
    async fn open<'a>(&'a self, client: &'a Client) -> Result<(Backups<'a>, DataItemList)> {
        let list = if self.place.from.is_some() {
            DataItemList::default()
        } else {
            client.data_items().await?
        };
        Ok((
            Backups::at(client, &self.place)
                .await?
                .select(self.backup.as_deref(), &list.cluster)?,
            list,
        ))
    }
}

/// Only the ID of a volume needs the cluster.
async fn item_name(client: &Client, text: &str) -> Result<String> {
    let is_id = text.contains('#') && !text.starts_with('/') && !text.contains(":/");
    if is_id { copies::volume_name(client, text).await } else { Ok(text.into()) }
}

/// Writes an item's archive, or as much of it as the reader wants.
async fn read(
    client: &Client,
    source: &Source,
    item: &BackupItem,
    mut output: impl Write,
) -> Result<()> {
    let mut archive = source.archive(client, item, &ProgressBar::hidden()).await?;
    while let Some(frame) = archive.frame().await {
        if output.write_all(&frame?.into_data().unwrap_or_default()).is_err() {
            break;
        }
    }
    Ok(())
}

/// Like [`read`], but may omit the members that are not at or below `paths`.
async fn read_excerpt(
    client: &Client,
    copy: &copies::Copy,
    paths: &[String],
    mut output: impl Write,
) -> Result<()> {
    let Some(mut file) = copy.source.file(&copy.saved)? else {
        let mut item = copy.saved.clone();
        let is_common = |directory: &&Path| {
            paths.iter().all(|path| {
                Path::new(path).parent().is_some_and(|parent| parent.starts_with(directory))
            })
        };
        let common = Path::new(&paths[0]).ancestors().find(is_common).and_then(Path::to_str);
        if let Some(common) = common.map(|common| format!("/{common}"))
            && !item.is_archive
            && !excerpt::is_pattern(&common)
            && Path::new(&common).starts_with(&item.path)
        {
            item.path = common;
        }
        return read(client, &copy.source, &item, output).await;
    };
    for range in excerpt::ranges(&mut file, paths)? {
        file.seek(SeekFrom::Start(range.start))?;
        match io::copy(&mut file.by_ref().take(range.end - range.start), &mut output) {
            Err(error) if error.kind() == io::ErrorKind::BrokenPipe => break,
            copied => copied?,
        };
    }
    Ok(())
}

pub(super) async fn verify(client: &Client, global: &GlobalArgs, place: &PlaceArgs) -> Result<u8> {
    let mut damage = Vec::new();
    if place.from.is_none() {
        note!("reading all data of the repository");
        client
            .use_repository(&RepositoryRequest::Verify, &<_>::default())
            .await?
            .all_data()
            .await?;
    } else {
        let backups = Backups::at(client, place).await?;
        for entry in &backups.entries {
            let opened =
                backups.source(entry).await.inspect_err(|error| damage.push(format!("{error:#}")));
            let Ok(source) = opened else { continue };
            note!("reading the backup of {}", source.made_at());
            source.contents.missing().for_each(|item| note!("  it is partial, and lacks {item}"));
            for item in &source.contents.items {
                let error = read(client, &source, item, std::io::sink()).await.err();
                damage.extend(error.map(|error| format!("{item}: {error:#}")));
            }
        }
    }
    ensure!(damage.is_empty(), "{}", damage.join("; "));
    if global.json { print_json(&json!({"intact": true})) } else { print("no damage found\n") }
        .map(|()| 0)
}

/// Passes a copy to the system's tar, which knows sparse files, devices and attributes.
async fn run_tar(
    client: &Client,
    copy: &copies::Copy,
    tar: &mut Command,
    paths: &[String],
) -> Result<()> {
    note!("reading {} as of {}", copy.saved, copy.source.made_at());
    let mut child = tar.args(paths).stdin(Stdio::piped()).spawn().context("failed to run tar")?;
    let input = child.stdin.take().context("tar has no input")?;
    let sent = match paths {
        [] => read(client, &copy.source, &copy.saved, input).await,
        paths => read_excerpt(client, copy, paths, input).await,
    };
    let status = child.wait()?;
    sent?;
    ensure!(status.success(), "tar has ended with {status}");
    Ok(())
}

pub(super) async fn files(client: &Client, global: &GlobalArgs, args: &FilesArgs) -> Result<u8> {
    ensure!(!global.json || args.item.is_none(), "the files of an item cannot be listed as JSON");
    let (backups, list) = args.choice.open(client).await?;
    if let Some(item) = &args.item {
        let copy = copies::find_one(&backups, &list, &item_name(client, item).await?).await?;
        return run_tar(client, &copy, Command::new("tar").args(["-tvf", "-"]), &[])
            .await
            .map(|()| 0);
    }
    let source = backups.source(&backups.entries[0]).await?;
    note!("the backup of {}", source.made_at());
    let items = &source.contents.items;
    if global.json { print_json(&json!(items)) } else { report::print_items(items) }.map(|()| 0)
}

/// Splits `[NODE:]PATH` into the innermost saved directory above the path, and the path itself.
fn split_path<'a>(text: &'a str, saved: &[BackupItem]) -> Option<(String, &'a str)> {
    let (node, path) = text.split_at(text.find('/')?);
    let is_on_node = |directory: &HostDirectory| {
        node.is_empty() || node.strip_suffix(':') == Some(directory.node.as_str())
    };
    let directories = saved.iter().filter_map(|item| item.data_item()?.path().cloned());
    let above = directories.filter(|directory| is_on_node(directory) && directory.contains(path));
    let innermost = above.max_by_key(|directory| directory.path.len())?;
    (Path::new(path) != Path::new(&innermost.path))
        .then(|| (format!("{node}{}", innermost.path), path))
}

pub(super) async fn extract(client: &Client, args: &ExtractArgs) -> Result<u8> {
    let to = &args.to;
    ensure!(
        !to.read_dir().is_ok_and(|mut entries| entries.next().is_some()),
        "{} is not empty. Choose another directory for --to",
        to.display()
    );
    let (backups, list) = args.choice.open(client).await?;
    let newest = backups.source(&backups.entries[0]).await?;
    let (item, files) = match split_path(&args.item, &newest.contents.items) {
        Some((item, path)) if args.files.is_empty() => (item, vec![path.to_string()]),
        Some((item, path)) => {
            let below = |file| Path::new(path).join(file).display().to_string();
            (item, args.files.iter().map(below).collect())
        }
        None => (item_name(client, &args.item).await?, args.files.clone()),
    };
    let copy = copies::find_one(&backups, &list, &item).await?;
    std::fs::create_dir_all(to).with_context(|| format!("failed to create {}", to.display()))?;
    let mut tar = Command::new("tar");
    tar.args(["-xpf", "-", "--numeric-owner", "-C"]).arg(to);
    if Command::new("tar")
        .arg("--version")
        .output()
        .is_ok_and(|output| output.stdout.starts_with(b"tar (GNU"))
    {
        tar.args(["--xattrs", "--xattrs-include=*"]);
    }
    // restic names each file by its whole path in the snapshot.
    let root = if copy.saved.is_archive {
        "./".into()
    } else {
        format!("{}/", copy.saved.path.trim_start_matches('/'))
    };
    tar.args(
        (!copy.saved.is_archive)
            .then(|| format!("--strip-components={}", root.matches('/').count())),
    );
    let host_path = format!("{}/", copy.saved.name.trim_end_matches('/'));
    let paths = Vec::from_iter(files.iter().map(|file| {
        let absolute = file.strip_prefix(&host_path).filter(|_| file.starts_with('/'));
        let file = absolute.unwrap_or(file.trim_start_matches(&root));
        format!("{root}{}", file.trim_start_matches("./").trim_matches('/'))
    }));
    run_tar(client, &copy, &mut tar, &paths)
        .await
        .with_context(|| format!("the files in {} are incomplete", to.display()))?;
    if let Some(name) =
        Path::new(&copy.saved.name).file_name().filter(|_| to.join(SINGLE_FILE).exists())
    {
        std::fs::rename(to.join(SINGLE_FILE), to.join(name))?;
    }
    note!("extracted to {}", to.display());
    Ok(0)
}

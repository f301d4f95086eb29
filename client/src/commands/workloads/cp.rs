//! `cp`: copies files between this host and a running task, by the rules of `docker cp`.

use super::{exec, names};
use crate::api::Client;
use crate::output::write;
use crate::private_file::temporary_file;
use anyhow::{Context, Result, bail};
use bramble_io::copy::{SOURCE_NAME, link_target, pack, unpack};
use bramble_protocol::operations as op;
use clap::Args;
use std::fs::File;
use std::io::{Seek, Write};
use std::path::{Path, PathBuf};

#[derive(Args, Debug)]
pub struct CpArgs {
    /// APP:PATH, a local path, or `-` for a tar archive on standard input. With a final `/.`, only a
    /// directory's contents are copied
    source: String,
    /// APP:PATH, a local path, or `-` for a tar archive on standard output
    destination: String,
}

/// Splits `APP:PATH`. A local path with a colon must start with `.` or `/`.
fn remote(text: &str) -> Option<(&str, String)> {
    let (app, path) = text.split_once(':')?;
    let is_local = app.is_empty()
        || app.starts_with('.')
        || Path::new(text).exists()
        || (cfg!(windows) && app.len() == 1);
    (!is_local).then(|| (app, format!("/{}", path.trim_start_matches('/'))))
}

/// Returns the name that a copy gets inside a directory, or `None` if only the contents are copied.
fn name_of(source: &str) -> Option<String> {
    let last =
        source.trim_end_matches(std::path::is_separator).rsplit(std::path::is_separator).next()?;
    (!matches!(last, "" | "." | "..")).then(|| last.into())
}

pub async fn run(client: &Client, args: CpArgs) -> Result<u8> {
    copy(client, &args, async |name| Ok(names::resolve_one(client, name).await)).await
}

/// `task_of` resolves the name before the colon.
pub async fn copy(
    client: &Client,
    args: &CpArgs,
    task_of: impl AsyncFn(&str) -> Result<String>,
) -> Result<u8> {
    let CpArgs { source, destination } = args;
    match (remote(source), remote(destination)) {
        (Some((app, path)), None) => {
            download(client, &task_of(app).await?, path, destination).await
        }
        (None, Some((app, path))) => upload(client, source, &task_of(app).await?, path).await,
        _ => bail!("exactly one of the two paths must have the form APP:PATH"),
    }
}

async fn download(client: &Client, task: &str, path: String, destination: &str) -> Result<u8> {
    let name = name_of(&path);
    let in_archive = name.clone().filter(|_| destination == "-").unwrap_or(SOURCE_NAME.into());
    let request =
        op::ExecInTask::new(task).builtin(Some("pack")).path(Some(&path)).name(Some(&in_archive));
    let connection = exec::open(client, request).await?;
    if destination == "-" {
        return exec::exchange(connection, tokio::io::empty(), false, write).await;
    }
    // Nothing is written to the destination unless the archive is complete.
    let mut archive = temporary_file()?;
    let code = exec::exchange(connection, tokio::io::empty(), false, |bytes| {
        Ok(archive.write_all(bytes).map(|()| true)?)
    })
    .await?;
    if code == 0 {
        archive.rewind()?;
        // A destination is followed if it is a link, so a task must never turn it into one.
        let creates_child = name.is_some() && Path::new(destination).is_dir();
        if let Some(target) = link_target(&mut archive)?.filter(|_| !creates_child) {
            bail!(
                "the source is a symbolic link to {}. Copy that path, or copy the link into a directory",
                target.display()
            );
        }
        archive.rewind()?;
        unpack(archive, Path::new(destination), name.as_deref()).context("failed to copy")?;
    }
    Ok(code)
}

async fn upload(client: &Client, source: &str, task: &str, path: String) -> Result<u8> {
    let mut request = op::ExecInTask::new(task).builtin(Some("unpack")).path(Some(&path));
    if source == "-" {
        return exec::exchange(
            exec::open(client, request).await?,
            tokio::io::stdin(),
            false,
            write,
        )
        .await;
    }
    request.name = name_of(source);
    let source = PathBuf::from(source);
    let packing = tokio::task::spawn_blocking(move || archive_of(&source));
    let connection = exec::open(client, request).await?;
    exec::exchange(connection, tokio::fs::File::from_std(packing.await??), false, write).await
}

/// The source is read completely before anything is written, because a task may have it mounted at the
/// destination, and an unreadable file must not leave half of a copy.
fn archive_of(source: &Path) -> Result<File> {
    let mut archive = temporary_file()?;
    pack(source, SOURCE_NAME, &archive).context("failed to copy")?;
    archive.rewind()?;
    Ok(archive)
}

//! Binds a project's local paths on this host's node.

use super::compose_files::locate;
use crate::api::Client;
use crate::output::note;
use anyhow::{Context, Result};
use bramble_compose::missing_source;
use bramble_core::remedy::Operation;
use bramble_protocol::native::BindRequest;
use bramble_protocol::operations as op;
use std::collections::BTreeMap;
use std::path::{Component, Path, PathBuf};

/// Returns where the local paths `sources` of a project in `directory` are.
pub fn absolute_paths(directory: &Path, sources: Vec<String>) -> Result<BTreeMap<String, String>> {
    let path = |source: String| {
        let path = normalized(&locate(directory, &source)).into_os_string().into_string();
        Ok((source, path.ok().context("the path of the project is not UTF-8")?))
    };
    sources.into_iter().map(path).collect()
}

/// Fails if a path that must not be created is missing on this host. On other nodes, the task waits for it.
pub fn check_required(paths: &BTreeMap<String, String>) -> Result<()> {
    match paths.iter().find(|(path, _)| !Path::new(path).exists()) {
        Some((path, location)) => Err(missing_source(location, path).into()),
        None => Ok(()),
    }
}

/// Creates the missing directories, as Docker does, and permits the paths on this node. The paths must come from
/// root's own files: other users can change a stored source.
pub async fn bind(client: &Client, group: &str, request: &BindRequest) -> Result<()> {
    let missing = Vec::from_iter(
        request.paths.iter().map(|bound| &bound.path).filter(|path| !Path::new(path).exists()),
    );
    if !missing.is_empty() {
        warn_about_backups(client, group, &missing).await;
    }
    for path in missing {
        std::fs::create_dir_all(path).with_context(|| format!("failed to create {path}"))?;
    }
    client.send(op::BindPaths::new(group), request).await?;
    Ok(())
}

/// Deleting a directory is the usual way to reset a service, so an empty one is not refused.
async fn warn_about_backups(client: &Client, group: &str, missing: &[&String]) {
    let items = client.data_items().await.unwrap_or_default().items;
    for view in items.iter().filter(|view| view.has_backup && !view.awaits_restore) {
        let is_missing = view.item.path().is_some_and(|host| missing.contains(&&host.path));
        if is_missing && view.project.as_ref().is_some_and(|id| id.trim_start_matches('/') == group)
        {
            note!(
                "warning: {} is missing, and starts empty. To get its files from a backup, run `{}`",
                view.item,
                Operation::RestoreItem { item: view.item.clone(), directory: None }
            );
        }
    }
}

/// Removes `.` and `..` without resolving symlinks, as Compose does.
fn normalized(path: &Path) -> PathBuf {
    let mut normal = PathBuf::new();
    for component in path.components() {
        match component {
            Component::ParentDir => _ = normal.pop(),
            other => normal.push(other),
        }
    }
    normal
}

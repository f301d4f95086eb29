//! Binds a project's local paths on this host's node.

use super::compose_files::locate;
use crate::api::Client;
use crate::output::note;
use anyhow::{Context, Result};
use bramble_compose::{Cluster, Resources, missing_source};
use bramble_core::remedy::Operation;
use bramble_protocol::native::{BindRequest, Binding, BoundPath};
use bramble_protocol::operations as op;
use std::collections::BTreeMap;
use std::path::{Component, Path, PathBuf};

/// Returns where the local paths `sources` of a project in `directory` are.
pub fn binding(node: &str, directory: &Path, sources: Vec<String>) -> Result<Binding> {
    let path = |source: String| {
        let path = normalized(&locate(directory, &source)).into_os_string().into_string();
        Ok((source, path.ok().context("the path of the project is not UTF-8")?))
    };
    Ok(Binding { node: node.into(), paths: sources.into_iter().map(path).collect::<Result<_>>()? })
}

/// Fails if a path that must not be created is missing on this host. On other nodes, the task waits for it.
pub fn check_required(resources: &Resources, is_on_only_node: bool) -> Result<()> {
    let is_missing_here = |path: &String| {
        (is_on_only_node || resources.binds.contains_key(path)) && !Path::new(path).exists()
    };
    match resources.required_paths.iter().find(|(path, _)| is_missing_here(path)) {
        Some((path, location)) => Err(missing_source(location, path).into()),
        None => Ok(()),
    }
}

/// Creates the missing directories, as Docker does, and permits the paths on this node. The paths must come from
/// root's own files: other users can change a stored source.
pub async fn bind(
    client: &Client,
    cluster: &Cluster,
    group: &str,
    binds: &BTreeMap<String, bool>,
) -> Result<()> {
    let missing = Vec::from_iter(binds.keys().filter(|path| !Path::new(path).exists()));
    if !missing.is_empty() {
        warn_about_backups(client, group, &missing).await;
    }
    for path in missing {
        std::fs::create_dir_all(path).with_context(|| format!("failed to create {path}"))?;
    }
    let paths = binds
        .iter()
        .map(|(path, writable)| BoundPath { path: path.clone(), writable: *writable })
        .collect();
    client
        .send(
            op::BindPaths::new(group),
            &BindRequest { paths, keep: cluster.bound_paths(group).map(String::from).collect() },
        )
        .await?;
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

//! Binds a project's local paths on this host's node.

use super::compose_files::locate;
use crate::api::Client;
use anyhow::{Context, Result};
use bramble_compose::Cluster;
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

/// Creates the missing directories, as Docker does, and permits the paths on this node. The paths must come from
/// root's own files: other users can change a stored source.
pub async fn bind(
    client: &Client,
    cluster: &Cluster,
    group: &str,
    binds: &BTreeMap<String, bool>,
) -> Result<()> {
    for path in binds.keys().filter(|path| !Path::new(path).exists()) {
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

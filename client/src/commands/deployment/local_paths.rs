//! Chooses whether a project's local paths are bound or copied, and binds them.

use super::compose_files::locate;
use crate::api::Client;
use crate::commands::data::volumes::copies_local_path;
use crate::output::note;
use anyhow::{Context, Result, bail};
use bramble_compose::{Binding, Cluster, LocalPaths};
use bramble_core::model::PROVIDER_BIND;
use bramble_protocol::native::{BindRequest, BoundPath};
use bramble_protocol::operations as op;
use serde_json::Value;
use std::collections::BTreeMap;
use std::path::{Component, Path, PathBuf};

/// Marks the apps of a project whose local paths are bound. Other projects copy them.
pub const LABEL_LOCAL_PATHS: &str = "bramble.local-paths";

/// A project as it is deployed.
pub struct Deployed<'a> {
    pub client: &'a Client,
    pub group: &'a str,
    pub cluster: &'a Cluster,
}

impl Deployed<'_> {
    fn apps(&self) -> impl Iterator<Item = &Value> {
        let prefix = format!("/{}/", self.group);
        self.cluster
            .apps
            .iter()
            .filter(move |app| app["id"].as_str().is_some_and(|id| id.starts_with(&prefix)))
    }

    /// Returns the paths that the deployed apps bind, each with its app.
    fn binds(&self) -> impl Iterator<Item = (&str, &Value)> {
        self.apps().flat_map(|app| {
            let external = app["container"]["volumes"]
                .as_array()
                .into_iter()
                .flatten()
                .map(|mount| &mount["external"]);
            external
                .filter(|source| source["provider"] == PROVIDER_BIND)
                .filter_map(move |source| Some((source["name"].as_str()?, app)))
        })
    }

    /// Returns the names of the volumes that copy the project's local paths.
    pub async fn copies(&self) -> Result<Vec<String>> {
        let is_candidate = |name: &String| name.contains("_local");
        if !self
            .cluster
            .storage
            .iter()
            .flat_map(|storage| &storage.volumes)
            .any(|volume| volume.name.iter().any(is_candidate))
        {
            return Ok(Vec::new());
        }
        let volumes = self.client.call(op::ListVolumes::new().usage(Some(false))).await?.parse()?;
        let own = volumes.iter().filter(|volume| {
            volume.named && volume.scope == format!("/{}", self.group) && copies_local_path(volume)
        });
        Ok(own.map(|volume| volume.display_name().to_string()).collect())
    }

    /// Returns the name of this host's node, if it runs tasks and the client is its root.
    async fn own_node(&self) -> Result<Option<String>> {
        if !self.client.is_local() || !self.cluster.is_current {
            return Ok(None);
        }
        let name = self.client.call(op::GetLocalNode::new()).await?.parse()?.name;
        Ok(self.client.call(op::GetAgent::new(&name)).await.is_ok().then_some(name))
    }

    /// Returns the project's mode, which changes only if one is `requested`.
    ///
    /// # Errors
    /// The change would leave data behind.
    pub async fn mode(
        &self,
        requested: Option<LocalPaths>,
        prefers_bind: bool,
        copies: &[String],
    ) -> Result<LocalPaths> {
        let is_bound = self.apps().any(|app| app["labels"][LABEL_LOCAL_PATHS] == "bind");
        let is_new = self.apps().next().is_none() && copies.is_empty();
        match (requested, copies) {
            (Some(LocalPaths::Bind), [first, ..]) if !is_bound => bail!(
                "the files of the project's local paths are in volumes: {}. To bind the paths instead, run `bramble \
                 compose down`. Then copy each volume back, as in `bramble volume export {first} | tar -xp -C PATH`, and \
                 delete it with `bramble volume rm`",
                copies.join(", ")
            ),
            (Some(LocalPaths::Copy), _) if self.binds().any(|(_, app)| app["instances"] != 0) => {
                bail!(
                    "the project's services write to the paths that would be copied. Run `bramble compose stop` first"
                )
            }
            (Some(mode), _) => Ok(mode),
            _ if is_bound || (is_new && prefers_bind && self.own_node().await?.is_some()) => {
                Ok(LocalPaths::Bind)
            }
            _ => Ok(LocalPaths::Copy),
        }
    }

    /// Returns where the local paths `sources` of a project in `directory` are.
    ///
    /// # Errors
    /// This host is not the node that has them.
    pub async fn binding(&self, directory: &Path, sources: Vec<String>) -> Result<Binding> {
        let pinned = self.binds().find_map(|(_, app)| app["constraints"][0][2].as_str());
        let node = self.own_node().await?.filter(|own| pinned.is_none_or(|pinned| pinned == own));
        let Some(node) = node else {
            let node = pinned.unwrap_or("a node, with all nodes up to date");
            bail!("the project binds local paths, so it must be deployed as root on {node}");
        };
        let path = |source: String| {
            let path = normalized(&locate(directory, &source)).into_os_string().into_string();
            Ok((source, path.ok().context("the path of the project is not UTF-8")?))
        };
        Ok(Binding { node, paths: sources.into_iter().map(path).collect::<Result<_>>()? })
    }

    /// Creates the missing directories, as Docker does, and permits the paths on this node.
    ///
    /// # Errors
    /// A directory cannot be created, or the request fails.
    pub async fn bind(&self, binds: &BTreeMap<String, bool>) -> Result<()> {
        for path in binds.keys().filter(|path| !Path::new(path).exists()) {
            std::fs::create_dir_all(path).with_context(|| format!("failed to create {path}"))?;
        }
        let paths = binds
            .iter()
            .map(|(path, writable)| BoundPath { path: path.clone(), writable: *writable })
            .collect();
        let request =
            BindRequest { paths, keep: self.binds().map(|(path, _)| path.into()).collect() };
        self.client.send(op::BindPaths::new(self.group), &request).await?;
        Ok(())
    }

    /// Names the volumes of local paths that a deployed app mounts and that its new definition does not.
    pub fn warn_of_abandoned(&self, copies: &[String], apps: &[Value]) {
        let mounts = |app: &Value, name: &str| {
            app["container"]["volumes"]
                .as_array()
                .into_iter()
                .flatten()
                .any(|mount| mount["external"]["name"] == name)
        };
        let is_replaced = |old: &&Value| apps.iter().any(|app| app["id"] == old["id"]);
        for name in copies.iter().filter(|name| !apps.iter().any(|app| mounts(app, name))) {
            if let Some(app) = self.apps().filter(is_replaced).find(|app| mounts(app, name)) {
                note!(
                    "warning: {} no longer mounts the volume {name}, which keeps the files that it wrote. Get them with \
                     `bramble volume export {name}`",
                    app["id"].as_str().unwrap_or_default()
                );
            }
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

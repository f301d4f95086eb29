//! What tasks may use of this host: the permissions from the node's configuration or else from the cluster,
//! and the project paths that root has bound on this node.

use bramble_core::model::{AppId, NodeSettings, PathGrant, Permission};
use bramble_protocol::native::{BindRequest, BoundPath};
use bramble_storage::write_private;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::sync::watch;

pub(crate) const FILE: &str = "access.json";

/// Stored, so that tasks also start after a boot without masters.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
struct Grants {
    cluster: NodeSettings,
    /// By group, then by path as the apps name it.
    binds: BTreeMap<String, BTreeMap<String, Bind>>,
    /// The binds of the groups that are down. Backups and restores may use them, but no task.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    dormant: BTreeMap<String, BTreeMap<String, Bind>>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Bind {
    /// The path without symlinks when root bound it. A task that can write to a parent must not redirect it.
    target: PathBuf,
    writable: bool,
}

#[derive(Clone, Copy, PartialEq)]
enum Purpose {
    Task,
    Backup,
}

#[derive(Clone, Debug, Default)]
pub struct HostAccess {
    own: NodeSettings,
    file: PathBuf,
    grants: Arc<Mutex<Grants>>,
    /// `None` until a leader has sent the settings to this process.
    received: watch::Sender<Option<NodeSettings>>,
}

impl HostAccess {
    /// Reads the grants in `directory`. A damaged file grants nothing.
    pub(crate) fn open(directory: &Path, own: NodeSettings) -> Self {
        let file = directory.join(FILE);
        let grants =
            std::fs::read(&file).ok().and_then(|bytes| serde_json::from_slice(&bytes).ok());
        Self {
            own,
            file,
            grants: Arc::new(Mutex::new(grants.unwrap_or_default())),
            received: <_>::default(),
        }
    }

    pub fn cluster_settings(&self) -> watch::Receiver<Option<NodeSettings>> {
        self.received.subscribe()
    }

    pub(crate) fn allows(&self, permission: Permission) -> bool {
        let settings = self.own.or(self.grants.lock().cluster);
        Some(true)
            == match permission {
                Permission::Privileged => settings.allow_privileged,
                Permission::HostVolumes => settings.allow_host_volumes,
                Permission::HostKv => None,
            }
    }

    pub(crate) fn forwards_all(&self) -> bool {
        self.grants.lock().cluster.forward_all == Some(true)
    }

    pub(crate) fn denied(&self) -> BTreeSet<Permission> {
        [Permission::Privileged, Permission::HostVolumes]
            .into_iter()
            .filter(|kind| !self.allows(*kind))
            .collect()
    }

    pub(crate) async fn set_cluster_settings(&self, settings: NodeSettings) {
        if let Err(error) = self.change(|grants| grants.cluster = settings).await {
            tracing::error!(%error, "failed to store the cluster's settings for this node");
        }
        self.received.send_replace(Some(settings));
    }

    /// Withdraws everything that an earlier cluster was granted.
    pub(crate) async fn clear(&self) -> io::Result<()> {
        self.change(|grants| *grants = Grants::default()).await
    }

    /// Replaces the paths that a group's apps may mount.
    ///
    /// # Errors
    /// A path does not exist, or the grants cannot be stored.
    pub async fn bind(&self, group: String, request: BindRequest) -> io::Result<()> {
        let mut binds = BTreeMap::new();
        for BoundPath { path, writable } in request.paths {
            let target = Path::new(&path).canonicalize();
            let target = target.map_err(|error| io::Error::other(format!("{path}: {error}")))?;
            binds.entry(path).or_insert(Bind { target, writable }).writable |= writable;
        }
        self.change(|grants| {
            let earlier = grants.binds.remove(&group).unwrap_or_default();
            for (path, bind) in earlier.iter().filter(|(path, _)| request.keep.contains(path)) {
                binds.entry(path.clone()).or_insert_with(|| bind.clone());
            }
            if !binds.is_empty() {
                grants.dormant.remove(&group);
                grants.binds.insert(group, binds);
            } else if !earlier.is_empty() {
                grants.dormant.insert(group, earlier);
            }
        })
        .await
    }

    /// Returns the path to mount for a bind of `app`, if the app may mount it. A job outside a project may use
    /// every bind, because a user who can start one can also change every app.
    pub(crate) fn bound_path(&self, app: &AppId, path: &str, writable: bool) -> Option<PathBuf> {
        let of_project = bramble_core::model::job_scope(app.as_str());
        let group =
            of_project.as_deref().unwrap_or(app.as_str()).rsplit_once('/').map(|(group, _)| group);
        let is_unconfined = app.owner().is_job() && of_project.is_none();
        self.permitted(path, Purpose::Task, |owner, bind| {
            (is_unconfined || Some(owner) == group) && (bind.writable || !writable)
        })
    }

    /// Returns whether backups may read a path.
    pub(crate) fn may_copy(&self, path: &str) -> bool {
        self.permitted(path, Purpose::Backup, |_, _| true).is_some()
    }

    /// Returns whether a restore may replace a path. `was_bound` says that root had bound it when it was saved. An
    /// administrator could allow all host volumes instead, so only the node's own setting rules that out.
    pub(crate) fn may_restore(&self, path: &str, was_bound: bool) -> bool {
        if self.own.allow_host_volumes == Some(false) {
            return self.permitted(path, Purpose::Backup, |_, bind| bind.writable).is_some();
        }
        // A bound path that is not permitted has been redirected by a symlink.
        self.may_copy(path)
            || (was_bound && self.grants_below(path).iter().all(|grant| grant.path != path))
    }

    pub(crate) fn is_forbidden_here(&self) -> bool {
        self.own.allow_host_volumes == Some(false)
    }

    pub(crate) fn grants_below(&self, parent: &str) -> Vec<PathGrant> {
        let grants = self.grants.lock();
        let all = grants.binds.iter().chain(&grants.dormant).flat_map(|(group, binds)| {
            binds.iter().map(|(path, bind)| PathGrant {
                group: group.clone(),
                path: path.clone(),
                writable: bind.writable,
            })
        });
        all.filter(|grant| Path::new(&grant.path).starts_with(parent)).collect()
    }

    /// Adds the grants that a lost node had for a restored path. They do not follow symlinks in the restored files.
    pub(crate) async fn inherit(&self, parent: &str, inherited: Vec<PathGrant>) -> io::Result<()> {
        let root = resolve(Path::new(parent));
        self.change(|grants| {
            for PathGrant { group, path, writable } in
                inherited.into_iter().filter(|_| !self.is_forbidden_here())
            {
                let Ok(rest) = Path::new(&path).strip_prefix(parent) else { continue };
                let target = root.join(rest).components().collect();
                grants
                    .binds
                    .entry(group)
                    .or_default()
                    .entry(path)
                    .or_insert(Bind { target, writable });
            }
        })
        .await
    }

    fn permitted(
        &self,
        path: &str,
        purpose: Purpose,
        applies: impl Fn(&str, &Bind) -> bool,
    ) -> Option<PathBuf> {
        if self.allows(Permission::HostVolumes) {
            return Some(path.into());
        }
        let target = resolve(Path::new(path));
        let matches = |(group, binds): (&String, &BTreeMap<String, Bind>)| {
            binds.get(path).is_some_and(|bind| bind.target == target && applies(group, bind))
        };
        let grants = self.grants.lock();
        let is_bound = grants.binds.iter().any(matches)
            || (purpose == Purpose::Backup && grants.dormant.iter().any(matches));
        is_bound.then_some(target)
    }

    async fn change(&self, change: impl FnOnce(&mut Grants)) -> io::Result<()> {
        /// Keeps an older state from being written last.
        static WRITING: Mutex<()> = Mutex::new(());
        let has_changed = {
            let mut grants = self.grants.lock();
            let before = grants.clone();
            change(&mut grants);
            *grants != before
        };
        if !has_changed {
            return Ok(());
        }
        let Self { file, grants, .. } = self.clone();
        tokio::task::spawn_blocking(move || {
            let _writing = WRITING.lock();
            let bytes = serde_json::to_vec(&*grants.lock())?;
            write_private(&file, &bytes).map_err(io::Error::other)
        })
        .await?
    }
}

/// Resolves the symlinks in the part of a path that exists.
pub(crate) fn resolve(path: &Path) -> PathBuf {
    let resolved =
        |parent: &Path| Some(parent.canonicalize().ok()?.join(path.strip_prefix(parent).ok()?));
    path.ancestors()
        .find_map(resolved)
        .map_or_else(|| path.into(), |path| path.components().collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_nodes_own_value_wins_and_the_clusters_survives_a_restart() {
        let directory = tempfile::tempdir().unwrap();
        let own = NodeSettings { allow_privileged: Some(false), ..<_>::default() };
        let all = NodeSettings {
            allow_privileged: Some(true),
            allow_host_volumes: Some(true),
            ..<_>::default()
        };
        HostAccess::open(directory.path(), own).set_cluster_settings(all).await;
        assert_eq!(
            HostAccess::open(directory.path(), own).denied(),
            [Permission::Privileged].into()
        );
    }

    #[tokio::test]
    async fn a_bind_permits_exactly_its_path_for_its_group() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("data").to_str().unwrap().to_string();
        std::fs::create_dir_all(format!("{path}/inner")).unwrap();
        let access = HostAccess::open(directory.path(), <_>::default());
        let paths = vec![BoundPath { path: path.clone(), writable: false }];
        access.bind("/shop".into(), BindRequest { paths, keep: vec![] }).await.unwrap();
        let permits = |app: &str, path: &str, writable| {
            access.bound_path(&AppId::new(app), path, writable).is_some()
        };
        assert!(permits("/shop/db", &path, false));
        assert!(!permits("/shop/db", &path, true));
        assert!(!permits("/blog/db", &path, false));
        assert!(!permits("/shop/db", &format!("{path}/inner"), false));
        access.bind("/shop".into(), BindRequest::default()).await.unwrap();
        assert!(!permits("/shop/db", &path, false) && access.may_copy(&path));
        let paths = vec![BoundPath { path: path.clone(), writable: false }];
        access.bind("/shop".into(), BindRequest { paths, keep: vec![] }).await.unwrap();
        std::fs::remove_dir_all(&path).unwrap();
        std::os::unix::fs::symlink("/etc", &path).unwrap();
        assert!(!permits("/shop/db", &path, false));
    }
}

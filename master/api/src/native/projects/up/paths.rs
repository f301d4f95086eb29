//! Decides where a project's local paths are, and which of them the client must permit.

use super::{Up, refused};
use crate::call::RequestContext;
use crate::error::ApiError;
use crate::relay;
use bramble_compose::{Cluster, Plan, Refusal};

use bramble_core::model::{AppId, LocalPaths, TaskState};
use bramble_protocol::native::{
    BindRequest, Binding, BoundPath, Checkout, LocalFiles, PathKind, PlannedAction, ProjectPlan,
};

impl Up<'_> {
    /// Decides where the local paths are. A client that is not on the node of the bound paths leaves them as they are.
    pub(super) fn locate_paths(&mut self, checkout: &Checkout) -> Result<(), ApiError> {
        let sent = checkout.source.local.clone();
        let mut local = LocalFiles {
            paths: Some(sent.paths.unwrap_or_default()),
            file_access: sent.file_access,
            relative_sources: sent.relative_sources,
            ..LocalFiles::default()
        };
        let mut paths = checkout.absolute_paths.clone();
        // An absolute path that a deployed service mounts from its host stays there.
        let is_mounted = |path: &str| self.cluster.mounts_host_path(path);
        for (_, relative) in local.relative_sources.extract_if(.., |source, _| is_mounted(source)) {
            paths.remove(&relative);
        }
        if self.options.local_paths == LocalPaths::Bind && !paths.is_empty() {
            let stored = self
                .previous
                .as_ref()
                .map(|source| &source.local)
                .filter(|it| it.binding.is_some());
            let recorded = stored.and_then(|local| Some(local.binding.as_ref()?.node.as_str()));
            let own_node = self.options.own_node.as_deref();
            let node = self.opened.identity.binding_node(&self.cluster).or(own_node).or(recorded).ok_or_else(|| {
                ApiError::Project("binding local paths needs root on a node that runs tasks. To send their files, add --local-paths copy".into())
            })?;
            self.is_remote = own_node != Some(node);
            let mut binding = Binding { node: node.into(), paths };
            if self.is_remote {
                let known = |path: &String| stored?.binding.as_ref()?.paths.get(path).cloned();
                let paths = binding
                    .paths
                    .keys()
                    .map(|path| Some((path.clone(), known(path)?)))
                    .collect::<Option<_>>();
                binding.paths =
                    paths.ok_or_else(|| refused(Refusal::BoundElsewhere(node.into())))?;
                // A checkout lacks the files that Git ignores, and has other owners.
                local
                    .file_access
                    .extend(stored.into_iter().flat_map(|stored| stored.file_access.clone()));
                local.paths.get_or_insert_default().extend(
                    stored
                        .iter()
                        .flat_map(|stored| stored.paths.iter().flatten())
                        .filter(|(path, _)| binding.paths.contains_key(*path))
                        .map(|(path, kind)| (path.clone(), *kind)),
                );
                self.opened.identity =
                    self.opened.identity.clone().without_directory(&self.cluster);
            }
            // A directory that the first deployment creates must not make the second one a revision.
            for path in binding.paths.keys() {
                local
                    .paths
                    .get_or_insert_default()
                    .entry(path.clone())
                    .or_insert(PathKind::Directory);
            }
            local.binding = Some(binding);
        }
        *self.local() = local;
        Ok(())
    }

    /// Returns the paths that the client must permit on its node. The request has them even if they are permitted,
    /// unless nothing changes and everything runs.
    pub(super) fn binds(&self, plan: &Plan, preview: &ProjectPlan) -> Option<BindRequest> {
        let is_running = |id: &str| {
            self.call.api().store.read(|state| {
                state.instances_of(&AppId::new(id)).all(|it| {
                    it.has_succeeded()
                        || it.task.as_ref().is_some_and(|task| task.state == TaskState::Running)
                })
            })
        };
        let is_settled = preview
            .changes
            .iter()
            .all(|it| it.action == PlannedAction::Unchanged && is_running(&it.id));
        if plan.resources.binds.is_empty()
            || self.checkout().is_none()
            || self.is_remote
            || (is_settled && !self.request.options.run)
        {
            return None;
        }
        let paths = plan
            .resources
            .binds
            .iter()
            .map(|(path, writable)| BoundPath { path: path.clone(), writable: *writable });
        let keep =
            self.cluster.bound_paths(&self.opened.identity.group).map(String::from).collect();
        Some(BindRequest { paths: paths.collect(), keep })
    }

    pub(super) fn describe_local_paths(&self, plan: &Plan) -> Option<String> {
        let resources = &plan.resources;
        let has_copies = !resources.files.is_empty()
            || resources.volumes.values().any(|it| it.local_path.is_some());
        match &self.cluster.storage.local.binding {
            _ if self.checkout().is_none() => None,
            Some(binding) if self.is_remote => {
                Some(format!("local paths stay bound on {}", binding.node))
            }
            Some(_) => Some("local paths are bound on this node".into()),
            None => has_copies.then(|| "local paths are copied".into()),
        }
    }
}

/// Returns the node that the client has contacted, if the client is its root and it runs tasks.
pub(super) fn own_node(
    call: &RequestContext,
    checkout: &Checkout,
    cluster: &Cluster,
) -> Option<String> {
    let contacted =
        call.contacted_agent.as_ref().map(|id| call.api().store.read(|state| state.agent_name(id)));
    let forwarder = relay::forwarders(&call.headers).next().map(String::from);
    let name = contacted.or(forwarder).unwrap_or_else(|| call.shared.hostname.clone());
    (checkout.is_on_node && cluster.nodes.iter().any(|node| node.name == name)).then_some(name)
}

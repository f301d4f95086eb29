//! Decides every message and stream between the leader and an agent, by what the agent has been assigned.
//!
//! Each match is exhaustive, so a new message does not compile until it has a decision.

use bramble_core::deploy::image_pulls;
use bramble_core::model::{
    Agent, AgentId, App, NodeId, NodeRole, State, StorageSupport, TaskId, VolumeId, qualified_name,
};
use bramble_protocol::logs::TaskSelector;
use bramble_protocol::message::{StreamRequest, ToMaster};
use std::net::IpAddr;

pub(super) struct AgentRights<'a> {
    state: &'a State,
    id: &'a AgentId,
    pub is_restricted: bool,
}

impl<'a> AgentRights<'a> {
    /// A node that has been removed counts as restricted while its session ends, and so does an unconfirmed one.
    pub fn of(state: &'a State, id: &'a AgentId) -> Self {
        let is_removed = state.removed.contains_key(&NodeId::new(id.as_str()));
        Self {
            state,
            id,
            is_restricted: state.is_restricted(id) || is_removed || state.is_unconfirmed(id),
        }
    }
    /// Returns the record to register, without the claims that would affect other nodes.
    pub fn record(&self, mut claimed: Agent, seen_at: Option<IpAddr>) -> Option<Agent> {
        let others = self.state.agents.values().filter(|other| other.id != *self.id);
        let mut tunnels = others.flat_map(|other| &other.tunnel);
        claimed.tunnel.take_if(|own| tunnels.any(|other| other.public_key == own.public_key));
        if !self.is_restricted {
            return Some(claimed);
        }
        let Agent {
            id,
            name: _,
            total,
            ports,
            attributes,
            reachable: _,
            mut reach,
            mut tunnel,
            storage: _,
            level,
            registry_logins: _,
        } = claimed;
        let name = self.state.nodes.get(&NodeId::new(id.as_str()))?.name.clone();
        reach.ip = seen_at?.to_canonical().to_string();
        reach.host.clone_from(&reach.ip);
        tunnel.iter_mut().for_each(|tunnel| tunnel.host_networks.clear());
        let storage =
            Some(StorageSupport { btrfs_missing: Some("it is a restricted agent".into()) });
        Some(Agent {
            id,
            name,
            total,
            ports,
            attributes,
            reachable: true,
            reach,
            tunnel,
            storage,
            level,
            registry_logins: Vec::new(),
        })
    }

    /// Removes what concerns others from a message, and returns whether the rest is to be handled.
    pub fn admits(&self, message: &mut ToMaster) -> bool {
        match message {
            // These name no object, and apply to the session's agent.
            ToMaster::Hello { .. }
            | ToMaster::Disk(_)
            | ToMaster::TableApplied(_)
            | ToMaster::Resync
            | ToMaster::Renewed { ca: _ }
            | ToMaster::Renew { requested_ms: _ } => true,
            ToMaster::Offer(offer) => {
                if self.is_restricted {
                    offer.hostname = self.state.agent_name(self.id);
                }
                offer.agent_id == *self.id
            }
            ToMaster::Statuses(statuses) => {
                statuses.retain(|status| match self.state.task(&status.task_id) {
                    Some((_, task)) => task.agent_id == *self.id,
                    // The exit of a task that the cluster has given up changes nothing, but is an event.
                    None => !self.is_restricted,
                });
                for status in statuses.iter_mut().filter(|_| self.is_restricted) {
                    status.image_digests.clear();
                    status.executor_updates.clear();
                }
                true
            }
            ToMaster::VolumesRemoved(ids) => {
                ids.retain(|id| {
                    self.state
                        .released_copies()
                        .any(|(holder, released, _)| (holder, released) == (self.id, id))
                });
                !ids.is_empty()
            }
            // These describe the agent's own disk, which may have copies that the state does not know.
            ToMaster::Volumes(_) | ToMaster::Images(_) | ToMaster::FindHolders { .. }
                if !self.is_restricted =>
            {
                true
            }
            ToMaster::Volumes(reports) => {
                reports.retain(|(id, report)| report.is_none() || self.owns(id));
                reports
                    .iter_mut()
                    .flat_map(|(_, report)| report)
                    .for_each(|report| report.replicas.clear());
                true
            }
            // No node takes an image from it, or waits for its pull.
            ToMaster::Images(_) => false,
            ToMaster::FindHolders { request_id: _, reference: _, digest: _, claim } => {
                *claim = None;
                true
            }
        }
    }

    /// Returns whether the leader may send a request, and believe its response.
    pub fn may_receive(&self, request: &StreamRequest) -> bool {
        use StreamRequest as Request;
        match request {
            _ if !self.is_restricted => true,
            _ if self.state.is_unconfirmed(self.id) => false,
            Request::Logs { task_id, .. }
            | Request::Exec { task_id, .. }
            | Request::File { task_id, .. } => self.may_have_run(task_id),
            Request::Usage { app, span: _ } => {
                app.iter().all(|app| self.state.is_concerned(self.id, app))
            }
            Request::Volume { id, request: _ } => self.owns(id),
            Request::PullImage { reference, .. } => self.uses_image(reference),
            Request::MeasureTask { task_id, .. } => self.may_have_run(task_id),
            Request::MeasureVolumes(ids) => ids.iter().all(|id| self.owns(id)),
            Request::Measure | Request::ListVolumes | Request::Os(_) | Request::StageOs => true,
            // The data of a host path must not follow its node's name to a restricted agent.
            Request::HostDirectory { path, request: _ } | Request::RestorePath { path, .. } => {
                self.apps().any(|app| app.mounts_host_path(path))
            }
            Request::LoadImage
            | Request::LoadNamed { .. }
            | Request::FindUploads { .. }
            | Request::UploadLayer { .. }
            | Request::ListImages
            | Request::DescribeFiles { .. }
            | Request::RemoveImages { .. }
            | Request::FetchImage { .. }
            | Request::SaveImage { .. }
            | Request::InspectImage { .. }
            | Request::Probe(_)
            | Request::LendScratch
            | Request::FreeSpace { .. }
            | Request::CheckRegistry { .. }
            | Request::QueryLogs(_) => false,
        }
    }

    /// Returns the definitions of the node's tasks, and those that it may run.
    fn apps(&self) -> impl Iterator<Item = &App> {
        let running =
            self.state.tasks_on(self.id).filter_map(|(instance, _)| self.state.app_of(instance));
        let may_run = |app: &&App| {
            self.state
                .restricted
                .get(self.id)
                .is_some_and(|restriction| restriction.may_run(&app.id))
        };
        running.chain(self.state.apps.values().map(|record| &*record.app).filter(may_run))
    }

    fn may_have_run(&self, task: &TaskId) -> bool {
        self.apps().any(|app| TaskSelector::of_app(&app.id).matches(task))
    }

    fn owns(&self, id: &VolumeId) -> bool {
        self.state.volumes.get(id).is_some_and(|volume| volume.node.as_ref() == Some(self.id))
    }

    /// Returns whether other nodes may take an image from this one by its name alone.
    pub fn may_supply(&self, reference: &str) -> bool {
        let node = self.state.nodes.get(&NodeId::new(self.id.as_str()));
        node.is_some_and(|node| node.role != NodeRole::Agent)
            || !self.state.image_digests(reference).is_empty()
            || self.state.replaced_images().contains(&qualified_name(reference))
            || self.uses_image(reference)
    }

    pub fn uses_image(&self, reference: &str) -> bool {
        let pinned =
            self.apps().flat_map(|app| image_pulls(self.state, app)).map(|pull| pull.reference);
        let own_volumes =
            self.state.volumes.values().filter(|volume| volume.node.as_ref() == Some(self.id));
        let mut all = pinned
            .chain(self.apps().flat_map(App::images))
            .chain(own_volumes.flat_map(|volume| volume.awaited_images().cloned()));
        let name = qualified_name(reference);
        let digest = name.split_once('@').map(|(_, digest)| digest.to_string());
        all.any(|own| {
            qualified_name(&own) == name
                || digest.iter().any(|digest| self.state.image_digests(&own).contains(digest))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::state::{AGENT, add_app, running};
    use bramble_core::model::{AppId, Container, ContainerKind, DockerImage, Node, Time};

    #[test]
    fn an_agent_supplies_an_unpinned_image_only_if_it_runs_it() {
        const IMAGE: &str = "docker.io/library/redis:7";
        let supplies =
            |state: &State| AgentRights::of(state, &AgentId::new(AGENT)).may_supply(IMAGE);
        let mut state = State::default();
        for (role, expected) in [(NodeRole::Full, true), (NodeRole::Agent, false)] {
            let (id, name) = (NodeId::new(AGENT), AGENT.into());
            state.nodes.insert(
                id.clone(),
                Node { id, name, role, public_key: Vec::new(), admitted_at: Time(0) },
            );
            assert_eq!(supplies(&state), expected, "{role:?}");
        }
        add_app(&mut state, "/cache", 1);
        let app = state.apps.get_mut(&AppId::new("/cache")).unwrap().app_mut();
        let docker = DockerImage {
            image: "redis:7".into(),
            privileged: false,
            force_pull: false,
            parameters: Vec::new(),
            pull_config_secret: None,
        };
        app.container = Some(Container {
            kind: ContainerKind::Docker,
            docker: Some(docker),
            port_mappings: None,
            volumes: Vec::new(),
            linux_info: None,
        });
        assert!(!supplies(&state));
        running(&mut state, "/cache", "1");
        assert!(supplies(&state));
    }
}

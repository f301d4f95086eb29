//! The members of networks: the tasks that have an address in the cluster range, and their names.

use super::{Readiness, Vip, label_of, readiness};
use crate::model::{App, AppId, Attachment, Goal, Ipv4Cidr, OwnerId, State, TaskState, Time};
use ::core::net::{IpAddr, Ipv4Addr};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The groups of each app, pod and job that is on a network.
pub type Members = BTreeMap<AppId, Arc<Vec<MemberGroup>>>;

/// The tasks of an app that have the same networks and names. An app has several groups only while
/// a deployment changes these.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberGroup {
    /// In definition order. The names include the app's short name.
    pub attachments: Vec<Attachment>,
    /// The servers from the app's `dns` parameters, which resolve all other names.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub dns_servers: Vec<IpAddr>,
    /// Set if the app scales to zero. Its names then resolve to this VIP, so that gateways see its
    /// connections.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub vip: Option<Ipv4Addr>,
    /// The same for all groups of an app.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub service: Option<ServiceAddress>,
    pub tasks: Vec<Member>,
}

/// An address that lasts as long as its app, and forwards every port to the app's best tasks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceAddress {
    /// A hash of the app's ID. Rules match it together with the client's network, so it must be unique
    /// only there.
    pub address: Ipv4Addr,
    /// Whether the app has a single instance, which resolves its own names to itself.
    pub is_single: bool,
}

impl ServiceAddress {
    fn of(app: &App) -> Option<ServiceAddress> {
        let address = Vip { name: format!("service:{}", app.id), port: 0 }.address();
        app.policy()
            .has_service_address()
            .then_some(ServiceAddress { address, is_single: app.instances <= 1 })
    }
}

/// A task on a network. It is listed from the moment it is scheduled, so that its first packet
/// passes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    pub address: Ipv4Addr,
    /// The container's generated hostname.
    pub hostname: String,
    /// `None` while the task is not running yet, or its node is unreachable.
    pub readiness: Option<Readiness>,
}

impl Member {
    /// Orders tasks by preference. A task that is not running yet precedes a draining task, because
    /// clients retry a connection more readily than a lookup. Tasks in `unreachable` subnets come last.
    pub(super) fn rank(&self, unreachable: &[Ipv4Cidr]) -> Rank {
        let state = match self.readiness {
            Some(Readiness::Ready) => 0,
            Some(Readiness::Starting) => 1,
            None => 2,
            Some(Readiness::Draining) => 3,
        };
        (unreachable.iter().any(|subnet| subnet.contains(self.address)), state)
    }
}

pub(super) type Rank = (bool, u8);

/// Returns the distinct addresses that have the lowest rank.
pub(super) fn best(mut candidates: Vec<(Rank, Ipv4Addr)>) -> Vec<Ipv4Addr> {
    candidates.sort_unstable();
    candidates.dedup();
    let best = candidates.first().map(|(rank, _)| *rank);
    let selected = candidates.into_iter().take_while(|(rank, _)| Some(*rank) == best);
    selected.map(|(_, address)| address).collect()
}

impl MemberGroup {
    /// Returns whether the tasks can reach only the members of their networks.
    pub fn is_internal(&self) -> bool {
        self.attachments.iter().all(|attachment| attachment.internal)
    }

    /// Returns the group for a definition, without tasks, or `None` if it joins no network.
    fn of(state: &State, app: &App) -> Option<MemberGroup> {
        let mut attachments = state.attachments_of(app);
        if attachments.is_empty() {
            return None;
        }
        let names = match app.id.owner() {
            OwnerId::Job(job) => vec![job.to_ascii_lowercase()],
            OwnerId::Framework(_) => Vec::new(),
            OwnerId::App(_) => {
                let short = app.id.segments().next_back().unwrap_or_default();
                let mut names = vec![short.to_ascii_lowercase(), label_of(&app.id)];
                if let Some(project) = app.policy().project() {
                    // The names of a Swarm service and of Compose's first container.
                    let generated = [format!("{project}_{short}"), format!("{project}-{short}-1")];
                    names.extend(generated.map(|name| name.to_ascii_lowercase()));
                }
                if let Some((project, service)) = state.compose_names(app) {
                    names.push(format!("{project}-{service}-1").to_ascii_lowercase());
                }
                names
            }
        };
        attachments.iter_mut().for_each(|attachment| attachment.names.extend(names.clone()));
        let dns = app.docker_parameters().dns;
        let vip = Vip { name: Vip::name_for_waking(&app.id), port: 0 };
        Some(MemberGroup {
            attachments,
            dns_servers: dns.iter().filter_map(|server| server.parse().ok()).collect(),
            vip: app.policy().idle_ms().is_some().then(|| vip.address()),
            service: None,
            tasks: Vec::new(),
        })
    }

    fn has_settings_of(&self, other: &MemberGroup) -> bool {
        (&self.attachments, &self.dns_servers, self.vip)
            == (&other.attachments, &other.dns_servers, other.vip)
    }
}

/// Returns an app's groups at `now`. An app without tasks has a group too, so that its names never
/// fall through to another DNS server.
pub(super) fn groups(state: &State, id: &AppId, now: Time) -> Vec<MemberGroup> {
    let mut all = Vec::new();
    if state.overlay.range.is_none() {
        return all;
    }
    // Parsing a definition is the expensive part, so it is done once per version.
    let mut positions: BTreeMap<Time, usize> = BTreeMap::new();
    if let Some(record) = state.apps.get(id)
        && let Some(group) = MemberGroup::of(state, &record.app)
    {
        all.push(group);
        positions.insert(record.app.version, 0);
    }
    for instance in state.instances_of(id) {
        let (Some(held), Some(task), Some(app)) =
            (instance.address, &instance.task, state.app_of(instance))
        else {
            continue;
        };
        // A job run may override its job's definition, so its version does not identify it.
        let known = positions.get(&app.version);
        let position = known.copied().filter(|_| instance.owner.is_app()).or_else(|| {
            let group = MemberGroup::of(state, app)?;
            all.iter().position(|other| other.has_settings_of(&group)).or_else(|| {
                all.push(group);
                Some(all.len() - 1)
            })
        });
        let Some(position) = position else { continue };
        positions.insert(app.version, position);
        let is_up = task.state == TaskState::Running && !state.is_unreachable(task);
        let readiness = is_up.then(|| match (instance.owner.is_app(), instance.goal) {
            (false, Goal::Running) => Readiness::Ready,
            _ => readiness(state, instance, task, now).0,
        });
        let hostname = instance.id.hostname();
        all[position].tasks.push(Member { address: held.address, hostname, readiness });
    }
    let service = state.apps.get(id).and_then(|record| ServiceAddress::of(&record.app));
    all.iter_mut().for_each(|group| group.service = service);
    all
}

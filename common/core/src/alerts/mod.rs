//! Alerts: the affected object, the problem, and the remedy.
//!
//! This module derives alerts from the state and the agents' offers. The master adds those that only
//! it can observe, and all outputs read that one list.

mod backups;
mod kinds;
mod nodes;
mod routes;
#[cfg(test)]
mod tests;
mod tokens;
mod volumes;
mod workloads;

pub use kinds::{AlertKind, AlertScope, WebhookDelay};
pub use nodes::{host_alert, vitals_alerts};
pub use volumes::VolumeFacts;
pub use workloads::{awaited_data, degradation};

use crate::date::Moment;
use crate::model::{AgentId, App, AppId, JobName, NodeId, Offer, State};
use crate::remedy::{Operation, Remedy};
use crate::services::has_route_for;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum AlertSubject {
    Cluster,
    Node {
        id: AgentId,
        name: String,
    },
    App(AppId),
    Job(JobName),
    Volume(String),
    /// A fully qualified image name.
    Image(String),
    /// A hostname of an HTTP route.
    Host(String),
}

/// A subject may have several alerts of one kind.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Alert {
    pub subject: AlertSubject,
    pub kind: AlertKind,
    pub what: String,
    pub remedy: Remedy,
}

impl AlertSubject {
    /// Returns the subject for a master or an agent.
    pub fn node(state: &State, id: &AgentId) -> Self {
        let name = match state.agents.get(id) {
            Some(agent) => Some(&agent.name),
            None => state.nodes.get(&NodeId::new(id.as_str())).map(|node| &node.name),
        };
        Self::Node { id: id.clone(), name: name.cloned().unwrap_or_else(|| id.to_string()) }
    }

    /// Returns the display name.
    pub fn name(&self) -> &str {
        match self {
            Self::Cluster => "cluster",
            Self::Node { name, .. } | Self::Volume(name) | Self::Image(name) | Self::Host(name) => {
                name
            }
            Self::App(id) => id.as_str(),
            Self::Job(name) => name.as_str(),
        }
    }

    /// Builds an alert. Its text may quote user input, which must not start a line of its own.
    pub fn alert(
        &self,
        kind: AlertKind,
        what: impl Into<String>,
        remedy: impl Into<Remedy>,
    ) -> Alert {
        let what = what.into().replace('\n', "\\n");
        Alert { subject: self.clone(), kind, what, remedy: remedy.into() }
    }

    /// Returns whether an app depends on the subject.
    pub fn concerns(&self, state: &State, app: &App) -> bool {
        match self {
            Self::Cluster => true,
            Self::Node { id, .. } => {
                let mut tasks = state.instances_of(&app.id).flat_map(|instance| &instance.task);
                tasks.any(|task| task.agent_id == *id)
            }
            Self::App(id) => *id == app.id,
            Self::Job(_) => false,
            Self::Volume(name) => {
                let reserved = || state.instances_of(&app.id).flat_map(|one| &one.reservation);
                let is_reserved = |(id, _)| reserved().any(|reservation| reservation.holds(id));
                app.named_mounts().any(|mount| mount.name == name)
                    || state.volume_named(name).is_some_and(is_reserved)
            }
            Self::Image(name) => app.images().any(|image| image == *name),
            Self::Host(host) => has_route_for(app, host),
        }
    }

    /// Returns whether the subject is part of a state that was filtered for a user.
    pub fn is_visible_in(&self, state: &State) -> bool {
        match self {
            Self::Cluster | Self::Node { .. } => true,
            Self::App(id) => state.apps.contains_key(id),
            Self::Job(name) => state.jobs.contains_key(name),
            Self::Volume(name) => state.volume_named(name).is_some(),
            Self::Image(name) => state.image_users().contains_key(name),
            Self::Host(_) => state.apps.values().any(|record| self.concerns(state, &record.app)),
        }
    }
}

impl Alert {
    /// Builds the alert for a cluster without a leader. `absence` describes which masters are
    /// reachable.
    pub fn no_quorum(absence: &str) -> Self {
        let what = format!(
            "no quorum ({absence}). Nothing can be deployed or rescheduled. Tasks keep running, \
             except those that must not run twice: job runs, apps labelled MARATHON_SINGLE_INSTANCE_APP, \
             and apps that write to a share or use a volume with automatic failover"
        );
        let remedy = Remedy::outside("bring a majority of the voting masters back")
            .and_run("on a master, check for a damaged log", Operation::Doctor)
            .and_run(
                "if they are lost for good, and no master has a leader, on a remaining master",
                Operation::Recover,
            )
            .and_run("or with a backup", Operation::RestoreState)
            .and(Remedy::outside(
                "if the masters have a leader but only this node is cut off, check its network",
            ))
            .and_run(
                "after a restore or a long time offline, it may need",
                Operation::ResetIdentity,
            );
        AlertSubject::Cluster.alert(AlertKind::NoQuorum, what, remedy)
    }

    /// Builds the alert of a follower that hears from the leader, but cannot connect to it.
    pub fn leader_unreachable(follower: AlertSubject, leader: &str) -> Self {
        follower.alert(
            AlertKind::HostNetwork,
            format!("it hears from the leader {leader}, but cannot connect to it. The cluster has a quorum"),
            Remedy::outside(format!("allow UDP from this node to the cluster port of {leader}"))
                .and_run("then, on that node", Operation::Doctor),
        )
    }
}

/// Returns the alerts that follow from the state and the offers of the connected agents.
pub fn derived_alerts(state: &State, offers: &[Offer], now: Moment) -> Vec<Alert> {
    let mut alerts = nodes::alerts(state, offers);
    alerts.extend(workloads::alerts(state, now.cluster_time));
    alerts.extend(routes::alerts(state, now.cluster_time));
    alerts.extend(routes::unserved_addresses(state, offers));
    alerts.extend(backups::alert(state, now.date));
    alerts.extend(backups::undecided_paths(state));
    alerts.extend(backups::unconfirmed(state));
    alerts.extend(backups::failed_restores(state, now.cluster_time));
    alerts.extend(backups::missing_paths(state));
    alerts.extend(backups::awaited_paths(state, offers));
    alerts.extend(tokens::alerts(state, now));
    alerts
}

//! Checks the ports of translated apps against those of the API and of existing apps.

use crate::Input;
use crate::cluster::Cluster;
use crate::definition::Definition;
use crate::draft::app::{AppDraft, PortMapping};
use crate::error::TranslateError;
use std::collections::{BTreeMap, BTreeSet};

/// The deployed apps that serve each port number and protocol.
type Owners<'a> = BTreeMap<(u16, &'static str), Vec<&'a Definition>>;

/// Returns a note for each port that is in use.
///
/// # Errors
/// An app cannot start, would take the port of a running app, or would send its data to another
/// project. A port that the app is already deployed with gets a note instead, so that the rest of its
/// file can still be updated.
pub(crate) fn check(
    drafts: &[AppDraft],
    cluster: &Cluster,
    input: Input<'_>,
) -> Result<Vec<String>, TranslateError> {
    let mut owners = Owners::new();
    let replaces_apps = !matches!(input, Input::OneOff(_));
    let ids: BTreeSet<String> = drafts.iter().filter(|_| replaces_apps).map(AppDraft::id).collect();
    let is_removed = |app: &&Definition| {
        cluster.removes_orphans
            && !ids.contains(app.id())
            && drafts.iter().any(|draft| draft.group == app.group_and_name().0)
    };
    for app in cluster.deployed().filter(|app| !is_removed(app)) {
        for port in app.ports() {
            for protocol in
                ["tcp", "udp"].into_iter().filter(|protocol| port.has_protocol(protocol))
            {
                owners.entry((port.number, protocol)).or_default().push(app);
            }
        }
    }
    let mut notes = Vec::new();
    for draft in drafts {
        let id = draft.id();
        for mapping in &draft.port_mappings {
            let Some(number) = draft.fixed_port(mapping) else { continue };
            let users = owners.get(&(number, mapping.protocol)).map_or(&[][..], Vec::as_slice);
            let others = || users.iter().filter(|user| !ids.contains(user.id()));
            let rival = others().find(|other| mapping.published && competes(draft, mapping, other));
            let other = rival.or(others().next()).map(|other| other.id());
            let is_api = cluster.api_port == Some(number)
                && (mapping.protocol == "tcp" || mapping.host.is_some());
            let (problem, is_fatal) = match other {
                _ if is_api => (api_conflict(draft, mapping, number), mapping.published),
                Some(other) if rival.is_some() => (port_in_use(number, other), true),
                Some(other) if others().all(|other| other.has_given_up_ports()) => {
                    (taken_from_stopped(number, other), false)
                }
                Some(other) => (app_conflict(number, other), false),
                None => continue,
            };
            let is_deployed = replaces_apps
                && users
                    .iter()
                    .any(|user| user.id() == id && !(user.is_stopped() && rival.is_some()));
            if is_fatal && !is_deployed {
                return Err(TranslateError::at(&id, problem));
            }
            notes.push(format!("{id}: {problem}"));
        }
    }
    Ok(notes)
}

/// Checks that the stopped service `id` can start beside the deployed `apps`.
///
/// # Errors
/// A running app has taken one of its published ports.
pub fn check_start(id: &str, apps: &[Definition]) -> Result<(), TranslateError> {
    let all = || apps.iter();
    let Some(app) = all().find(|app| app.id() == id && app.is_stopped() && app.is_on_networks())
    else {
        return Ok(());
    };
    let is_apart = |other: &&Definition| {
        app.pinned_node().zip(other.pinned_node()).is_some_and(|(own, other)| own != other)
    };
    for other in all().filter(|other| !other.is_stopped() && !is_apart(other)) {
        if let Some(port) = app.ports().find(|own| other.ports().any(|port| port.overlaps(own))) {
            return Err(TranslateError::at(id, port_in_use(port.number, other.id())));
        }
    }
    Ok(())
}

/// Returns whether a published port would take connections from `other`, or get none. Apps that are
/// pinned to different nodes can each have the host port there.
fn competes(draft: &AppDraft, mapping: &PortMapping, other: &Definition) -> bool {
    let definition = Definition::translated(&draft.json()).unwrap_or_default();
    let nodes = definition.pinned_node().zip(other.pinned_node());
    let is_apart = mapping.host.is_some() && nodes.is_some_and(|(own, other)| own != other);
    !other.is_stopped() && !is_apart
}

fn port_in_use(number: u16, other: &str) -> String {
    format!("port {number} is in use by {other}. Publish another port, or remove {other} first")
}

fn api_conflict(draft: &AppDraft, mapping: &PortMapping, number: u16) -> String {
    let fix = if mapping.published && !draft.is_host_network() {
        format!(
            "Publish another port, as in {}:{}",
            number.checked_add(1).unwrap_or(number - 1),
            mapping.container_port
        )
    } else {
        "Make the app listen on another port".into()
    };
    format!(
        "port {number} is used by bramble's API on every node. {fix}, or move the API with the \
         `http` setting of each node"
    )
}

fn taken_from_stopped(number: u16, other: &str) -> String {
    format!(
        "service port {number} is also used by {other}, which is stopped. Only one of them can run with it"
    )
}

fn app_conflict(number: u16, other: &str) -> String {
    format!(
        "service port {number} is also used by {other}, so a node that does not have it as a \
         task's host port sends its connections only to the older app. Choose another port"
    )
}

impl AppDraft {
    /// Returns the port that a mapping takes on the nodes, unless bramble chooses it.
    pub(crate) fn fixed_port(&self, mapping: &PortMapping) -> Option<u16> {
        if self.is_host_network() {
            Some(mapping.container_port)
        } else {
            mapping.service.or(mapping.host).filter(|port| *port != 0)
        }
    }
}

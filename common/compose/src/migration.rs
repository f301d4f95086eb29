//! Moves apps that were deployed without networks onto them, and reports what changes.

use crate::Translation;
use crate::app::{AppDraft, PortMapping};
use crate::cluster::{Cluster, DeployedApp, ServedPort};
use crate::error::TranslateError;
use bramble_core::model::AppId;
use bramble_core::services::label_of;
use std::collections::BTreeSet;

/// Maximum number of tunnel problems in a note.
const PROBLEMS_MAX: usize = 3;

/// Both translations of an input whose apps are deployed without networks.
pub struct Migration {
    pub(crate) moving: Translation,
    pub(crate) staying: Result<Translation, TranslateError>,
}

impl Migration {
    /// Chooses a translation, given the problems that a test of the tunnels has found.
    ///
    /// # Errors
    /// The apps cannot move, and the input does not work without networks.
    pub fn decide(self, problems: &[String]) -> Result<Translation, TranslateError> {
        if problems.is_empty() {
            return Ok(self.moving);
        }
        let reason =
            format!("the tunnels between nodes are not known to work: {}", summary(problems));
        match self.staying {
            Ok(staying) => Ok(without_networks(staying, &format!("{reason}. Then deploy again"))),
            Err(error) => Err(TranslateError::at(&error.to_string(), format!("however, {reason}"))),
        }
    }
}

pub(crate) fn without_networks(mut translation: Translation, reason: &str) -> Translation {
    translation.notes.insert(0, format!("the apps do not use networks: {reason}"));
    translation
}

pub(crate) fn summary(problems: &[String]) -> String {
    let shown = problems.iter().take(PROBLEMS_MAX).map(|problem| problem.trim_end_matches('.'));
    let shown = shown.collect::<Vec<_>>().join("; ");
    match problems.len().saturating_sub(PROBLEMS_MAX) {
        0 => shown,
        more => format!("{shown}; `bramble doctor` lists {more} more"),
    }
}

/// Describes the move, and its effects on other apps.
pub(crate) fn notes(drafts: &[AppDraft], cluster: &Cluster) -> Vec<String> {
    let networks = drafts.iter().flat_map(|draft| &draft.memberships);
    let networks: BTreeSet<&str> = networks.map(|network| network.name.as_str()).collect();
    let mut notes = vec![format!(
        "the apps move to networks ({}). They restart with their volumes, and may not reach each \
         other until the deployment has finished",
        Vec::from_iter(networks).join(", ")
    )];
    let ids: BTreeSet<String> = drafts.iter().map(AppDraft::id).collect();
    let others: Vec<_> = cluster.deployed().filter(|app| !ids.contains(app.id())).collect();
    let settings: Vec<String> = others.iter().map(|app| app.0.to_string()).collect();
    for draft in drafts {
        let id = draft.id();
        let old = cluster.deployed().find(|app| app.id() == id && app.is_on_bridge());
        let (Some(old), Some(network)) = (old, draft.memberships.first()) else { continue };
        let closed: Vec<_> = old.ports().filter(|port| !draft.keeps_open(port)).collect();
        if closed.is_empty() {
            continue;
        }
        let numbers: BTreeSet<u16> = closed.iter().map(|port| port.number).collect();
        let numbers: Vec<String> = numbers.iter().map(u16::to_string).collect();
        let mut note = format!(
            "{id}: apps outside its networks can no longer connect to service port {}. They must \
             join {} and connect to {}",
            numbers.join(", "),
            network.name,
            old.group_and_name().1
        );
        let clients = clients(old, &others, &settings);
        if !clients.is_empty() {
            note += &format!(". These apps refer to it: {}", clients.join(", "));
        }
        notes.push(note);
        for port in closed.iter().filter(|port| port.has_protocol("tcp")) {
            if let Some(other) = others.iter().find(|other| other.serves(port.number, "tcp")) {
                notes.push(format!(
                    "{} also has service port {}. Its clients may have been using {id}, so check \
                     which of the two has their data",
                    other.id(),
                    port.number
                ));
            }
        }
    }
    notes
}

/// Returns the apps whose `settings` name `server`, by its DNS name or by a host entry.
fn clients<'a>(
    server: DeployedApp<'_>,
    others: &[DeployedApp<'a>],
    settings: &[String],
) -> Vec<&'a str> {
    let name = server.group_and_name().1;
    let dns_name = format!("{}.marathon.", label_of(&AppId::new(server.id())));
    let host_entry = format!("\"{name}:host-gateway\"");
    let has_own = |app: DeployedApp<'_>| {
        others.iter().any(|other| other.group_and_name() == (app.group_and_name().0, name))
    };
    let refers = |(app, text): &(&DeployedApp<'a>, &String)| {
        text.contains(&dns_name) || (text.contains(&host_entry) && !has_own(**app))
    };
    others.iter().zip(settings).filter(refers).map(|(app, _)| app.id()).collect()
}

impl AppDraft {
    /// Returns whether containers outside the app's networks can still use one of its old ports.
    fn keeps_open(&self, old: &ServedPort<'_>) -> bool {
        let is_same = |mapping: &PortMapping| match mapping.service {
            Some(number) => number == old.number,
            // The mapping retains the number that bramble has assigned to it.
            None => mapping.container_port == old.container_port,
        };
        let mut open =
            self.port_mappings.iter().filter(|mapping| mapping.published && !mapping.cluster);
        open.any(|mapping| old.has_protocol(mapping.protocol) && is_same(mapping))
    }
}

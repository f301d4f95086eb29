//! Decides whether an input uses networks on a given cluster, and checks the result against it.

use crate::app::AppDraft;
use crate::cluster::{Cluster, DeployedApp};
use crate::error::TranslateError;
use crate::load::Project;
use crate::membership::NetworkMode;
use crate::migration::{self, Migration};
use crate::yaml::checked_input;
use crate::{
    Addressing, Translated, Translation, compose, finish, ids, obstacles, port_checks, run,
};
use bramble_core::model::LocalPaths;
use std::collections::BTreeSet;

/// Why a cluster has no networks or named volumes, and the fix.
const UNSUPPORTED: &str = "not every node supports them. Upgrade all nodes, then deploy again";

/// Text or arguments in one of Docker's formats.
#[derive(Clone, Copy)]
pub enum Input<'a> {
    /// A Compose project. If `name` is empty, the project's own name is used.
    Compose { project: &'a Project, name: &'a str },
    /// Text with one or more `docker run` commands. Other commands are skipped.
    RunLines(&'a str),
    /// The arguments of `docker run`, already split by a shell.
    RunArgs(&'a [String]),
    /// Like `RunArgs`, for a one-off run, which replaces no app and has no service ports.
    OneOff(&'a [String]),
}

/// The outcome of [`translate`].
#[expect(clippy::large_enum_variant, reason = "a command has one value")]
pub(crate) enum Outcome {
    Ready(Translation),
    /// The apps are deployed without networks. The caller must test the tunnels between nodes.
    Migration(Migration),
}

/// Translates an input for a cluster.
///
/// # Errors
/// The input is invalid, or cannot work on this cluster. The message gives the location.
pub(crate) fn translate(input: Input<'_>, cluster: &Cluster) -> Result<Outcome, TranslateError> {
    if let Input::Compose { project, .. } = input
        && project.local_paths()? == Some(LocalPaths::Bind)
        && cluster.storage.as_ref().is_none_or(|storage| storage.local.paths.is_none())
    {
        return Err(TranslateError::at(
            "x-bramble.local_paths",
            "to bind them, run `bramble compose up -d` as root on a node",
        ));
    }
    let mut on_bridge = input.translate(Addressing::ServicePorts, cluster)?;
    on_bridge.drafts.iter_mut().for_each(|draft| draft.has_bound_port &= cluster.is_current);
    if let Some(location) =
        on_bridge.drafts.iter().find_map(|draft| draft.unsupported_volume.as_ref())
    {
        let problem = format!("its settings need named volumes, but {UNSUPPORTED}");
        return Err(TranslateError::at(location, problem));
    }
    if let Some(draft) =
        on_bridge.drafts.iter().find(|draft| draft.network_of.is_some() && !cluster.is_current)
    {
        let problem = format!("it needs shared network namespaces, but {UNSUPPORTED}");
        return Err(TranslateError::at(&format!("the network mode of {}", draft.name), problem));
    }
    if !on_bridge.drafts.iter().any(|draft| input.wants_networks(draft)) {
        let translated = match input {
            Input::Compose { .. } => input.translate(Addressing::Networks(cluster), cluster)?,
            _ => on_bridge,
        };
        return input.checked(translated, cluster).map(Outcome::Ready);
    }
    let deployed: Vec<_> =
        cluster.deployed().filter(|app| input.owns(&on_bridge.drafts, *app)).collect();
    let has_moved = deployed.iter().any(|app| app.is_on_networks());
    if !has_moved && !cluster.supports_networks {
        let staying = input.checked(on_bridge, cluster)?;
        return Ok(Outcome::Ready(migration::without_networks(staying, UNSUPPORTED)));
    }
    let on_networks = input.translate(Addressing::Networks(cluster), cluster);
    if has_moved || !deployed.iter().any(|app| app.is_on_bridge()) {
        let mut translation = input.checked(on_networks?, cluster)?;
        if !cluster.tunnel_problems.is_empty() {
            let problems = migration::summary(&cluster.tunnel_problems);
            let note =
                format!("containers on different nodes may not reach each other: {problems}");
            translation.notes.insert(0, note);
        }
        return Ok(Outcome::Ready(translation));
    }
    let staying = input.checked(on_bridge, cluster);
    let moving = on_networks.and_then(|translated| {
        let notes = migration::notes(&translated.drafts, cluster);
        let mut translation = input.checked(translated, cluster)?;
        translation.notes.splice(0..0, notes);
        Ok(translation)
    });
    match (moving, staying) {
        (Ok(moving), staying) => Ok(Outcome::Migration(Migration { moving, staying })),
        (Err(error), Ok(staying)) => {
            Ok(Outcome::Ready(migration::without_networks(staying, &error.to_string())))
        }
        (Err(error), Err(_)) => Err(error),
    }
}

impl Input<'_> {
    pub(crate) fn translate(
        self,
        addressing: Addressing<'_>,
        cluster: &Cluster,
    ) -> Result<Translated, TranslateError> {
        let drafts = match self {
            Input::Compose { project, name } => compose::translate(project, name, addressing),
            Input::RunLines(text) => run::lines(checked_input(text)?, addressing),
            Input::RunArgs(words) => run::words(words, false, addressing),
            Input::OneOff(words) => run::words(words, true, addressing),
        };
        finish(drafts?, cluster, self)
    }

    pub(crate) fn is_project(self) -> bool {
        matches!(self, Input::Compose { .. })
    }

    fn wants_networks(self, draft: &AppDraft) -> bool {
        if self.is_project() {
            draft.network_mode != NetworkMode::Host
        } else {
            !draft.named_networks.is_empty() || draft.is_isolated() || draft.has_bound_port
        }
    }

    /// Returns whether a deployed app came from an earlier version of this input.
    fn owns(self, drafts: &[AppDraft], app: DeployedApp<'_>) -> bool {
        drafts.iter().any(|draft| match self {
            Input::Compose { .. } => draft.group == app.group_and_name().0,
            Input::OneOff(_) => false,
            _ => self.wants_networks(draft) && draft.id() == app.id(),
        })
    }

    fn checked(
        self,
        Translated { mut translation, mut drafts, obstacles }: Translated,
        cluster: &Cluster,
    ) -> Result<Translation, TranslateError> {
        if let Some(error) = drafts.iter_mut().find_map(|draft| draft.route_error.take()) {
            return Err(error);
        }
        if let Some((port, problem)) = drafts.iter().find_map(|draft| draft.unbound_port.as_ref()) {
            return Err(TranslateError::at(port, *problem));
        }
        let mut mappings = drafts.iter().flat_map(|draft| &draft.port_mappings);
        if matches!(self, Input::OneOff(_)) && mappings.any(|mapping| !mapping.addresses.is_empty())
        {
            return Err(TranslateError::at(
                "--publish",
                "only an app's port can be bound to an address. Add -d",
            ));
        }
        obstacles::check(&drafts, &obstacles, cluster)?;
        let mut notes = port_checks::check(&drafts, cluster, self)?;
        if !matches!(self, Input::OneOff(_)) {
            notes.extend(name_conflicts(&drafts, cluster));
            for (draft, app) in drafts.iter().zip(&mut translation.apps) {
                let deployed = cluster.deployed().find(|other| other.id() == draft.id());
                notes.extend(
                    deployed.and_then(|deployed| draft.keep_deployed_values(app, deployed.0)),
                );
            }
        }
        translation.notes.splice(0..0, notes);
        Ok(translation)
    }
}

/// Returns a note for each app of another input that has the same name on a common network.
fn name_conflicts(drafts: &[AppDraft], cluster: &Cluster) -> BTreeSet<String> {
    let mut notes = BTreeSet::new();
    for draft in drafts {
        let (id, name) = (draft.id(), ids::part(&draft.name));
        let others = cluster.deployed().filter(|app| app.group_and_name().1 == name);
        for other in others.filter(|other| other.id() != id) {
            let is_common = |network: &&str| {
                draft.memberships.iter().any(|membership| membership.name == *network)
            };
            notes.extend(other.networks().filter(is_common).map(|network| {
                format!(
                    "on the network {network}, {name} resolves to both {id} and {}. Rename one \
                     of them, or connect to an alias",
                    other.id()
                )
            }));
        }
    }
    notes
}

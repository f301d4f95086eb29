//! Translates an input, and checks the result against the cluster.

use crate::cluster::Cluster;
use crate::definition::Definition;
use crate::draft::app::AppDraft;
use crate::error::TranslateError;
use crate::load::Project;
use crate::syntax::yaml::checked_input;
use crate::{
    Translated, Translation, draft::compose, draft::run, finish, resolve::obstacles,
    resolve::port_checks, syntax::ids,
};
use bramble_core::model::LocalPaths;
use std::collections::BTreeSet;

/// Maximum number of tunnel problems in a note.
const PROBLEMS_MAX: usize = 3;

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

/// Translates an input for a cluster.
///
/// # Errors
/// The input is invalid, or cannot work on this cluster. The message gives the location.
pub(crate) fn translate(
    input: Input<'_>,
    cluster: &Cluster,
) -> Result<Translation, TranslateError> {
    if let Input::Compose { project, .. } = input
        && project.local_paths()? == Some(LocalPaths::Bind)
        && cluster.storage.local.paths.is_none()
    {
        return Err(TranslateError::at(
            "x-bramble.local_paths",
            "to bind them, run `bramble compose up -d` as root on a node",
        ));
    }
    let drafts = match input {
        Input::Compose { project, name } => compose::translate(project, name, Some(cluster)),
        Input::RunLines(text) => run::lines(checked_input(text)?, cluster),
        Input::RunArgs(words) => run::words(words, false, cluster),
        Input::OneOff(words) => run::words(words, true, cluster),
    };
    let translated = finish(drafts?, cluster, input)?;
    let has_networks = translated.drafts.iter().any(|draft| !draft.memberships.is_empty());
    let mut translation = input.checked(translated, cluster)?;
    if has_networks && !cluster.tunnel_problems.is_empty() {
        let problems = summary(&cluster.tunnel_problems);
        let note = format!("containers on different nodes may not reach each other: {problems}");
        translation.notes.insert(0, note);
    }
    Ok(translation)
}

fn summary(problems: &[String]) -> String {
    let shown = problems.iter().take(PROBLEMS_MAX).map(|problem| problem.trim_end_matches('.'));
    let shown = shown.collect::<Vec<_>>().join("; ");
    match problems.len().saturating_sub(PROBLEMS_MAX) {
        0 => shown,
        more => format!("{shown}; `bramble doctor` lists {more} more"),
    }
}

impl Input<'_> {
    pub(crate) fn is_project(self) -> bool {
        matches!(self, Input::Compose { .. })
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
            notes.extend(
                drafts
                    .iter()
                    .filter_map(|draft| draft.note_kept_instances(cluster.app(&draft.id())?)),
            );
        }
        notes.extend(unknown_links(&drafts, cluster));
        translation.notes.splice(0..0, notes);
        Ok(translation)
    }
}

/// Returns a note for each link to a name that no app on a common network has. It may still be an alias.
fn unknown_links(drafts: &[AppDraft], cluster: &Cluster) -> Vec<String> {
    let mut notes = Vec::new();
    for draft in drafts.iter().filter(|draft| !draft.memberships.is_empty()) {
        for (target, _) in &draft.links {
            let is_target = |app: &&Definition| {
                app.group_and_name().1 == ids::part(target)
                    && app
                        .network_names()
                        .any(|name| draft.memberships.iter().any(|own| own.name == name))
            };
            let is_in_input = drafts.iter().any(|other| other.names().any(|name| name == target));
            if !is_in_input && !cluster.deployed().any(|app| is_target(&app)) {
                notes.push(format!(
                    "link from {} to {target}: no app of that name is on a common network",
                    draft.name
                ));
            }
        }
    }
    notes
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
            notes.extend(other.network_names().filter(is_common).map(|network| {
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

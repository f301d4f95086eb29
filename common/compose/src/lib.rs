//! Translates `docker run` commands and Compose files into Marathon app definitions.
//!
//! The stages are folders. `load` combines the files of a Compose project, and reports the keys that have no effect.
//! `draft` turns each container into an `AppDraft` by applying `docker run` options, to which Compose keys are mapped.
//! `resolve` gives the drafts their volumes, networks and routes. `translate` checks the result, and `planner` completes it
//! as a `Definition`, the type in which it also sees the deployed apps.
//! This crate performs no I/O of its own.

mod cluster;
mod definition;
mod draft;
mod error;
mod facts;
mod load;
mod names;
mod notes;
mod planner;
mod resolve;
mod special_spaces;
mod syntax;
mod translate;

pub use cluster::{Cluster, ExistingVolume, PathUse, Storage, source_path};
pub use definition::Definition;
pub use draft::build::Build;
pub use draft::declaration::{SecretUpload, Source};
pub use draft::extension::Schedule;
pub use error::{Refusal, TranslateError};
pub use facts::Facts;
pub use load::stored::{load_sent, load_stored, position};
pub use load::{Lookup, Project, ReadFile, Sources, parse_env_file};

pub use names::AppNames;
pub use planner::{Identity, Naming, Options, Plan, Request, ScheduledService, plan};
pub use resolve::image_volumes::{IMAGE_VOLUME_MIB, missing_image_volumes};
pub use resolve::port_checks::check_start;
pub use resolve::storage::{Files, PlannedVolume, Resources, missing_source};
pub use translate::Input;

use bramble_core::model::Permission;
use draft::app::AppDraft;
use draft::{compose, run, volumes};
use notes::Notes;
use resolve::{
    docker_lifecycle, docker_socket, lifecycle, networks, obstacles, published, routes,
    shared_network, storage,
};
use syntax::{ids, yaml};

use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// Translated apps, with notes for the user.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Translation {
    /// App definitions in Marathon JSON. For a Compose file, the IDs are under `/<project>`, and
    /// `depends_on` becomes `dependencies`.
    pub apps: Vec<Value>,
    /// One sentence for each ignored or changed option: the option and service, the reason, and the
    /// alternative.
    pub notes: Vec<String>,
    /// Those of `notes` that concern data which may be lost, or a port that is more open than requested.
    pub warnings: Vec<String>,
    /// The warning about local paths that share data only while they are bound.
    pub nested_paths: Option<String>,
    /// The images whose tags are resolved at every deployment.
    pub always_pulled: Vec<String>,
    /// The images that the services build from source.
    pub builds: Vec<Build>,
    /// The volumes, files and secrets to create before the apps are deployed.
    pub resources: Resources,
    /// By app ID.
    pub schedules: BTreeMap<String, Schedule>,
    /// The apps that ask for their volumes to be replicated.
    pub protected: BTreeSet<String>,
}

/// The arguments of `docker run`, parsed but not translated.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ParsedRunArgs {
    /// Name and value of each option; `true` for a flag.
    pub options: Vec<(String, String)>,
    /// The arguments, without any `--` between the image and its command. Docker would pass that
    /// `--` on to the container.
    pub words: Vec<String>,
}

/// Parses the arguments of `docker run` without translating them, and reads the files and
/// variables that they name.
///
/// # Errors
/// Docker would also reject the arguments.
pub fn split_run(
    words: &[String],
    variable: Lookup<'_>,
    read: ReadFile<'_>,
) -> Result<ParsedRunArgs, TranslateError> {
    run::split(words, variable, read)
}

/// Converts a project name into the name of its group, without a leading slash.
pub fn project_id(name: &str) -> String {
    ids::part(name)
}

/// Returns the apps of a Compose file, from which callers can read the services and their images.
/// Only [`plan`] produces definitions that suit a cluster.
///
/// # Errors
/// The file cannot be parsed or is invalid. The message gives the location.
pub fn services(project: &Project, name: &str) -> Result<Vec<Definition>, TranslateError> {
    let (drafts, _) = compose::translate(project, name, None)?;
    drafts.iter().map(|draft| Definition::translated(&draft.json())).collect()
}

/// Returns the images that a project builds.
///
/// # Errors
/// As [`services`].
pub fn builds(project: &Project, name: &str) -> Result<Vec<Build>, TranslateError> {
    let (drafts, _) = compose::translate(project, name, None)?;
    Ok(drafts.into_iter().filter_map(|draft| draft.build).collect())
}

/// Returns the paths that the services of a project mount, or that its secrets and configs name.
/// The caller looks them up for [`Storage::local`].
///
/// # Errors
/// As [`services`].
pub fn mounted_paths(
    project: &Project,
    name: &str,
) -> Result<Vec<(String, PathUse)>, TranslateError> {
    let (drafts, _) = compose::translate(project, name, None)?;
    Ok(drafts.iter().flat_map(storage::paths).collect())
}

/// Returns the project's own named volumes: those that only the apps with these IDs mount, or else those of
/// all active services.
///
/// # Errors
/// As [`services`].
pub fn named_volumes(
    project: &Project,
    name: &str,
    app_ids: Option<&[String]>,
) -> Result<Vec<String>, TranslateError> {
    let (drafts, _) = compose::translate(project, name, None)?;
    let (mut names, mut shared) = (Vec::new(), Vec::new());
    for draft in &drafts {
        for volume in storage::own_volumes(draft) {
            let is_of_other = app_ids.is_some_and(|ids| {
                !ids.contains(&draft.id())
                    || project.inactive_volumes.contains(&volume.mount.source)
            });
            if is_of_other {
                shared.push(volume.volume_name());
            } else {
                names.push(volume.volume_name());
            }
        }
    }
    names.retain(|name| !shared.contains(name));
    Ok(names)
}

/// Returns whether a text starts with `docker run`, optionally preceded by `sudo`, a shell prompt,
/// comments or other Docker commands. Also accepts `podman` and `nerdctl`.
pub fn looks_like_run(text: &str) -> bool {
    yaml::checked_input(text).is_ok_and(run::starts_with_run)
}

/// A translation, with the facts that are checked against the cluster.
struct Translated {
    translation: Translation,
    drafts: Vec<AppDraft>,
    /// The permissions that no node has, each with the settings that need it.
    obstacles: Vec<(Permission, String)>,
}

/// Runs the steps that need all apps at once, and builds the result.
fn finish(
    (mut drafts, mut notes): (Vec<AppDraft>, Notes),
    cluster: &Cluster,
    input: Input<'_>,
) -> Result<Translated, TranslateError> {
    shared_network::resolve(&mut drafts, cluster)?;
    let resources = storage::resolve(&mut drafts, cluster)?;
    lifecycle::apply(&mut drafts, input.is_project(), cluster);
    drafts.iter_mut().for_each(|draft| docker_socket::apply(draft, cluster));
    let always_pulled = drafts.iter().filter(|draft| draft.pull);
    let always_pulled = always_pulled.map(|draft| draft.image.clone()).collect();
    drafts.iter_mut().for_each(|draft| docker_lifecycle::apply(draft, cluster, input));
    let mut used_ports = published::PortSet::new();
    drafts.iter_mut().for_each(|draft| draft.add_published_mappings(&mut used_ports, cluster));
    networks::connect(&mut drafts)?;
    volumes::note_volume_problems(&drafts, &mut notes);
    if !docker_socket::has_own_proxy(&drafts, cluster) {
        routes::add_all(&mut drafts, cluster);
    }
    let apps = drafts.iter().map(AppDraft::json).collect();
    for draft in &mut drafts {
        notes.append(std::mem::take(&mut draft.notes));
    }
    let builds = drafts.iter().filter_map(|draft| draft.build.clone()).collect();
    let obstacles = obstacles::take_from(&mut notes, cluster);
    let warnings = notes.warnings();
    let nested_paths = notes.on(crate::notes::Topic::NestedPaths);
    let schedules = drafts.iter().filter_map(|it| Some((it.id(), it.schedule.clone()?))).collect();
    let protected = drafts.iter().filter(|draft| draft.is_protected).map(AppDraft::id).collect();
    let notes = notes.sentences();
    let translation = Translation {
        apps,
        notes,
        warnings,
        nested_paths,
        always_pulled,
        builds,
        resources,
        schedules,
        protected,
    };
    Ok(Translated { translation, drafts, obstacles })
}

#[cfg(test)]
mod tests;

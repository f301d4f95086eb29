//! Loads a Compose project as Docker Compose does: reads `.env`, interpolates and merges the files,
//! resolves `extends`, `include` and `env_file`, and selects the services by profile.

mod env_file;
mod environment;
mod extends;
mod loader;
mod merge;
mod paths;
pub(crate) mod restrictions;
pub(crate) mod stored;
pub(crate) mod support;
mod variables;

use crate::error::TranslateError;

use crate::notes::{Notes, Topic};
use crate::syntax::mount::Mount;
use crate::syntax::yaml::{Node, Value};
use environment::Environment;
use loader::Loader;
use std::collections::{BTreeMap, BTreeSet};
use std::io;

pub(crate) use paths::is_url;

/// Maximum number of services in a project, each of which is compared with all the others.
const SERVICES_MAX: usize = 100;
const PROJECT_NAME: &str = "COMPOSE_PROJECT_NAME";

/// Looks up an environment variable.
pub type Lookup<'a> = &'a dyn Fn(&str) -> Option<String>;
/// Reads a file. The path is absolute, starts with `~`, or is relative to the project directory.
pub type ReadFile<'a> = &'a dyn Fn(&str) -> io::Result<Vec<u8>>;

/// The inputs of a project.
#[derive(Clone, Copy)]
pub struct Sources<'a> {
    /// The name and text of each Compose file. Later files override earlier ones.
    pub files: &'a [(&'a str, &'a str)],
    /// The files that replace `.env`.
    pub env_files: &'a [String],
    /// The profiles that replace `COMPOSE_PROFILES`.
    pub profiles: &'a [String],
    /// The services that the command names.
    pub services: &'a [String],
    /// The name that overrides the project's own.
    pub name: Option<&'a str>,
    /// The last component of the project directory.
    pub directory_name: &'a str,
    pub variable: Lookup<'a>,
    /// `None` if other files are not available. References to them then produce notes.
    pub read: Option<ReadFile<'a>>,
}

impl<'a> Sources<'a> {
    /// Returns the sources of a project that has nothing but these files.
    pub fn of(files: &'a [(&'a str, &'a str)]) -> Self {
        Sources {
            files,
            env_files: &[],
            profiles: &[],
            services: &[],
            name: None,
            directory_name: "compose",
            variable: &|_| None,
            read: None,
        }
    }
}

/// A loaded project, which no longer refers to variables or other Compose files.
#[derive(Clone, Debug)]
pub struct Project {
    /// The merged model. It has only the active services, and only supported keys.
    pub(crate) root: Node,
    name: Option<String>,
    /// The services whose profiles are not active.
    pub(crate) inactive: BTreeSet<String>,
    /// The sources of the volumes that those services mount.
    pub(crate) inactive_volumes: BTreeSet<String>,
    /// The variables that have neither a value nor a default.
    pub(crate) unset: BTreeSet<String>,
    pub(crate) notes: Notes,
    /// Whether the caller has the project's other files.
    pub(crate) has_files: bool,
}

impl Project {
    /// Loads a project.
    ///
    /// # Errors
    /// A file is missing or invalid. The message gives the location.
    pub fn load(sources: Sources<'_>) -> Result<Project, TranslateError> {
        let mut loader = Loader::new(sources.read);
        let mut environment =
            loader.environment(&Environment::of(sources.variable), sources.env_files, ".")?;
        let documents = loader::parse_all(sources.files)?;
        let name = match environment.get(PROJECT_NAME).filter(|name| !name.is_empty()) {
            None => declared_name(&documents, &environment)?,
            name => name,
        };
        let effective = sources.name.or(name.as_deref()).unwrap_or(sources.directory_name);
        environment.set(PROJECT_NAME, bramble_core::model::docker_project_name(effective));
        let mut root = loader.model(documents, &environment, ".")?;

        let profiles = match sources.profiles {
            [] => environment.get("COMPOSE_PROFILES").unwrap_or_default(),
            profiles => profiles.join(","),
        };
        // Naming a service activates its profiles.
        let named = sources
            .services
            .iter()
            .filter_map(|name| root.get("services")?.get(name)?.get("profiles"));
        let profiles =
            named.flat_map(Node::texts).fold(profiles, |all, profile| format!("{all},{profile}"));
        let removed = remove_inactive(&mut root, &profiles)?;
        let inactive_volumes = removed.values().flat_map(volume_sources).collect();
        let inactive = removed.into_keys().collect();
        for (name, service) in root.children_mut("services") {
            loader.read_env_files(name, service, &environment)?;
        }
        let Loader { mut notes, unset, .. } = loader;
        unset.iter().for_each(|name| notes.list(Topic::Unset, name));
        support::remove_unsupported(&mut root, &mut notes)?;
        for kind in ["secrets", "configs"] {
            for (_, definition) in root.children_mut(kind) {
                let variable = definition.get("environment").and_then(Node::text);
                if let Some(value) = variable.and_then(|variable| environment.get(variable)) {
                    definition.set(
                        "content",
                        Node::new(definition.line, crate::syntax::yaml::Value::Text(value)),
                    );
                }
            }
        }
        Ok(Project {
            root,
            name,
            inactive,
            inactive_volumes,
            unset,
            notes,
            has_files: sources.read.is_some(),
        })
    }

    /// Returns the name from `COMPOSE_PROJECT_NAME` or from the files.
    pub fn name(&self) -> Option<&str> {
        self.name.as_deref()
    }

    /// Returns the names of the active services, as the files spell them.
    pub fn service_names(&self) -> impl Iterator<Item = &str> {
        self.root
            .get("services")
            .and_then(Node::mapping)
            .unwrap_or_default()
            .iter()
            .map(|(name, _)| name.as_str())
    }

    /// Returns the locations of the keys that Compose does not have.
    pub fn unknown_keys(&self) -> &[String] {
        &self.notes.unknown_keys
    }

    /// Returns the notes about unset variables and ignored keys.
    ///
    /// # Errors
    /// A key is unknown or has an invalid value.
    pub fn validate(&self) -> Result<Vec<String>, TranslateError> {
        let unknown = self
            .notes
            .unknown_keys
            .iter()
            .map(|key| TranslateError::at(key, "unknown Compose key: correct or remove it"));
        let mistakes =
            self.notes.mistakes.iter().map(|(key, problem)| TranslateError::at(key, problem));
        unknown.chain(mistakes).next().map_or_else(|| Ok(self.notes.clone().sentences()), Err)
    }

    /// Returns the merged model, with variables replaced. All scalars are strings.
    pub fn model(&self) -> serde_json::Value {
        self.root.json("", &|_| true)
    }

    /// Returns the number of words in a service's entrypoint after its program.
    pub fn entrypoint_arguments(&self, service: &str) -> usize {
        let entrypoint =
            self.root.get("services").and_then(|services| services.get(service)?.get("entrypoint"));
        let words = |node: &Node| match node.text() {
            Some(line) => crate::syntax::words::split(line).map_or(0, |(words, _)| words.len()),
            None => node.items().len(),
        };
        entrypoint.map_or(0, words).saturating_sub(1)
    }

    /// Returns whether an app's name is that of a service whose profile is not active.
    pub fn is_inactive(&self, app_name: &str) -> bool {
        self.inactive.iter().any(|service| crate::syntax::ids::part(service) == app_name)
    }
}

/// Parses a file in the format of `.env`.
///
/// # Errors
/// The file is invalid. The message gives the line.
pub fn parse_env_file(
    bytes: &[u8],
    variable: Lookup<'_>,
) -> Result<BTreeMap<String, String>, TranslateError> {
    let mut file = env_file::EnvFile::default();
    file.read(bytes, variable)?;
    Ok(file.values)
}

/// Reads a file in the format of `docker run --env-file`.
pub(crate) fn read_pairs(
    path: &str,
    variable: Lookup<'_>,
    read: ReadFile<'_>,
) -> Result<BTreeMap<String, String>, TranslateError> {
    let bytes = Loader::new(Some(read)).bytes(path, true)?;
    let mut file = env_file::EnvFile::default();
    file.read_raw(&bytes, variable).map_err(|error| error.within(Some(path)))?;
    Ok(file.values)
}

/// Returns the last `name` in the files.
fn declared_name(
    documents: &[loader::Document],
    environment: &Environment<'_>,
) -> Result<Option<String>, TranslateError> {
    let mut names = documents.iter().filter_map(|document| document.root.get("name"));
    let Some(mut name) = names.next_back().cloned() else { return Ok(None) };
    variables::Variables::new(&|name| environment.get(name)).interpolate(&mut name)?;
    Ok(name.text().filter(|name| !name.is_empty()).map(str::to_string))
}

fn volume_sources(service: &Node) -> impl Iterator<Item = String> {
    let mounts = service.get("volumes").into_iter().flat_map(Node::items);
    mounts.filter_map(|mount| match mount.text() {
        Some(text) => Some(Mount::short(text).source),
        None => Some(mount.get("source")?.text()?.to_string()),
    })
}

/// Removes the services that Compose would not start, and returns them by name.
fn remove_inactive(
    root: &mut Node,
    profiles: &str,
) -> Result<BTreeMap<String, Node>, TranslateError> {
    let count = root.get("services").and_then(Node::mapping).map_or(0, <[_]>::len);
    let (1..=SERVICES_MAX, Some(Value::Mapping(services))) =
        (count, root.get_mut("services").map(|services| &mut services.value))
    else {
        let problem = format!("expected 1 to {SERVICES_MAX} services");
        return Err(TranslateError::at("services", problem));
    };
    let has_mapping = |service: &Node| service.get("profiles").and_then(Node::mapping).is_some();
    if let Some((name, _)) = services.iter().find(|(_, service)| has_mapping(service)) {
        return Err(TranslateError::at(&format!("services.{name}.profiles"), "expected a list"));
    }
    let enabled: Vec<&str> = profiles.split(',').map(str::trim).collect();
    let is_enabled = |profile: &&str| enabled.contains(profile) || enabled.contains(&"*");
    let mut inactive = BTreeMap::new();
    services.retain(|(name, service)| {
        let profiles = service.get("profiles").map(Node::texts).unwrap_or_default();
        if profiles.is_empty() || profiles.iter().any(is_enabled) {
            return true;
        }
        inactive.insert(name.clone(), service.clone());
        false
    });
    if services.is_empty() {
        Err(TranslateError::at(
            "services",
            "every service has an inactive profile: select one with --profile",
        ))
    } else {
        Ok(inactive)
    }
}

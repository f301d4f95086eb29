//! Loads a project from its stored source, and finds the lines that errors concern.

use crate::cluster::{Cluster, source_path};
use crate::error::TranslateError;
use crate::load::{Project, Sources};
use crate::syntax::yaml::{self, Node};
use bramble_protocol::native::ProjectSource;
use std::io;

/// Loads a project without any of this host's files or variables.
///
/// # Errors
/// A file is missing or invalid.
pub fn load_stored(
    source: &ProjectSource,
    name: &str,
    services: &[String],
) -> Result<Project, TranslateError> {
    load_sent(source, Some(name), name, services)
}

/// Like [`load_stored`], for the source of a directory. `name` overrides the project's own.
///
/// # Errors
/// A file is missing or invalid.
pub fn load_sent(
    source: &ProjectSource,
    name: Option<&str>,
    directory_name: &str,
    services: &[String],
) -> Result<Project, TranslateError> {
    let text = |path: &str| {
        source
            .files
            .get(source_path(path))
            .ok_or_else(|| io::Error::new(io::ErrorKind::NotFound, "add it to the project's files"))
    };
    let mut files = Vec::new();
    for path in &source.compose_files {
        files.push((
            path.as_str(),
            text(path).map_err(|error| TranslateError::at(path, error.to_string()))?.as_str(),
        ));
    }
    Project::load(Sources {
        files: &files,
        env_files: &source.env_files,
        profiles: &source.profiles,
        services,
        name,
        directory_name,
        variable: &|name| source.variables.get(name).cloned(),
        read: Some(&|path| text(path).map(|text| text.clone().into_bytes())),
    })
}

impl Cluster {
    /// Makes plans take a project's files from its stored source.
    pub fn use_stored(&mut self, source: &ProjectSource) {
        self.storage.local = source.local.clone();
        self.storage.local.paths.get_or_insert_default();
        self.storage.stored = Some(source.files.clone());
    }
}

/// Returns the file and the line that an error concerns.
pub fn position<'a>(error: &TranslateError, source: &'a ProjectSource) -> Option<(&'a str, usize)> {
    let of_key = |place: &str| {
        let found = source.compose_files.iter().filter_map(|file| {
            Some((file, find(&yaml::read(source.files.get(file)?).ok()?, place)?))
        });
        found.max_by_key(|(_, (depth, _))| *depth).map(|(file, (_, line))| (file.as_str(), line))
    };
    match error {
        TranslateError::Line { line, .. } => Some((source.compose_files.first()?, *line)),
        TranslateError::At { place, .. } => of_key(place),
        TranslateError::Within { place, error } => {
            match (source.files.get_key_value(source_path(place)), &**error) {
                (Some((file, _)), TranslateError::Line { line, .. }) => Some((file, *line)),
                _ => position(error, source).or_else(|| of_key(place)),
            }
        }
        _ => None,
    }
}

/// Returns the depth and the line of the deepest value on a path such as `services.web.ports`.
fn find(node: &Node, path: &str) -> Option<(usize, usize)> {
    node.mapping()?.iter().find_map(|(key, child)| {
        let rest = path
            .strip_prefix(key.as_str())
            .filter(|rest| rest.is_empty() || rest.starts_with(['.', ' ', '[']))?;
        let (depth, line) = find(child, rest.trim_start_matches('.')).unwrap_or((0, child.line));
        Some((depth + 1, line))
    })
}

//! Translates the services of a loaded Compose project.

use crate::draft::app::AppDraft;
use crate::draft::declared_networks::{ProjectNetworks, name_prefix};
use crate::draft::file::ComposeFile;
use crate::error::TranslateError;
use crate::load::Project;
use crate::notes::Notes;
use crate::syntax::yaml::Node;
use crate::{Cluster, draft::service, syntax::ids};
use std::collections::BTreeSet;

pub(crate) fn translate(
    project: &Project,
    name: &str,
    cluster: Option<&Cluster>,
) -> Result<(Vec<AppDraft>, Notes), TranslateError> {
    project.local_paths()?;
    let root = &project.root;
    let project_name = if name.is_empty() { project.name().unwrap_or("compose") } else { name };
    let (group, prefix) = (format!("/{}", ids::part(project_name)), name_prefix(project_name));
    let file = ComposeFile { group, prefix, project };
    let mut drafts: Vec<AppDraft> = Vec::new();
    for (name, service) in root.get("services").and_then(Node::mapping).unwrap_or_default() {
        let draft = service::draft(name, service, &file);
        let mut draft = draft.map_err(|error| with_unset_variables(error, &project.unset))?;
        if let Some(cluster) = cluster {
            ProjectNetworks::new(project_name, root, cluster).attach(&mut draft, service)?;
        }
        if let Some(other) = drafts.iter().find(|other| other.id() == draft.id()) {
            let problem = format!("{} would have the same id: rename one of them", other.name);
            return Err(TranslateError::at(&format!("services.{name}"), problem));
        }
        draft.is_protected |= project.is_protected()?;
        drafts.push(draft);
    }
    Ok((drafts, project.notes.clone()))
}

/// Adds unset variables to an error about an image name or a port, because they are the usual
/// cause.
fn with_unset_variables(error: TranslateError, unset: &BTreeSet<String>) -> TranslateError {
    match error {
        TranslateError::At { place: location, problem }
            if (location.ends_with(".image") || location.contains(".ports"))
                && !unset.is_empty() =>
        {
            let names: Vec<&str> = unset.iter().map(String::as_str).collect();
            let problem = format!("{problem}. These variables are not set: {}", names.join(", "));
            TranslateError::At { place: location, problem }
        }
        error => error,
    }
}

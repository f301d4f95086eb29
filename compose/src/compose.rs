//! Translates Compose files: selects the services and reads the top-level keys.

use crate::app::AppDraft;
use crate::declared_networks::ProjectNetworks;
use crate::error::TranslateError;
use crate::extends::extended;
use crate::file::ComposeFile;
use crate::ids;
use crate::legacy;
use crate::notes::{Notes, Topic};
use crate::service;
use crate::variables::Variables;
use crate::yaml::{self, Node, Value};
use crate::{Addressing, Translated, finish};
use std::collections::BTreeSet;

/// Maximum number of services in a file, each of which is compared with all the others.
const SERVICES_MAX: usize = 100;
/// Maximum total size of all services after `extends` is resolved, in bytes.
const BYTES_MAX: usize = 8 << 20;
/// Known top-level keys.
const KNOWN_KEYS: [&str; 8] =
    ["version", "name", "services", "networks", "volumes", "secrets", "configs", "models"];

pub(crate) fn translate(
    text: &str,
    project: &str,
    variable: &dyn Fn(&str) -> Option<String>,
    addressing: Addressing<'_>,
) -> Result<Translated, TranslateError> {
    let mut root = yaml::read(text)?;
    let mut notes = Notes::default();
    let mut variables = Variables::new(variable);
    variables.interpolate(&mut root)?;
    for name in &variables.unset {
        notes.list(Topic::Unset, name);
    }
    let root = normalize_root(root)?;
    note_top_level_keys(&root, &mut notes);
    let services = root.get("services").and_then(Node::mapping).unwrap_or_default();
    if services.is_empty() || services.len() > SERVICES_MAX {
        let problem = format!("expected 1 to {SERVICES_MAX} services");
        return Err(TranslateError::at("services", problem));
    }
    let name = root.get("name").and_then(Node::text).unwrap_or("compose");
    let project = if project.is_empty() { name } else { project };
    let group = ids::part(project);
    let active = active(services, variable, &mut notes)?;
    let file = ComposeFile { group: format!("/{group}"), root: &root, variable, services: active };
    let mut drafts: Vec<AppDraft> = Vec::new();
    let mut bytes = 0;
    for (name, service) in services.iter().filter(|(name, _)| file.services.contains(name)) {
        let merged = extended(services, name, service, &mut notes)?;
        bytes += merged.bytes();
        if bytes > BYTES_MAX {
            return Err(TranslateError::at("services", "too large after resolving `extends`"));
        }
        let draft = service::draft(name, &merged, &file);
        let mut draft = draft.map_err(|error| with_unset_variables(error, &variables.unset))?;
        if let Addressing::Networks(cluster) = addressing {
            ProjectNetworks::new(project, &root, cluster).attach(&mut draft, &merged)?;
        }
        if let Some(other) = drafts.iter().find(|other| other.id() == draft.id()) {
            let problem = format!("{} would have the same id: rename one of them", other.name);
            return Err(TranslateError::at(&format!("services.{name}"), problem));
        }
        drafts.push(draft);
    }
    if matches!(addressing, Addressing::ServicePorts) {
        legacy::note_declared_networks(&root, &mut notes);
    }
    finish(drafts, notes)
}

/// Adds unset variables to an image name error, because they are the usual cause.
fn with_unset_variables(error: TranslateError, unset: &BTreeSet<String>) -> TranslateError {
    match error {
        TranslateError::At { place: location, problem }
            if location.ends_with(".image") && !unset.is_empty() =>
        {
            let names: Vec<&str> = unset.iter().map(String::as_str).collect();
            let problem = format!("{problem}. These variables are not set: {}", names.join(", "));
            TranslateError::At { place: location, problem }
        }
        error => error,
    }
}

/// Normalizes the root. Version 1 Compose files have their services at the top level.
fn normalize_root(root: Node) -> Result<Node, TranslateError> {
    let Some(entries) = root.mapping() else {
        let problem = format!("expected a top-level `services:` key, found {}", root.kind());
        return Err(TranslateError::at("the file", problem));
    };
    if root.get("services").is_some_and(|services| services.mapping().is_none()) {
        return Err(TranslateError::at(
            "services",
            "expected a mapping of service names to definitions",
        ));
    }
    if root.get("services").is_some() {
        return Ok(root);
    }
    if root.get("apiVersion").is_some() {
        return Err(TranslateError::at(
            "the file",
            "this is a Kubernetes manifest, not a Compose file",
        ));
    }
    let is_service =
        |node: &Node| ["image", "build", "extends"].iter().any(|key| node.get(key).is_some());
    if !entries.iter().any(|(_, node)| is_service(node)) {
        return Err(TranslateError::at("the file", "missing top-level key `services`"));
    }
    let line = root.line;
    let services = ("services".to_string(), root);
    Ok(Node { line, value: Value::Mapping(vec![services]) })
}

fn note_top_level_keys(root: &Node, notes: &mut Notes) {
    for (key, node) in root.mapping().unwrap_or_default() {
        if key == "include" {
            notes.list(Topic::ExternalFiles, "include");
        } else if key == "models" {
            notes.add("models: ignored: bramble does not run language models");
        } else if !KNOWN_KEYS.contains(&key.as_str()) && !key.starts_with("x-") {
            notes.add(format!("line {}: unknown Compose key {key}: ignored", node.line));
        }
    }
}

/// Returns the services that Compose would start, given the active profiles.
fn active(
    services: &[(String, Node)],
    variable: &dyn Fn(&str) -> Option<String>,
    notes: &mut Notes,
) -> Result<BTreeSet<String>, TranslateError> {
    let enabled = variable("COMPOSE_PROFILES").unwrap_or_default();
    let enabled: Vec<&str> = enabled.split(',').map(str::trim).collect();
    let mut active = BTreeSet::new();
    for (name, service) in services.iter().filter(|(name, _)| !name.starts_with("x-")) {
        let profiles = service.get("profiles").map(Node::texts).unwrap_or_default();
        let is_enabled = |profile: &&str| enabled.contains(profile) || enabled.contains(&"*");
        if profiles.is_empty() || profiles.iter().any(is_enabled) {
            active.insert(name.clone());
        } else {
            notes.add(format!(
                "services.{name}: ignored because it belongs to the profile {}. Remove its \
                 profiles to deploy it",
                profiles.join(", ")
            ));
        }
    }
    match active.is_empty() {
        true => Err(TranslateError::at(
            "services",
            "every service has an inactive profile: remove the profiles of at least one",
        )),
        false => Ok(active),
    }
}

//! Finds the deployed services that a Compose command applies to.

use super::project_args::SourceArgs;
use super::project_source::{Loaded, read_files, stored_name};
use crate::api::Client;
use anyhow::{Context, Result, ensure};
use bramble_protocol::native::{FoundProject, ProjectSelector};
use bramble_protocol::operations as op;

/// Selects `services`, or all active services. With a project name, no file is needed.
pub(super) fn selector(
    client: &Client,
    source: &SourceArgs,
    services: &[String],
) -> Result<ProjectSelector> {
    let by_name =
        |name| ProjectSelector { name: Some(name), services: services.into(), ..<_>::default() };
    if let Some(name) = stored_name(None, source) {
        return Ok(by_name(name));
    }
    let loaded =
        read_files(None, source).and_then(|files| Loaded::of_files(&files, source, services));
    match (
        loaded.and_then(|loaded| loaded.selector(client, source, services)),
        &source.project_name,
    ) {
        // The file in the current directory may be another project's.
        (Err(_), Some(name)) if !source.files.names_files() => Ok(by_name(name.clone())),
        (selector, _) => selector,
    }
}

pub(super) async fn find(
    client: &Client,
    source: &SourceArgs,
    services: &[String],
) -> Result<FoundProject> {
    client.send(op::FindProject::new(), &selector(client, source, services)?).await?.parse()
}

/// Returns the IDs of the selected services that are deployed.
pub(super) async fn app_ids(
    client: &Client,
    source: &SourceArgs,
    services: &[String],
) -> Result<Vec<String>> {
    let found = find(client, source, services).await?.services.into_iter();
    Ok(found.filter(|service| service.is_selected).map(|service| service.id.to_string()).collect())
}

/// Returns the ID of a running task of a service.
pub(super) async fn task_of(
    client: &Client,
    source: &SourceArgs,
    service: &str,
    index: usize,
) -> Result<String> {
    let found = find(client, source, &[service.into()]).await?.services.into_iter();
    let tasks = Vec::from_iter(found.filter(|it| it.is_selected).flat_map(|it| it.running));
    ensure!(!tasks.is_empty(), "service {service:?} is not running");
    let task = index.checked_sub(1).and_then(|index| tasks.get(index));
    task.cloned().with_context(|| {
        format!("--index: service {service:?} has {} running task(s)", tasks.len())
    })
}

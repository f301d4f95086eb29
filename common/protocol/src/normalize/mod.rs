//! Translates a request into an app: applies defaults, converts legacy keys and merges with the
//! current definition.
//!
//! Like `core`, this module performs no I/O: the same request, base and time always produce the
//! same app. `core::validate` validates the result. This module only rejects conflicts between
//! legacy and current keys, which are not visible in the result. Service ports stay 0 and versions
//! are provisional; the state machine assigns both when it applies the change.

mod artifact;
mod container;
mod defaults;
pub mod group;
pub mod job;
pub mod job_fields;
mod job_networks;
mod job_reader;
mod network;
mod pod;
#[cfg(test)]
mod tests;

pub use pod::{normalize_pod, pod_violations};

use crate::rest::error::FieldError;
use crate::rest::update::{AppUpdate, Field};
use bramble_core::model::*;
use bramble_core::validate;

/// Resolves an app id from a request relative to the absolute path `base` (`/` for the root).
///
/// # Errors
/// Every rule in section 3.1 of Marathon's contract that the id violates, reported at `/id`.
pub fn resolve_id(text: &str, base: &str) -> Result<AppId, FieldError> {
    validate::resolve(text, base).map_err(|errors| FieldError { path: "/id".into(), errors })
}

/// Returns the app that results from `update`. With `base`, the update is applied on top of it, and
/// objects and lists are replaced rather than merged. Omit `base` to create an app or to replace a
/// definition completely.
///
/// `id` is the resolved id; the id in `update` is ignored.
///
/// # Errors
/// All invalid combinations of keys, by path.
pub fn normalize(
    update: &AppUpdate,
    id: AppId,
    base: Option<&App>,
    now: Time,
) -> Result<App, Vec<FieldError>> {
    let mut errors = Vec::new();
    if base.is_some() && update.version.is_specified() && !update.has_only_version_and_id() {
        let message = "The 'version' field may only be combined with the 'id' field.";
        errors.push(FieldError::new("/version", message));
    }
    let fetch = artifact::fetch(update, &mut errors);
    let dependencies = dependencies(update, &mut errors);
    let networking = network::resolve(update, base, &mut errors);
    if !errors.is_empty() {
        return Err(grouped(errors));
    }
    let mut app = base.cloned().unwrap_or_else(|| defaults::app(id.clone(), now));
    app.id = id;
    if let Some(fetch) = fetch {
        app.fetch = fetch;
    }
    if let Some(dependencies) = dependencies {
        app.dependencies = dependencies;
    }
    app.networks = networking.networks;
    app.container = networking.container;
    app.port_definitions = networking.port_definitions;
    merge_command(update, &mut app);
    merge_resources(update, &mut app);
    merge_strategies(update, &mut app);
    app.require_ports = update.require_ports.or(app.require_ports) && app.is_host_network();
    merge_checks(update, &mut app);
    defaults::for_kind(update, base, &mut app);
    app.version = base.map_or(now, |base| now.max(base.version.plus_ms(1)));
    Ok(app)
}

fn merge_command(update: &AppUpdate, app: &mut App) {
    // Treat empty `args` as missing, and likewise an empty `cmd` with an image, which occurs in
    // definitions from 2015.
    let has_image = app.container.as_ref().is_some_and(|c| c.docker.is_some());
    app.cmd = update.cmd.or_option(app.cmd.take()).filter(|cmd| !(has_image && cmd.is_empty()));
    app.args = update.args.or_option(app.args.take()).filter(|args| !args.is_empty());
    // `cmd` and `args` are mutually exclusive, so setting either clears the other.
    match (&update.cmd, &update.args) {
        (Field::Given(_), Field::Absent) => app.args = None,
        (Field::Absent, Field::Given(args)) if !args.is_empty() => app.cmd = None,
        _ => {}
    }
    app.user = update.user.or_option(app.user.take()).filter(|user| !user.is_empty());
    assign(&update.env, &mut app.env);
    assign(&update.executor, &mut app.executor);
    assign(&update.store_urls, &mut app.store_urls);
    assign(&update.secrets, &mut app.secrets);
    app.tty = update.tty.or_option(app.tty);
    assign(&update.labels, &mut app.labels);
    app.role = update.role.or_option(app.role.take());
    app.accepted_resource_roles =
        update.accepted_resource_roles.or_option(app.accepted_resource_roles.take());
}

fn merge_resources(update: &AppUpdate, app: &mut App) {
    assign(&update.instances, &mut app.instances);
    assign(&update.cpus_milli, &mut app.resources.cpus_milli);
    assign(&update.mem_bytes, &mut app.resources.mem_bytes);
    assign(&update.disk_bytes, &mut app.resources.disk_bytes);
    assign(&update.gpus, &mut app.resources.gpus);
    app.executor_resources = update.executor_resources.or_option(app.executor_resources);
    app.resource_limits = update.resource_limits.or_option(app.resource_limits);
}

fn merge_strategies(update: &AppUpdate, app: &mut App) {
    assign(&update.constraints, &mut app.constraints);
    assign(&update.backoff_initial_ms, &mut app.backoff.initial_ms);
    assign(&update.backoff_factor_ppm, &mut app.backoff.factor_ppm);
    assign(&update.backoff_max_ms, &mut app.backoff.max_ms);
    assign(&update.kill_selection, &mut app.kill_selection);
    app.kill_grace_ms = update.kill_grace_ms.or_option(app.kill_grace_ms);
    app.residency = update.residency.or_option(app.residency.take());
}

fn merge_checks(update: &AppUpdate, app: &mut App) {
    assign(&update.health_checks, &mut app.health_checks);
    app.check = update.check.or_option(app.check.take());
    assign(&update.readiness_checks, &mut app.readiness_checks);
    let has_ports = !app.port_definitions.is_empty() || !app.port_mappings().is_empty();
    for check in &mut app.health_checks {
        let has_no_port = check.port.is_none() && check.port_index.is_none();
        if has_ports && has_no_port && check.kind != HealthCheckKind::Command {
            check.port_index = Some(0);
        }
    }
}

fn dependencies(update: &AppUpdate, errors: &mut Vec<FieldError>) -> Option<Vec<AppId>> {
    let texts = update.dependencies.given()?;
    let mut ids: Vec<AppId> = Vec::new();
    for (i, text) in texts.iter().enumerate() {
        match validate::resolve(text, "/") {
            // Dependencies are a set, so duplicates are ignored.
            Ok(id) if ids.contains(&id) => {}
            Ok(id) => ids.push(id),
            Err(messages) => {
                errors.push(FieldError { path: format!("/dependencies({i})"), errors: messages });
            }
        }
    }
    Some(ids)
}

/// Merges the errors into one entry per path, as Marathon does.
fn grouped(errors: Vec<FieldError>) -> Vec<FieldError> {
    let mut out: Vec<FieldError> = Vec::new();
    for error in errors {
        match out.iter_mut().find(|e| e.path == error.path) {
            Some(existing) => existing.errors.extend(error.errors),
            None => out.push(error),
        }
    }
    out
}

/// Overwrites `target` if the field is set. An absent or null field leaves it unchanged.
fn assign<T: Clone>(field: &Field<T>, target: &mut T) {
    if let Some(value) = field.given() {
        target.clone_from(value);
    }
}

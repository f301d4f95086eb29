//! Rules for the command, its user, environment, files and resources.

use super::Violations;
use crate::model::{App, EnvValue, Fetch, Limit, secret_name};
use std::collections::BTreeMap;

/// Maximum length of a URI in characters, as in Marathon.
const URI_CHARS_MAX: usize = 1024;

/// The shortest command that Marathon accepts.
const CMD_CHARS_MIN: usize = 2;

pub(super) fn check(app: &App, violations: &mut Violations) {
    cmd_or_image(app, violations);
    no_nul(app, violations);
    environment(&app.env, &app.secrets, "/env", violations);
    secrets(app, violations);
    fetch(&app.fetch, "/fetch", violations);
    amounts(app, violations);
    violations.require(
        is_executor(&app.executor),
        "/executor",
        "must fully match regular expression '^(//cmd)|(/?[^/]+(/[^/]+)*)|$'",
    );
    user(app.user.as_ref(), "/user", violations);
    roles(app, violations);
}

pub(super) fn roles(app: &App, violations: &mut Violations) {
    violations.require(
        app.accepted_resource_roles.as_ref().is_none_or(|r| !r.is_empty()),
        "/acceptedResourceRoles",
        "must not be empty",
    );
}

pub(super) fn user(user: Option<&String>, path: &str, violations: &mut Violations) {
    let Some(user) = user else { return };
    violations.require(!user.is_empty(), path, "must not be an empty string");
    reject_nul(user, path, violations);
}

fn cmd_or_image(app: &App, violations: &mut Violations) {
    let has_cmd = app.cmd.is_some();
    let has_args = app.args.as_ref().is_some_and(|a| !a.is_empty());
    let has_image = app.container.as_ref().is_some_and(|c| c.docker.is_some());
    violations.require(
        !(has_cmd && has_args) && (has_cmd || has_args || has_image),
        "/",
        "AppDefinition must either contain one of 'cmd' or 'args', and/or a 'container'.",
    );
    let is_long_enough = |cmd: &String| cmd.chars().nth(CMD_CHARS_MIN - 1).is_some();
    violations.require(
        app.cmd.as_ref().is_none_or(is_long_enough),
        "/cmd",
        "must not be an empty string",
    );
}

/// Rejects NUL characters. The kernel takes NUL-terminated strings, so such a command could never
/// start.
pub(super) fn reject_nul(text: &str, path: impl Into<String>, violations: &mut Violations) {
    violations.require(!text.contains('\0'), path, "must not contain a NUL character");
}

fn no_nul(app: &App, violations: &mut Violations) {
    reject_nul(app.cmd.as_deref().unwrap_or_default(), "/cmd", violations);
    for (i, arg) in app.args.iter().flatten().enumerate() {
        reject_nul(arg, format!("/args({i})"), violations);
    }
}

/// Validates the environment variables of an app, a pod or a container, found at `path` in the
/// definition.
pub(super) fn environment(
    env: &BTreeMap<String, EnvValue>,
    secrets: &BTreeMap<String, String>,
    path: &str,
    violations: &mut Violations,
) {
    for (name, value) in env {
        violations.require(!name.is_empty(), path, "must not contain an empty name");
        let (EnvValue::Plain(text) | EnvValue::Secret(text)) = value;
        let nul = name.contains('\0') || text.contains('\0');
        let path = format!("{path}/{name}");
        violations.require(!nul, &path, "must not contain a NUL character");
        violations.require(!name.contains('='), &path, "must not contain '=' in its name");
        if let EnvValue::Secret(secret) = value {
            violations.require(
                secrets.contains_key(secret),
                format!("{path}/secret"),
                format!("references an undefined secret '{secret}'"),
            );
        }
    }
}

pub(super) fn secrets(app: &App, violations: &mut Violations) {
    for (name, source) in &app.secrets {
        let at = format!("/secrets/{name}/source");
        if source.is_empty() {
            violations.add(at, "must not be empty");
        } else {
            let message = "must be a secret name: letters, digits and '._-', in segments separated by \
                 '/'";
            violations.require(secret_name(source).is_some(), at, message);
        }
    }
}

pub(super) fn fetch(files: &[Fetch], path: &str, violations: &mut Violations) {
    for (i, fetch) in files.iter().enumerate() {
        let uri = format!("{path}({i})/uri");
        let is_clean = !fetch.uri.chars().any(|c| c.is_whitespace() || c.is_control());
        violations.require(!fetch.uri.is_empty() && is_clean, &uri, "URI has invalid syntax.");
        violations.require(
            fetch.uri.chars().count() <= URI_CHARS_MAX,
            &uri,
            format!("must be at most {URI_CHARS_MAX} characters long"),
        );
        if let Some(dest) = &fetch.dest_path {
            let stays_inside = !dest.is_empty()
                && !dest.starts_with('/')
                && dest.split('/').all(|part| part != "..");
            violations.require(
                stays_inside,
                format!("{path}({i})/destPath"),
                "must be a relative path inside the sandbox",
            );
        }
    }
}

fn amounts(app: &App, violations: &mut Violations) {
    let limits = app.resource_limits.unwrap_or_default();
    let covers_request = |limit: Option<Limit>, request: u64| match limit {
        Some(Limit::At(limit)) => limit >= request,
        Some(Limit::Unlimited) | None => true,
    };
    violations.require(
        covers_request(limits.cpus, app.resources.cpus_milli),
        "/resourceLimits/cpus",
        "must be greater than or equal to cpus",
    );
    violations.require(
        covers_request(limits.mem, app.resources.mem_bytes),
        "/resourceLimits/mem",
        "must be greater than or equal to mem",
    );
    let is_docker =
        app.container.as_ref().is_some_and(|c| c.kind == crate::model::ContainerKind::Docker);
    violations.require(
        !(app.resources.gpus > 0 && is_docker),
        "/gpus",
        "GPU resources only work with the Mesos containerizer",
    );
}

/// Returns whether the text is empty, `//cmd`, or a path without empty segments.
fn is_executor(text: &str) -> bool {
    let path = text.strip_prefix('/').unwrap_or(text);
    text.is_empty() || text == "//cmd" || path.split('/').all(|part| !part.is_empty())
}

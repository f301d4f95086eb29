//! The container: its image, volumes and Linux settings.

use super::{Violations, all_unique, network, volume};
use crate::docker::{self, Parameters};
use crate::model::{App, Container, ContainerKind, DockerImage, LinuxInfo, Volume};

pub(super) fn check(app: &App, violations: &mut Violations) {
    violations.require(
        app.is_resident() == app.residency.is_some(),
        "/residency",
        "App must contain persistent volumes and define residency",
    );
    let Some(container) = &app.container else { return };
    match &container.docker {
        Some(docker) => image(app, container.kind, docker, violations),
        None => violations.require(
            container.kind == ContainerKind::Mesos,
            "/container/docker",
            "must be defined for a container of type DOCKER",
        ),
    }
    volumes(app, container, violations);
    linux_info(container.linux_info.as_ref(), "/container/linuxInfo", violations);
}

fn image(app: &App, kind: ContainerKind, docker: &DockerImage, violations: &mut Violations) {
    violations.require(!docker.image.is_empty(), "/container/docker/image", "must not be empty");
    violations.require(
        !docker.image.chars().any(|c| c.is_whitespace() || c.is_control()),
        "/container/docker/image",
        "must not contain spaces",
    );
    parameters(app, docker, violations);
    let Some(secret) = &docker.pull_config_secret else { return };
    let path = "/container/docker/pullConfig";
    if kind == ContainerKind::Docker {
        violations.add(path, "pullConfig is not supported with Docker containerizer");
    }
    violations.require(
        app.secrets.contains_key(secret),
        path,
        "pullConfig.secret must refer to an existing secret",
    );
}

/// Rejects options that can never work, so that they fail now instead of at every start.
fn parameters(app: &App, image: &DockerImage, violations: &mut Violations) {
    for (i, parameter) in image.parameters.iter().enumerate() {
        let path = format!("/container/docker/parameters({i})");
        if parameter.0.is_empty() {
            violations.add(format!("{path}/key"), "must not be empty");
            continue;
        }
        match Parameters::parse(core::slice::from_ref(parameter)) {
            Err(error) => violations.add(path, error.to_string()),
            Ok(parsed) => network::parameter(app, &parsed, &path, violations),
        }
    }
}

/// Rejects ignored options whose values `docker run` would reject, unless the app already had them.
pub(super) fn new_options(old: Option<&App>, new: &App, violations: &mut Violations) {
    let options = |app: &App| -> Vec<(String, String)> {
        let docker = app.container.as_ref().and_then(|container| container.docker.as_ref());
        docker.map(|docker| docker.parameters.clone()).unwrap_or_default()
    };
    let existing = old.map(options).unwrap_or_default();
    for (i, option) in
        options(new).iter().enumerate().filter(|(_, option)| !existing.contains(option))
    {
        if let Err(error) = docker::validate_ignored_option(option) {
            violations.add(format!("/container/docker/parameters({i})"), error.to_string());
        }
    }
}

fn volumes(app: &App, container: &Container, violations: &mut Violations) {
    violations.require(
        all_unique(app.local_volumes().map(|(path, _)| path)),
        "/container/volumes",
        "persistent volumes must have different container paths",
    );
    for (i, volume) in container.volumes.iter().enumerate() {
        check_volume(app, volume, &format!("/container/volumes({i})"), violations);
    }
}

fn check_volume(app: &App, volume: &Volume, path: &str, violations: &mut Violations) {
    let not_empty = |violations: &mut Violations, key: &str, text: &str| {
        violations.require(!text.is_empty(), format!("{path}/{key}"), "must not be empty");
    };
    match volume {
        Volume::Host { container_path, host_path, .. } => {
            not_empty(violations, "containerPath", container_path);
            not_empty(violations, "hostPath", host_path);
        }
        Volume::Persistent { .. } => volume::persistent(app, volume, path, violations),
        Volume::External { .. } => volume::external(app, volume, path, violations),
        Volume::Secret { container_path, secret } => {
            not_empty(violations, "containerPath", container_path);
            violations.require(
                app.secrets.contains_key(secret),
                path,
                "volume.secret must refer to an existing secret",
            );
        }
    }
}

pub(super) fn linux_info(info: Option<&LinuxInfo>, path: &str, violations: &mut Violations) {
    let Some(info) = info else { return };
    if let Some(seccomp) = &info.seccomp {
        let is_unconfined = seccomp.unconfined.unwrap_or(false);
        violations.require(
            is_unconfined != seccomp.profile_name.is_some(),
            format!("{path}/seccomp"),
            "Seccomp must be either unconfined or have a profileName, not both",
        );
    }
    if let Some(ipc) = &info.ipc {
        violations.require(
            ipc.shm_size_mib.is_none() || ipc.mode == "PRIVATE",
            format!("{path}/ipcInfo/shmSize"),
            "can only be set when mode is PRIVATE",
        );
    }
}

//! Host access that a node's operator must explicitly allow.

use crate::docker::DEFAULT_CAPABILITIES;
use crate::model::{App, Fetch, PodVolume, Volume, VolumeMode, VolumeSource};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// A kind of host access. Nodes deny all kinds by default.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Permission {
    /// Containers with full root privileges on the host.
    Privileged,
    /// Host files, directories and devices.
    HostVolumes,
    /// The key-value endpoint on the host network. Offers report it in their `kv` field, because
    /// older masters cannot decode this variant.
    HostKv,
}

impl Permission {
    /// Returns the node setting that grants this permission.
    pub fn setting(self) -> &'static str {
        match self {
            Permission::Privileged => "allow-privileged",
            Permission::HostVolumes => "allow-host-volumes",
            Permission::HostKv => "host-kv",
        }
    }

    /// Describes the apps that need this permission.
    pub fn describe(self) -> &'static str {
        match self {
            Permission::Privileged => "privileged apps",
            Permission::HostVolumes => "apps that use host files or devices",
            Permission::HostKv => "apps with BRAMBLE_KV on the host network",
        }
    }
}

/// Returns whether a host path holds the node's time zone, which any app may mount read-only. The mount
/// is omitted on a node that lacks the path.
pub fn is_time_zone_path(path: &str) -> bool {
    ["/etc/localtime", "/etc/timezone", "/usr/share/zoneinfo"].contains(&path)
}

fn is_host_file(fetch: &Fetch) -> bool {
    fetch.uri.starts_with('/') || fetch.uri.starts_with("file:")
}

impl App {
    pub fn mounts_host_path(&self, path: &str) -> bool {
        let mut volumes = self.container.iter().flat_map(|container| &container.volumes);
        volumes.any(|volume| matches!(volume, Volume::Host { host_path, .. } if host_path.trim_end_matches('/') == path))
    }

    /// Returns the permissions that the app needs from a node.
    pub fn permissions(&self) -> BTreeSet<Permission> {
        let mut required = BTreeSet::new();
        let mut uses_host_files = self.fetch.iter().any(is_host_file);
        if let Some(pod) = &self.pod {
            let mounts = || pod.containers.iter().flat_map(|container| &container.volume_mounts);
            let host = |v: &&PodVolume| matches!(v.source, VolumeSource::Host(_));
            uses_host_files |=
                pod.volumes.iter().filter(host).any(|v| mounts().any(|m| m.name == v.name));
            uses_host_files |= pod.containers.iter().flat_map(|c| &c.artifacts).any(is_host_file);
        }
        if let Some(container) = &self.container {
            uses_host_files |= container.volumes.iter().any(|volume| match volume {
                // A relative path mounts another volume of the app a second time.
                Volume::Host { host_path, mode, .. } => {
                    host_path.starts_with('/')
                        && !(*mode == VolumeMode::ReadOnly && is_time_zone_path(host_path))
                }
                _ => false,
            });
            let docker = container.docker.as_ref();
            let parameters = self.docker_parameters();
            uses_host_files |= !parameters.volumes.is_empty() || !parameters.devices.is_empty();
            let is_extra_capability =
                |name: &String| !DEFAULT_CAPABILITIES.contains(&name.as_str());
            let privileged = docker.is_some_and(|docker| docker.privileged)
                || parameters.privileged
                || parameters.unconfined
                || parameters.cap_add.iter().any(is_extra_capability);
            if privileged {
                required.insert(Permission::Privileged);
            }
        }
        if uses_host_files {
            required.insert(Permission::HostVolumes);
        }
        required
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::{AppId, Container, ContainerKind, DockerImage};

    fn app(parameters: &[(&str, &str)], volumes: Vec<Volume>) -> App {
        let parameters = parameters.iter().map(|(k, v)| (k.to_string(), v.to_string())).collect();
        let docker = DockerImage {
            image: "a".into(),
            privileged: false,
            force_pull: false,
            parameters,
            pull_config_secret: None,
        };
        let container = Container {
            kind: ContainerKind::Docker,
            docker: Some(docker),
            port_mappings: None,
            volumes,
            linux_info: None,
        };
        App { container: Some(container), ..App::with_defaults(AppId::new("/a")) }
    }

    #[test]
    fn required_permissions_follow_from_the_definition() {
        let host = |host_path: &str| {
            let (container_path, mode) = ("/data".into(), VolumeMode::ReadWrite);
            vec![Volume::Host { container_path, host_path: host_path.into(), mode }]
        };
        let (privileged, host_volumes) = (Permission::Privileged, Permission::HostVolumes);
        for (app, expected) in [
            (app(&[], vec![]), vec![]),
            (app(&[], host("/srv")), vec![host_volumes]),
            (app(&[], host("kept")), vec![]),
            (app(&[("volume", "/a:/b")], vec![]), vec![host_volumes]),
            (app(&[("device", "/dev/ttyUSB0")], vec![]), vec![host_volumes]),
            (app(&[("cap-add", "CHOWN")], vec![]), vec![]),
            (app(&[("cap-add", "SYS_TIME")], vec![]), vec![privileged]),
            (app(&[("security-opt", "seccomp=unconfined")], vec![]), vec![privileged]),
            (app(&[("privileged", "true")], host("/srv")), vec![privileged, host_volumes]),
        ] {
            assert_eq!(app.permissions(), BTreeSet::from_iter(expected), "{:?}", app.container);
        }
    }
}

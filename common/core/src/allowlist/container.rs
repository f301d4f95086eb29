//! The fields of containers and pods.

use super::Review;
use crate::docker::{DEFAULT_CAPABILITIES, Parameters};
use crate::model::{
    Container, DockerImage, Endpoint, ExternalSource, GrantKind as Kind, IpcInfo, LinuxInfo, Pod,
    PodContainer, PodImage, PodVolume, PortMapping, SeccompInfo, Volume, VolumeMode, VolumeSource,
    is_time_zone_path,
};

const TMPFS_OPTIONS: &[&str] = &[
    "ro",
    "rw",
    "exec",
    "noexec",
    "nosuid",
    "nodev",
    "noatime",
    "relatime",
    "size",
    "nr_inodes",
    "mode",
    "uid",
    "gid",
];

impl Review<'_> {
    pub(super) fn container(&mut self, container: &Container) {
        let Container { kind: _, docker, port_mappings, volumes, linux_info } = container;
        if let Some(DockerImage {
            image: _,
            privileged,
            force_pull: _,
            parameters,
            pull_config_secret: _,
        }) = docker
        {
            self.need_if(*privileged, "privileged", Kind::Privileged);
            self.parameters(Parameters::of(parameters));
        }
        for PortMapping {
            container_port: _,
            host_port,
            service_port,
            protocol: _,
            name: _,
            labels,
            network_names: _,
        } in port_mappings.iter().flatten()
        {
            self.port("portMappings.hostPort", host_port.unwrap_or_default());
            self.port("portMappings.servicePort", *service_port);
            self.labels(labels);
        }
        volumes.iter().for_each(|volume| self.volume(volume));
        linux_info.iter().for_each(|info| self.linux_info(info));
    }

    fn linux_info(&mut self, LinuxInfo { seccomp, ipc }: &LinuxInfo) {
        if let Some(SeccompInfo { profile_name, unconfined }) = seccomp {
            self.need_if(
                profile_name.is_some() || *unconfined == Some(true),
                "linuxInfo.seccomp",
                Kind::Privileged,
            );
        }
        if let Some(IpcInfo { mode, shm_size_mib: _ }) = ipc {
            self.need_if(mode != "PRIVATE", "linuxInfo.ipcInfo", Kind::Privileged);
        }
    }

    fn parameters(&mut self, parameters: Parameters) {
        let Parameters {
            env: _,
            labels: _,
            hostname: _,
            workdir: _,
            entrypoint: _,
            user: _,
            groups: _,
            hosts: _,
            dns: _,
            dns_search: _,
            ulimits,
            cap_add,
            cap_drop: _,
            read_only: _,
            privileged,
            shm_bytes: _,
            pids_limit: _,
            tmpfs,
            volumes,
            devices,
            sysctls: _,
            stop_signal: _,
            oom_score_adj: _,
            memory_swap: _,
            init: _,
            no_new_privileges: _,
            no_healthcheck: _,
            discards_output: _,
            interactive: _,
            unconfined,
            networks: _,
            network_aliases: _,
        } = parameters;
        self.need_if(privileged, "privileged", Kind::Privileged);
        self.need_if(unconfined, "security-opt", Kind::Privileged);
        if ulimits.iter().any(|limit| matches!(&*limit.kind, "RLIMIT_RTPRIO" | "RLIMIT_NICE")) {
            self.need("ulimit", Kind::Capability.of("SYS_NICE"));
        }
        let mut options = tmpfs
            .iter()
            .flat_map(|(_, options)| options)
            .filter_map(|option| option.split('=').next());
        self.need_if(
            options.any(|name| !TMPFS_OPTIONS.contains(&name)),
            "tmpfs options",
            Kind::Privileged,
        );
        for name in cap_add.iter().filter(|name| !DEFAULT_CAPABILITIES.contains(&name.as_str())) {
            self.need("cap-add", Kind::Capability.of(name));
        }
        for (host_path, _, is_writable) in volumes {
            self.host_path(&host_path, !is_writable);
        }
        for device in devices {
            self.need("device", Kind::Device.of(device.host_path));
        }
    }

    fn host_path(&mut self, path: &str, is_read_only: bool) {
        if !(is_read_only && is_time_zone_path(path)) {
            self.need("volumes", if is_read_only { Kind::ReadPath } else { Kind::Path }.of(path));
        }
    }

    fn volume(&mut self, volume: &Volume) {
        match volume {
            Volume::Host { container_path: _, host_path, mode } => {
                // A relative path is in the sandbox.
                if host_path.starts_with('/') {
                    self.host_path(host_path, *mode == VolumeMode::ReadOnly);
                }
            }
            Volume::External {
                container_path: _,
                mode,
                name: _,
                provider: _,
                options: _,
                size_mib: _,
                shared: _,
            } => match volume.external_source().and_then(Result::ok) {
                Some(ExternalSource::Named(mount)) => self.named_volume(mount.name),
                Some(ExternalSource::Share(share)) => {
                    self.need("volumes", Kind::Share.of(share.device()))
                }
                Some(ExternalSource::Files(image)) => self.image(image),
                Some(ExternalSource::Bind(path)) => {
                    self.host_path(path, *mode == VolumeMode::ReadOnly)
                }
                Some(ExternalSource::DockerSocket) => {
                    self.need("volumes", Kind::DockerSocket.of(""))
                }
                Some(ExternalSource::Loan(_)) | None => {
                    self.need("volumes", Kind::Privileged.of(""))
                }
            },
            Volume::Persistent {
                container_path: _,
                mode: _,
                kind: _,
                size_mib: _,
                max_size_mib: _,
                profile_name: _,
                constraints: _,
            }
            | Volume::Secret { container_path: _, secret: _ } => {}
        }
    }

    pub(super) fn pod(&mut self, Pod { containers, volumes }: &Pod) {
        for PodContainer {
            name: _,
            exec: _,
            resources: _,
            resource_limits: _,
            endpoints,
            image,
            environment: _,
            user: _,
            health_check: _,
            check: _,
            volume_mounts: _,
            artifacts,
            labels,
            kill_grace_ms: _,
            tty: _,
            linux_info,
        } in containers
        {
            match image {
                Some(PodImage { id: _, force_pull: _, pull_config_secret: _, labels: _ }) => {}
                None => self.need("a container without an image", Kind::Privileged.of("")),
            }
            for Endpoint {
                name: _,
                container_port: _,
                host_port,
                protocol: _,
                labels,
                network_names: _,
            } in endpoints
            {
                self.port("endpoints.hostPort", host_port.unwrap_or_default());
                self.labels(labels);
            }
            self.fetch("artifacts", artifacts);
            self.labels(labels);
            linux_info.iter().for_each(|info| self.linux_info(info));
        }
        for PodVolume { name, source } in volumes {
            let mut mounts = containers
                .iter()
                .flat_map(|container| &container.volume_mounts)
                .filter(|mount| mount.name == *name);
            match source {
                VolumeSource::Host(path) => {
                    self.host_path(path, mounts.all(|mount| mount.mode() == VolumeMode::ReadOnly))
                }
                VolumeSource::Ephemeral
                | VolumeSource::Secret(_)
                | VolumeSource::Persistent {
                    kind: _,
                    size_mib: _,
                    max_size_mib: _,
                    profile_name: _,
                    constraints: _,
                } => {}
            }
        }
    }
}

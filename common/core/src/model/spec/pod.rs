//! Pods: containers that share a network, a lifecycle and volumes (Marathon's contract, section 9).
//!
//! A pod is scheduled, deployed, scaled and stored like an app: it is an [`App`] with an additional
//! [`Pod`] part. Common fields (networks, counts, strategies, labels, environment) are in the app,
//! and pod-specific fields are here.

use super::check::shell_quoted;
use crate::model::{
    App, Constraint, EnvValue, Fetch, LinuxInfo, Protocol, ResourceLimits, Resources, TaskCommand,
    VolumeMode,
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pod {
    /// Never empty after validation. Ports are allocated in container order.
    pub containers: Vec<PodContainer>,
    pub volumes: Vec<PodVolume>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PodContainer {
    /// Unique in the pod.
    pub name: String,
    /// `None`: the image's own command.
    pub exec: Option<PodExec>,
    pub resources: Resources,
    pub resource_limits: Option<ResourceLimits>,
    pub endpoints: Vec<Endpoint>,
    /// `None` runs the command with the host's binaries.
    pub image: Option<PodImage>,
    pub environment: BTreeMap<String, EnvValue>,
    /// `None`: the pod's user.
    pub user: Option<String>,
    pub health_check: Option<PodHealthCheck>,
    /// A generic check, whose result is only informational.
    pub check: Option<PodCheck>,
    pub volume_mounts: Vec<VolumeMount>,
    pub artifacts: Vec<Fetch>,
    pub labels: BTreeMap<String, String>,
    /// `None`: the agent's default applies.
    pub kill_grace_ms: Option<u64>,
    pub tty: Option<bool>,
    pub linux_info: Option<LinuxInfo>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PodExec {
    pub command: PodCommand,
    /// Whether the command replaces the image's entrypoint; `None`: not given.
    pub override_entrypoint: Option<bool>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PodCommand {
    /// Run by `/bin/sh -c`.
    Shell(String),
    Argv(Vec<String>),
}

/// A named port of a container.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Endpoint {
    /// Unique in the pod.
    pub name: String,
    /// `None` on the host network, else always `Some`; 0 = the same number as the host port.
    pub container_port: Option<u16>,
    /// `Some(0)` = any from the agent's range; `None` = not on the host.
    pub host_port: Option<u16>,
    pub protocol: Protocol,
    pub labels: BTreeMap<String, String>,
    pub network_names: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PodImage {
    pub id: String,
    pub force_pull: Option<bool>,
    /// Name of the secret with registry credentials.
    pub pull_config_secret: Option<String>,
    pub labels: BTreeMap<String, String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PodHealthCheck {
    pub probe: PodProbe,
    pub grace_ms: u64,
    pub interval_ms: u64,
    pub timeout_ms: u64,
    pub delay_ms: u64,
    /// 0 = never kill.
    pub max_consecutive_failures: u32,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PodCheck {
    pub probe: PodProbe,
    pub interval_ms: u64,
    pub timeout_ms: u64,
    pub delay_ms: u64,
}

/// How a container is probed; `endpoint` is the name of one of its own endpoints.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PodProbe {
    Http { endpoint: String, path: Option<String>, https: bool },
    Tcp { endpoint: String },
    Exec { command: PodCommand },
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeMount {
    /// Name of one of the pod's volumes.
    pub name: String,
    pub mount_path: String,
    pub read_only: Option<bool>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PodVolume {
    /// Unique in the pod.
    pub name: String,
    pub source: VolumeSource,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum VolumeSource {
    /// A directory that is created and removed with each instance.
    Ephemeral,
    /// A path on the host.
    Host(String),
    Persistent {
        /// `root`, `path` or `mount`.
        kind: String,
        size_mib: u64,
        max_size_mib: Option<u64>,
        profile_name: Option<String>,
        constraints: Vec<Constraint>,
    },
    /// Name of an entry in `secrets`.
    Secret(String),
}

impl VolumeMount {
    /// Whether the container may write there.
    pub fn mode(&self) -> VolumeMode {
        match self.read_only {
            Some(true) => VolumeMode::ReadOnly,
            _ => VolumeMode::ReadWrite,
        }
    }
}

impl PodCommand {
    /// Returns the command as a shell command line.
    pub fn as_line(&self) -> String {
        match self {
            PodCommand::Shell(line) => line.clone(),
            PodCommand::Argv(args) => {
                args.iter().map(|w| shell_quoted(w)).collect::<Vec<_>>().join(" ")
            }
        }
    }
}

impl PodExec {
    /// Converts the command for the agent. Arguments are passed to the image's entrypoint; a
    /// command that overrides the entrypoint is run by the shell with `exec`.
    pub fn task_command(&self) -> TaskCommand {
        match &self.command {
            PodCommand::Shell(line) => TaskCommand::Shell(line.clone()),
            PodCommand::Argv(_) if self.override_entrypoint == Some(true) => {
                TaskCommand::Shell(format!("exec {}", self.command.as_line()))
            }
            PodCommand::Argv(args) => TaskCommand::Args(args.clone()),
        }
    }
}

impl Pod {
    /// Returns the resources of one instance: the sum over its containers.
    pub fn resources(&self) -> Resources {
        self.containers.iter().fold(Resources::default(), |sum, c| sum.plus(&c.resources))
    }

    /// Every endpoint with its container, in the order of their ports.
    pub fn endpoints(&self) -> impl Iterator<Item = (&PodContainer, &Endpoint)> {
        self.containers.iter().flat_map(|c| c.endpoints.iter().map(move |e| (c, e)))
    }

    /// Returns every endpoint with its container and its host port, taken from an instance's
    /// `ports`.
    pub fn allocated<'a>(
        &'a self,
        ports: &'a [u16],
    ) -> impl Iterator<Item = (&'a PodContainer, &'a Endpoint, Option<u16>)> {
        let mut ports = ports.iter().copied();
        self.endpoints().map(move |(c, e)| (c, e, e.host_port.and_then(|_| ports.next())))
    }

    /// A volume by its name.
    pub fn volume(&self, name: &str) -> Option<&PodVolume> {
        self.volumes.iter().find(|volume| volume.name == name)
    }
}

impl App {
    /// Whether this is a pod.
    pub fn is_pod(&self) -> bool {
        self.pod.is_some()
    }

    /// Whether the app or one of its containers has a health check.
    pub fn has_health_checks(&self) -> bool {
        let containers = self.pod.iter().flat_map(|pod| &pod.containers);
        !self.health_checks.is_empty() || containers.into_iter().any(|c| c.health_check.is_some())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pod_commands_convert_to_task_commands() {
        let argv = |args: &[&str]| PodCommand::Argv(args.iter().map(|w| w.to_string()).collect());
        let rows = [
            (PodCommand::Shell("a b".into()), None, TaskCommand::Shell("a b".into())),
            (argv(&["a", "b c"]), None, TaskCommand::Args(vec!["a".into(), "b c".into()])),
            (argv(&["a", "it's"]), Some(true), TaskCommand::Shell(r"exec 'a' 'it'\''s'".into())),
            (argv(&["a"]), Some(false), TaskCommand::Args(vec!["a".into()])),
        ];
        for (command, override_entrypoint, expected) in rows {
            assert_eq!(PodExec { command, override_entrypoint }.task_command(), expected);
        }
    }
}

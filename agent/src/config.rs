//! Agent configuration. Plain data; the binary parses the flags.

use crate::inventory::ResourceOverrides;
use crate::network::Subnet;
use bramble_core::services::PortExposure;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::str::FromStr;

/// Default size in bytes at which each log file of a task is rotated.
pub const LOG_BYTES_MAX: u64 = 10 * 1024 * 1024;

/// Clients that may query the node's DNS server.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum DnsAccess {
    /// Other machines, too.
    #[default]
    Network,
    /// This host and its containers.
    Local,
    Off,
}

impl FromStr for DnsAccess {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        match text {
            "network" => Ok(DnsAccess::Network),
            "machine" => Ok(DnsAccess::Local),
            "off" => Ok(DnsAccess::Off),
            _ => Err(()),
        }
    }
}

#[derive(Clone, Debug)]
pub struct AgentConfig {
    /// Holds the state that must survive a reboot: ledger, sandboxes and images.
    pub data_dir: PathBuf,
    /// Sockets and pids of executors: on tmpfs.
    pub run_dir: PathBuf,
    /// The binary that provides the `executor DIR` and `exec-in DIR` subcommands.
    pub executable: PathBuf,
    /// The node's name.
    pub name: String,
    /// Marathon's `host`, where the user has set it; otherwise the agent finds it.
    pub advertise_host: Option<String>,
    /// Ports of the node itself, which no task can have.
    pub own_ports: Vec<u16>,
    pub attributes: BTreeMap<String, String>,
    /// Resources that the user has set; the others are measured.
    pub resources: ResourceOverrides,
    /// Absolute cgroup path below which every task gets its own.
    pub cgroup_parent: String,
    pub allow_host_volumes: bool,
    pub allow_privileged: bool,
    /// Interface name of the containers' bridge.
    pub bridge: String,
    /// `None`: the first subnet that overlaps with none in use.
    pub subnet: Option<Subnet>,
    /// Registries that are used over http, besides those on this node.
    pub insecure_registries: Vec<String>,
    /// Registry credentials in Docker's format.
    pub docker_config: Option<PathBuf>,
    pub names: DnsAccess,
    /// Clients that may connect to this node's service ports.
    pub service_ports: PortExposure,
    /// Each log file is rotated at this size in bytes.
    pub log_bytes_max: u64,
    /// The sysfs mount point, normally `/sys`.
    pub sysfs: PathBuf,
}

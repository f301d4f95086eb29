//! Agent configuration. Plain data; the binary parses the flags.

use crate::inventory::ResourceOverrides;
use crate::network::Subnet;
use bramble_core::model::ServiceAccess;
use bramble_core::model::SpaceId;
use bramble_protocol::executor::Isolation;
use std::collections::BTreeMap;
use std::net::TcpListener;
use std::path::PathBuf;
use std::str::FromStr;
use tokio::sync::mpsc::UnboundedSender;
use tokio_util::sync::CancellationToken;

/// Default size in bytes at which each log file of a task is rotated.
pub const LOG_BYTES_MAX: u64 = 10 * 1024 * 1024;

/// Clients that may query the node's DNS server.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum DnsAccess {
    /// This host, its containers and other hosts on the network.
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

/// The sockets of one task's key-value endpoint.
#[derive(Debug)]
pub struct KvListeners {
    pub space: SpaceId,
    pub listeners: Vec<TcpListener>,
    /// Cancelled when the task has exited.
    pub closed: CancellationToken,
}

/// A task's Docker socket, and a token that is cancelled when the task has exited.
pub type DockerListener = (std::os::unix::net::UnixListener, CancellationToken);

#[derive(Clone, Debug)]
pub struct AgentConfig {
    /// Holds the state that must survive a reboot: ledger, sandboxes and images.
    pub data_dir: PathBuf,
    /// Holds the executors' sockets and PID files. Located on tmpfs.
    pub run_dir: PathBuf,
    /// The binary that provides the `executor DIR` and `exec-in DIR` subcommands.
    pub executable: PathBuf,
    /// The node's name.
    pub name: String,
    /// Overrides Marathon's `host` field. If unset, the agent detects the address.
    pub advertise_host: Option<String>,
    /// Ports used by the node itself, which are not offered to tasks.
    pub own_ports: Vec<u16>,
    /// The port at which the API listens on loopback, for the executors of frameworks.
    pub api_port: Option<u16>,
    pub attributes: BTreeMap<String, String>,
    /// Resources set by the user. The rest are detected.
    pub resources: ResourceOverrides,
    /// Absolute path of the parent cgroup, under which each task gets its own cgroup.
    pub cgroup_parent: String,
    /// `None` follows the cluster's setting, as for the next field.
    pub allow_host_volumes: Option<bool>,
    pub allow_privileged: Option<bool>,
    /// Receives the sockets on which the node must serve the key-value endpoint.
    pub kv_server: Option<UnboundedSender<KvListeners>>,
    /// Whether the node serves that endpoint on the host's loopback interface.
    pub host_kv: bool,
    /// Receives the sockets on which the node must serve the Docker API.
    pub docker_server: Option<UnboundedSender<DockerListener>>,
    /// Interface name of the containers' bridge.
    pub bridge: String,
    /// The bridge subnet. `None` selects the first subnet that does not overlap with any in use.
    pub subnet: Option<Subnet>,
    /// The UDP port of the overlay's tunnels.
    pub wireguard_port: u16,
    /// Registries accessed over plain HTTP, in addition to registries on this node.
    pub insecure_registries: Vec<String>,
    /// Registry credentials in Docker's format.
    pub docker_config: Option<PathBuf>,
    pub dns_access: DnsAccess,
    /// Clients that may connect to this node's service ports.
    pub service_ports: ServiceAccess,
    /// Each log file is rotated at this size in bytes.
    pub log_bytes_max: u64,
    /// The sysfs mount point, normally `/sys`.
    pub sysfs: PathBuf,
    pub isolation: Isolation,
}

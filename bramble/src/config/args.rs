//! The flags of the commands that run a node.

use clap::Args;
use std::path::PathBuf;

/// Node settings. Each is also a key in the TOML file and an environment variable (upper case,
/// prefixed with `BRAMBLE_`).
#[derive(Args, Debug, Default)]
pub struct NodeArgs {
    /// Directory for the Raft log, keys, images and sandboxes [default: /var/lib/bramble]
    #[arg(long, value_name = "DIR")]
    pub(super) data_dir: Option<String>,
    /// With `none`, run a single trial node without root, whose tasks are plain processes [default: containers]
    #[arg(long, value_name = "MODE")]
    pub(super) isolation: Option<String>,
    /// Listen address of the HTTP API [default: [::]:8080, all IPv4 and IPv6 addresses]
    #[arg(long, value_name = "ADDR")]
    pub(super) http: Option<String>,
    /// Additional API listen address for Chronos clients, e.g. 127.0.0.1:4400 [default: none]
    #[arg(long, value_name = "ADDR")]
    pub(super) chronos: Option<String>,
    /// Additional API listen addresses for Mesos frameworks and tools, e.g. 0.0.0.0:5050,0.0.0.0:5051 [default: none]
    #[arg(long, value_name = "ADDR")]
    pub(super) mesos: Option<String>,
    /// Listen address for cluster traffic (UDP) [default: 0.0.0.0:7443]
    #[arg(long, value_name = "ADDR")]
    pub(super) quic: Option<String>,
    /// UDP port of the tunnels between nodes [default: the port of --quic plus 1]
    #[arg(long, value_name = "PORT")]
    pub(super) wireguard_port: Option<String>,
    /// Node name [default: the hostname]
    #[arg(long, value_name = "NAME")]
    pub(super) name: Option<String>,
    /// Join token from `bramble token`; only needed on the first start
    #[arg(long, value_name = "TOKEN")]
    pub(super) token: Option<String>,
    /// Bootstrap file from `bramble cluster new`; use on exactly one node. Deleted after use
    #[arg(long, value_name = "FILE")]
    pub(super) founding: Option<String>,
    /// Address of an existing node, for networks without multicast
    #[arg(long, value_name = "HOST:PORT")]
    pub(super) join: Option<String>,
    /// Hostname or IP address at which clients reach this node's tasks [default: the node's address
    /// on the cluster's network]
    #[arg(long, value_name = "HOST")]
    pub(super) advertise_host: Option<String>,
    /// Network name for apps and pods that use container networking without naming a network
    #[arg(long, value_name = "NAME")]
    pub(super) default_network_name: Option<String>,
    /// Node attributes for placement constraints, e.g. `rack:1;zone:a`
    #[arg(long, value_name = "KEY:VALUE;..")]
    pub(super) attributes: Option<String>,
    /// Resources to offer, e.g. `cpus:2;mem:1024;disk:5000;ports:[31000-32000]` [default: detected]
    #[arg(long, value_name = "NAME:AMOUNT;..")]
    pub(super) resources: Option<String>,
    /// Allow unauthenticated API requests from other hosts (for testing only)
    #[arg(long)]
    pub(super) open_api: bool,
    /// Secret with which the first user can be created in the web UI, or its yescrypt hash
    #[arg(long, value_name = "SECRET")]
    pub(super) setup_code: Option<String>,
    /// Allow apps to mount host directories and use host devices
    #[arg(long)]
    pub(super) allow_host_volumes: bool,
    /// Allow privileged containers
    #[arg(long)]
    pub(super) allow_privileged: bool,
    /// Serve etcd's v2 API at 127.0.0.1:4001 and :2379, to all processes of this host
    #[arg(long)]
    pub(super) host_kv: bool,
    /// Writes per second allowed to each key space, or 0 for no limit. Set on all masters [default:
    /// 200]
    #[arg(long, value_name = "N")]
    pub(super) kv_write_rate: Option<String>,
    /// Registries that may use plain HTTP or an unverified certificate: `host:port,..`
    #[arg(long, value_name = "HOSTS")]
    pub(super) insecure_registries: Option<String>,
    /// Docker config file with registry credentials
    #[arg(long, value_name = "FILE")]
    pub(super) docker_config: Option<String>,
    /// Allowed CORS origins: `http://host:port,..` or `*`
    #[arg(long, value_name = "ORIGINS")]
    pub(super) access_control_allow_origin: Option<String>,
    /// Enable /v2/artifacts and store uploads in the data directory
    #[arg(long)]
    pub(super) artifact_store: bool,
    /// Clients allowed to query the DNS server on port 53: `network`, `machine` (this host and its
    /// containers) or `off` [default: network]
    #[arg(long, value_name = "WHO")]
    pub(super) dns: Option<String>,
    /// Clients allowed to connect to this node's service ports: `network`, `cluster` (nodes and
    /// containers), `route` (as `cluster`, but HTTP routes stay open) or `off` [default: network]
    #[arg(long, value_name = "WHO")]
    pub(super) service_ports: Option<String>,
    /// ACME directory URL for app certificates. Implies that you accept the provider's terms. Set
    /// on all masters
    #[arg(long, value_name = "URL")]
    pub(super) acme: Option<String>,
    /// Contact email address for the ACME account
    #[arg(long, value_name = "ADDRESS")]
    pub(super) acme_mail: Option<String>,
    /// CA certificate for verifying the ACME server, if the host does not trust it
    #[arg(long, value_name = "FILE")]
    pub(super) acme_authority: Option<String>,
    /// Hostnames and wildcards that get an ACME certificate even without a route, separated by commas. The web
    /// UI serves these certificates too
    #[arg(long, value_name = "HOSTS")]
    pub(super) acme_hosts: Option<String>,
    /// Use the DNS-01 challenge with this provider: `cloudflare`, `rfc2136:SERVER` or `job:NAME`
    #[arg(long, value_name = "PROVIDER")]
    pub(super) acme_dns: Option<String>,
    /// DNS servers that must have the challenge's record, separated by commas [default: the zone's name servers]
    #[arg(long, value_name = "SERVERS")]
    pub(super) acme_dns_servers: Option<String>,
    /// How long the challenge's record may take to reach those servers [default: 10m]
    #[arg(long, value_name = "TIME")]
    pub(super) acme_dns_timeout: Option<String>,
    /// Webhook URL that receives alerts as JSON POST requests. Set on all masters
    #[arg(long, value_name = "URL")]
    pub(super) webhook: Option<String>,
    /// Parent of this node's cgroups [default: /bramble, or derived from --data-dir]
    #[arg(long, value_name = "PATH")]
    pub(super) cgroup_parent: Option<String>,
    /// How long to wait after an agent exits before marking its tasks unreachable [default: 75s]
    #[arg(long, value_name = "TIME")]
    pub(super) agent_timeout: Option<String>,
    /// Do not move tasks to new or returning nodes (`rebalance = false` in the config file)
    #[arg(long)]
    pub(super) no_rebalance: bool,
    /// How long a voter may be unreachable before another master replaces it [default: 20s]
    #[arg(long, value_name = "TIME")]
    pub(super) voter_grace: Option<String>,
    /// How long all masters must run a new version before the cluster enables its features. Until
    /// then, you can downgrade [default: 10m]
    #[arg(long, value_name = "TIME")]
    pub(super) update_grace: Option<String>,
    /// TOML config file [default: /etc/bramble/bramble.toml, if it exists]
    #[arg(long, value_name = "FILE", env = "BRAMBLE_CONFIG")]
    pub(super) config: Option<PathBuf>,
    /// Print every setting with its value and origin, then exit
    #[arg(long)]
    pub print_config: bool,
}

impl NodeArgs {
    /// Returns the value that a flag gives the setting `key`.
    pub(super) fn flag(&self, key: &str) -> Option<String> {
        let switch = |on: bool| on.then(|| "true".to_string());
        match key {
            "data-dir" => self.data_dir.clone(),
            "isolation" => self.isolation.clone(),
            "http" => self.http.clone(),
            "chronos" => self.chronos.clone(),
            "mesos" => self.mesos.clone(),
            "quic" => self.quic.clone(),
            "wireguard-port" => self.wireguard_port.clone(),
            "name" => self.name.clone(),
            "token" => self.token.clone(),
            "founding" => self.founding.clone(),
            "join" => self.join.clone(),
            "advertise-host" => self.advertise_host.clone(),
            "default-network-name" => self.default_network_name.clone(),
            "attributes" => self.attributes.clone(),
            "resources" => self.resources.clone(),
            "open-api" => switch(self.open_api),
            "setup-code" => self.setup_code.clone(),
            "allow-host-volumes" => switch(self.allow_host_volumes),
            "allow-privileged" => switch(self.allow_privileged),
            "host-kv" => switch(self.host_kv),
            "kv-write-rate" => self.kv_write_rate.clone(),
            "insecure-registries" => self.insecure_registries.clone(),
            "docker-config" => self.docker_config.clone(),
            "access-control-allow-origin" => self.access_control_allow_origin.clone(),
            "artifact-store" => switch(self.artifact_store),
            "dns" => self.dns.clone(),
            "service-ports" => self.service_ports.clone(),
            "acme" => self.acme.clone(),
            "acme-mail" => self.acme_mail.clone(),
            "acme-authority" => self.acme_authority.clone(),
            "acme-hosts" => self.acme_hosts.clone(),
            "acme-dns" => self.acme_dns.clone(),
            "acme-dns-servers" => self.acme_dns_servers.clone(),
            "acme-dns-timeout" => self.acme_dns_timeout.clone(),
            "webhook" => self.webhook.clone(),
            "agent-timeout" => self.agent_timeout.clone(),
            "voter-grace" => self.voter_grace.clone(),
            "update-grace" => self.update_grace.clone(),
            "cgroup-parent" => self.cgroup_parent.clone(),
            "rebalance" => self.no_rebalance.then(|| "false".to_string()),
            _ => None,
        }
    }
}

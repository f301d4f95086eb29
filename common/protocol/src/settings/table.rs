//! Declares every setting.

use super::network::{cluster_address, proxies, range, transport};
use super::parse::*;
use super::{Declaration, Flag, Scope, Setting};
use bramble_core::model::{Ipv4Cidr, OverlayTransport, RegistryName, ServiceAccess};
use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

/// Syntax: `CONSTANT = "name", "default", Scope, Flag[, secret] => parser -> Type;`
///
/// The description is Markdown for `docs/reference/configuration.md`. A `String` is parsed by the crate that has its type.
macro_rules! settings {
    ($($section:literal { $($(#[doc = $line:literal])+
        $constant:ident = $name:literal, $default:literal, $scope:ident, $flag:ident $(($value:literal))? $(, $secret:ident)?
            => $parser:ident -> $kind:ty;
    )+ })+) => {
        $($($(#[doc = $line])+
        pub const $constant: Setting<$kind> = Setting {
            parse: $parser,
            declaration: &Declaration {
                name: $name,
                default: $default,
                scope: Scope::$scope,
                flag: Flag::$flag $(($value))?,
                is_secret: settings!(@secret $($secret)?),
                section: $section,
                description: concat!($($line),+).trim_ascii(),
                check: |text| $parser(text).map(drop),
            },
        };)+)+

        pub static ALL: &[&Declaration] = &[$($($constant.declaration),+),+];
    };
    (@secret) => { false };
    (@secret secret) => { true };
}

settings! {
    "Node and cluster" {
        /// The node's name, with up to 63 letters, digits, `-` and `.`. The default is the hostname.
        NAME = "name", "", Node, Value("NAME") => text -> String;
        /// The join token, which is needed only on the first start. Without a token, a new node creates its own
        /// cluster.
        TOKEN = "token", "", Node, Value("TOKEN"), secret => text -> String;
        /// The bootstrap file from `bramble cluster new`. Use it on exactly one node. The file is deleted after use.
        FOUNDING = "founding", "", Node, Value("FILE") => optional_path -> Option<PathBuf>;
        /// The `HOST:PORT` of an existing node, for networks without multicast. Requires `token`.
        JOIN = "join", "", Node, Value("HOST:PORT") => optional -> Option<String>;
        /// The UDP listen address for cluster traffic.
        QUIC = "quic", "[::]:7443", Node, Value("ADDR") => address -> SocketAddr;
        /// The directory for the Raft log, keys, images, volumes and task output.
        DATA_DIR = "data-dir", "/var/lib/bramble", Location, Value("DIR") => text -> String;
        /// The directory for the local socket and the runtime state of tasks. It is cleared on reboot.
        RUN_DIR = "run-dir", "/run/bramble", Location, KeyOnly => text -> String;
        /// `none` selects [trial mode](../guides/install.md#try-it-without-root), which has other defaults for the
        /// directories and listen addresses.
        ISOLATION = "isolation", "containers", Location, Value("MODE") => text -> String;
        /// The parent of the node's cgroups. The default is `/bramble`, or is derived from a different `data-dir`.
        CGROUP_PARENT = "cgroup-parent", "", Location, Value("PATH") => text -> String;
        /// The directory from which hardware information is read. This setting has no flag.
        SYSFS = "sysfs", "/sys", Node, KeyOnly => text -> String;
    }
    "API" {
        /// The listen address of the API and web UI. The default covers IPv4 and IPv6.
        HTTP = "http", "[::]:8080", Node, Value("ADDR") => address -> SocketAddr;
        /// An additional listen address for [Chronos clients](jobs.md#chronos-api), such as `0.0.0.0:4400`.
        CHRONOS = "chronos", "", Node, Value("ADDR") => addresses -> Vec<SocketAddr>;
        /// Additional listen addresses for [Mesos frameworks](../guides/frameworks.md) and tools, separated by
        /// commas, such as `0.0.0.0:5050,0.0.0.0:5051`.
        MESOS = "mesos", "", Node, Value("ADDR") => addresses -> Vec<SocketAddr>;
        /// Disables [authentication](access.md#api-access), for testing only.
        OPEN_API = "open-api", "false", Node, Switch => switch -> bool;
        /// Accepts passwords and tokens from other hosts [over plain HTTP](access.md#https), for Marathon clients without HTTPS.
        ALLOW_HTTP_CREDENTIALS = "allow-http-credentials", "false", Masters, Switch => switch -> bool;
        /// A secret of at least 8 characters, or its yescrypt hash. While this node is the leader and the cluster has
        /// no administrator, the secret creates one in the web UI.
        SETUP_CODE = "setup-code", "", Node, Value("SECRET"), secret => text -> String;
        /// The CORS origins that can read responses, as comma-separated `http://HOST:PORT` values or `*`.
        ACCESS_CONTROL_ALLOW_ORIGIN = "access-control-allow-origin", "", Node, Value("ORIGINS") => list -> Vec<String>;
        /// Enables `/v2/artifacts`, with a limit of 512 MiB per file and 4 GiB in total.
        ARTIFACT_STORE = "artifact-store", "false", Node, Switch => switch -> bool;
        /// The network name for apps and pods that use `container` networking without naming a network.
        DEFAULT_NETWORK_NAME = "default-network-name", "", Masters, Value("NAME") => network_name -> Option<String>;
        /// The URL that receives [alerts](../guides/monitoring.md#webhook).
        WEBHOOK = "webhook", "", Masters, Value("URL"), secret => http_url -> Option<String>;
        /// The webhook's [format](../guides/monitoring.md#webhook): `generic`, `ntfy`, `gotify`, `slack`, `discord`,
        /// `telegram` or `alertmanager`.
        WEBHOOK_FORMAT = "webhook-format", "generic", Masters, Value("FORMAT") => webhook_format -> super::WebhookFormat;
        /// A URL that the leader requests every minute, so that a monitor notices when the
        /// [whole site is down](../guides/monitoring.md#heartbeat).
        HEARTBEAT_URL = "heartbeat-url", "", Masters, Value("URL"), secret => http_url -> Option<String>;
    }
    "Resources and containers" {
        /// The resources to offer, such as `cpus:2;mem:1024;disk:5000;gpus:1;ports:[31000-32000]`. Sizes are in MiB,
        /// and omitted resources are detected.
        RESOURCES = "resources", "", Node, Value("NAME:AMOUNT;..") => text -> String;
        /// [Attributes](../guides/operations.md#attributes-and-resource-roles) for constraints, such as
        /// `rack:1;zone:a`.
        ATTRIBUTES = "attributes", "", Node, Value("KEY:VALUE;..") => text -> String;
        /// Allows apps to mount host directories, use host devices by path, and fetch `file://` URIs.
        ALLOW_HOST_VOLUMES = "allow-host-volumes", "false", EachNode, Switch => switch -> bool;
        /// Allows privileged containers, additional capabilities, and disabling seccomp.
        ALLOW_PRIVILEGED = "allow-privileged", "false", EachNode, Switch => switch -> bool;
        /// Serves the [key-value endpoint](../guides/key-value-store.md#key-spaces) on `127.0.0.1:2379` and `:4001`,
        /// to all processes of the host.
        HOST_KV = "host-kv", "false", Node, Switch => switch -> bool;
        /// The writes per second that each key space may make, or `0` for no limit.
        KV_WRITE_RATE = "kv-write-rate", "200", Masters, Value("N") => rate -> u32;
        /// Comma-separated `HOST:PORT` values of registries that use plain HTTP or an untrusted certificate.
        INSECURE_REGISTRIES = "insecure-registries", "", Node, Value("HOSTS") => list -> Vec<String>;
        /// A file with registry credentials, in the format that `docker login` writes.
        DOCKER_CONFIG = "docker-config", "", Node, Value("FILE") => optional_path -> Option<PathBuf>;
    }
    "Networking" {
        /// The hostname or address, without a port, at which clients reach this node's tasks. The default is the
        /// node's address on the cluster's network.
        ADVERTISE_HOST = "advertise-host", "", Node, Value("HOST") => host -> Option<String>;
        /// The permitted clients of the node's [DNS server](../guides/service-discovery.md#dns). `network` resolves app names
        /// for everyone, and other names only for this host and its containers. `machine` serves only this host and
        /// its containers. `off` disables the server, except for tasks on networks.
        DNS = "dns", "network", Node, Value("WHO") => text -> String;
        /// The clients that can connect to the node's [service ports](../guides/service-discovery.md#service-ports):
        /// `network` (everyone), `cluster` (nodes and their containers) or `off`. The same applies to its HTTP
        /// routes. `route` opens the routes to everyone, and the service ports only to the cluster. With `off`, only
        /// the VIPs of apps on networks are served.
        SERVICE_PORTS = "service-ports", "network", Node, Value("WHO") => service_access -> ServiceAccess;
        /// The UDP port of the [tunnels](networking.md#transport) between nodes. The default is the `quic`
        /// port plus 1 (7444).
        WIREGUARD_PORT = "wireguard-port", "", Node, Value("PORT") => port -> Option<u16>;
        /// The directory URL of an [ACME server](../guides/http.md#get-certificates-with-acme). Setting it means that
        /// you accept the provider's terms.
        ACME = "acme", "", Masters, Value("URL") => acme_url -> Option<String>;
        /// The contact address for the ACME account.
        ACME_MAIL = "acme-mail", "", Masters, Value("ADDRESS") => email -> Option<String>;
        /// Comma-separated hostnames and wildcards that get a certificate even without a route. The web UI serves
        /// these certificates too.
        ACME_HOSTS = "acme-hosts", "", Masters, Value("HOSTS") => hosts -> Vec<String>;
        /// The provider for the [DNS-01 challenge](../guides/http.md#use-the-dns-01-challenge): `cloudflare`,
        /// `rfc2136:SERVER` or `job:NAME`.
        ACME_DNS = "acme-dns", "", Masters, Value("PROVIDER") => optional -> Option<String>;
        /// Comma-separated DNS servers, as `HOST` or `HOST:PORT`, that must have the challenge's record before the
        /// ACME server is asked to check it. The default is the zone's name servers.
        ACME_DNS_SERVERS = "acme-dns-servers", "", Masters, Value("SERVERS") => list -> Vec<String>;
        /// How long a DNS-01 challenge's record may take to reach the DNS servers. The ACME server is then asked
        /// anyway.
        ACME_DNS_TIMEOUT = "acme-dns-timeout", "10m", Masters, Value("DURATION") => timeout -> Duration;
        /// The pause before and after the check of a DNS-01 challenge's record, for providers whose other sites
        /// get it later. It doubles with each failed order, up to 5 minutes.
        ACME_DNS_DELAY = "acme-dns-delay", "10s", Masters, Value("DURATION") => timeout_or_zero -> Duration;
        /// A CA certificate file for verifying the ACME server, if the host does not trust it. It must exist on every
        /// master.
        ACME_AUTHORITY = "acme-authority", "", Masters, Value("FILE") => optional_path -> Option<PathBuf>;
    }
    "Timeouts and rebalancing" {
        // The default matches Mesos: five pings at 15 s intervals.
        /// How long the cluster waits for an agent whose process has exited before it marks the tasks as
        /// [unreachable](nodes.md#unreachable-nodes).
        AGENT_TIMEOUT = "agent-timeout", "75s", Masters, Value("DURATION") => timeout -> Duration;
        // By default, a master remains a voter across a reboot.
        /// How long a voter can be unreachable before another master replaces it.
        VOTER_GRACE = "voter-grace", "20s", Masters, Value("DURATION") => timeout -> Duration;
        /// How long all masters must run a new version before the cluster [enables its
        /// features](../guides/upgrade.md#mixed-versions-and-downgrades).
        UPDATE_GRACE = "update-grace", "10m", Masters, Value("DURATION") => timeout_or_zero -> Duration;
        /// Moves tasks to new and returning nodes.
        REBALANCE = "rebalance", "true", Masters, Negated => switch -> bool;
        /// Keeps a [spare copy](images.md#spare-copies) of each app's image on a node that could take the app over.
        SPARE_IMAGES = "spare-images", "true", Masters, Negated => switch -> bool;
    }
    "Cluster settings" {
        /// How long a node can be [unreachable](nodes.md#unreachable-nodes) before its tasks are
        /// replaced, from `1s` to `7d`. A value below the [detection time](nodes.md#unreachable-nodes)
        /// has no effect. `auto` allows 20 seconds for nodes with the attribute `uplink=wifi` or a network dropout in
        /// the last 24 hours, and no extra time for other nodes.
        DROPOUT_TOLERANCE = "dropout-tolerance", "auto", Cluster, Absent => timeout -> Duration;
        /// The [cluster range](networking.md#addresses) in CIDR notation, with a prefix length from 8 to 24.
        /// It must not overlap a node's networks or the ranges of the container bridges. A change restarts all tasks
        /// on networks, and requires `--force` while there are any.
        NETWORK_RANGE = "network-range", "auto", Cluster, Absent => range -> Ipv4Cidr;
        /// `plain` selects [unencrypted routing](networking.md#transport) between nodes on one link.
        NETWORK_TRANSPORT = "network-transport", "wireguard", Cluster, Absent => transport -> Option<OverlayTransport>;
        /// A [floating LAN address](../guides/networks.md#floating-cluster-address) that one healthy node holds.
        CLUSTER_ADDRESS = "cluster-address", "none", Cluster, Absent => cluster_address -> Ipv4Addr;
        /// Addresses or CIDR ranges, separated by commas, of proxies whose `X-Forwarded-*` headers [HTTP
        /// routes](../guides/http.md) accept.
        TRUSTED_PROXIES = "trusted-proxies", "none", Cluster, Absent => proxies -> Vec<String>;
        /// Comma-separated [mirrors](../guides/images.md#mirrors), as `URL` for Docker Hub or as `REGISTRY=URL`.
        REGISTRY_MIRRORS = "registry-mirrors", "", Masters, Absent => mirrors -> Vec<(RegistryName, String)>;
        /// The [proxy](../guides/images.md#proxies) for pulls, as `http://[USER:PASSWORD@]HOST:PORT`.
        REGISTRY_PROXY = "registry-proxy", "", Masters, Absent, secret => proxy_url -> Option<String>;
        /// Comma-separated domains, addresses and CIDR ranges for which `registry-proxy` is not used.
        REGISTRY_NO_PROXY = "registry-no-proxy", "", Masters, Absent => list -> Vec<String>;
        /// The port of the API and the web UI on nodes without an `http` setting. Each node restarts bramble, and its
        /// tasks keep running. A node on which the port is in use keeps its current port.
        API_PORT = "api-port", "default", EachNode, Absent => api_port -> u16;
        /// Lets a node on which bramble has enabled IP forwarding [route other hosts'
        /// packets](networking.md#ip-forwarding).
        FORWARD_ALL = "forward-all", "false", EachNode, Absent => switch -> bool;
    }
}

//! The labels that bramble interprets.

use super::parse::{
    self, Balance, CustomMetric, FileAccess, ReadyWhen, RestartPolicy, ServiceAccess, duration_ms,
};
use super::rollout::{CanarySize, canary_size};
use super::{AppPolicy, BackendUrl, Label, LabelTopic, OnInvalid, replication};
use crate::model::Schedule;
use crate::model::{DeviceRequest, Replication, device_requests};
use crate::replay::{
    DOCKER_LIFECYCLE, ENTRY_POINTS_LABEL, FULL_BACKUP, JOBS, NODE_LOSS, PROJECT_LABEL,
    ROUTING_LABELS, Rule, VOLUMES, WORKING_DIR_LABEL,
};
use ::core::net::Ipv4Addr;
use OnInvalid::{Reject, RejectNew, Warn};

const NEW_TASKS: Option<Rule> = None;

const fn in_place(feature: Rule) -> Option<Rule> {
    Some(feature)
}

/// An entry has this form, and defines the constant, the accessor and an element of [`LABELS`]:
///
/// ```text
/// /// The effect.
/// CONSTANT = "name", "valid values";
/// accessor() -> Type = parser, on invalid values, on a change;
/// ```
macro_rules! labels {
    ($($topic:ident { $(
        $(#[doc = $doc:literal])+
        $($constant:ident =)? $name:literal, $values:literal;
        $accessor:ident() -> $type:ty = $parse:expr, $on_invalid:expr, $on_change:expr;
    )+ })+) => {
        $($( labels!(@constant $($constant)? $name); )+)+

        pub const LABELS: &[Label] = &[$($( Label {
            name: $name,
            topic: LabelTopic::$topic,
            values: $values,
            description: concat!($($doc),+),
            on_invalid: $on_invalid,
            in_place_from: $on_change,
            check: |text| $parse(text).map(drop),
        }, )+)+];

        impl<'a> AppPolicy<'a> { $($(
            $(#[doc = $doc])+
            pub fn $accessor(self) -> $type {
                let parsed = self.text($name, LabelTopic::$topic).and_then(|text| $parse(text).ok());
                parsed.map(Into::into).unwrap_or_default()
            }
        )+)+ }
    };
    (@constant $constant:ident $name:literal) => { pub const $constant: &str = $name; };
    (@constant $name:literal) => {};
}

labels! {
    Deployment {
        /// Rolls back a new version that is not ready within this time.
        LABEL_ROLLBACK_AFTER = "BRAMBLE_ROLLBACK_AFTER", "`1s` to `7d`";
        rollback_after_ms() -> Option<u64> = parse::duration, Reject, in_place(ROUTING_LABELS);

        /// Looks up the app's image tags on this schedule, and [updates](../guides/images.md#update-images)
        /// the app if one has moved.
        LABEL_UPDATE_SCHEDULE = "BRAMBLE_UPDATE_SCHEDULE", "A cron expression in UTC, such as `0 4 * * SUN`";
        update_schedule() -> Option<Schedule> = parse::cron, Reject, in_place(DOCKER_LIFECYCLE);

        /// Starts this many instances of a new version, and waits for `promote` or `withdraw`.
        LABEL_CANARY = "BRAMBLE_CANARY", "`1%` to `100%`, or a count";
        canary() -> Option<CanarySize> = canary_size, Reject, in_place(ROUTING_LABELS);

        /// Starts a full set of instances of a new version, and waits for `promote` or `withdraw`.
        LABEL_BLUE_GREEN = "BRAMBLE_BLUEGREEN", "`true`";
        blue_green() -> bool = parse::boolean_word, Reject, in_place(ROUTING_LABELS);

        /// Sets how long an instance without health or readiness checks must run before it is ready.
        LABEL_READY_AFTER = "BRAMBLE_READY_AFTER", "`0s` to `7d`; default `5s`";
        ready_after_ms() -> Option<u64> = parse::duration_or_zero, Reject, in_place(ROUTING_LABELS);

        /// Replaces tasks when their resources change, instead of resizing them in place. Use it for
        /// apps that read their limits only at startup, such as a JVM.
        LABEL_RESIZE = "BRAMBLE_RESIZE", "`restart`";
        resizes_by_restart() -> bool = parse::resize, Warn, in_place(ROUTING_LABELS);
    }
    Lifecycle {
        /// With `docker`, the tasks [behave like Docker's containers](projects.md#lifecycle).
        /// Apps from Compose files and `docker run` get this value.
        LABEL_LIFECYCLE = "BRAMBLE_LIFECYCLE", "`marathon` (default), `docker`";
        has_docker_lifecycle() -> bool = parse::lifecycle, Reject, NEW_TASKS;

        /// With `report`, a task is unhealthy after `maxConsecutiveFailures` failed checks, and keeps
        /// running.
        LABEL_ON_UNHEALTHY = "BRAMBLE_ON_UNHEALTHY", "`replace` (default), `report`";
        only_reports_health() -> bool = parse::on_unhealthy, Reject, NEW_TASKS;

        /// With `on-failure`, an instance whose task exits with code 0 is complete and is not
        /// restarted. With `never`, no exit code causes a restart.
        LABEL_RESTART = "BRAMBLE_RESTART", "`always` (default), `on-failure`, `never`";
        restart() -> RestartPolicy = parse::restart, Warn, in_place(VOLUMES);

        /// With `BRAMBLE_RESTART=on-failure`, an instance that has been restarted this many times stays exited.
        LABEL_RESTART_ATTEMPTS = "BRAMBLE_RESTART_ATTEMPTS", "1 to 10000";
        restart_attempts() -> Option<u32> = parse::instances, Reject, in_place(VOLUMES);

        /// Sets when a deployment continues with the apps that depend on this one. Rolling updates
        /// wait for health checks even with `started`. `completed` implies
        /// `BRAMBLE_RESTART=on-failure`.
        LABEL_READY_WHEN = "BRAMBLE_READY_WHEN", "`started`, `healthy` (default), `completed`";
        ready_when() -> ReadyWhen = parse::ready_when, Warn, in_place(VOLUMES);

        /// Keeps `instances` at the number of reachable, undrained nodes that meet the app's
        /// constraints. Add the constraint `["hostname", "UNIQUE"]` for one task per node. An app
        /// with 0 instances stays stopped.
        LABEL_GLOBAL = "BRAMBLE_GLOBAL", "`true`";
        is_global() -> bool = parse::exact_boolean, Warn, in_place(VOLUMES);
    }
    Task {
        /// Lets the tasks [subscribe as Mesos frameworks](../guides/frameworks.md#authentication)
        /// without credentials.
        LABEL_FRAMEWORK = "BRAMBLE_FRAMEWORK", "`true`";
        may_run_frameworks() -> bool = parse::exact_boolean, Warn, NEW_TASKS;

        /// Gives the tasks a [key-value endpoint](../guides/key-value-store.md) with etcd's v2 API on
        /// `127.0.0.1:2379` and `:4001`.
        LABEL_KV = "BRAMBLE_KV", "`true`";
        has_kv_endpoint() -> bool = parse::exact_boolean, Warn, NEW_TASKS;

        /// Lists the variables that bramble does not add to the tasks' environment. Apps from
        /// Compose files and `docker run` get `HOST,PORT`.
        LABEL_OMIT_ENV = "BRAMBLE_OMIT_ENV", "Names, separated by commas";
        omitted_variables() -> Vec<&'a str> = parse::comma_list, Warn, NEW_TASKS;

        /// Keeps the tasks waiting until these paths exist on their node, instead of creating them. Compose's
        /// `create_host_path: false` sets it.
        LABEL_REQUIRED_PATHS = "BRAMBLE_REQUIRED_PATHS", "Host paths of the app's volumes, separated by commas";
        required_paths() -> Vec<&'a str> = parse::comma_list, Warn, NEW_TASKS;

        /// Declares that these paths are the same on all nodes, or disposable. Backups leave them out, and the app
        /// never waits for them.
        LABEL_STATELESS_PATHS = "BRAMBLE_STATELESS_PATHS", "Host paths of the app's volumes, separated by commas";
        stateless_paths() -> Vec<&'a str> = parse::comma_list, Warn, NEW_TASKS;

        /// Sets the owner and mode of secret files. Otherwise, only the task's user can read them.
        LABEL_SECRET_FILES = "BRAMBLE_SECRET_FILES",
            "A comma-separated list of `PATH=UID:GID:MODE`, such as `/run/secrets/key=0:0:0444`";
        secret_files() -> Vec<FileAccess> = parse::file_access, Reject, NEW_TASKS;

        /// [Replicates](../guides/volumes.md#replicate-a-volume) the app's named and persistent
        /// volumes. Removing the label does not end replication.
        LABEL_REPLICATION = "BRAMBLE_REPLICATION",
            "A list of `copies`, `interval`, `failover` and `failover_after`, such as `copies=2,interval=1m`";
        replication() -> Option<Replication> =
            replication::parse, RejectNew(|text| replication::parse(text).map(drop)), NEW_TASKS;

        /// Runs with `/bin/sh -c` in each task before a [full backup](../guides/backup-and-recovery.md#dump-a-database-first)
        /// copies any data. If it fails, the backup is partial and lacks the app's data.
        "BRAMBLE_BACKUP_COMMAND", "A command line";
        backup_command() -> Option<&'a str> = parse::text, Warn, in_place(FULL_BACKUP);

        /// Chooses [how](../guides/backup-and-recovery.md#back-up) a backup copies the app's data that has no snapshots,
        /// whatever `--pause` and `--live` say.
        "BRAMBLE_BACKUP_COPY", "`pause` or `live`";
        backup_copy() -> Option<crate::model::PlainVolumeCopy> = parse::backup_copy, Warn, in_place(NODE_LOSS);

        /// The time after which an app that a backup has paused starts again. The backup is then partial.
        "BRAMBLE_BACKUP_PAUSE_LIMIT", "A duration; default `2h`";
        backup_pause_limit_ms() -> Option<u64> = parse::duration, Warn, in_place(NODE_LOSS);
    }
    Placement {
        /// Runs the tasks only on nodes that run this app, and
        /// [follows it](../guides/deployments.md#place-apps-together-or-apart) when it moves.
        LABEL_PLACE_WITH = "BRAMBLE_PLACE_WITH", "An app ID, absolute or within the app's group";
        placed_with() -> Option<&'a str> = parse::app_reference, Reject, NEW_TASKS;

        /// Keeps the tasks and those of the listed apps on different nodes.
        LABEL_PLACE_APART = "BRAMBLE_PLACE_APART", "Comma-separated app IDs, which may end with `*`";
        placed_apart() -> Vec<&'a str> = parse::app_patterns, Reject, NEW_TASKS;

        /// Runs the tasks in the network namespace of a task of this app, and restarts them with it.
        LABEL_NETWORK_OF = "BRAMBLE_NETWORK_OF", "An app ID, absolute or within the app's group";
        network_owner() -> Option<&'a str> = parse::app_reference, Reject, NEW_TASKS;

        /// Prevents tasks from moving to new or returning nodes.
        LABEL_REBALANCE = "BRAMBLE_REBALANCE", "`never`";
        never_rebalances() -> bool = parse::rebalance, Warn, in_place(ROUTING_LABELS);

        /// Stops the tasks on a node that has been [disconnected](../internals/partitions.md) from
        /// all masters for this time.
        LABEL_ON_PARTITION = "BRAMBLE_ON_PARTITION", "`keep` (default), or `stop:1s` to `stop:7d`";
        stop_on_partition_ms() -> Option<u64> = parse::on_partition, Reject, NEW_TASKS;

        /// Lists the [devices](../guides/volumes.md#devices) that each task needs.
        LABEL_DEVICES = "BRAMBLE_DEVICES", "A comma-separated list, such as `usb:10c4:ea60`";
        devices() -> Vec<DeviceRequest> = device_requests, Reject, NEW_TASKS;

        /// Guarantees at most one running instance, even during a network partition.
        LABEL_SINGLE_INSTANCE = "MARATHON_SINGLE_INSTANCE_APP", "`true`";
        is_singleton() -> bool = parse::exact_boolean, Warn, NEW_TASKS;
    }
    ServicePort {
        /// Sets [which clients can connect](../guides/service-discovery.md#restrict-access) to the service
        /// ports and HTTP routes.
        LABEL_SERVICE = "BRAMBLE_SERVICE", "`network` (default), `route`, `cluster`, `off`";
        service() -> Option<ServiceAccess> = parse::service, Reject, in_place(ROUTING_LABELS);

        /// Serves the service port [only at these addresses](../guides/service-discovery.md#restrict-access),
        /// on the nodes that have them.
        LABEL_BIND = "BRAMBLE_BIND", "Comma-separated IPv4 addresses";
        bind_addresses() -> Vec<Ipv4Addr> = parse::addresses, Reject, in_place(DOCKER_LIFECYCLE);

        /// Selects a random task, the task with the fewest connections, or the same task for each
        /// client address.
        "BRAMBLE_BALANCE", "`random` (default), `leastconn`, `source`";
        balance() -> Balance = parse::balance, Reject, in_place(ROUTING_LABELS);

        /// Sends the client's address to tasks with version 1 of the PROXY protocol.
        LABEL_PROXY_PROTOCOL = "BRAMBLE_PROXY_PROTOCOL", "`true`";
        proxy_protocol() -> bool = parse::boolean, Reject, in_place(ROUTING_LABELS);
    }
    Routing {
        /// With `vip`, the app's names on its networks resolve to a
        /// [service address](../guides/networks.md#service-addresses) instead of its tasks.
        LABEL_ENDPOINT_MODE = "BRAMBLE_ENDPOINT_MODE", "`dnsrr` (default), `vip`";
        has_service_address() -> bool = parse::endpoint_mode, Reject, NEW_TASKS;

        /// Moves the [cluster address](../guides/networks.md#floating-cluster-address) to a node that runs the app.
        LABEL_CLUSTER_ADDRESS = "BRAMBLE_CLUSTER_ADDRESS", "`follow`";
        attracts_cluster_address() -> bool = parse::follow, Reject, in_place(DOCKER_LIFECYCLE);

        /// Selects the [certificate](../guides/http.md#use-your-own-certificate) for the app's HTTPS
        /// routes.
        LABEL_CERTIFICATE = "BRAMBLE_CERTIFICATE", "The name of a secret";
        certificate() -> Option<&'a str> = parse::text, Warn, in_place(ROUTING_LABELS);

        /// Trusts these certificates of the [other hosts](../guides/http.md#route-to-another-host) to which the app's
        /// routes lead, even if they are self-signed or have another name.
        "BRAMBLE_BACKEND_FINGERPRINTS", "Comma-separated SHA-256 fingerprints";
        backend_fingerprints() -> Vec<String> = parse::fingerprints, Reject, NEW_TASKS;

        /// Sets how long a request to a route may [make no progress](http.md#timeouts)
        /// before its response starts.
        "BRAMBLE_HTTP_TIMEOUT", "`1s` to `7d`; default `60s`";
        http_timeout_ms() -> Option<u64> =
            parse::duration, RejectNew(|text| duration_ms(text).map(drop)), in_place(ROUTING_LABELS);

        /// Sets how long open connections may
        /// [delay a task's stop signal](http.md#long-requests-during-updates).
        "BRAMBLE_DRAIN_TIMEOUT", "`1s` to `1h`; default `1s`";
        drain_timeout_ms() -> Option<u64> =
            parse::duration, RejectNew(parse::check_drain_timeout), in_place(ROUTING_LABELS);
    }
    Route {
        /// Routes these hosts to the app. `*.example.com` matches one label in place of the `*`.
        /// Internationalized names are converted to Punycode. A name with a port is rejected,
        /// because routes ignore the port in the `Host` header.
        "VHOST", "Comma-separated hostnames";
        hosts() -> Vec<String> = parse::hosts, RejectNew(parse::check_hosts), in_place(ROUTING_LABELS);

        /// Routes only matching paths. `/api` also matches `/apiary`. Begin the value with `-i` to
        /// ignore case.
        "PATH", "Space-separated path prefixes";
        paths() -> Vec<String> = parse::words, Warn, in_place(ROUTING_LABELS);

        /// Routes with a higher weight are tried first. The default is 0, or 1 for a route with a
        /// path.
        "BACKEND_WEIGHT", "An integer";
        weight() -> i32 = parse::integer, Warn, in_place(ROUTING_LABELS);

        /// Disables the route, and restricts the service port to the cluster.
        "ENABLED", "`false`";
        is_disabled() -> bool = parse::not_route_true, Warn, in_place(ROUTING_LABELS);

        /// Redirects HTTP to HTTPS with status 301.
        "REDIRECT_TO_HTTPS", "`true`";
        redirects_to_https() -> bool = parse::route_boolean, Warn, in_place(ROUTING_LABELS);

        /// Enables HSTS for six months.
        "USE_HSTS", "`true`";
        hsts() -> bool = parse::route_boolean, Warn, in_place(ROUTING_LABELS);

        /// Enables sticky sessions with the cookie `mesosphere_server_id`. For a route with a path,
        /// the name has a suffix for the app.
        "STICKY", "`true`";
        is_sticky() -> bool = parse::route_boolean, Warn, in_place(ROUTING_LABELS);

        /// Requires basic authentication. Create an entry with `htpasswd -nB USER`. A hash other than
        /// bcrypt, SHA-256 or SHA-512 admits nobody. Also restricts the service port to the cluster,
        /// unless `BRAMBLE_SERVICE` is set to `network`.
        "AUTH", "`REALM:USER:HASH`, and `,USER:HASH` for each further user";
        credentials() -> Option<&'a str> = parse::text, Warn, in_place(ROUTING_LABELS);

        /// Asks this [authentication server](../guides/http.md#forward-authentication) whether to admit each
        /// request. Also restricts the service port to the cluster.
        LABEL_FORWARD_AUTH = "FORWARD_AUTH", "A URL";
        forward_auth() -> Option<&'a str> = parse::text, Warn, in_place(DOCKER_LIFECYCLE);

        /// Passes these headers of that server's response to the app. The default is `Remote-User`,
        /// `Remote-Groups`, `Remote-Email` and `Remote-Name`.
        "FORWARD_AUTH_HEADERS", "Comma-separated names";
        forward_auth_headers() -> Vec<&'a str> = parse::comma_list, Warn, in_place(DOCKER_LIFECYCLE);

        /// Applies these [middlewares of the cluster](../guides/http.md#shared-middlewares). The route is disabled while
        /// one is not defined. Also restricts the service port to the cluster.
        LABEL_MIDDLEWARES = "MIDDLEWARES", "Comma-separated names";
        middlewares() -> Option<&'a str> = parse::text, Warn, in_place(ROUTING_LABELS);

        /// With `https`, the proxy connects to the tasks with TLS, and accepts any certificate.
        "BACKEND_SCHEME", "`http` (default), `https`";
        has_tls_backend() -> bool = parse::is_https, Reject, in_place(ROUTING_LABELS);

        /// Sends the requests to [another host](../guides/http.md#route-to-another-host) while the app runs.
        "BACKEND_URL", "Such as `https://192.168.1.5:5001`";
        backend_url() -> Option<BackendUrl> = BackendUrl::parse, Reject, in_place(ROUTING_LABELS);

        /// Allows only these clients. The list also applies to the service port, which the cluster
        /// itself can always use.
        "BACKEND_NETWORK_ALLOWED_ACL", "Space-separated addresses or CIDR ranges";
        allowed_clients() -> Vec<String> =
            parse::words, RejectNew(parse::check_networks), in_place(ROUTING_LABELS);

        /// Strips this prefix from the request path.
        "HTTP_BACKEND_PROXYPASS_PATH", "A path";
        stripped_prefix() -> Option<&'a str> = parse::text, Warn, in_place(ROUTING_LABELS);

        /// Replaces the `Location` header when the app redirects to its own host. `\3` stands for the
        /// original path and query, `\1` for the scheme, host and port, and `\2` for the port:
        /// `/sub\3` turns `/login` into `/sub/login`. In JSON, write `"/sub\\3"`.
        "HTTP_BACKEND_REVPROXY_PATH", "A path";
        location_rewrite() -> Option<&'a str> = parse::text, Warn, in_place(ROUTING_LABELS);

        /// Redirects requests for `/` to this location.
        "HTTP_BACKEND_REDIR", "A path or URL";
        root_redirect() -> Option<&'a str> = parse::text, Warn, in_place(ROUTING_LABELS);
    }
    Autoscaling {
        /// The maximum instance count.
        LABEL_AUTOSCALE_MAX = "BRAMBLE_AUTOSCALE_MAX", "`1` to `10000`";
        max_instances() -> Option<u32> = parse::instances, Reject, in_place(JOBS);

        /// The minimum instance count while the app is in use.
        LABEL_AUTOSCALE_MIN = "BRAMBLE_AUTOSCALE_MIN", "`1` (default) to `10000`";
        min_instances() -> Option<u32> = parse::instances_or_zero, Reject, in_place(JOBS);

        /// The target for HTTP requests per second per instance.
        LABEL_AUTOSCALE_RPS = "BRAMBLE_AUTOSCALE_RPS", "A number, such as `50`";
        target_rate() -> Option<f64> = parse::rate, Reject, in_place(JOBS);

        /// The target for concurrent HTTP requests per instance.
        LABEL_AUTOSCALE_CONCURRENCY = "BRAMBLE_AUTOSCALE_CONCURRENCY", "A number, such as `8`";
        target_concurrency() -> Option<f64> = parse::concurrency, Reject, in_place(JOBS);

        /// The target for mean response time.
        LABEL_AUTOSCALE_LATENCY = "BRAMBLE_AUTOSCALE_LATENCY", "Milliseconds, such as `200ms`";
        target_latency_ms() -> Option<f64> = parse::latency, Reject, in_place(JOBS);

        /// The target for mean utilization of the app's `cpus`.
        LABEL_AUTOSCALE_CPU = "BRAMBLE_AUTOSCALE_CPU", "`1%` to `100%`";
        target_cpu_percent() -> Option<f64> = parse::percentage, Reject, in_place(JOBS);

        /// The target for mean utilization of the app's `mem`.
        LABEL_AUTOSCALE_MEM = "BRAMBLE_AUTOSCALE_MEM", "`1%` to `100%`";
        target_memory_percent() -> Option<f64> = parse::percentage, Reject, in_place(JOBS);

        /// The per-instance target for a [custom metric](../guides/autoscaling.md#custom-metrics).
        LABEL_AUTOSCALE_METRIC = "BRAMBLE_AUTOSCALE_METRIC", "Such as `queue_length=10`";
        custom_metric() -> Option<CustomMetric> = parse::metric, Reject, in_place(JOBS);

        /// The idle time after which the app [scales to zero](../guides/autoscaling.md#scale-to-zero).
        LABEL_AUTOSCALE_IDLE = "BRAMBLE_AUTOSCALE_IDLE", "`1s` to `7d`";
        idle_ms() -> Option<u64> = parse::duration, Reject, in_place(JOBS);
    }
    Compose {
        /// The Compose project that the app was deployed from.
        LABEL_PROJECT = "com.docker.compose.project", "A name";
        project() -> Option<&'a str> = Ok::<_, String>, Warn, in_place(PROJECT_LABEL);

        /// The name of the app's container in the [Docker API](../guides/docker-socket.md). A service gets it from
        /// `container_name`.
        LABEL_CONTAINER_NAME = "BRAMBLE_CONTAINER_NAME", "A name";
        container_name() -> Option<&'a str> = parse::text, Warn, in_place(DOCKER_LIFECYCLE);
        /// Decides whether a service's mount of `docker.sock` gets the [Docker socket](../guides/docker-socket.md).
        /// Only the translation of Compose files and `docker run` reads it.
        LABEL_DOCKER_SOCKET = "BRAMBLE_DOCKER_SOCKET", "`true`, `false`";
        wants_docker_socket() -> bool = parse::boolean, Warn, in_place(DOCKER_LIFECYCLE);
        /// Maps the [entry points](../guides/compose.md#entry-points) of a service's Traefik routers. Only the
        /// translation of Compose files and `docker run` reads it.
        LABEL_ENTRY_POINTS = "BRAMBLE_ENTRYPOINTS", "`NAME=http`, `NAME=https` or `NAME=none`, separated by commas";
        entry_points() -> Option<&'a str> = parse::text, Warn, in_place(ENTRY_POINTS_LABEL);
        /// The directory that a project without a name was deployed from.
        LABEL_WORKING_DIR = "com.docker.compose.project.working_dir", "A path";
        working_dir() -> Option<&'a str> = Ok::<_, String>, Warn, in_place(WORKING_DIR_LABEL);
    }
}

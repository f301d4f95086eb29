//! How each `docker run` option is translated. Includes common podman and nerdctl options.

/// How an option is translated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Handling {
    /// The option maps to a field of the app.
    Field,
    /// The option is passed through to `container.docker.parameters`.
    Parameter,
    /// The option matches bramble's behavior or has no effect on the app.
    NoOp,
    /// Unsupported; holds the note for the user.
    Unsupported(&'static str),
}

const FIELDS: [&str; 34] = [
    "cpu-period",
    "cpu-quota",
    "cpus",
    "detach",
    "entrypoint",
    "env",
    "expose",
    "health-cmd",
    "health-interval",
    "health-retries",
    "health-start-period",
    "health-timeout",
    "interactive",
    "label",
    "link",
    "memory",
    "memory-reservation",
    "mount",
    "name",
    "net",
    "net-alias",
    "network",
    "network-alias",
    "no-healthcheck",
    "privileged",
    "publish",
    "publish-all",
    "pull",
    "restart",
    "rm",
    "stop-timeout",
    "tty",
    "tz",
    "volume",
];
const PARAMETERS: [&str; 21] = [
    "add-host",
    "cap-add",
    "cap-drop",
    "device",
    "dns",
    "dns-search",
    "group-add",
    "hostname",
    "init",
    "memory-swap",
    "oom-score-adj",
    "pids-limit",
    "read-only",
    "security-opt",
    "shm-size",
    "stop-signal",
    "sysctl",
    "tmpfs",
    "ulimit",
    "user",
    "workdir",
];
const NO_OPS: [&str; 40] = [
    "annotation",
    "attach",
    "authfile",
    "cgroupns",
    "cgroups",
    "cidfile",
    "conmon-pidfile",
    "cpu-count",
    "cpu-percent",
    "cpu-shares",
    "detach-keys",
    "disable-content-trust",
    "health-log-destination",
    "health-on-failure",
    "health-start-interval",
    "help",
    "http-proxy",
    "image-volume",
    "io-maxbandwidth",
    "io-maxiops",
    "isolation",
    "kernel-memory",
    "log-driver",
    "log-opt",
    "lxc-conf",
    "memory-swappiness",
    "no-hosts",
    "oom-kill-disable",
    "pidfile",
    "quiet",
    "read-only-tmpfs",
    "replace",
    "requires",
    "rmi",
    "sdnotify",
    "sig-proxy",
    "systemd",
    "tls-verify",
    "umask",
    "volume-driver",
];
const ADDRESS_NOTE: &str = "ignored: bramble assigns addresses";
const DISK_IO_NOTE: &str = "ignored: disk I/O limits are not supported";
const PLATFORM_NOTE: &str = "ignored: each node pulls the image for its own architecture";
const DNS_NOTE: &str = "ignored: DNS resolution follows the host's settings";
const CPU_NOTE: &str = "ignored: apps share CPUs in proportion to their cpus";
const USERNS_NOTE: &str =
    "ignored: root in a container is the host's root with reduced capabilities";
const UNSUPPORTED: [(&str, &str); 36] = [
    ("arch", PLATFORM_NOTE),
    ("blkio-weight", DISK_IO_NOTE),
    ("blkio-weight-device", DISK_IO_NOTE),
    ("cgroup-parent", "ignored: bramble manages its own cgroups"),
    ("cpu-rt-period", CPU_NOTE),
    ("cpu-rt-runtime", CPU_NOTE),
    ("cpuset-cpus", CPU_NOTE),
    ("cpuset-mems", "ignored: memory is allocated by each app's mem"),
    ("device-cgroup-rule", "ignored: add each device individually"),
    ("device-read-bps", DISK_IO_NOTE),
    ("device-read-iops", DISK_IO_NOTE),
    ("device-write-bps", DISK_IO_NOTE),
    ("device-write-iops", DISK_IO_NOTE),
    ("dns-opt", DNS_NOTE),
    ("dns-option", DNS_NOTE),
    ("domainname", "ignored: put the fully qualified name in hostname"),
    ("env-file", "not read: copy its variables to env"),
    ("gidmap", USERNS_NOTE),
    ("gpus", "ignored: add the GPU's device with the parameter device=/dev/dri"),
    ("ip", ADDRESS_NOTE),
    ("ip6", ADDRESS_NOTE),
    ("ipc", "ignored: use a volume or a pod to share memory"),
    ("label-file", "not read: copy its labels to labels"),
    ("link-local-ip", ADDRESS_NOTE),
    ("mac-address", ADDRESS_NOTE),
    ("pid", "ignored: each container has its own PID namespace"),
    ("platform", PLATFORM_NOTE),
    ("pod", "ignored: define a pod for containers that share a network"),
    ("runtime", "ignored: bramble has a built-in runtime"),
    (
        "secret",
        "ignored: store the value with `bramble secret create` and reference it in secrets and \
         env",
    ),
    ("storage-opt", "ignored: container storage limits are not supported"),
    ("uidmap", USERNS_NOTE),
    ("use-api-socket", "ignored: mount /var/run/docker.sock for a read-only Docker socket"),
    ("userns", USERNS_NOTE),
    ("uts", "ignored: set hostname instead"),
    ("volumes-from", "ignored: add the volume to the app directly"),
];
/// Options without a value.
const FLAGS: [&str; 21] = [
    "detach",
    "disable-content-trust",
    "help",
    "http-proxy",
    "init",
    "interactive",
    "no-healthcheck",
    "no-hosts",
    "oom-kill-disable",
    "privileged",
    "publish-all",
    "quiet",
    "read-only",
    "read-only-tmpfs",
    "replace",
    "rm",
    "rmi",
    "sig-proxy",
    "tls-verify",
    "tty",
    "use-api-socket",
];
const SHORT: [(char, &str); 15] = [
    ('a', "attach"),
    ('c', "cpu-shares"),
    ('d', "detach"),
    ('e', "env"),
    ('h', "hostname"),
    ('i', "interactive"),
    ('l', "label"),
    ('m', "memory"),
    ('P', "publish-all"),
    ('p', "publish"),
    ('q', "quiet"),
    ('t', "tty"),
    ('u', "user"),
    ('v', "volume"),
    ('w', "workdir"),
];

/// Returns how an option is translated, or `None` if the option is unknown.
pub(crate) fn handling(name: &str) -> Option<Handling> {
    let unsupported = UNSUPPORTED.iter().find(|(option, _)| *option == name);
    match name {
        _ if FIELDS.contains(&name) => Some(Handling::Field),
        _ if PARAMETERS.contains(&name) => Some(Handling::Parameter),
        _ if NO_OPS.contains(&name) => Some(Handling::NoOp),
        _ => unsupported.map(|(_, text)| Handling::Unsupported(text)),
    }
}

pub(crate) fn is_flag(name: &str) -> bool {
    FLAGS.contains(&name)
}

/// Returns the long name of a short option such as `-p`.
pub(crate) fn long(short: char) -> Option<&'static str> {
    SHORT.iter().find(|(letter, _)| *letter == short).map(|(_, name)| *name)
}

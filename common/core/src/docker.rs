//! The `docker run` options in `container.docker.parameters`: supported options, ignored options,
//! and alternatives to unsupported ones.

mod capability;
mod value;

pub use capability::{CAPABILITIES, DEFAULT_CAPABILITIES};

use capability::capability;
use std::str::FromStr;
use thiserror::Error;
use value::{bytes, device, flag, host, is_signal, pair, signed, ulimit, volume};

/// Options that match bramble's default behavior or have no effect that an app could observe.
const IGNORED: [&str; 23] = [
    "attach",
    "c",
    "cidfile",
    "cpu-shares",
    "d",
    "detach",
    "disable-content-trust",
    "expose",
    "log-opt",
    "lxc-conf",
    "m",
    "memory",
    "memory-reservation",
    "memory-swappiness",
    "name",
    "oom-kill-disable",
    "pull",
    "quiet",
    "restart",
    "rm",
    "sig-proxy",
    "stop-timeout",
    "volume-driver",
];
/// Unsupported options, each with its alternative.
const ALTERNATIVES: [(&str, &str); 28] = [
    ("blkio-weight", "remove it; bramble does not weight disk I/O"),
    ("cgroup-parent", "remove it; bramble manages its own cgroups"),
    ("cpu-period", "set resourceLimits.cpus"),
    ("cpu-quota", "set resourceLimits.cpus"),
    ("cpus", "set resourceLimits.cpus"),
    ("cpuset-cpus", "remove it; tasks share all CPUs in proportion to cpus"),
    ("cpuset-mems", "remove it; tasks share all memory, limited by mem"),
    ("dns-opt", "remove it; containers use the host's resolver options"),
    ("dns-option", "remove it; containers use the host's resolver options"),
    ("env-file", "set the variables in env"),
    ("gpus", "pass the GPU with device=/dev/dri or the label BRAMBLE_DEVICES"),
    ("health-cmd", "use a health check with protocol COMMAND"),
    ("ip", "remove it; bramble assigns IP addresses"),
    ("ipc", "remove it; use a volume or a pod to share memory between containers"),
    ("label-file", "set the labels in labels"),
    ("link", "put both apps on one network, and set network-alias in the other app"),
    ("mount", "use container.volumes"),
    ("p", "use portMappings"),
    ("pid", "remove it; each container has its own PID namespace"),
    ("publish", "use portMappings"),
    ("publish-all", "use portMappings"),
    ("P", "use portMappings"),
    ("runtime", "remove it; bramble has a single runtime"),
    ("t", "set \"tty\": true in the app"),
    ("tty", "set \"tty\": true in the app"),
    ("userns", "remove it; root in a container is the host's root with reduced capabilities"),
    ("uts", "remove it, or set hostname"),
    ("volumes-from", "add the volume to each app"),
];
/// Values of the `network` option that select a mode instead of a network.
pub const NETWORK_MODES: [&str; 4] = ["host", "bridge", "none", "default"];
/// Placeholder for the address at which a container reaches its host.
pub const HOST_GATEWAY: &str = "host-gateway";
#[derive(Debug, PartialEq, Eq, Error)]
pub enum ParameterError {
    #[error("docker parameter {key:?} is not supported; remove it from the app")]
    Unknown { key: String },
    #[error("docker parameter {key:?} is not supported: {way}")]
    HasAlternative { key: String, way: &'static str },
    #[error("docker parameter {key:?} cannot be {value:?}: {expected}")]
    Value { key: String, value: String, expected: &'static str },
    #[error("docker parameter {key:?} needs a node that allows {flag}")]
    NotAllowed { key: String, flag: &'static str },
}

/// A process resource limit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ulimit {
    /// The limit's name, such as `RLIMIT_NOFILE`.
    pub kind: String,
    pub soft: u64,
    pub hard: u64,
}

/// The supported options.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Parameters {
    pub env: Vec<(String, String)>,
    pub labels: Vec<(String, String)>,
    pub hostname: Option<String>,
    pub workdir: Option<String>,
    pub entrypoint: Option<Vec<String>>,
    pub user: Option<String>,
    pub groups: Vec<String>,
    /// Lines for `/etc/hosts`: name, address.
    pub hosts: Vec<(String, String)>,
    pub dns: Vec<String>,
    pub dns_search: Vec<String>,
    pub ulimits: Vec<Ulimit>,
    pub cap_add: Vec<String>,
    pub cap_drop: Vec<String>,
    pub read_only: bool,
    pub privileged: bool,
    pub shm_bytes: Option<u64>,
    pub pids_limit: Option<i64>,
    /// Path and mount options.
    pub tmpfs: Vec<(String, Vec<String>)>,
    /// Host path, container path, writable.
    pub volumes: Vec<(String, String, bool)>,
    pub devices: Vec<HostDevice>,
    pub sysctls: Vec<(String, String)>,
    pub stop_signal: Option<String>,
    pub oom_score_adj: Option<i32>,
    /// The combined memory and swap limit in bytes; -1 means unlimited swap.
    pub memory_swap: Option<i64>,
    /// Run an init process that reaps orphans and forwards signals.
    pub init: bool,
    /// Processes gain no privileges from setuid bits or file capabilities.
    pub no_new_privileges: bool,
    /// Ignore the image's health check.
    pub no_healthcheck: bool,
    /// Keep standard input open. Applies only with Docker's lifecycle.
    pub interactive: bool,
    /// Do not store the output.
    pub discards_output: bool,
    /// Disable the seccomp filter.
    pub unconfined: bool,
    /// The values of the `network` option.
    pub networks: Vec<NetworkOption>,
    /// DNS names on all of the networks.
    pub network_aliases: Vec<String>,
}

/// A value of the `network` option: `NAME`, or `name=NAME,alias=ALIAS,...`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NetworkOption {
    pub name: String,
    pub aliases: Vec<String>,
}

impl NetworkOption {
    fn parse(value: &str) -> Option<NetworkOption> {
        if !value.contains('=') {
            return Some(NetworkOption { name: value.into(), aliases: Vec::new() });
        }
        let mut option = NetworkOption::default();
        for field in value.split(',') {
            match field.trim().split_once('=')? {
                ("name", name) => option.name = name.into(),
                ("alias", alias) => option.aliases.push(alias.into()),
                _ => return None,
            }
        }
        Some(option).filter(|option| !option.name.is_empty())
    }

    /// Returns whether the value names a network instead of selecting a mode.
    pub fn is_named(&self) -> bool {
        !NETWORK_MODES.contains(&self.name.as_str())
    }
}

/// A host device passed to a task.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HostDevice {
    pub host_path: String,
    pub container_path: String,
    /// Any combination of `r`, `w` and `m`.
    pub access: String,
}

impl Parameters {
    /// Parses an app's parameters in order.
    ///
    /// # Errors
    /// Fails on the first option that is unsupported or has an invalid value.
    pub fn parse(options: &[(String, String)]) -> Result<Self, ParameterError> {
        let mut parsed = Self::default();
        for (key, value) in options {
            let key = key.trim_start_matches('-');
            if IGNORED.contains(&key) {
                continue;
            }
            if let Some((_, alternative)) = ALTERNATIVES.iter().find(|(option, _)| *option == key) {
                return Err(ParameterError::HasAlternative { key: key.into(), way: alternative });
            }
            parsed.apply_option(key, value.trim())?;
        }
        Ok(parsed)
    }

    /// Like [`Parameters::parse`], for options that have been validated. Invalid ones are ignored.
    pub fn of(options: &[(String, String)]) -> Self {
        Self::parse(options).unwrap_or_default()
    }

    fn apply_option(&mut self, key: &str, value: &str) -> Result<(), ParameterError> {
        let invalid = |expected| ParameterError::Value {
            key: key.to_string(),
            value: value.to_string(),
            expected,
        };
        let text = || {
            if value.is_empty() {
                Err(invalid("it must not be empty"))
            } else {
                Ok(value.to_string())
            }
        };
        match key {
            "env" | "e" => {
                self.env.push(pair(value, '=').ok_or_else(|| invalid("use NAME=value"))?)
            }
            "log-driver" => self.discards_output = value == "none",
            "label" | "l" => {
                let label = pair(value, '=').unwrap_or((value.to_string(), String::new()));
                self.labels.push(label);
            }
            "hostname" | "h" => self.hostname = Some(text()?),
            "workdir" | "w" => {
                let dir = Some(value).filter(|v| v.starts_with('/'));
                self.workdir =
                    Some(dir.ok_or_else(|| invalid("use an absolute path"))?.to_string());
            }
            "entrypoint" => {
                self.entrypoint =
                    Some(if value.is_empty() { Vec::new() } else { vec![value.to_string()] });
            }
            "user" | "u" => self.user = Some(text()?),
            "group-add" => self.groups.push(text()?),
            "add-host" => {
                let hint = "use NAME:ADDRESS, or NAME:host-gateway for the host";
                self.hosts.push(host(value).ok_or_else(|| invalid(hint))?);
            }
            "dns" => {
                ::core::net::IpAddr::from_str(value).map_err(|_| invalid("use an IP address"))?;
                self.dns.push(value.to_string());
            }
            "dns-search" => self.dns_search.push(text()?),
            "ulimit" => {
                self.ulimits.push(ulimit(value).ok_or_else(|| invalid("use NAME=SOFT:HARD"))?)
            }
            "cap-add" | "cap-drop" => {
                let capability_name =
                    capability(value).ok_or_else(|| invalid("unknown capability"))?;
                let list = if key == "cap-add" { &mut self.cap_add } else { &mut self.cap_drop };
                list.push(capability_name);
            }
            "read-only" => {
                self.read_only = flag(value).ok_or_else(|| invalid("use true or false"))?
            }
            "privileged" => {
                self.privileged = flag(value).ok_or_else(|| invalid("use true or false"))?
            }
            _ => return self.apply_uncommon_option(key, value, &invalid),
        }
        Ok(())
    }

    fn apply_uncommon_option(
        &mut self,
        key: &str,
        value: &str,
        invalid: &dyn Fn(&'static str) -> ParameterError,
    ) -> Result<(), ParameterError> {
        match key {
            "shm-size" => {
                self.shm_bytes = Some(bytes(value).ok_or_else(|| invalid("use a size like 64m"))?)
            }
            "pids-limit" => {
                let limit = value.parse::<i64>().ok().filter(|l| *l >= -1 && *l != 0);
                self.pids_limit = Some(limit.ok_or_else(|| invalid("use a number"))?);
            }
            "tmpfs" => {
                let (path, options) = value.split_once(':').unwrap_or((value, ""));
                if !path.starts_with('/') {
                    return Err(invalid("use an absolute path"));
                }
                let options = options.split(',').filter(|o| !o.is_empty());
                self.tmpfs.push((path.to_string(), options.map(str::to_string).collect()));
            }
            "volume" | "v" => {
                let relative = value.starts_with(['.', '~', '$']);
                let is_named_volume = !value.starts_with('/') && value.contains(':');
                self.volumes.push(volume(value).ok_or_else(|| {
                    invalid(if relative {
                        "use an absolute host path: /HOST:/CONTAINER[:ro]"
                    } else if is_named_volume {
                        "use a persistent volume instead of a named volume: add \
                         {\"containerPath\": ..., \"persistent\": {\"size\": MIB}} to \
                         container.volumes"
                    } else {
                        "use /HOST:/CONTAINER[:ro]"
                    })
                })?)
            }
            "sysctl" => {
                // Only namespaced sysctls are allowed, because the others would affect the whole
                // host.
                const NAMESPACED: [&str; 5] =
                    ["net.", "fs.mqueue.", "kernel.shm", "kernel.msg", "kernel.sem"];
                let is_namespaced =
                    |name: &str| NAMESPACED.iter().any(|prefix| name.starts_with(prefix));
                let setting = pair(value, '=').filter(|(name, _)| is_namespaced(name));
                let hint = "use net.*, fs.mqueue.*, kernel.shm*, kernel.msg* or kernel.sem";
                self.sysctls.push(setting.ok_or_else(|| invalid(hint))?);
            }
            "i" | "interactive" => self.interactive = flag(value).unwrap_or_default(),
            "no-healthcheck" => self.no_healthcheck = true,
            "stop-signal" => self.stop_signal = Some(value.to_string()),
            "oom-score-adj" => {
                let score = value.parse::<i32>().ok().filter(|s| (0..=1000).contains(s));
                self.oom_score_adj = Some(score.ok_or_else(|| invalid("use 0 to 1000"))?);
            }
            "device" => self.devices.push(
                device(value).ok_or_else(|| invalid("use /dev/HOST[:/dev/CONTAINER][:rwm]"))?,
            ),
            "memory-swap" => {
                let limit = if value == "-1" { Some(-1) } else { signed(value) };
                self.memory_swap =
                    Some(limit.ok_or_else(|| invalid("use a size like 512m, or -1"))?);
            }
            "init" => self.init = flag(value).ok_or_else(|| invalid("use true or false"))?,
            "security-opt" => self.apply_security_opt(value).ok_or_else(|| {
                invalid("use no-new-privileges, seccomp=unconfined or apparmor=unconfined")
            })?,
            "net" | "network" => self.networks.push(
                NetworkOption::parse(value)
                    .ok_or_else(|| invalid("use NAME, or name=NAME,alias=ALIAS"))?,
            ),
            "net-alias" | "network-alias" => self.network_aliases.push(value.to_string()),
            _ => return Err(ParameterError::Unknown { key: key.to_string() }),
        }
        Ok(())
    }

    fn apply_security_opt(&mut self, option: &str) -> Option<()> {
        let (name, value) = option.split_once(['=', ':']).unwrap_or((option, ""));
        match (name, value) {
            ("no-new-privileges", value) => self.no_new_privileges = flag(value)?,
            ("seccomp", "unconfined") => self.unconfined = true,
            // bramble confines containers with neither AppArmor nor SELinux, so these are ignored.
            ("apparmor" | "label", _) => {}
            _ => return None,
        }
        Some(())
    }
}

/// Rejects a value that `docker run` would reject, even though the option has no effect here,
/// because it indicates a mistake. Applies only to new definitions; existing apps keep such values.
///
/// # Errors
/// The value is invalid.
pub fn validate_ignored_option(option: &(String, String)) -> Result<(), ParameterError> {
    let (key, value) = (option.0.trim_start_matches('-'), option.1.trim());
    let number = |value: &str| value.parse::<i64>().is_ok();
    let (is_accepted, expected) = match key {
        "m" | "memory" | "memory-reservation" => (bytes(value).is_some(), "use a size like 512m"),
        "c" | "cpu-shares" | "memory-swappiness" | "stop-timeout" => {
            (number(value), "use a number")
        }
        "restart" => {
            let (when, times) = value.split_once(':').unwrap_or((value, "0"));
            let is_valid = ["no", "always", "unless-stopped", "on-failure"].contains(&when);
            (is_valid && number(times), "use no, always, unless-stopped or on-failure")
        }
        "stop-signal" => (is_signal(value), "use a name like SIGTERM"),
        _ => (true, ""),
    };
    if is_accepted {
        Ok(())
    } else {
        Err(ParameterError::Value { key: key.into(), value: value.into(), expected })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(pairs: &[(&str, &str)]) -> Result<Parameters, ParameterError> {
        let owned: Vec<(String, String)> =
            pairs.iter().map(|(k, v)| (k.to_string(), v.to_string())).collect();
        Parameters::parse(&owned)
    }

    #[test]
    fn supported_options_are_parsed() {
        let got = parse(&[
            ("env", "A=b=c"),
            ("hostname", "web"),
            ("ulimit", "nofile=10:20"),
            ("cap-drop", "net_raw"),
            ("add-host", "db:10.0.0.1"),
            ("read-only", "true"),
            ("shm-size", "64m"),
            ("volume", "/a:/b:ro"),
            ("memory-swappiness", "0"),
            ("memory", "1024m"),
            ("restart", "always"),
            ("memory-swap", "2g"),
            ("init", ""),
            ("volume", "/srv/new:/data:z"),
            ("volume", "/c:/d:ro,rslave"),
            ("device", "/dev/ttyUSB0"),
            ("device", "/dev/ttyUSB0:/dev/zigbee:rw"),
            ("security-opt", "no-new-privileges:true"),
            ("security-opt", "apparmor=unconfined"),
            ("sysctl", "kernel.shmmax=1"),
            ("net", "host"),
            ("entrypoint", ""),
        ])
        .expect("parses");
        assert_eq!(got.env, [("A".to_string(), "b=c".to_string())]);
        let want = Ulimit { kind: "RLIMIT_NOFILE".into(), soft: 10, hard: 20 };
        assert_eq!(got.ulimits, [want]);
        assert_eq!(got.cap_drop, ["CAP_NET_RAW"]);
        assert_eq!(got.shm_bytes, Some(64 << 20));
        let volume = |host: &str, container_path: &str, rw| {
            (host.to_string(), container_path.to_string(), rw)
        };
        let volumes = [
            volume("/a", "/b", false),
            volume("/srv/new", "/data", true),
            volume("/c", "/d", false),
        ];
        assert_eq!(got.volumes, volumes);
        assert_eq!((got.memory_swap, got.init, got.no_new_privileges), (Some(2 << 30), true, true));
        let device = |container_path: &str, access: &str| HostDevice {
            host_path: "/dev/ttyUSB0".into(),
            container_path: container_path.into(),
            access: access.into(),
        };
        assert_eq!(got.devices, [device("/dev/ttyUSB0", "rwm"), device("/dev/zigbee", "rw")]);
        assert_eq!(got.networks, [NetworkOption { name: "host".into(), aliases: vec![] }]);
        assert!(got.read_only);
        assert_eq!(got.entrypoint, Some(vec![]));
    }

    #[test]
    fn new_definitions_reject_invalid_values_of_ignored_options() {
        for (key, value, is_accepted) in [
            ("stop-signal", "TERM", true),
            ("stop-signal", "sigusr1", true),
            ("stop-signal", "15", true),
            ("stop-signal", "SIGRTMIN+3", true),
            ("stop-signal", "NOPE", false),
            ("memory", "512m", true),
            ("memory", "1.5g", true),
            ("memory", "512 MiB", true),
            ("memory", "1.g", false),
            ("memory", "lots", false),
            ("restart", "on-failure:3", true),
            ("restart", "sometimes", false),
            ("cpu-shares", "many", false),
        ] {
            let result = validate_ignored_option(&(key.into(), value.into()));
            assert_eq!(result.is_ok(), is_accepted, "{key}={value}");
            assert!(
                parse(&[(key, value)]).is_ok(),
                "{key}={value} is accepted for an existing app"
            );
        }
    }

    #[test]
    fn unsupported_options_are_rejected_by_name() {
        let port = parse(&[("publish", "80:80")]).expect_err("unsupported").to_string();
        assert!(port.contains("portMappings"), "{port}");
        let error = parse(&[("volume", "data:/var/lib/x")]).expect_err("named").to_string();
        assert!(error.contains("persistent"), "{error}");
        let relative = parse(&[("volume", "./data:/x")]).expect_err("relative").to_string();
        assert!(relative.contains("absolute"), "{relative}");
        let unknown = parse(&[("bogus", "all")]).expect_err("unknown");
        assert!(unknown.to_string().contains("\"bogus\""), "{unknown}");
        for (key, value) in [
            ("env", "novalue"),
            ("ulimit", "nofile=20:10"),
            ("ulimit", "bogus=1"),
            ("workdir", "relative"),
            ("dns", "not-an-ip"),
            ("add-host", "db:not-an-ip"),
            ("cap-add", "NOPE"),
            ("shm-size", "many"),
            ("sysctl", "kernel.panic=1"),
            ("volume", "name:/data"),
            ("volume", "/a:/b:bogus"),
            ("device", "/etc/passwd"),
            ("device", "/dev/../etc/passwd"),
            ("security-opt", "seccomp=/etc/profile.json"),
            ("memory-swap", "-2"),
            ("pids-limit", "0"),
            ("oom-score-adj", "-1000"),
        ] {
            let got = parse(&[(key, value)]);
            assert!(matches!(got, Err(ParameterError::Value { .. })), "{key}={value}: {got:?}");
        }
    }
}

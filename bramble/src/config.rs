//! Node settings and their origins. Precedence: flags, `BRAMBLE_*` variables, the TOML file,
//! defaults.

mod acme;
mod args;
mod trial;

pub use args::NodeArgs;

use anyhow::{Context, Result, anyhow, bail};
use bramble_agent::DnsAccess;
use bramble_agent::inventory::{ResourceOverrides, parse_attributes, parse_resources};
use bramble_client::commands::RUN_DIR;
use bramble_core::model::ServiceAccess;
use bramble_core::text;
use bramble_master::acme::AcmeServer;
use bramble_net::JoinToken;
use bramble_protocol::executor::Isolation;
use bramble_protocol::secret::Secret;
use clap::Arg;
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::num::NonZeroU16;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The WireGuard port if none follows from the QUIC port.
const WIREGUARD_PORT: u16 = 7444;
const SETUP_CODE_CHARS_MIN: usize = 8;
const CONFIG_FILE: &str = "/etc/bramble/bramble.toml";

/// Default for `--data-dir`.
pub const DATA_DIR: &str = "/var/lib/bramble";
const KEYS: [(&str, &str); 42] = [
    ("data-dir", DATA_DIR),
    ("run-dir", RUN_DIR),
    ("isolation", "containers"),
    ("http", "[::]:8080"),
    ("chronos", ""),
    ("mesos", ""),
    ("quic", "0.0.0.0:7443"),
    ("wireguard-port", ""),
    ("name", ""),
    ("token", ""),
    ("founding", ""),
    ("join", ""),
    ("advertise-host", ""),
    ("default-network-name", ""),
    ("attributes", ""),
    ("resources", ""),
    ("open-api", "false"),
    ("setup-code", ""),
    ("allow-host-volumes", "false"),
    ("allow-privileged", "false"),
    ("host-kv", "false"),
    ("kv-write-rate", "200"),
    ("insecure-registries", ""),
    ("docker-config", ""),
    ("access-control-allow-origin", ""),
    ("artifact-store", "false"),
    ("dns", "network"),
    ("service-ports", "network"),
    ("acme", ""),
    ("acme-mail", ""),
    ("acme-authority", ""),
    ("acme-hosts", ""),
    ("acme-dns", ""),
    ("acme-dns-servers", ""),
    ("acme-dns-timeout", "10m"),
    ("webhook", ""),
    ("cgroup-parent", ""),
    // Matches Mesos: five pings at 15 s intervals. A restarted agent reconnects within a second or
    // two.
    ("agent-timeout", "75s"),
    ("rebalance", "true"),
    // Long enough that a master remains a voter across a reboot.
    ("voter-grace", "20s"),
    ("update-grace", "10m"),
    // Overridden in tests, and where the node cannot see the real `/sys`.
    ("sysfs", "/sys"),
];
/// Settings that locate a node's files and cgroups.
const LOCATION_KEYS: [&str; 4] = ["data-dir", "run-dir", "cgroup-parent", "isolation"];
/// Origin of a setting that was not set explicitly.
const DEFAULT_ORIGIN: &str = "default";
/// Settings whose values are never shown.
const REDACTED_KEYS: [&str; 3] = ["token", "webhook", "setup-code"];

/// Unparsed setting values, each with its origin.
pub struct Settings {
    values: BTreeMap<&'static str, (String, String)>,
}

/// Parsed node settings.
#[derive(Clone, Debug)]
pub struct NodeConfig {
    pub data_dir: PathBuf,
    pub run_dir: PathBuf,
    pub isolation: Isolation,
    pub http: SocketAddr,
    /// Whether the API listen address is the default, rather than set by the user.
    pub default_http: bool,
    /// The listen addresses for Chronos and Mesos clients.
    pub additional_http: Vec<SocketAddr>,
    pub quic: SocketAddr,
    pub wireguard_port: u16,
    pub name: String,
    /// The name was not set by the user and defaults to the hostname.
    pub default_name: bool,
    pub token: Option<JoinToken>,
    pub bootstrap_file: Option<PathBuf>,
    pub join: Option<String>,
    pub advertise_host: Option<String>,
    pub default_network_name: Option<String>,
    pub attributes: BTreeMap<String, String>,
    pub resources: ResourceOverrides,
    pub open_api: bool,
    pub setup_code: Option<Secret>,
    /// `None` if the node's configuration has no value, as for the next field.
    pub allow_host_volumes: Option<bool>,
    pub allow_privileged: Option<bool>,
    pub host_kv: bool,
    pub kv_write_rate: u32,
    pub insecure_registries: Vec<String>,
    pub docker_config: Option<PathBuf>,
    pub allow_origins: Vec<String>,
    pub artifact_store: bool,
    pub dns: DnsAccess,
    pub service_ports: ServiceAccess,
    pub acme: Option<AcmeServer>,
    pub webhook: Option<String>,
    pub cgroup_parent: String,
    pub agent_timeout: Duration,
    pub rebalance: bool,
    pub voter_grace: Duration,
    pub update_grace: Duration,
    pub sysfs: PathBuf,
    /// Every setting with its origin, as `--print-config --json` shows it.
    pub settings: serde_json::Value,
}

/// Hides runtime-only settings from the help of commands that do not run a node. The flags are
/// still accepted, so the same flags work with every command.
pub fn hide_runtime_flags(arg: Arg) -> Arg {
    let key = arg.get_id().as_str().replace('_', "-");
    let is_runtime_flag =
        KEYS.iter().any(|(name, _)| *name == key) && !LOCATION_KEYS.contains(&key.as_str());
    arg.hide(is_runtime_flag || key == "no-rebalance")
}

impl Settings {
    /// Resolves every setting. `run_dir` comes from the global flags.
    pub fn resolve(args: &NodeArgs, run_dir: Option<&Path>) -> Result<Self> {
        let variable = |key: &str| std::env::var(key).ok();
        let mut settings = Self::from_sources(args, run_dir, variable, &toml::Table::new(), "")?;
        // The default file belongs to the host's real node.
        if !settings.is_trial() || args.config.is_some() {
            let (file, path) = read_file(args.config.as_deref())?;
            settings = Self::from_sources(args, run_dir, variable, &file, &path)?;
        }
        if settings.is_trial() {
            settings.apply_trial_defaults(variable)?;
        }
        Ok(settings)
    }

    fn from_sources(
        args: &NodeArgs,
        run_dir: Option<&Path>,
        variable: impl Fn(&str) -> Option<String>,
        file: &toml::Table,
        path: &str,
    ) -> Result<Self> {
        if let Some(unknown) =
            file.keys().find(|key| !KEYS.iter().any(|(known_key, _)| known_key == key))
        {
            bail!("{path}: unknown key {unknown:?}; `bramble up --print-config` lists the keys");
        }
        let mut values = BTreeMap::new();
        for (key, default) in KEYS {
            let name = format!("BRAMBLE_{}", key.to_uppercase().replace('-', "_"));
            let flag = match key {
                "run-dir" => run_dir.map(|dir| dir.display().to_string()),
                _ => args.flag(key),
            };
            let setting = if let Some(value) = flag {
                (value, "flag".to_string())
            } else if let Some(value) = variable(&name) {
                (value, name)
            } else if let Some(value) = file.get(key) {
                (toml_to_string(value, path, key)?, path.to_string())
            } else {
                (default.to_string(), DEFAULT_ORIGIN.to_string())
            };
            values.insert(key, setting);
        }
        Ok(Self { values })
    }

    fn get(&self, key: &'static str) -> &str {
        self.values.get(key).map(|(value, _)| value.as_str()).unwrap_or_default()
    }

    fn is_default(&self, key: &str) -> bool {
        self.values.get(key).is_some_and(|(_, origin)| origin == DEFAULT_ORIGIN)
    }

    fn own_flag(&self, key: &'static str) -> Result<Option<bool>> {
        (!self.is_default(key)).then(|| self.parsed(key, "true or false")).transpose()
    }

    fn parsed<T: std::str::FromStr>(&self, key: &'static str, expected_format: &str) -> Result<T> {
        let Some((value, origin)) = self.values.get(key) else { bail!("{key} has no value") };
        value
            .parse()
            .map_err(|_| anyhow!("invalid {key} {value:?} ({origin}): expected {expected_format}"))
    }

    /// Parses a value with the given parser. Values for the agent are parsed here too, so that an
    /// invalid setting is reported before anything is created.
    fn read<T, E: std::fmt::Display>(
        &self,
        key: &'static str,
        parse: impl Fn(&str) -> Result<T, E>,
    ) -> Result<T> {
        let Some((value, origin)) = self.values.get(key) else { bail!("{key} has no value") };
        parse(value).map_err(|error| anyhow!("invalid {key} {value:?} ({origin}): {error}"))
    }

    /// Validates and parses all settings.
    pub fn node(&self) -> Result<NodeConfig> {
        // Make the paths absolute, because executors have a different working directory.
        let directory = |key: &'static str| {
            let path = self.get(key);
            std::path::absolute(path).with_context(|| format!("invalid {key} {path:?}"))
        };
        let data_dir = directory("data-dir")?;
        let list = |key| self.get(key).split(',').map(str::trim).filter(|part| !part.is_empty());
        let docker_config = self.get("docker-config");
        let cgroup_parent = match self.get("cgroup-parent") {
            "" => default_cgroup_parent(&data_dir),
            parent if parent.starts_with('/') && !parent.contains("..") => parent.to_string(),
            parent => {
                bail!(
                    "invalid cgroup-parent {parent:?}: expected an absolute path such as /bramble"
                )
            }
        };
        let quic: SocketAddr = self.parsed("quic", "ADDRESS:PORT, for example 0.0.0.0:7443")?;
        Ok(NodeConfig {
            run_dir: directory("run-dir")?,
            isolation: self.isolation()?,
            http: self.parsed("http", "ADDRESS:PORT, for example 0.0.0.0:8080 or [::1]:8080")?,
            default_http: self.is_default("http"),
            additional_http: [
                ("chronos", "ADDRESS:PORT, for example 0.0.0.0:4400"),
                (
                    "mesos",
                    "ADDRESS:PORT, or several with commas, for example 0.0.0.0:5050,0.0.0.0:5051",
                ),
            ]
            .into_iter()
            .filter(|(name, _)| !self.get(name).is_empty())
            .map(|(name, expected)| {
                self.read(name, |text| {
                    let addresses = text.split(',').map(|address| address.trim().parse());
                    addresses
                        .collect::<Result<Vec<SocketAddr>, _>>()
                        .or(Err(format!("expected {expected}")))
                })
            })
            .collect::<Result<Vec<_>, _>>()?
            .concat(),
            quic,
            wireguard_port: match (self.get("wireguard-port"), quic.port()) {
                ("", 0 | u16::MAX) => WIREGUARD_PORT,
                ("", port) => port + 1,
                _ => self.parsed::<NonZeroU16>("wireguard-port", "a port from 1 to 65535")?.get(),
            },
            name: self.name()?,
            default_name: self.get("name").is_empty(),
            token: self.token()?,
            bootstrap_file: (!self.get("founding").is_empty()).then(|| self.get("founding").into()),
            join: (!self.get("join").is_empty()).then(|| self.get("join").to_string()),
            advertise_host: self.read("advertise-host", parse_host)?,
            default_network_name: Some(self.get("default-network-name").to_string())
                .filter(|name| !name.is_empty()),
            attributes: self.read("attributes", parse_attributes)?,
            resources: self.read("resources", parse_resources)?,
            open_api: self.parsed("open-api", "true or false")?,
            setup_code: self.setup_code()?,
            allow_host_volumes: self.own_flag("allow-host-volumes")?,
            allow_privileged: self.own_flag("allow-privileged")?,
            host_kv: self.parsed("host-kv", "true or false")?,
            kv_write_rate: self
                .parsed("kv-write-rate", "a number of writes per second, or 0 for no limit")?,
            insecure_registries: list("insecure-registries").map(str::to_string).collect(),
            docker_config: (!docker_config.is_empty()).then(|| docker_config.into()),
            allow_origins: list("access-control-allow-origin").map(str::to_string).collect(),
            artifact_store: self.parsed("artifact-store", "true or false")?,
            dns: self.parsed("dns", "network, machine or off")?,
            service_ports: self.parsed("service-ports", "network, route, cluster or off")?,
            acme: self.acme()?,
            webhook: self.webhook()?,
            cgroup_parent,
            agent_timeout: self.read("agent-timeout", parse_timeout)?,
            rebalance: self.parsed("rebalance", "true or false")?,
            voter_grace: self.read("voter-grace", parse_timeout)?,
            update_grace: self.read("update-grace", parse_timeout)?,
            sysfs: PathBuf::from(self.get("sysfs")),
            settings: self.json(),
            data_dir,
        })
    }

    /// Validates the webhook URL. Errors omit the URL, because it may contain a secret.
    fn webhook(&self) -> Result<Option<String>> {
        let url = self.get("webhook").trim();
        if url.is_empty() {
            return Ok(None);
        }
        let parsed = url.parse::<http::Uri>().ok().filter(|uri| {
            matches!(uri.scheme_str(), Some("http" | "https"))
                && uri.host().is_some_and(|h| !h.is_empty())
        });
        match parsed {
            Some(_) => Ok(Some(url.to_string())),
            None => bail!("invalid webhook URL: expected http://HOST/PATH or https://HOST/PATH"),
        }
    }

    fn name(&self) -> Result<String> {
        let name = match self.get("name") {
            "" => nix::unistd::gethostname()
                .context("failed to read the hostname")?
                .to_string_lossy()
                .into_owned(),
            configured => configured.to_string(),
        };
        let is_valid = |c: char| c.is_ascii_alphanumeric() || c == '-' || c == '.';
        if name.is_empty() || name.len() > 63 || !name.chars().all(is_valid) {
            bail!("invalid name {name:?}: use at most 63 letters, digits, '-' and '.'");
        }
        Ok(name)
    }

    fn setup_code(&self) -> Result<Option<Secret>> {
        let code = self.get("setup-code");
        if (1..SETUP_CODE_CHARS_MIN).contains(&code.chars().count()) {
            bail!("setup-code is too short; use at least {SETUP_CODE_CHARS_MIN} characters");
        }
        Ok((!code.is_empty()).then(|| Secret::new(code.into())))
    }

    /// Parses the join token. Errors never include the token. An empty token is rejected because it
    /// usually comes from an unset variable in a script: the user meant to join, so the node must
    /// not bootstrap a new cluster.
    fn token(&self) -> Result<Option<JoinToken>> {
        match self.values.get("token") {
            Some((value, origin)) if value.trim().is_empty() && origin != DEFAULT_ORIGIN => bail!(
                "token ({origin}) is empty. Set --token to the output of `bramble token` on \
                 an existing node, or omit it to create a new cluster"
            ),
            Some((value, origin)) if origin != DEFAULT_ORIGIN => {
                let token = value.parse().map_err(|error| anyhow!("token ({origin}): {error}"))?;
                Ok(Some(token))
            }
            _ => Ok(None),
        }
    }

    /// Returns the value for display, with secrets hidden.
    fn redacted<'a>(key: &str, value: &'a str) -> &'a str {
        if REDACTED_KEYS.contains(&key) && !value.is_empty() { "(hidden)" } else { value }
    }

    /// Returns all settings as JSON: `{"key":{"value":..,"origin":..}}`.
    pub fn json(&self) -> serde_json::Value {
        let entry =
            |value: &str, origin: &str| serde_json::json!({"value": value, "origin": origin});
        self.values
            .iter()
            .map(|(key, (value, origin))| {
                (key.to_string(), entry(Self::redacted(key, value), origin))
            })
            .collect::<serde_json::Map<_, _>>()
            .into()
    }

    /// Renders a table with the key, value and origin of each setting.
    pub fn render(&self) -> String {
        let mut table = bramble_client::table::Table::new(&["KEY", "VALUE", "ORIGIN"]);
        for (key, (value, origin)) in &self.values {
            let value = format!("{:?}", Self::redacted(key, value));
            table.row(vec![(*key).into(), value, origin.clone()]);
        }
        table.render()
    }
}

/// Derives the cgroup parent from the data directory, because nodes on the same host must not share
/// cgroups.
fn default_cgroup_parent(data_dir: &Path) -> String {
    if data_dir == Path::new(DATA_DIR) {
        return "/bramble".into();
    }
    let text = std::path::absolute(data_dir).unwrap_or_else(|_| data_dir.into());
    format!("/bramble-{}", short_name(text.as_os_str().as_encoded_bytes()))
}

/// Parses the hostname or IP address, without a port, that clients will connect to.
fn parse_host(text: &str) -> Result<Option<String>, &'static str> {
    let is_valid = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '.' | '_');
    match text.trim() {
        "" => Ok(None),
        host if host.parse::<IpAddr>().is_ok() => Ok(Some(host.into())),
        host if host.len() <= 253 && host.chars().all(is_valid) => Ok(Some(host.into())),
        _ => Err("expected a hostname or IP address without a port, for example pi-1.lan"),
    }
}

/// Parses a timeout such as `90s` or `5m`. Less than a second would evict nodes that pause briefly,
/// and no returning node needs more than a week.
fn parse_timeout(text: &str) -> Result<Duration, &'static str> {
    const EXPECTED_FORMAT: &str = "expected whole seconds or minutes from 1s to 10080m (one week), for example 90s or \
         5m";
    const RANGE: RangeInclusive<u64> = 1..=7 * 24 * 60 * 60;
    let (number, seconds) = match (text.strip_suffix('s'), text.strip_suffix('m')) {
        (Some(number), _) => (number, 1),
        (None, Some(number)) => (number, 60),
        (None, None) => return Err(EXPECTED_FORMAT),
    };
    let number: u32 = number.parse().map_err(|_| EXPECTED_FORMAT)?;
    let total_seconds = u64::from(number) * seconds;
    if RANGE.contains(&total_seconds) {
        Ok(Duration::from_secs(total_seconds))
    } else {
        Err(EXPECTED_FORMAT)
    }
}

/// Returns an eight-character hash of a name.
pub fn short_name(text: &[u8]) -> String {
    // FNV-1a is enough: the result must be stable and short, but not cryptographically secure.
    let hash = text.iter().fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| {
        (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3)
    });
    format!("{:08x}", hash >> 32)
}

fn read_file(explicit_path: Option<&Path>) -> Result<(toml::Table, String)> {
    let path = explicit_path.unwrap_or(Path::new(CONFIG_FILE));
    let display_path = path.display().to_string();
    match std::fs::read(path) {
        Ok(bytes) => {
            let text =
                text::read(&bytes).with_context(|| format!("failed to read {display_path}"))?;
            let table = text.parse().with_context(|| format!("failed to parse {display_path}"))?;
            Ok((table, display_path))
        }
        Err(error) if error.kind() == std::io::ErrorKind::NotFound && explicit_path.is_none() => {
            Ok((toml::Table::new(), display_path))
        }
        Err(error) => Err(error).with_context(|| format!("failed to read {display_path}")),
    }
}

fn toml_to_string(value: &toml::Value, path: &str, key: &str) -> Result<String> {
    Ok(match value {
        toml::Value::String(text) => text.clone(),
        toml::Value::Boolean(on) => on.to_string(),
        toml::Value::Integer(number) => number.to_string(),
        _ => bail!("{path}: {key} must be a string or a boolean"),
    })
}

#[cfg(test)]
mod tests;

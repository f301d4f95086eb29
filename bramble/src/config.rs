//! Node settings and their origins. Precedence: flags, `BRAMBLE_*` variables, the TOML file,
//! defaults.

mod args;
mod trial;

pub use args::{NodeArgs, hide_runtime_flags};

use anyhow::{Context, Result, anyhow, bail};
use bramble_agent::DnsAccess;
use bramble_agent::inventory::{ResourceOverrides, parse_attributes, parse_resources};
use bramble_core::model::ServiceAccess;
use bramble_core::text;
use bramble_master::acme::AcmeServer;
use bramble_master::settings::OwnSettings;
use bramble_net::JoinToken;
use bramble_protocol::executor::Isolation;
use bramble_protocol::secret::Secret;
use bramble_protocol::settings::{self as table, Declaration, Scope, Setting};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

/// The WireGuard port if none follows from the QUIC port.
const WIREGUARD_PORT: u16 = 7444;
const SETUP_CODE_CHARS_MIN: usize = 8;
const CONFIG_FILE: &str = "/etc/bramble/bramble.toml";

/// Default for `--data-dir`.
pub const DATA_DIR: &str = table::DATA_DIR.declaration.default;
/// Origin of a setting that was not set explicitly.
const DEFAULT_ORIGIN: &str = "default";
const FLAG_ORIGIN: &str = "flag";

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
    /// The settings file that has the token, and the token as it is written there.
    pub token_in_file: Option<(PathBuf, Secret)>,
    /// The values of the secret settings.
    pub secret_values: Vec<Secret>,
    pub bootstrap_file: Option<PathBuf>,
    pub join: Option<String>,
    pub advertise_host: Option<String>,
    pub attributes: BTreeMap<String, String>,
    pub resources: ResourceOverrides,
    pub open_api: bool,
    pub setup_code: Option<Secret>,
    /// `None` if the node's configuration has no value, as for the next field.
    pub allow_host_volumes: Option<bool>,
    pub allow_privileged: Option<bool>,
    pub host_kv: bool,
    pub insecure_registries: Vec<String>,
    pub docker_config: Option<PathBuf>,
    pub allow_origins: Vec<String>,
    pub artifact_store: bool,
    pub dns: DnsAccess,
    pub service_ports: ServiceAccess,
    pub of_master: OwnSettings,
    pub cgroup_parent: String,
    pub sysfs: PathBuf,
    /// Every setting with its origin, as `--print-config --json` shows it.
    pub settings: serde_json::Value,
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
            file.keys().find(|key| table::of_nodes().all(|setting| setting.name != *key))
        {
            bail!("{path}: unknown key {unknown:?}; `bramble up --print-config` lists the keys");
        }
        let mut values = BTreeMap::new();
        for declared in table::of_nodes() {
            let key = declared.name;
            let name = declared.variable();
            let flag = match key {
                "run-dir" => run_dir.map(|dir| dir.display().to_string()),
                _ => args.flags.0.get(key).cloned(),
            };
            let setting = if let Some(value) = flag {
                (value, FLAG_ORIGIN.to_string())
            } else if let Some(value) = variable(&name) {
                (value, name)
            } else if let Some(value) = file.get(key) {
                (toml_to_string(value, path, key)?, path.to_string())
            } else {
                (declared.default.to_string(), DEFAULT_ORIGIN.to_string())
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

    fn value<T>(&self, setting: Setting<T>) -> Result<T> {
        self.read(&setting, setting.parse)
    }

    /// Returns `None` unless the node's configuration has a value.
    fn own<T>(&self, setting: Setting<T>) -> Result<Option<T>> {
        (!self.is_default(setting.name)).then(|| self.value(setting)).transpose()
    }

    /// Parses a value with the given parser. Values for the agent are parsed here too, so that an
    /// invalid setting is reported before anything is created.
    fn read<T, E: std::fmt::Display>(
        &self,
        setting: &Declaration,
        parse: impl Fn(&str) -> Result<T, E>,
    ) -> Result<T> {
        let key = setting.name;
        let Some((value, origin)) = self.values.get(key) else { bail!("{key} has no value") };
        let shown = if setting.is_secret { String::new() } else { format!(" {value:?}") };
        parse(value).map_err(|error| anyhow!("invalid {key}{shown} ({origin}): {error}"))
    }

    /// Validates and parses all settings.
    pub fn node(&self) -> Result<NodeConfig> {
        // Make the paths absolute, because executors have a different working directory.
        let directory = |key: &'static str| {
            let path = self.get(key);
            std::path::absolute(path).with_context(|| format!("invalid {key} {path:?}"))
        };
        let data_dir = directory("data-dir")?;
        let cgroup_parent = match self.get("cgroup-parent") {
            "" => default_cgroup_parent(&data_dir),
            parent if parent.starts_with('/') && !parent.contains("..") => parent.to_string(),
            parent => {
                bail!(
                    "invalid cgroup-parent {parent:?}: expected an absolute path such as /bramble"
                )
            }
        };
        let quic = self.value(table::QUIC)?;
        let next_port = quic.port().checked_add(1).filter(|_| quic.port() != 0);
        Ok(NodeConfig {
            run_dir: directory(table::RUN_DIR.name)?,
            isolation: self.isolation()?,
            http: self.value(table::HTTP)?,
            default_http: self.is_default(table::HTTP.name),
            additional_http: [self.value(table::CHRONOS)?, self.value(table::MESOS)?].concat(),
            quic,
            wireguard_port: self
                .value(table::WIREGUARD_PORT)?
                .or(next_port)
                .unwrap_or(WIREGUARD_PORT),
            name: self.name()?,
            default_name: self.value(table::NAME)?.is_empty(),
            token: self.token()?,
            token_in_file: self.token_in_file(),
            secret_values: table::of_nodes()
                .filter(|setting| setting.is_secret && !self.get(setting.name).is_empty())
                .map(|setting| Secret::new(self.get(setting.name).into()))
                .collect(),
            bootstrap_file: self.value(table::FOUNDING)?,
            join: self.value(table::JOIN)?,
            advertise_host: self.value(table::ADVERTISE_HOST)?,
            attributes: self.read(&table::ATTRIBUTES, parse_attributes)?,
            resources: self.read(&table::RESOURCES, parse_resources)?,
            open_api: self.value(table::OPEN_API)?,
            setup_code: self.setup_code()?,
            allow_host_volumes: self.own(table::ALLOW_HOST_VOLUMES)?,
            allow_privileged: self.own(table::ALLOW_PRIVILEGED)?,
            host_kv: self.value(table::HOST_KV)?,
            insecure_registries: self.value(table::INSECURE_REGISTRIES)?,
            docker_config: self.value(table::DOCKER_CONFIG)?,
            allow_origins: self.value(table::ACCESS_CONTROL_ALLOW_ORIGIN)?,
            artifact_store: self.value(table::ARTIFACT_STORE)?,
            dns: self.read(&table::DNS, |text| {
                text.parse().or(Err("expected network, machine or off"))
            })?,
            service_ports: self.value(table::SERVICE_PORTS)?,
            of_master: self.of_master()?,
            cgroup_parent,
            sysfs: self.value(table::SYSFS)?.into(),
            settings: self.json(),
            data_dir,
        })
    }

    /// Checks and returns the values that replace the cluster's.
    fn of_master(&self) -> Result<OwnSettings> {
        let mut own = OwnSettings::new();
        for setting in table::of_nodes().filter(|setting| setting.scope == Scope::Masters) {
            self.read(setting, setting.check)?;
            let value = self.get(setting.name).trim();
            if !self.is_default(setting.name) && !value.is_empty() {
                own.insert(setting.name, value.into());
            }
        }
        let durations = [table::ACME_DNS_TIMEOUT.name, table::ACME_DNS_DELAY.name];
        let has_no_effect = |name: &&&str| name.starts_with("acme-") && !durations.contains(name);
        if let Some(name) =
            own.keys().find(has_no_effect).filter(|_| !own.contains_key(table::ACME.name))
        {
            bail!("{name} requires acme to be set");
        }
        AcmeServer::check(bramble_master::settings::Settings {
            own: Some(&own),
            cluster: &<_>::default(),
        })?;
        Ok(own)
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
                 a master, or omit it to create a new cluster"
            ),
            Some((value, origin)) if origin != DEFAULT_ORIGIN => {
                let token = value.parse().map_err(|error| anyhow!("token ({origin}): {error}"))?;
                Ok(Some(token))
            }
            _ => Ok(None),
        }
    }

    fn token_in_file(&self) -> Option<(PathBuf, Secret)> {
        let (value, origin) = self.values.get(table::TOKEN.name)?;
        let is_file =
            ![DEFAULT_ORIGIN, FLAG_ORIGIN, &table::TOKEN.variable()].contains(&origin.as_str());
        is_file.then(|| (origin.into(), Secret::new(value.trim().into())))
    }

    /// Returns the value for display, with secrets hidden.
    fn redacted<'a>(key: &str, value: &'a str) -> &'a str {
        let is_secret = table::of_nodes().any(|setting| setting.name == key && setting.is_secret);
        if is_secret && !value.is_empty() { table::HIDDEN } else { value }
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

//! A node's `bramble.toml`, which the user edits on a PC after flashing.
//!
//! Nodes are headless, so parsing never fails: invalid settings are ignored, and each is reported
//! with its line number and the expected format.

mod check;
mod imager;
mod read;
mod template;

pub use check::{ca_certificates, mount_name};
pub use template::TEMPLATE;

use read::{Reader, Value};
use std::collections::BTreeMap;
use std::fmt;
use std::net::{IpAddr, Ipv4Addr};

/// The top-level keys of the file.
pub const KEYS: [&str; 11] = [
    "hostname",
    "cluster",
    "token",
    "role",
    "attributes",
    "wifi",
    "network",
    "ssh",
    "tls",
    "disks",
    "bramble",
];

/// Default port of bramble's API.
const API_PORT: u16 = 8080;

const WIFI: [&str; 3] = ["ssid", "password", "country"];
const NETWORK: [&str; 5] = ["interface", "address", "gateway", "dns", "ntp"];
const SSH: [&str; 1] = ["keys"];
const TLS: [&str; 1] = ["ca"];

/// Returns the valid keys of a section in [`KEYS`], or `None` if its keys are user-defined.
pub fn section_keys(key: &str) -> Option<&'static [&'static str]> {
    match key {
        "wifi" => Some(&WIFI),
        "network" => Some(&NETWORK),
        "ssh" => Some(&SSH),
        "tls" => Some(&TLS),
        "attributes" | "disks" | "bramble" => None,
        _ => Some(&[]),
    }
}

/// A node's settings, with defaults for omitted values.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeConfig {
    pub hostname: Option<String>,
    /// For display only.
    pub cluster: Option<String>,
    pub token: Token,
    pub role: Role,
    pub attributes: BTreeMap<String, String>,
    pub wifi: Option<Wifi>,
    pub network: Network,
    pub ssh_keys: Vec<String>,
    /// CAs to trust besides the public roots, as PEM.
    pub ca_certificates: Vec<String>,
    /// The file system for the data directory, as `LABEL=..` or `UUID=..`.
    pub data_disk: Option<String>,
    /// Further file systems, by their name in `/mnt`.
    pub mounts: BTreeMap<String, String>,
    /// For `/etc/bramble/bramble.toml`; bramble defines these keys.
    pub bramble: BTreeMap<String, Setting>,
}

/// A join token.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Token {
    #[default]
    None,
    Given(String),
    /// The token is invalid, so the node waits. If a typo made the node bootstrap its own cluster,
    /// it could not join the intended cluster later.
    Invalid,
}

impl Token {
    /// Whether bramble has replaced the secret with zeros after using it.
    pub fn is_erased(&self) -> bool {
        const SECRET_DIGITS: usize = 32;
        let Token::Given(text) = self else { return false };
        text.rsplit('-').next().is_some_and(|secret| secret.starts_with(&"0".repeat(SECRET_DIGITS)))
    }
}

/// The role in which the node runs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Role {
    #[default]
    Auto,
    Master,
    Agent,
}

impl Role {
    /// Returns the bramble subcommand for this role.
    pub fn subcommand(self) -> &'static str {
        match self {
            Role::Auto => "up",
            Role::Master => "master",
            Role::Agent => "agent",
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Wifi {
    pub ssid: String,
    /// `None` for an open network.
    pub password: Option<String>,
    /// Two-letter country code. Without it, only channels that are allowed worldwide are used.
    pub country: Option<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Network {
    /// The interface that gets the static address; all others use DHCP. Defaults to the first.
    pub interface: Option<String>,
    /// Static address and prefix length, or `None` for DHCP.
    pub address: Option<(Ipv4Addr, u8)>,
    pub gateway: Option<Ipv4Addr>,
    pub dns: Vec<IpAddr>,
    /// Names or addresses of time servers, which replace the default ones.
    pub ntp: Vec<String>,
}

/// A value in `[bramble]`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Setting {
    Text(String),
    Flag(bool),
    Number(i64),
}

impl fmt::Display for Setting {
    /// Writes the value as TOML.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Setting::Text(text) => write!(f, "{}", quoted(text)),
            Setting::Flag(enabled) => write!(f, "{enabled}"),
            Setting::Number(number) => write!(f, "{number}"),
        }
    }
}

/// Formats a string as a quoted TOML string.
pub fn quoted(text: &str) -> String {
    let mut out = String::from("\"");
    for c in text.chars() {
        match c {
            '"' | '\\' => out.extend(['\\', c]),
            c if c.is_control() => out += &format!("\\u{:04x}", u32::from(c)),
            c => out.push(c),
        }
    }
    out.push('"');
    out
}

/// A setting that was ignored, and the reason.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigWarning {
    /// 1-based line number.
    pub line: usize,
    pub text: String,
}

impl fmt::Display for ConfigWarning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "bramble.toml line {}: {}", self.line, self.text)
    }
}

impl NodeConfig {
    /// Like [`NodeConfig::parse`], but takes raw bytes in any encoding that text editors commonly
    /// use.
    pub fn read(bytes: &[u8]) -> (NodeConfig, Vec<ConfigWarning>) {
        NodeConfig::parse(&crate::boot_text::read(bytes))
    }

    /// Parses the file. Never fails; ignored settings are returned as warnings.
    pub fn parse(text: &str) -> (NodeConfig, Vec<ConfigWarning>) {
        let original = text;
        let (text, warnings) = read::repair(text);
        let mut reader = Reader::new(&text, warnings);
        let mut config = NodeConfig::default();
        if original.lines().any(read::holds_token) {
            // Treat the token as invalid until a valid one is found under the correct key.
            config.token = Token::Invalid;
        }
        for (key, value) in reader.top() {
            config.apply_key(&mut reader, &key, &value);
        }
        config.check_consistency(&mut reader);
        (config, reader.finish())
    }

    /// Returns the port of bramble's API.
    pub fn api_port(&self) -> u16 {
        let address = match self.bramble.get("http") {
            Some(Setting::Text(address)) => address.as_str(),
            _ => "",
        };
        address.rsplit_once(':').and_then(|(_, port)| port.parse().ok()).unwrap_or(API_PORT)
    }

    /// Returns whether remote clients may use the API without authentication.
    pub fn has_open_api(&self) -> bool {
        self.bramble.get("open-api").is_some_and(|value| {
            matches!(value, Setting::Flag(true)) || *value == Setting::Text("true".into())
        })
    }

    /// Returns the content of bramble's own settings file. Empty if there are no settings for it.
    pub fn for_bramble(&self) -> String {
        let mut text = String::new();
        let mut add = |key: &str, value: &str| text.push_str(&format!("{key} = {value}\n"));
        if let Token::Given(token) = &self.token {
            add("token", &quoted(token));
        }
        if !self.attributes.is_empty() {
            let pairs: Vec<String> =
                self.attributes.iter().map(|(key, value)| format!("{key}:{value}")).collect();
            add("attributes", &quoted(&pairs.join(";")));
        }
        for (key, setting) in &self.bramble {
            add(key, &setting.to_string());
        }
        text
    }

    fn apply_key(&mut self, reader: &mut Reader<'_>, key: &str, value: &Value<'_>) {
        match key {
            "hostname" => self.hostname = reader.text(value, check::hostname),
            "cluster" => self.cluster = reader.text(value, check::cluster),
            "token" => {
                // Templates write an empty string to mean that there is no token.
                self.token = match value.as_text() {
                    Some("") => Token::None,
                    _ => reader.text(value, check::token).map_or(Token::Invalid, Token::Given),
                }
            }
            "role" => self.role = reader.text(value, check::role).unwrap_or_default(),
            "attributes" => {
                for (name, value) in reader.table(value) {
                    if let Some(text) = reader.attribute(&name, &value) {
                        self.attributes.insert(name, text);
                    }
                }
            }
            "wifi" => self.wifi = parse_wifi(reader, value),
            "network" => {
                for (key, value) in reader.table(value) {
                    self.network.apply_key(reader, &key, &value);
                }
            }
            "ssh" => {
                for (key, value) in reader.table(value) {
                    match key.as_str() {
                        "keys" => self.ssh_keys = reader.list(&value, check::ssh_key),
                        _ => reader.unknown(&value, &SSH),
                    }
                }
            }
            "tls" => {
                for (key, value) in reader.table(value) {
                    match key.as_str() {
                        "ca" => self.ca_certificates = reader.list(&value, ca_certificates),
                        _ => reader.unknown(&value, &TLS),
                    }
                }
            }
            "disks" => {
                for (name, value) in reader.table(value) {
                    let Some(file_system) = reader.text(&value, check::file_system) else {
                        continue;
                    };
                    match mount_name(&name) {
                        _ if name == "data" => self.data_disk = Some(file_system),
                        Ok(name) => drop(self.mounts.insert(name, file_system)),
                        Err(hint) => reader.warn(&value, format!("invalid name {name:?}; {hint}")),
                    }
                }
            }
            "bramble" => {
                for (key, value) in reader.table(value) {
                    if let Some(setting) = reader.setting(&key, &value) {
                        self.bramble.insert(key, setting);
                    }
                }
            }
            _ => reader.unknown(value, &KEYS),
        }
    }

    /// Reports and drops inconsistent settings.
    fn check_consistency(&mut self, reader: &mut Reader<'_>) {
        if let (None, Some(gateway)) = (self.network.address, self.network.gateway) {
            reader.warn_at_key(
                "gateway",
                format!(
                    "network.gateway is {gateway}, but network.address is not set; set \
                     both, or neither for DHCP"
                ),
            );
            self.network.gateway = None;
        }
        if let (Some(node_address), Some(gateway)) = (self.network.address, self.network.gateway)
            && !check::is_valid_gateway(node_address, gateway)
        {
            let (address, prefix) = node_address;
            reader.warn_at_key(
                "gateway",
                format!(
                    "network.gateway is {gateway}; use another host's address in the \
                     network of {address}/{prefix}"
                ),
            );
            self.network.gateway = None;
        }
        if let (None, Some(interface)) = (self.network.address, &self.network.interface) {
            reader.warn_at_key(
                "interface",
                format!(
                    "network.interface is \"{interface}\", but network.address is not set; \
                     set both, or neither for DHCP"
                ),
            );
            self.network.interface = None;
        }
    }
}

impl Network {
    fn apply_key(&mut self, reader: &mut Reader<'_>, key: &str, value: &Value<'_>) {
        match key {
            "interface" => self.interface = reader.text(value, check::interface),
            "address" => self.address = reader.text(value, check::address),
            "gateway" => self.gateway = reader.text(value, check::gateway),
            "dns" => self.dns = reader.list(value, check::resolver),
            "ntp" => self.ntp = reader.list(value, check::time_server),
            _ => reader.unknown(value, &NETWORK),
        }
    }
}

/// Parses `[wifi]`. An invalid SSID or password discards the whole section, because a network
/// without its password would be treated as open.
fn parse_wifi(reader: &mut Reader<'_>, value: &Value<'_>) -> Option<Wifi> {
    let mut wifi = Wifi { ssid: String::new(), password: None, country: None };
    let mut valid = true;
    for (key, value) in reader.table(value) {
        match key.as_str() {
            "ssid" => match reader.text(&value, check::ssid) {
                Some(ssid) => wifi.ssid = ssid,
                None => valid = false,
            },
            "password" => match value.as_text() {
                Some("") => wifi.password = None,
                _ => {
                    wifi.password = reader.secret(&value, check::wifi_password);
                    valid &= wifi.password.is_some();
                }
            },
            "country" => wifi.country = reader.text(&value, check::country),
            _ => reader.unknown(&value, &WIFI),
        }
    }
    if valid && wifi.ssid.is_empty() {
        let text = "wifi has no ssid; set the network name, for example ssid = \"home\"";
        reader.warn(value, text.into());
    }
    (valid && !wifi.ssid.is_empty()).then_some(wifi)
}

#[cfg(test)]
mod tests;

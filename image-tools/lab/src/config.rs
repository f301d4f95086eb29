//! Parses and validates the lab's machines in `VagrantConfig.yaml`, and fills in defaults.
//!
//! The rules match `tests/lab/lab.rb`, so that the same file works with and without Vagrant.

use super::error::LabError;
use saphyr::{LoadableYamlNode, Mapping, Scalar, Yaml};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::fmt;
use std::fs;
use std::io::ErrorKind;
use std::net::Ipv4Addr;
use std::path::Path;

const KEYS: [&str; 6] = ["ip", "cpus", "memory", "memory-reserved", "type", "aliases"];
/// Legacy keys, which are ignored because all lab machines use the same image.
const LEGACY_KEYS: [&str; 3] = ["box", "box-url", "box-version"];
/// The installer machine type, which this lab does not need.
const IGNORED_TYPE: &str = "boot";
const CPUS: u32 = 1;
const CPUS_MAX: u32 = 64;
const MEMORY_MIB: u32 = 256;
/// The kernel cannot decompress itself with less memory.
const MEMORY_MIB_MIN: u32 = 128;
const MEMORY_MIB_MAX: u32 = 1 << 20;
/// The default network, used if no machine has an address.
const NETWORK: Ipv4Addr = Ipv4Addr::new(192, 168, 57, 0);
/// Last octets for automatically assigned addresses.
const AUTO_ASSIGNED_OCTETS: std::ops::RangeInclusive<u8> = 200..=254;

/// The type of a machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Kind {
    Full,
    Master,
    AgentPrivate,
    AgentPublic,
}

impl Kind {
    const ALL: [Kind; 4] = [Kind::Full, Kind::Master, Kind::AgentPrivate, Kind::AgentPublic];

    /// Returns the type's name in the config file.
    pub fn name(self) -> &'static str {
        match self {
            Kind::Full => "full",
            Kind::Master => "master",
            Kind::AgentPrivate => "agent-private",
            Kind::AgentPublic => "agent-public",
        }
    }

    /// Returns the node role for this machine type.
    pub fn role(self) -> &'static str {
        match self {
            Kind::Full => "auto",
            Kind::Master => "master",
            Kind::AgentPrivate | Kind::AgentPublic => "agent",
        }
    }

    /// Returns whether the node is a voter. Any voter may bootstrap the cluster; multiple voters
    /// agree on a single cluster.
    pub fn is_voter(self) -> bool {
        matches!(self, Kind::Full | Kind::Master)
    }

    /// Returns whether the node runs apps.
    pub fn runs_apps(self) -> bool {
        self != Kind::Master
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// A machine of the lab.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Machine {
    pub name: String,
    pub ip: Ipv4Addr,
    pub cpus: u32,
    pub memory_mib: u32,
    /// Memory that is not offered to apps.
    pub reserved_mib: u32,
    #[serde(rename = "type")]
    pub kind: Kind,
    pub aliases: Vec<String>,
}

/// Returns the /24 network that contains an address.
pub fn network_of(ip: Ipv4Addr) -> Ipv4Addr {
    let [a, b, c, _] = ip.octets();
    Ipv4Addr::new(a, b, c, 0)
}

/// Returns the address with this last octet in a /24 network.
pub fn address_in(network: Ipv4Addr, last: u8) -> Ipv4Addr {
    let [a, b, c, _] = network.octets();
    Ipv4Addr::new(a, b, c, last)
}

/// Reads the machines from a config file, in file order.
///
/// # Errors
/// The file is unreadable or invalid. The message gives the location and the expected format.
pub fn read(path: &Path) -> Result<Vec<Machine>, LabError> {
    let location = path.display().to_string();
    let bytes = fs::read(path).map_err(|error| {
        let absent = error.kind() == ErrorKind::NotFound;
        let remedy = ". Pass the lab's config file with --config FILE";
        let text = format!("{error}{}", if absent { remedy } else { "" });
        LabError::Config { place: location.clone(), text }
    })?;
    let text = bramble_image_format::text::read(&bytes);
    let text =
        text.map_err(|e| LabError::Config { place: location.clone(), text: e.to_string() })?;
    let machines = parse(&text, &location)?;
    if text.lines().any(has_old_key) {
        eprintln!("{location}: {} are ignored; use --image instead", LEGACY_KEYS.join(", "));
    }
    Ok(machines)
}

fn has_old_key(line: &str) -> bool {
    let tokens = line.split([' ', '\t', '{', ',', '"', '\'']);
    tokens.filter_map(|token| token.split_once(':')).any(|(key, _)| LEGACY_KEYS.contains(&key))
}

/// Parses the machines in a config file. `location` is the file name for error messages.
///
/// # Errors
/// See [`read`].
pub fn parse(text: &str, location: &str) -> Result<Vec<Machine>, LabError> {
    let config_error = |text: String| LabError::Config { place: location.into(), text };
    let format_error =
        || config_error("define one machine per line, for example `m1: {type: master}`".into());
    let documents = Yaml::load_from_str(text).map_err(|error| config_error(error.to_string()))?;
    let machines = documents.first().and_then(Yaml::as_mapping).ok_or_else(format_error)?;
    if machines.is_empty() {
        return Err(format_error());
    }
    let mut drafts = Vec::new();
    for (name, definition) in machines {
        let name = scalar_text(name).ok_or_else(format_error)?;
        drafts.extend(
            Draft::read(&name, definition)
                .map_err(|text| config_error(format!("{name}: {text}")))?,
        );
    }
    with_addresses(drafts).map_err(config_error)
}

/// A machine that may not have an address yet.
struct Draft {
    ip: Option<Ipv4Addr>,
    machine: Machine,
}

/// A machine's YAML fields, with accessors that validate them.
struct Fields<'y>(Option<&'y Mapping<'y>>);

impl<'y> Fields<'y> {
    /// Returns a field's value unless it is missing or null.
    fn get(&self, key: &str) -> Option<&'y Yaml<'y>> {
        let value_of_key = |(name, value): (&'y Yaml<'y>, &'y Yaml<'y>)| {
            (name.as_str() == Some(key) && !value.is_null()).then_some(value)
        };
        self.0?.iter().find_map(value_of_key)
    }

    fn invalid_value(&self, key: &str, hint: &str) -> String {
        let value = self.get(key).map_or_else(|| "empty".into(), format_value);
        format!("{key} is {value}; {hint}")
    }

    fn count(&self, key: &str, default: u32, min: u32, max: u32) -> Result<u32, String> {
        let Some(value) = self.get(key) else { return Ok(default) };
        let number = value.as_integer().and_then(|number| u32::try_from(number).ok());
        number
            .filter(|number| (min..=max).contains(number))
            .ok_or_else(|| self.invalid_value(key, &format!("use a number from {min} to {max}")))
    }

    fn check_keys(&self) -> Result<(), String> {
        let names = self.0.into_iter().flat_map(|fields| fields.keys());
        let unknown = names.map(|name| scalar_text(name).unwrap_or_else(|| format_value(name)));
        let is_known = |name: &String| KEYS.iter().chain(&LEGACY_KEYS).any(|key| key == name);
        match unknown.into_iter().find(|name| !is_known(name)) {
            Some(name) => Err(format!("unknown key {name}; valid keys: {}", KEYS.join(", "))),
            None => Ok(()),
        }
    }

    fn ip(&self) -> Result<Option<Ipv4Addr>, String> {
        let Some(value) = self.get("ip") else { return Ok(None) };
        let ip = value.as_str().and_then(|text| text.parse::<Ipv4Addr>().ok());
        let is_host_address = |ip: &Ipv4Addr| {
            let reserved = ip.is_unspecified() || ip.is_loopback() || ip.is_multicast();
            !reserved && !ip.is_broadcast() && (1..=254).contains(&ip.octets()[3])
        };
        let ip = ip.filter(is_host_address);
        ip.map(Some)
            .ok_or_else(|| self.invalid_value("ip", "use an IPv4 address, like 192.168.57.90"))
    }

    /// Returns the machine's type, or `None` if the type is ignored.
    fn kind(&self) -> Result<Option<Kind>, String> {
        let Some(value) = self.get("type") else { return Ok(Some(Kind::Full)) };
        if value.as_str() == Some(IGNORED_TYPE) {
            return Ok(None);
        }
        let parsed = Kind::ALL.into_iter().find(|kind| value.as_str() == Some(kind.name()));
        let names = Kind::ALL.map(Kind::name).join(", ");
        parsed.map(Some).ok_or_else(|| self.invalid_value("type", &format!("use one of {names}")))
    }

    fn aliases(&self) -> Result<Vec<String>, String> {
        let Some(value) = self.get("aliases") else { return Ok(Vec::new()) };
        let is_valid = |name: &String| {
            let is_allowed = |c: char| c.is_ascii_alphanumeric() || c == '.' || c == '-';
            !name.is_empty() && name.chars().all(is_allowed)
        };
        let name = |alias: &Yaml<'_>| scalar_text(alias).filter(is_valid);
        let names = value.as_sequence().and_then(|list| list.iter().map(name).collect());
        names.ok_or_else(|| self.invalid_value("aliases", "use a list of hostnames, like [a.test]"))
    }
}

impl Draft {
    /// Parses one machine. Returns `None` if its type is ignored.
    fn read(name: &str, definition: &Yaml<'_>) -> Result<Option<Draft>, String> {
        if !is_name(name) {
            return Err("a name must be at most 63 letters, digits and '-', with no '-' at the \
                 start or end"
                .into());
        }
        if !definition.is_null() && definition.as_mapping().is_none() {
            return Err("expected {key: value, ...}".into());
        }
        let fields = Fields(definition.as_mapping());
        fields.check_keys()?;
        let (kind, ip) = (fields.kind()?, fields.ip()?);
        let memory_mib = fields.count("memory", MEMORY_MIB, MEMORY_MIB_MIN, MEMORY_MIB_MAX)?;
        let reserved_mib = fields.count("memory-reserved", 0, 0, MEMORY_MIB_MAX)?;
        if reserved_mib >= memory_mib {
            let hint = format!("it must be less than the {memory_mib} MiB of memory");
            return Err(fields.invalid_value("memory-reserved", &hint));
        }
        let cpus = fields.count("cpus", CPUS, 1, CPUS_MAX)?;
        let aliases = fields.aliases()?;
        let machine = |kind| Machine {
            name: name.into(),
            ip: Ipv4Addr::UNSPECIFIED,
            cpus,
            memory_mib,
            reserved_mib,
            kind,
            aliases,
        };
        Ok(kind.map(|kind| Draft { ip, machine: machine(kind) }))
    }
}

fn is_name(text: &str) -> bool {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || c == '-';
    let valid_ends = !text.starts_with('-') && !text.ends_with('-');
    (1..=63).contains(&text.len()) && valid_ends && text.chars().all(is_allowed)
}

/// Assigns missing addresses and checks that all addresses are unique and in one network.
fn with_addresses(drafts: Vec<Draft>) -> Result<Vec<Machine>, String> {
    let mut used_ips = BTreeSet::new();
    let explicit_ips: Vec<_> = drafts.iter().filter_map(|draft| draft.ip).collect();
    if let Some(duplicate) = explicit_ips.iter().find(|ip| !used_ips.insert(**ip)) {
        return Err(format!("ip {duplicate} is assigned to two machines; change one of them"));
    }
    let networks: BTreeSet<_> = explicit_ips.iter().copied().map(network_of).collect();
    if networks.len() > 1 {
        let networks: Vec<_> = networks.iter().map(ToString::to_string).collect();
        return Err(format!(
            "all machines must be in one /24 network, but they are in {}; change their ip \
             values",
            networks.join(" and ")
        ));
    }
    let network = networks.first().copied().unwrap_or(NETWORK);
    let mut free_ips = AUTO_ASSIGNED_OCTETS
        .map(|last| address_in(network, last))
        .filter(move |ip| !used_ips.contains(ip));
    let mut assign_address = |draft: Draft| -> Result<Machine, String> {
        let name = &draft.machine.name;
        let exhausted_error = || format!("no free address for {name}; set its ip");
        let ip = draft.ip.or_else(|| free_ips.next()).ok_or_else(exhausted_error)?;
        Ok(Machine { ip, ..draft.machine })
    };
    drafts.into_iter().map(&mut assign_address).collect()
}

/// Returns a scalar as text, because YAML may parse a name as a number or boolean.
fn scalar_text(value: &Yaml<'_>) -> Option<String> {
    match value {
        Yaml::Value(Scalar::String(text)) => Some(text.to_string()),
        Yaml::Value(Scalar::Integer(number)) => Some(number.to_string()),
        Yaml::Value(Scalar::Boolean(flag)) => Some(flag.to_string()),
        _ => None,
    }
}

/// Formats a value for error messages.
fn format_value(value: &Yaml<'_>) -> String {
    match value {
        Yaml::Value(Scalar::String(text)) => format!("{text:?}"),
        Yaml::Value(Scalar::FloatingPoint(number)) => number.to_string(),
        Yaml::Sequence(_) => "a list".into(),
        Yaml::Mapping(_) => "a table".into(),
        other => scalar_text(other).unwrap_or_else(|| "nothing".into()),
    }
}

#[cfg(test)]
mod tests;

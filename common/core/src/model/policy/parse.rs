//! Parsers for the values of labels. An error completes the sentence "the label ...".
//!
//! The state machine uses them, so what a parser accepts can change only with a feature level.

use crate::cidr::Cidr;
use crate::model::PlainVolumeCopy;
use ::core::net::Ipv4Addr;
use serde::{Deserialize, Serialize};
use std::ops::RangeInclusive;

type Parsed<T> = Result<T, String>;

const DURATION_MS: RangeInclusive<u64> = 1000..=7 * 24 * 3600 * 1000;
/// The longest drain time. A deployment, a node drain and a deletion all wait for it.
const DRAIN_TIMEOUT_MAX_MS: u64 = 3_600_000;
const INSTANCES_MAX: u32 = 10_000;

/// When a deployment goes on to an app's dependents, from the earliest to the latest.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum ReadyWhen {
    Started,
    #[default]
    Healthy,
    Completed,
}

impl ReadyWhen {
    pub fn as_str(self) -> &'static str {
        ["started", "healthy", "completed"][self as usize]
    }
}

/// The clients that can use a service port and its route.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ServiceAccess {
    Network,
    /// Clients outside the cluster can use only the route.
    Route,
    Cluster,
    Off,
}

impl ::core::str::FromStr for ServiceAccess {
    type Err = String;

    fn from_str(text: &str) -> Parsed<ServiceAccess> {
        service(text)
    }
}

/// The load-balancing algorithm.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Balance {
    #[default]
    Random,
    LeastConnections,
    /// Source affinity: a client always gets the same task.
    Client,
}

/// A custom metric that the instances export in Prometheus format.
#[derive(Clone, Debug, PartialEq)]
pub struct CustomMetric {
    /// The HTTP path on each instance's first port.
    pub path: String,
    pub name: String,
    /// All instances report the same value, so it counts once.
    pub shared: bool,
    /// The target value per instance.
    pub target: f64,
}

/// Looks up a word. `text` must match exactly.
fn one_of<T: Copy>(text: &str, words: &[(&str, T)]) -> Parsed<T> {
    words.iter().find(|(word, _)| *word == text).map(|(_, value)| *value).ok_or_else(|| {
        let mut words: Vec<&str> = words.iter().map(|(word, _)| *word).collect();
        match (words.pop().unwrap_or_default(), words.join(", ")) {
            (only, others) if others.is_empty() => format!("must be {only}"),
            (last, others) => format!("must be {others} or {last}"),
        }
    })
}

fn normalized(text: &str) -> String {
    text.trim().to_ascii_lowercase()
}

pub(super) fn exact_boolean(text: &str) -> Parsed<bool> {
    one_of(text, &[("true", true), ("false", false)])
}

pub(super) fn boolean(text: &str) -> Parsed<bool> {
    exact_boolean(&normalized(text))
}

pub(super) fn boolean_word(text: &str) -> Parsed<bool> {
    match normalized(text).as_str() {
        "yes" | "on" | "1" => Ok(true),
        "no" | "off" | "0" | "" => Ok(false),
        other => exact_boolean(other),
    }
}

/// Parses a boolean as marathon-lb does.
pub(super) fn route_boolean(text: &str) -> Parsed<bool> {
    match normalized(text).as_str() {
        "t" | "yes" | "y" => Ok(true),
        "f" | "no" | "n" | "" => Ok(false),
        other => exact_boolean(other),
    }
}

/// In marathon-lb, every other value is false.
pub(super) fn not_route_true(text: &str) -> Parsed<bool> {
    Ok(route_boolean(text) != Ok(true))
}

pub(super) fn resize(text: &str) -> Parsed<bool> {
    one_of(text, &[("restart", true)])
}

pub(super) fn backup_copy(text: &str) -> Parsed<PlainVolumeCopy> {
    one_of(text, &[("pause", PlainVolumeCopy::Pause), ("live", PlainVolumeCopy::Live)])
}

pub(super) fn rebalance(text: &str) -> Parsed<bool> {
    one_of(text, &[("never", true)])
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum RestartPolicy {
    #[default]
    Always,
    OnFailure,
    Never,
}

pub(super) fn restart(text: &str) -> Parsed<RestartPolicy> {
    use RestartPolicy::{Always, Never, OnFailure};
    one_of(text, &[("always", Always), ("on-failure", OnFailure), ("never", Never)])
}

pub(super) fn lifecycle(text: &str) -> Parsed<bool> {
    one_of(text, &[("marathon", false), ("docker", true)])
}

pub(super) fn cron(text: &str) -> Parsed<crate::model::Schedule> {
    let schedule = crate::model::calendar::parse(text, "", crate::model::Time(0)).ok();
    schedule
        .filter(|_| !text.starts_with(['R', 'r']))
        .ok_or_else(|| "must be a cron expression, such as 0 4 * * SUN".into())
}

pub(super) fn follow(text: &str) -> Parsed<bool> {
    one_of(text, &[("follow", true)])
}

pub(super) fn endpoint_mode(text: &str) -> Parsed<bool> {
    one_of(text, &[("dnsrr", false), ("vip", true)])
}

pub(super) fn app_reference(text: &str) -> Parsed<&str> {
    let is_segment = |part: &str| {
        part.starts_with(|c: char| c.is_ascii_alphanumeric())
            && part
                .chars()
                .all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || ".-".contains(c))
    };
    let is_valid = text.strip_prefix('/').unwrap_or(text).split('/').all(is_segment);
    is_valid.then_some(text).ok_or_else(|| "must be an app ID, such as db or /shop/db".into())
}

pub(super) fn app_patterns(text: &str) -> Parsed<Vec<&str>> {
    let patterns = comma_list(text)?;
    let is_valid = |pattern: &&str| match pattern.strip_suffix('*') {
        Some(prefix) => app_reference(&format!("{prefix}a")).is_ok(),
        None => app_reference(pattern).is_ok(),
    };
    patterns
        .iter()
        .all(is_valid)
        .then_some(patterns)
        .ok_or_else(|| "must list app IDs, such as db,/shop/cache-*".into())
}

pub(super) fn on_unhealthy(text: &str) -> Parsed<bool> {
    one_of(text, &[("replace", false), ("report", true)])
}

/// The owner and mode of a file in a container.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileAccess {
    pub path: String,
    pub uid: u32,
    pub gid: u32,
    pub mode: u32,
}

pub(super) fn file_access(text: &str) -> Parsed<Vec<FileAccess>> {
    let entry = |entry: &str| {
        let (path, access) = entry.trim().rsplit_once('=')?;
        let [uid, gid, mode] = access.split(':').collect::<Vec<_>>()[..] else { return None };
        let mode = u32::from_str_radix(mode, 8).ok().filter(|mode| *mode <= 0o777)?;
        Some(FileAccess { path: path.into(), uid: uid.parse().ok()?, gid: gid.parse().ok()?, mode })
    };
    let entries = text.split(',').map(entry).collect::<Option<_>>();
    entries.ok_or_else(|| "must list PATH=UID:GID:MODE, such as /run/secrets/key=0:0:0444".into())
}

pub(super) fn ready_when(text: &str) -> Parsed<ReadyWhen> {
    use ReadyWhen::{Completed, Healthy, Started};
    one_of(text, &[Started, Healthy, Completed].map(|when| (when.as_str(), when)))
}

pub(super) fn service(text: &str) -> Parsed<ServiceAccess> {
    use ServiceAccess::{Cluster, Network, Off, Route};
    let words = [("network", Network), ("route", Route), ("cluster", Cluster), ("off", Off)];
    one_of(&normalized(text), &words)
}

pub(super) fn balance(text: &str) -> Parsed<Balance> {
    use Balance::{Client, LeastConnections, Random};
    let words = [("random", Random), ("leastconn", LeastConnections), ("source", Client)];
    one_of(&normalized(text), &words)
}

pub(super) fn text(text: &str) -> Parsed<&str> {
    Ok(text.trim())
}

pub(super) fn comma_list(text: &str) -> Parsed<Vec<&str>> {
    Ok(text.split(',').map(str::trim).collect())
}

pub(super) fn words(text: &str) -> Parsed<Vec<String>> {
    Ok(text.split_whitespace().map(str::to_string).collect())
}

pub(super) fn integer(text: &str) -> Parsed<i32> {
    text.trim().parse().map_err(|_| "must be an integer".into())
}

/// Parses a duration such as `5m`.
///
/// # Errors
/// Describes the valid format.
pub fn duration_ms(text: &str) -> Result<u64, String> {
    // Labels are also read by nodes of earlier releases, which accept only one integer with a unit.
    let number = text.strip_suffix(['s', 'm', 'h', 'd']);
    let is_simple = number.is_some_and(|number| number.bytes().all(|byte| byte.is_ascii_digit()));
    let duration = crate::units::parse_duration(text).filter(|_| is_simple);
    let ms = duration.map(|duration| duration.as_secs() * 1000);
    ms.filter(|ms| DURATION_MS.contains(ms)).ok_or_else(|| {
        "must be a duration from 1s to 7d: an integer followed by s, m, h or d, for example \
         60s or 5m"
            .to_string()
    })
}

pub(super) fn duration(text: &str) -> Parsed<u64> {
    duration_ms(text.trim())
}

pub(super) fn duration_or_zero(text: &str) -> Parsed<u64> {
    if text.trim() == "0s" { Ok(0) } else { duration(text) }
}

pub(super) fn check_drain_timeout(text: &str) -> Parsed<()> {
    let message = "must be a duration from 1s to 1h: an integer followed by s, m or h, for example \
        30s or 5m";
    duration(text).ok().filter(|ms| *ms <= DRAIN_TIMEOUT_MAX_MS).map(drop).ok_or(message.into())
}

pub(super) fn on_partition(text: &str) -> Parsed<Option<u64>> {
    let message =
        "must be keep, or stop: followed by a duration from 1s to 7d, for example stop:60s";
    match text.trim().strip_prefix("stop:").map(duration) {
        Some(Ok(ms)) => Ok(Some(ms)),
        None if text.trim() == "keep" => Ok(None),
        _ => Err(message.into()),
    }
}

pub(super) fn instances(text: &str) -> Parsed<u32> {
    let count = text.trim().parse().ok().filter(|count| (1..=INSTANCES_MAX).contains(count));
    count.ok_or_else(|| format!("must be a number from 1 to {INSTANCES_MAX}"))
}

/// Other autoscalers use a minimum of 0 for scale to zero.
pub(super) fn instances_or_zero(text: &str) -> Parsed<u32> {
    if text.trim() == "0" { Ok(0) } else { instances(text) }
}

fn decimal(text: &str, unit: &str) -> Option<f64> {
    let digits = text.trim().strip_suffix(unit).unwrap_or(text).trim();
    let is_decimal = digits.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.');
    digits.parse().ok().filter(|number| is_decimal && (0.01..=1e9).contains(number))
}

pub(super) fn rate(text: &str) -> Parsed<f64> {
    decimal(text, "").ok_or("must be requests per second per instance, such as 50".into())
}

pub(super) fn concurrency(text: &str) -> Parsed<f64> {
    decimal(text, "").ok_or("must be a number of concurrent requests, such as 10".into())
}

pub(super) fn latency(text: &str) -> Parsed<f64> {
    decimal(text, "ms").ok_or("must be milliseconds, like 200ms".into())
}

pub(super) fn percentage(text: &str) -> Parsed<f64> {
    let percent = decimal(text, "%").filter(|percent| (1.0..=100.0).contains(percent));
    percent.ok_or("must be a percentage from 1% to 100%, such as 70%".into())
}

/// Parses `queue_length=10` or `max(queue_length)=10`, optionally preceded by a path.
pub(super) fn metric(text: &str) -> Parsed<CustomMetric> {
    let parse = |text: &str| {
        let (path, rest) = if text.starts_with('/') {
            text.split_once(char::is_whitespace)?
        } else {
            ("/metrics", text)
        };
        let (name, number) = rest.split_once('=')?;
        let shared = name.trim().strip_prefix("max(").and_then(|name| name.strip_suffix(')'));
        let (shared, name) = (shared.is_some(), shared.unwrap_or(name).trim());
        let is_name_char = |c: char| c.is_ascii_alphanumeric() || matches!(c, '_' | ':');
        let is_valid_name = !name.is_empty() && name.chars().all(is_name_char);
        let target = decimal(number, "").filter(|_| is_valid_name)?;
        Some(CustomMetric { path: path.into(), name: name.into(), shared, target })
    };
    let message = "must be a name and a number, like queue_length=10 or /path queue_length=10";
    parse(text.trim()).ok_or(message.into())
}

pub(super) fn hosts(text: &str) -> Parsed<Vec<String>> {
    Ok(text.split(',').map(str::trim).filter(|host| !host.is_empty()).map(ascii_host).collect())
}

/// Normalizes a host name to the form that clients send: lowercase, with non-ASCII labels in
/// Punycode.
fn ascii_host(host: &str) -> String {
    let encode = |label: &str| match idna::punycode::encode_str(label) {
        Some(encoded) if !label.is_ascii() => format!("xn--{encoded}"),
        _ => label.to_string(),
    };
    host.to_lowercase().split('.').map(encode).collect::<Vec<_>>().join(".")
}

pub(super) fn check_hosts(text: &str) -> Parsed<()> {
    text.split(',').find_map(|host| host_error(host.trim())).map_or(Ok(()), Err)
}

fn host_error(host: &str) -> Option<String> {
    if host.contains(|c: char| c.is_whitespace() || c.is_control() || "/?#@".contains(c)) {
        return Some(format!(
            "'{host}' is not a host name. Write names such as shop.example.com, separated by \
             commas, without a scheme or path"
        ));
    }
    let is_ipv6 = host.starts_with('[') && host.ends_with(']');
    if host.contains(':') && !is_ipv6 {
        return Some(format!(
            "'{host}' must not have a port. Remove it: a route matches its host whatever port \
             the Host header names"
        ));
    }
    let domain = host.strip_prefix("*.").filter(|domain| !domain.is_empty()).unwrap_or(host);
    domain.contains('*').then(|| {
        format!(
            "'{host}' is not a valid wildcard. A * must be the whole first label of a name, as \
             in *.example.com"
        )
    })
}

pub(super) fn addresses(text: &str) -> Parsed<Vec<Ipv4Addr>> {
    let address = |item: &str| {
        let ip = item.trim().parse().ok().filter(|ip: &Ipv4Addr| !ip.is_unspecified());
        ip.ok_or_else(|| format!("'{item}' is not the IPv4 address of a node, such as 100.64.0.7"))
    };
    text.split(',').map(address).collect()
}

pub(super) fn is_https(text: &str) -> Parsed<bool> {
    one_of(&normalized(text), &[("http", false), ("https", true)])
}

/// Accepts the output of `openssl x509 -fingerprint`, and returns lowercase hexadecimal digits.
pub(super) fn fingerprints(text: &str) -> Parsed<Vec<String>> {
    let fingerprint = |item: &str| {
        let digits = normalized(item).replace(':', "");
        let is_valid = digits.len() == 64 && digits.chars().all(|c| c.is_ascii_hexdigit());
        is_valid.then_some(digits).ok_or_else(|| format!("'{item}' is not a SHA-256 fingerprint"))
    };
    text.split(',').map(fingerprint).collect()
}

pub(super) fn check_networks(text: &str) -> Parsed<()> {
    text.split_whitespace().find(|entry| Cidr::parse(entry).is_none()).map_or(Ok(()), |entry| {
        Err(format!(
            "'{entry}' is not a network. Write addresses or CIDR ranges such as 192.168.1.0/24, \
             separated by spaces"
        ))
    })
}

//! Parses the values of `docker run` options in the formats that Docker accepts.

use super::{HOST_GATEWAY, HostDevice, Ulimit};
use core::str::FromStr;

/// Mount options of a volume that have no effect here: SELinux labels, caches of Docker Desktop,
/// and mount propagation.
const IGNORED_VOLUME_OPTIONS: [&str; 13] = [
    "z",
    "Z",
    "shared",
    "rshared",
    "slave",
    "rslave",
    "private",
    "rprivate",
    "cached",
    "delegated",
    "consistent",
    "nocopy",
    "rw",
];

/// Returns whether the text is a signal, such as `TERM`, `SIGTERM`, `15` or `SIGRTMIN+3`.
pub(super) fn is_signal(text: &str) -> bool {
    const NAMES: [&str; 33] = [
        "HUP", "INT", "QUIT", "ILL", "TRAP", "ABRT", "IOT", "BUS", "FPE", "KILL", "USR1", "SEGV",
        "USR2", "PIPE", "ALRM", "TERM", "STKFLT", "CHLD", "CONT", "STOP", "TSTP", "TTIN", "TTOU",
        "URG", "XCPU", "XFSZ", "VTALRM", "PROF", "WINCH", "IO", "POLL", "PWR", "SYS",
    ];
    let upper = text.to_ascii_uppercase();
    let name = upper.strip_prefix("SIG").unwrap_or(&upper);
    let offset = name.strip_prefix("RTMIN").or_else(|| name.strip_prefix("RTMAX"));
    let number = |text: &str| text.parse::<u8>().is_ok_and(|number| (1..=64).contains(&number));
    let real_time = offset.is_some_and(|rest| {
        rest.is_empty() || rest.strip_prefix(['+', '-']).is_some_and(|n| n.parse::<u8>().is_ok())
    });
    NAMES.contains(&name) || real_time || number(&upper)
}

pub(super) fn signed(size: &str) -> Option<i64> {
    bytes(size).and_then(|bytes| i64::try_from(bytes).ok())
}

/// Parses a device mapping: `/dev/a`, `/dev/a:/dev/b`, `/dev/a:rw` or `/dev/a:/dev/b:r`.
pub(super) fn device(text: &str) -> Option<HostDevice> {
    let access = |text: &str| !text.is_empty() && text.chars().all(|c| "rwm".contains(c));
    let parts: Vec<&str> = text.split(':').collect();
    let (host, container_path, permissions) = match parts.as_slice() {
        [host] => (*host, *host, "rwm"),
        [host, permissions] if access(permissions) => (*host, *host, *permissions),
        [host, container_path] => (*host, *container_path, "rwm"),
        [host, container_path, permissions] if access(permissions) => {
            (*host, *container_path, *permissions)
        }
        _ => return None,
    };
    let is_device_path = |path: &str| path.starts_with("/dev/") && !path.contains("/../");
    (is_device_path(host) && container_path.starts_with('/')).then(|| HostDevice {
        host_path: host.into(),
        container_path: container_path.into(),
        access: permissions.into(),
    })
}

pub(super) fn pair(text: &str, separator: char) -> Option<(String, String)> {
    let (name, value) = text.split_once(separator)?;
    (!name.is_empty()).then(|| (name.to_string(), value.to_string()))
}

pub(super) fn flag(text: &str) -> Option<bool> {
    match text {
        "" | "true" | "1" => Some(true),
        "false" | "0" => Some(false),
        _ => None,
    }
}

/// Parses `NAME:ADDRESS`. An IPv6 address may be in brackets; `host-gateway` means the host.
pub(super) fn host(text: &str) -> Option<(String, String)> {
    let (name, address) = pair(text, ':')?;
    let address = address.trim_start_matches('[').trim_end_matches(']');
    let is_valid = address == HOST_GATEWAY || ::core::net::IpAddr::from_str(address).is_ok();
    is_valid.then(|| (name, address.to_string()))
}

pub(super) fn ulimit(text: &str) -> Option<Ulimit> {
    const KINDS: [&str; 15] = [
        "as",
        "core",
        "cpu",
        "data",
        "fsize",
        "locks",
        "memlock",
        "msgqueue",
        "nice",
        "nofile",
        "nproc",
        "rss",
        "rtprio",
        "sigpending",
        "stack",
    ];
    let (kind, limits) = text.split_once('=')?;
    if !KINDS.contains(&kind) {
        return None;
    }
    let (soft, hard) = limits.split_once(':').unwrap_or((limits, limits));
    let limit = |text: &str| match text {
        "-1" | "unlimited" => Some(u64::MAX),
        number => number.parse().ok(),
    };
    let (soft, hard) = (limit(soft)?, limit(hard)?);
    let kind = format!("RLIMIT_{}", kind.to_ascii_uppercase());
    (soft <= hard).then_some(Ulimit { kind, soft, hard })
}

/// Parses a size. As in earlier releases, a decimal point needs a digit on both sides.
pub(super) fn bytes(text: &str) -> Option<u64> {
    let is_complete = text.split('.').all(|part| part.starts_with(|c: char| c.is_ascii_digit()));
    crate::units::parse_size(text).filter(|_| is_complete)
}

pub(super) fn volume(text: &str) -> Option<(String, String, bool)> {
    let mut parts = text.split(':');
    let (host, container) = (parts.next()?, parts.next()?);
    let options: Vec<&str> =
        parts.next().map(|options| options.split(',').collect()).unwrap_or_default();
    let is_supported =
        options.iter().all(|option| *option == "ro" || IGNORED_VOLUME_OPTIONS.contains(option));
    let absolute = host.starts_with('/') && container.starts_with('/');
    (is_supported && absolute && parts.next().is_none())
        .then(|| (host.into(), container.into(), !options.contains(&"ro")))
}

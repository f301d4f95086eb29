//! Validates options for `container.docker.parameters`, and drops values that only Docker supports.

use crate::draft::app::AppDraft;
use crate::error::TranslateError;
use crate::notes::Topic;
use crate::syntax::amounts::{bytes, flag};
use std::net::IpAddr;

/// Maximum number of parameters per app. More than this indicates a mistake.
const PARAMETERS_MAX: usize = 500;
/// Capabilities that are granted by default or allowed on every node.
const DEFAULT_CAPABILITIES: [&str; 13] = [
    "AUDIT_WRITE",
    "CHOWN",
    "DAC_OVERRIDE",
    "FOWNER",
    "FSETID",
    "KILL",
    "NET_BIND_SERVICE",
    "NET_RAW",
    "SETFCAP",
    "SETGID",
    "SETPCAP",
    "SETUID",
    "SYS_CHROOT",
];
/// Prefixes of namespaced sysctls.
const NAMESPACED_SYSCTLS: [&str; 5] =
    ["net.", "fs.mqueue.", "kernel.shm", "kernel.msg", "kernel.sem"];

impl AppDraft {
    pub(crate) fn parameter(
        &mut self,
        name: &str,
        value: &str,
        location: &str,
    ) -> Result<(), TranslateError> {
        let value = value.trim();
        if is_default_value(name, value) {
            return Ok(());
        }
        if let Some(problem) = format_error(name, value) {
            return Err(TranslateError::at(
                location,
                format!("invalid value {value:?}: {problem}"),
            ));
        }
        if let Some(reason) = unsupported_reason(name, value) {
            self.notes.add(format!("{location} {value}: ignored: {reason}"));
            return Ok(());
        }
        self.note_required_permission(name, value);
        let value = match name {
            // Newer Docker versions also accept `NAME=ADDRESS`.
            "add-host" => value.replacen('=', ":", 1),
            "init" | "read-only" => "true".into(),
            _ => value.into(),
        };
        // If a single-valued option is repeated, the last value wins.
        if !is_list(name) {
            self.parameters.retain(|(key, _)| key != name);
        }
        if self.parameters.len() > PARAMETERS_MAX {
            let problem = format!("an app has at most {PARAMETERS_MAX} such options");
            return Err(TranslateError::at(location, problem));
        }
        let parameter = (name.to_string(), value);
        if !self.parameters.contains(&parameter) {
            self.parameters.push(parameter);
        }
        Ok(())
    }

    fn note_required_permission(&mut self, name: &str, value: &str) {
        let upper = value.to_ascii_uppercase();
        let capability = upper.strip_prefix("CAP_").unwrap_or(&upper);
        let item = format!("{} ({name} {value})", self.name);
        match name {
            "device" => self.notes.list(Topic::HostPaths, item),
            "cap-add" if !DEFAULT_CAPABILITIES.contains(&capability) => {
                self.notes.list(Topic::Privileged, item)
            }
            "security-opt" if value.starts_with("seccomp") => {
                self.notes.list(Topic::Privileged, item);
            }
            _ => {}
        }
    }
}

fn is_list(name: &str) -> bool {
    let lists = ["add-host", "cap-add", "cap-drop", "device", "dns", "dns-search", "group-add"];
    lists.contains(&name) || ["security-opt", "sysctl", "tmpfs", "ulimit"].contains(&name)
}

/// Returns whether a value is equivalent to Docker's default.
fn is_default_value(name: &str, value: &str) -> bool {
    match name {
        "init" | "read-only" => flag(value) == Some(false),
        "memory-swap" | "oom-score-adj" | "pids-limit" | "shm-size" => ["", "0"].contains(&value),
        _ => value.is_empty(),
    }
}

/// Returns the expected format if Docker would also reject the value.
fn format_error(name: &str, value: &str) -> Option<&'static str> {
    let (valid, expected_format) = match name {
        "init" | "read-only" => (flag(value).is_some(), "use true or false"),
        "shm-size" => (bytes(value).is_some(), "use a size like 64m"),
        "memory-swap" => (value == "-1" || bytes(value).is_some(), "use a size like 512m, or -1"),
        "pids-limit" | "oom-score-adj" => (value.parse::<i32>().is_ok(), "use a number"),
        "workdir" | "tmpfs" => (value.starts_with('/'), "use an absolute path"),
        "dns" => (value.parse::<IpAddr>().is_ok(), "use an IP address"),
        "sysctl" | "ulimit" => (value.contains('='), "use NAME=VALUE"),
        "add-host" => (value.contains([':', '=']), "use NAME:ADDRESS"),
        _ => return None,
    };
    (!valid).then_some(expected_format)
}

/// Returns the reason if only Docker supports the value.
fn unsupported_reason(name: &str, value: &str) -> Option<&'static str> {
    let (supported, reason) = match name {
        "sysctl" => (
            NAMESPACED_SYSCTLS.iter().any(|prefix| value.starts_with(prefix)),
            "this sysctl affects the whole host; set it there with `sysctl -w`",
        ),
        "oom-score-adj" => (!value.starts_with('-'), "bramble allows 0 to 1000"),
        "device" => (
            value.starts_with("/dev/"),
            "specify devices by their path under /dev, or with the BRAMBLE_DEVICES label",
        ),
        "add-host" => (has_address(value), "bramble needs an IP address, or host-gateway"),
        "security-opt" => (
            is_known_security(value),
            "only no-new-privileges and seccomp=unconfined are supported",
        ),
        "group-add" => (value != "keep-groups", "list the groups explicitly"),
        _ => return None,
    };
    (!supported).then_some(reason)
}

fn has_address(value: &str) -> bool {
    let address = value.split_once([':', '=']).map_or("", |(_, address)| address);
    let unbracketed = address.trim_start_matches('[').trim_end_matches(']');
    unbracketed == "host-gateway" || unbracketed.parse::<IpAddr>().is_ok()
}

fn is_known_security(value: &str) -> bool {
    let (name, value) = value.split_once(['=', ':']).unwrap_or((value, ""));
    match name {
        "no-new-privileges" => flag(value).is_some(),
        "seccomp" => value == "unconfined",
        "apparmor" | "label" => true,
        _ => false,
    }
}

//! Finds the settings that restrict a container, but that bramble cannot enforce. Ignoring one with a note would
//! expose more than the input allows, so it is an error.

use crate::syntax::yaml::Node;

/// Runtimes that run a container in a sandbox or a virtual machine.
const SANDBOXES: [&str; 5] = ["runsc", "gvisor", "kata", "krun", "sysbox"];
const BRIDGE_OPTION_PREFIX: &str = "com.docker.network.bridge.";

/// Returns the problem with an option of `docker run` that has no equivalent.
pub(crate) fn of_option(name: &str, value: &str) -> Option<String> {
    if name == "mount" && value.split(',').any(|option| option.starts_with("volume-subpath=")) {
        return Some(
            "volume-subpath is not supported: the container would see the whole volume".into(),
        );
    }
    (name == "runtime" && SANDBOXES.iter().any(|sandbox| value.contains(sandbox)))
        .then(|| format!("bramble cannot run the container in {value}. Remove this setting to run it without that sandbox"))
}

/// Returns the problem with a Compose key that has no equivalent. `path` is as in the table of keys.
pub(crate) fn of_key(path: &str, value: &Node) -> Option<String> {
    match path {
        "services.*.runtime" => of_option("runtime", value.text()?),
        "networks.*.driver_opts" => value.mapping()?.iter().find_map(|(name, value)| {
            let alternative = match (name.strip_prefix(BRIDGE_OPTION_PREFIX)?, value.text()?) {
                ("host_binding_ipv4", address) if address != "0.0.0.0" => {
                    "Put the address in each entry of `ports`"
                }
                ("enable_icc", "false") => "Give each service its own network",
                ("enable_ip_masquerade", "false") | ("gateway_mode_ipv4", "isolated") => {
                    "Use `internal: true`"
                }
                _ => return None,
            };
            Some(format!("bramble cannot enforce {name}. {alternative}"))
        }),
        _ => None,
    }
}

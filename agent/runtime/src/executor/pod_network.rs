//! Joins the network namespace of another container in the same pod. A pid alone cannot identify
//! the namespace, because the pid may have been reused, possibly by a host process.

use super::error::ExecutorError;
use crate::runtime::process;
use bramble_protocol::executor::ProcessKey;
use serde_json::Value;
use std::fs::File;
use std::os::fd::AsRawFd;

/// An open handle to a network namespace.
pub struct Network {
    namespace: File,
}

impl Network {
    /// Opens the network namespace of the process identified by `key`.
    ///
    /// # Errors
    /// The process has exited.
    pub fn open(key: ProcessKey) -> Result<Network, ExecutorError> {
        let network_gone = |_| ExecutorError::NetworkGone { pid: key.pid };
        let namespace = File::open(format!("/proc/{}/ns/net", key.pid)).map_err(network_gone)?;
        // Check after opening: if the process is still alive, its pid cannot have been reused.
        if process::is_alive(key) {
            Ok(Network { namespace })
        } else {
            Err(ExecutorError::NetworkGone { pid: key.pid })
        }
    }

    /// Points the OCI config's network namespace entry, if it has one, at this namespace.
    pub fn apply_to(&self, config: &mut Value) {
        let namespaces = config["linux"]["namespaces"].as_array_mut();
        let is_network = |kind: &&mut Value| kind["type"] == "network";
        if let Some(network) = namespaces.and_then(|all| all.iter_mut().find(is_network)) {
            // The process that joins the namespace is our child and inherits this descriptor.
            network["path"] = format!("/proc/self/fd/{}", self.namespace.as_raw_fd()).into();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_reused_pid_is_not_joined() {
        let self_key = process::key_of(std::process::id() as i32).expect("this process runs");
        let imposter = ProcessKey { start_ticks: self_key.start_ticks + 1, ..self_key };
        assert!(matches!(Network::open(imposter), Err(ExecutorError::NetworkGone { .. })));
        let network = Network::open(self_key).expect("this process has a network");
        let kinds = json!([{ "type": "pid" }, { "type": "network" }]);
        let mut config = json!({ "linux": { "namespaces": kinds } });
        network.apply_to(&mut config);
        let kinds = &config["linux"]["namespaces"];
        assert!(kinds[0].get("path").is_none());
        let path = kinds[1]["path"].as_str().expect("a path");
        assert!(std::fs::read_link(path).expect("opened").to_string_lossy().starts_with("net:"));
        let mut on_host = json!({ "linux": { "namespaces": [{ "type": "pid" }] } });
        network.apply_to(&mut on_host);
        assert_eq!(on_host["linux"]["namespaces"], json!([{ "type": "pid" }]));
    }
}

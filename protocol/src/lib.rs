//! All interfaces between bramble's processes: frames between master and agent, between nodes,
//! between agent and executor, and the REST JSON of the Marathon-compatible API.

pub mod chronos;
pub mod codec;
pub mod executor;
pub mod gateway;
pub mod json;
pub mod lines;
pub mod message;
pub mod native;
pub mod peer;
pub mod rest;
pub mod secret;
pub mod setting;
pub mod timestamp;
pub mod usage;

/// The secret with the authority that signs certificates for HTTPS.
pub const HTTPS_AUTHORITY: &str = "https-authority";

/// The secret with the code for the first user of a cluster.
pub const FIRST_USER_CODE: &str = "first-user-code";

/// Stands for a host where the certificate for the API of all nodes is meant.
pub const API_HOST: &str = "";

/// Name of the secret with the key of the ACME account.
pub const ACME_ACCOUNT: &str = "acme-account";

/// Whether a secret belongs to the cluster itself. Only administrators may change or mount one.
pub fn is_cluster_secret(name: &str) -> bool {
    [HTTPS_AUTHORITY, FIRST_USER_CODE, ACME_ACCOUNT].contains(&name)
}

/// The secret with the certificate of a host that a server for ACME gave.
pub fn ordered_certificate(host: &str) -> String {
    format!("acme-certificate/{host}")
}

/// The file in a node's run directory with its agent's current alerts, as CBOR. `bramble doctor`
/// reads it when no leader can be reached.
pub const ALERTS_FILE: &str = "alerts";

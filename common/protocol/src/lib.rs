//! All interfaces between bramble's processes: frames between master and agent, between nodes,
//! between agent and executor, and the REST JSON of the Marathon-compatible API.

pub mod backup;
pub mod chronos;
pub mod codec;
pub mod etcd;
pub mod executor;
pub mod gateway;
pub mod heartbeat;
pub mod journal;
pub mod json;
pub mod kv;
pub mod lines;
pub mod logs;
pub mod mesos;
pub mod message;
pub mod native;
pub mod normalize;
mod observation;
pub mod operations;
pub mod peer;
pub mod rest;
pub mod secret;
pub mod settings;
pub mod timestamp;
pub mod usage;
pub mod volume;

/// Name of the secret with the CA that signs HTTPS certificates.
pub const HTTPS_CA_SECRET: &str = "https-authority";

/// Name of the secret with the setup code for creating the first user.
pub const FIRST_USER_CODE: &str = "first-user-code";

/// Placeholder host name for a node's own API certificate.
pub const API_HOST: &str = "";

/// An additional name in the certificates that the cluster's CA issues for routes. Agents have their keys, so the
/// CLI accepts none of them for the API.
pub const ROUTE_CERTIFICATE_NAME: &str = "route.bramble.invalid";

/// Precedes a host whose certificate the API serves to clients that ask for that name.
pub const API_HOST_PREFIX: &str = "api/";

/// Returns the host for which the API serves the certificate with this key, or `None` if it is a gateway's.
pub fn api_host(key: &str) -> Option<&str> {
    key.strip_prefix(API_HOST_PREFIX).or((key == API_HOST).then_some(key))
}

/// Name of the secret with the key of the ACME account.
pub const ACME_ACCOUNT: &str = "acme-account";

/// Name of the secret with the credentials of the DNS provider for ACME challenges.
pub const ACME_DNS: &str = "acme-dns";

/// Name of the secret with the history of ACME orders.
pub const ACME_ORDERS: &str = "acme-orders";

pub const ACME_CERTIFICATE_PREFIX: &str = "acme-certificate/";

/// Whether a secret belongs to the cluster itself.
pub fn is_cluster_secret(name: &str) -> bool {
    [HTTPS_CA_SECRET, FIRST_USER_CODE, ACME_ACCOUNT, ACME_DNS, ACME_ORDERS].contains(&name)
        || name.starts_with(backup::SECRETS_PREFIX)
        || name.starts_with(settings::SECRETS_PREFIX)
        || name.starts_with(bramble_core::model::REGISTRY_SECRETS_PREFIX)
        || bramble_core::model::is_contents_secret(name)
}

/// Whether only administrators may change or mount a secret.
pub fn is_admin_secret(name: &str) -> bool {
    is_cluster_secret(name) || name.starts_with(ACME_CERTIFICATE_PREFIX)
}

/// Returns the name of the secret that holds a host's ACME certificate.
pub fn acme_certificate_secret(host: &str) -> String {
    // Names of secrets cannot contain `*`.
    format!("{ACME_CERTIFICATE_PREFIX}{}", host.replace('*', "_"))
}

/// Marks the responses of a node that its cluster has rejected. The request has changed nothing.
pub const REJECTED_HEADER: &str = "x-bramble-rejected";

/// The file in a node's run directory with its agent's current alerts, as CBOR. `bramble doctor`
/// reads it when no leader can be reached.
pub const ALERTS_FILE: &str = "alerts";

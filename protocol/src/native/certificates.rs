//! HTTPS certificates and their CA.

use serde::{Deserialize, Serialize};

/// Response to `GET /v1/bramble/https-authority`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HttpsCaResponse {
    /// PEM.
    pub certificate: String,
}

/// Response to `GET /v1/bramble/certificates`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostCertificates {
    pub certificates: Vec<HostCertificate>,
}

/// The certificate that gateways present for a host.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct HostCertificate {
    pub host: String,
    /// `secret`, `acme` or `cluster`.
    pub origin: String,
    /// Name of the secret, if `origin` is `secret`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret: Option<String>,
    /// Absent if the certificate cannot be read.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub valid_until: Option<String>,
    /// Why the ACME server has not issued a certificate yet.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
}

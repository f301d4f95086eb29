//! HTTPS certificates and their CA.

use bramble_core::alerts::{Alert, AlertKind, AlertSubject};
use bramble_core::remedy::Remedy;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Response to `GET /v1/bramble/https-authority`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct HttpsCaResponse {
    /// PEM.
    pub certificate: String,
}

/// Response to `GET /v1/bramble/certificates`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct HostCertificates {
    pub certificates: Vec<HostCertificate>,
}

/// The certificate that gateways present for a host.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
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
    /// The validation error, or the reason that the host uses a fallback certificate.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
    /// The suggested fix. Absent if `problem` needs no action.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub remedy: Option<String>,
    #[serde(default, skip_serializing_if = "Remedy::is_empty")]
    pub steps: Remedy,
}

impl HostCertificate {
    /// Returns the alert for a problem that needs action.
    pub fn alert(&self) -> Option<Alert> {
        let what = self.problem.as_ref()?;
        let subject = AlertSubject::Host(self.host.clone());
        self.remedy
            .is_some()
            .then(|| subject.alert(AlertKind::Certificate, what, self.steps.clone()))
    }
}

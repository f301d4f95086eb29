//! `certificates`: lists the TLS certificates served for app hostnames.

use crate::client::Client;
use crate::commands::GlobalArgs;
use crate::output::{print, print_json};
use crate::table::Table;
use anyhow::{Context, Result};
use bramble_protocol::native::{HostCertificate, HostCertificates};
use serde_json::Value;

pub async fn run(client: &Client, global: &GlobalArgs) -> Result<u8> {
    let response: Value = client.get("/v1/bramble/certificates").await?;
    if global.json {
        print_json(&response)?;
        return Ok(0);
    }
    let response: HostCertificates =
        serde_json::from_value(response).context("failed to parse the response")?;
    if response.certificates.is_empty() {
        print("No app has a hostname. Set one with the HAPROXY_0_VHOST label.\n")?;
        return Ok(0);
    }
    let mut table = Table::new(&["HOST", "SOURCE", "VALID UNTIL", "PROBLEM"]);
    for certificate in response.certificates {
        let source = origin(&certificate);
        let until = certificate.valid_until.unwrap_or_else(|| "unreadable".into());
        table.row(vec![certificate.host, source, until, certificate.problem.unwrap_or_default()]);
    }
    table.sorted().print()?;
    Ok(0)
}

fn origin(certificate: &HostCertificate) -> String {
    match (&certificate.secret, certificate.origin.as_str()) {
        (Some(secret), _) => format!("secret {secret}"),
        (None, "acme") => "ACME".into(),
        (None, _) => "this cluster".into(),
    }
}

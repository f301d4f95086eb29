//! `certificates`: lists the TLS certificates served for app hostnames.

use crate::client::Client;
use crate::commands::GlobalArgs;
use crate::output::{print, print_json};
use crate::table::Table;
use anyhow::{Context, Result};
use bramble_protocol::native::{HostCertificate, HostCertificates};
use serde_json::Value;

pub async fn run(client: &Client, common: &GlobalArgs) -> Result<u8> {
    let answer: Value = client.get("/v1/bramble/certificates").await?;
    if common.json {
        print_json(&answer)?;
        return Ok(0);
    }
    let answer: HostCertificates =
        serde_json::from_value(answer).context("failed to parse the response")?;
    if answer.certificates.is_empty() {
        print("No app has a hostname. Set one with the HAPROXY_0_VHOST label.\n")?;
        return Ok(0);
    }
    let mut table = Table::new(&["HOST", "SOURCE", "VALID UNTIL", "PROBLEM"]);
    for one in answer.certificates {
        let from = origin(&one);
        let until = one.valid_until.unwrap_or_else(|| "unreadable".into());
        table.row(vec![one.host, from, until, one.problem.unwrap_or_default()]);
    }
    table.sorted().print()?;
    Ok(0)
}

fn origin(one: &HostCertificate) -> String {
    match (&one.secret, one.origin.as_str()) {
        (Some(secret), _) => format!("secret {secret}"),
        (None, "acme") => "ACME".into(),
        (None, _) => "this cluster".into(),
    }
}

//! `ca`: prints the CA certificate that clients must trust to reach apps over HTTPS.

use crate::api::{Client, ClientError, fingerprint};
use crate::commands::args::GlobalArgs;
use crate::output::print;
use anyhow::{Context, Result};
use bramble_protocol::operations as op;
use clap::Args;
use http::StatusCode;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;

#[derive(Args, Debug)]
pub struct CaArgs {
    /// Print only the SHA-256 fingerprint, for verifying a login
    #[arg(long)]
    fingerprint: bool,
}

pub async fn run(client: &Client, global: &GlobalArgs, args: CaArgs) -> Result<u8> {
    let response = match client.call(op::GetHttpsCa::new()).await {
        Err(error @ ClientError::Refused { status: StatusCode::NOT_FOUND, .. }) => {
            return Err(error).context(
                "the CA is only created once an app has a hostname (label HAPROXY_0_VHOST) or \
                 the cluster has a user",
            );
        }
        response => response?,
    };
    let Some(ca) = global.print_or_parse(response)? else { return Ok(0) };
    if args.fingerprint {
        print(&format!("{}\n", fingerprint(&certificate_der(&ca.certificate)?)))?
    } else {
        print(&ca.certificate)?
    }
    Ok(0)
}

fn certificate_der(pem: &str) -> Result<CertificateDer<'static>> {
    CertificateDer::from_pem_slice(pem.as_bytes()).context("failed to parse the certificate")
}

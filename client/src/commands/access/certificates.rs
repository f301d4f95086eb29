//! `certificates`: lists the TLS certificates served for app hostnames.

use crate::api::Client;
use crate::commands::args::{GlobalArgs, Names};
use crate::commands::listings::{self, Kind};
use crate::output::print;
use crate::table::Table;
use anyhow::Result;
use bramble_protocol::native::HostCertificate;
use bramble_protocol::operations as op;

#[derive(clap::Subcommand, Debug)]
pub enum CertificateCommand {
    /// List the TLS certificates of apps
    Ls,
    /// Print the JSON of certificates
    Inspect(Names),
}

pub async fn run(client: &Client, global: &GlobalArgs, command: CertificateCommand) -> Result<u8> {
    match command {
        CertificateCommand::Inspect(args) => {
            listings::inspect(client, Kind::Certificate, &args).await
        }
        CertificateCommand::Ls => list(client, global).await,
    }
}

async fn list(client: &Client, global: &GlobalArgs) -> Result<u8> {
    let Some(list) = global.print_or_parse(client.call(op::ListCertificates::new()).await?)? else {
        return Ok(0);
    };
    if list.certificates.is_empty() {
        print("No app has a hostname. Set one with the HAPROXY_0_VHOST label.\n")?;
        return Ok(0);
    }
    let mut table = Table::new(&["HOST", "SOURCE", "VALID UNTIL", "PROBLEM"]);
    let alerts: Vec<_> = list.certificates.iter().filter_map(HostCertificate::alert).collect();
    for certificate in list.certificates {
        let source = origin(&certificate);
        let until = certificate.valid_until.unwrap_or_else(|| "-".into());
        table.row(vec![certificate.host, source, until, certificate.problem.unwrap_or_default()]);
    }
    table.sorted().print()?;
    if !alerts.is_empty() {
        let remedies =
            alerts.iter().map(|alert| format!("{}: {}\n", alert.subject.name(), alert.remedy));
        print(&format!("\n{}", remedies.collect::<String>()))?;
    }
    Ok(0)
}

fn origin(certificate: &HostCertificate) -> String {
    match (&certificate.secret, certificate.origin.as_str()) {
        (Some(secret), _) => format!("secret {secret}"),
        (None, "acme") => "ACME".into(),
        (None, _) => "this cluster".into(),
    }
}

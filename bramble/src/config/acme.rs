//! Parses the `acme` settings.

use super::Settings;
use anyhow::{Context, Result, anyhow, bail};
use bramble_master::acme::{AcmeServer, DnsChallenge, dns_server, host_error};
use bramble_net::certificate_of;
use std::path::PathBuf;

fn list(text: &str) -> impl Iterator<Item = &str> {
    text.split([',', ' ']).filter(|item| !item.is_empty())
}

impl Settings {
    pub(super) fn acme(&self) -> Result<Option<AcmeServer>> {
        let text = |key| Some(self.get(key).trim()).filter(|text| !text.is_empty());
        let (mail, ca) = (text("acme-mail"), text("acme-authority"));
        let Some(directory) = text("acme") else {
            let dependent =
                ["acme-mail", "acme-authority", "acme-hosts", "acme-dns", "acme-dns-servers"];
            return match dependent.into_iter().find(|key| text(key).is_some()) {
                Some(key) => bail!("{key} requires acme to be set"),
                None => Ok(None),
            };
        };
        let host =
            directory.parse::<http::Uri>().ok().filter(|uri| uri.scheme_str() == Some("https"));
        if host.is_none_or(|uri| uri.host().is_none_or(str::is_empty)) {
            bail!(
                "invalid acme {directory:?}: expected an ACME directory URL that starts \
                 with https://"
            );
        }
        let is_valid = |mail: &str| mail.contains('@') && !mail.contains([' ', ',', ':', '?']);
        if let Some(mail) = mail.filter(|mail| !is_valid(mail)) {
            bail!(
                "invalid acme-mail {mail:?}: expected one email address, for example \
                 me@example.com"
            );
        }
        let ca = ca.map(PathBuf::from);
        if let Some(path) = &ca {
            let text = std::fs::read_to_string(path)
                .with_context(|| format!("failed to read acme-authority {}", path.display()))?;
            if certificate_of(&text).is_none() {
                bail!("acme-authority {} contains no PEM certificate", path.display());
            }
        }
        let dns = text("acme-dns").map(|provider| self.dns_challenge(provider)).transpose()?;
        let hosts: Vec<String> = list(self.get("acme-hosts"))
            .map(|host| host.trim_end_matches('.').to_ascii_lowercase())
            .collect();
        for host in &hosts {
            if let Some(error) = host_error(host) {
                bail!("invalid acme-hosts {host:?}: {error}");
            }
            if host.starts_with('*') && dns.is_none() {
                bail!("invalid acme-hosts {host:?}: a wildcard requires acme-dns to be set");
            }
        }
        Ok(Some(AcmeServer {
            hosts,
            dns,
            directory: directory.to_string(),
            email: mail.map(str::to_string),
            ca_file: ca,
        }))
    }

    fn dns_challenge(&self, provider: &str) -> Result<DnsChallenge> {
        // The value is not repeated, because it may be a token that belongs in the secret.
        let provider = provider.parse().map_err(|rule| anyhow!("invalid acme-dns: {rule}"))?;
        let servers = list(self.get("acme-dns-servers")).map(|server| {
            dns_server(server).with_context(|| {
                format!("invalid acme-dns-servers {server:?}: expected HOST or HOST:PORT")
            })
        });
        Ok(DnsChallenge {
            provider,
            servers: servers.collect::<Result<_>>()?,
            timeout: self.read("acme-dns-timeout", super::parse_timeout)?,
        })
    }
}

//! Dynamic updates (RFC 2136), signed with TSIG (RFC 8945).

use super::query::{ask, exchange, servers_in};
use super::{DnsError, Proof, TTL_SECONDS, text_of};
use crate::store::Store;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use hickory_proto::op::{Message, ResponseCode, update_message};
use hickory_proto::rr::rdata::TXT;
use hickory_proto::rr::rdata::tsig::{TsigAlgorithm, TsigError};
use hickory_proto::rr::{Name, RData, Record, RecordSet, RecordType, TSigner};

/// The difference between the clocks that a server should accept.
const FUDGE_SECONDS: u16 = 300;

pub(super) struct Rfc2136<'a> {
    server: &'a str,
    key: TSigner,
    store: &'a Store,
}

/// Parses `[ALGORITHM:]NAME:SECRET`, as for `nsupdate -y`, or the output of `tsig-keygen` or `keymgr -t`.
fn parse_key(text: &str) -> Option<TSigner> {
    let words: Vec<&str> = text
        .split(|c: char| c.is_whitespace() || "\";{}".contains(c))
        .filter(|word| !word.is_empty())
        .collect();
    let after = |keys: [&str; 2]| {
        words.windows(2).rev().find(|pair| keys.contains(&pair[0])).map(|pair| pair[1])
    };
    let (algorithm, name, secret) = match words[..] {
        [word] => match word.split(':').collect::<Vec<_>>()[..] {
            [name, secret] => ("hmac-sha256", name, secret),
            [algorithm, name, secret] => (algorithm, name, secret),
            _ => return None,
        },
        _ => (
            after(["algorithm", "algorithm:"])?,
            after(["key", "id:"])?,
            after(["secret", "secret:"])?,
        ),
    };
    let algorithm = match algorithm.to_ascii_lowercase().as_str() {
        "hmac-sha256" => TsigAlgorithm::HmacSha256,
        "hmac-sha384" => TsigAlgorithm::HmacSha384,
        "hmac-sha512" => TsigAlgorithm::HmacSha512,
        _ => return None,
    };
    TSigner::new(
        STANDARD.decode(secret).ok()?,
        algorithm,
        Name::from_ascii(name).ok()?,
        FUDGE_SECONDS,
    )
    .ok()
}

fn record(proof: &Proof) -> Result<RecordSet, DnsError> {
    let text = RData::TXT(TXT::try_from(proof.value.clone())?);
    Ok(Record::from_rdata(proof.name.clone(), TTL_SECONDS, text).into())
}

impl<'a> Rfc2136<'a> {
    pub fn new(server: &'a str, credentials: &str, store: &'a Store) -> Result<Self, DnsError> {
        let key = parse_key(credentials).ok_or(DnsError::NotTsigKey)?;
        Ok(Self { server, key, store })
    }

    /// Adds the record, and returns the zone's name servers.
    pub async fn add(&self, proof: &Proof) -> Result<Vec<String>, DnsError> {
        let zone = self.zone(&proof.name).await?;
        self.update(update_message::append(record(proof)?, zone.clone(), false, false)).await?;
        let (listed, mut servers) = (ask(self.server, &zone, RecordType::NS).await?, Vec::new());
        for (name, server) in servers_in(&listed.answers) {
            // The host's resolver may not know the servers that are inside the zone.
            let glue = listed
                .additionals
                .iter()
                .filter(|record| record.name == *name && record.record_type() == RecordType::A);
            servers.push(
                glue.filter_map(|record| record.data.ip_addr())
                    .next()
                    .map_or(server, |ip| format!("{ip}:53")),
            );
        }
        Ok(servers)
    }

    pub async fn remove(&self, proof: &Proof) -> Result<(), DnsError> {
        self.update(update_message::delete_by_rdata(
            record(proof)?,
            self.zone(&proof.name).await?,
            false,
        ))
        .await
    }

    /// Returns a zone that contains `name`, without which hickory's functions for updates would panic.
    async fn zone(&self, name: &Name) -> Result<Name, DnsError> {
        for labels in (1..=name.num_labels()).rev() {
            let response = ask(self.server, &name.trim_to(labels.into()), RecordType::SOA).await?;
            let is_zone = |record: &&Record| {
                record.record_type() == RecordType::SOA && record.name.zone_of(name)
            };
            if let Some(soa) = response.answers.iter().chain(&response.authorities).find(is_zone) {
                return Ok(soa.name.clone());
            }
        }
        Err(DnsError::NoZone { server: self.server.into(), name: text_of(name) })
    }

    /// The response's signature is not verified: the record is looked up afterwards anyway.
    async fn update(&self, mut request: Message) -> Result<(), DnsError> {
        request.finalize(&self.key, self.store.date().0 / 1000)?;
        let response = exchange(self.server, &request).await?;
        let key = text_of(self.key.signer_name());
        let reason = match (
            response.metadata.response_code,
            response.signature().and_then(|signature| signature.data.error),
        ) {
            (ResponseCode::NoError, _) => return Ok(()),
            (_, Some(TsigError::BadSig)) => {
                format!("the secret of the key {key} is wrong (BADSIG)")
            }
            (_, Some(TsigError::BadKey)) => {
                format!("it does not know the key {key}, or does not allow it to update (BADKEY)")
            }
            (_, Some(TsigError::BadTime)) => {
                "its clock and that of the leader differ by more than 5 minutes (BADTIME)".into()
            }
            (code, _) => format!("\"{code}\"; allow the key {key} to update TXT records"),
        };
        Err(DnsError::UpdateRejected { server: self.server.into(), reason })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_read_as_the_tools_write_them() {
        for text in [
            "acme:c2VjcmV0",
            "hmac-sha256:acme.:c2VjcmV0",
            "key \"acme\" {\r\n\talgorithm hmac-sha256;\r\n\tsecret \"c2VjcmV0\";\r\n};",
            "# hmac-sha256:acme:c2VjcmV0\nkey:\n  - id: acme\n    algorithm: hmac-sha256\n    secret: c2VjcmV0",
        ] {
            let key = parse_key(text).unwrap();
            assert_eq!(
                (text_of(key.signer_name()).as_str(), key.key()),
                ("acme", &b"secret"[..]),
                "{text}"
            );
        }
        for text in ["", "c2VjcmV0", "hmac-md5:acme:c2VjcmV0", "acme:not base64"] {
            assert!(parse_key(text).is_none(), "{text}");
        }
    }
}

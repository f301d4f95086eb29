//! Cloudflare's API, with a token that may edit the zone's DNS records.

use super::{DnsError, Proof, TTL_SECONDS, text_of};
use crate::acme::client::{REQUEST_TIMEOUT, describe};
use bramble_net::{Trust, http_client};
use http::{Method, header};
use serde_json::{Value, json};

/// Marks bramble's records, so that those of an interrupted order are removed with the next.
const COMMENT: &str = "ACME challenge of bramble";

pub(super) struct Cloudflare<'a> {
    api: &'a str,
    token: String,
    client: reqwest::Client,
}

impl<'a> Cloudflare<'a> {
    pub fn new(api: &'a str, token: String) -> Result<Self, DnsError> {
        if !token.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err(DnsError::NotCloudflareToken);
        }
        let client =
            http_client(Trust::System).timeout(REQUEST_TIMEOUT).build().map_err(unreachable)?;
        Ok(Self { api, token, client })
    }

    /// Adds the record, and returns the zone's name servers.
    pub async fn add(&self, proof: &Proof) -> Result<Vec<String>, DnsError> {
        let (records, zone) = self.zone(proof).await?;
        self.remove_from(&records, proof).await?;
        let record = json!({
            "type": "TXT", "name": proof.record_name(), "content": format!("\"{}\"", proof.value),
            "ttl": TTL_SECONDS, "comment": COMMENT,
        });
        self.call(Method::POST, &records, Some(record)).await?;
        Ok(items(&zone["name_servers"])
            .filter_map(|server| crate::acme::dns_server(server.as_str()?))
            .collect())
    }

    pub async fn remove(&self, proof: &Proof) -> Result<(), DnsError> {
        self.remove_from(&self.zone(proof).await?.0, proof).await
    }

    async fn remove_from(&self, records: &str, proof: &Proof) -> Result<(), DnsError> {
        let listed = self
            .call(Method::GET, &format!("{records}?type=TXT&name={}", proof.record_name()), None)
            .await?;
        let is_own =
            |record: &&Value| record["comment"] == COMMENT && record["name"] == proof.record_name();
        for id in items(&listed)
            .filter(is_own)
            .filter_map(|record| record["id"].as_str())
            .collect::<Vec<_>>()
        {
            self.call(Method::DELETE, &format!("{records}/{id}"), None).await?;
        }
        Ok(())
    }

    /// Returns the path of the records of the closest zone, and the zone.
    async fn zone(&self, proof: &Proof) -> Result<(String, Value), DnsError> {
        for labels in (2..=proof.name.num_labels()).rev() {
            let name = text_of(&proof.name.trim_to(labels.into()));
            if name.starts_with('_') {
                continue;
            }
            let zones = self.call(Method::GET, &format!("/zones?name={name}"), None).await?;
            if let Some(id) = zones[0]["id"].as_str() {
                return Ok((format!("/zones/{id}/dns_records"), zones[0].clone()));
            }
        }
        Err(DnsError::NoCloudflareZone(proof.record_name()))
    }

    async fn call(
        &self,
        method: Method,
        path: &str,
        body: Option<Value>,
    ) -> Result<Value, DnsError> {
        let mut request =
            self.client.request(method, format!("{}{path}", self.api)).bearer_auth(&self.token);
        if let Some(body) = body {
            request =
                request.header(header::CONTENT_TYPE, "application/json").body(body.to_string());
        }
        let response = request.send().await.map_err(unreachable)?;
        let status = response.status();
        let mut body: Value = serde_json::from_slice(&response.bytes().await.map_err(unreachable)?)
            .unwrap_or_default();
        if body["success"] == true {
            return Ok(body["result"].take());
        }
        let error = &body["errors"][0];
        let reason = error["message"]
            .as_str()
            .map(|message| format!(": {message} (code {})", error["code"]));
        Err(DnsError::CloudflareRejected { status, details: reason.unwrap_or_default() })
    }
}

fn unreachable(error: reqwest::Error) -> DnsError {
    DnsError::CloudflareUnreachable(describe(&error))
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

//! The failures of a DNS-01 challenge. Their messages appear in alerts.

use crate::propose::ProposeError;
use crate::vault::VaultError;
use bramble_core::remedy::Operation;
use bramble_io::ResolveError;
use bramble_protocol::ACME_DNS;
use hickory_proto::ProtoError;
use hickory_proto::op::ResponseCode;
use http::StatusCode;
use std::io;
use thiserror::Error;

#[derive(Debug, Error)]
pub(in crate::acme) enum DnsError {
    #[error(transparent)]
    Message(#[from] ProtoError),
    #[error(transparent)]
    Record(#[from] hickory_proto::serialize::txt::ParseError),
    #[error(transparent)]
    Resolve(#[from] ResolveError),
    #[error(transparent)]
    Vault(#[from] VaultError),
    #[error("the secret {ACME_DNS} with the DNS credentials does not exist")]
    NoCredentials,
    #[error("the secret {ACME_DNS} is not text")]
    CredentialsNotText,
    #[error(
        "the secret {ACME_DNS} is not a TSIG key: expected ALGORITHM:NAME:SECRET, with hmac-sha256, hmac-sha384 or hmac-sha512"
    )]
    NotTsigKey,
    #[error("the secret {ACME_DNS} must contain only a Cloudflare API token")]
    NotCloudflareToken,

    #[error("the DNS server {server} does not respond: {cause}")]
    NoResponse { server: String, cause: io::Error },
    #[error("the DNS server {server} answers the query for {name} with \"{code}\"")]
    QueryFailed { server: String, name: String, code: ResponseCode },
    #[error("the leader's resolver knows no name servers for {0}; list them in acme-dns-servers")]
    NoNameServers(String),
    #[error(
        "{server} still lacks the TXT record {name} after {seconds} s; raise acme-dns-timeout if it is slow, or acme-dns-delay if it is a cache"
    )]
    NotPropagated { server: String, name: String, seconds: u64 },
    #[error("{0}; check the servers in acme-dns-servers")]
    Unchecked(Box<DnsError>),

    #[error("{server} has no zone for {name}")]
    NoZone { server: String, name: String },
    #[error("{server} rejected the update: {reason}")]
    UpdateRejected { server: String, reason: String },

    #[error("Cloudflare's API is unreachable: {0}")]
    CloudflareUnreachable(String),
    #[error("Cloudflare's API responded with {status}{details}")]
    CloudflareRejected { status: StatusCode, details: String },
    #[error("the Cloudflare token has access to no zone that contains {0}")]
    NoCloudflareZone(String),

    #[error("the job {0} does not exist")]
    NoJob(String),
    #[error("failed to start the job {job}: {cause}")]
    JobRejected { job: String, cause: ProposeError },
    #[error("the job {0} did not start")]
    JobNotStarted(String),
    #[error("the job {job} failed: {reason}; see `{}`", Operation::JobLogs { job: job.clone(), follow: false })]
    JobFailed { job: String, reason: String },
}

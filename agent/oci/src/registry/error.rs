//! Errors of a pull, classified by cause and by whether a retry can help.

use super::client::Rejection;
use crate::credentials::CredentialsError;
use crate::model::{DOCUMENT_BYTES_MAX, DocumentError};
use crate::store::{Stopped, StoreError};
use std::error::Error;
use std::io;
use std::time::Duration;

/// Maximum number of characters shown from a registry's error message.
const MESSAGE_LENGTH_MAX: usize = 300;

/// The details of a failed request, for its error message.
#[derive(Clone)]
pub(super) struct Subject {
    pub reference: String,
    pub registry: String,
    /// How to provide credentials.
    pub login_advice: String,
}

impl Subject {
    /// Also names a mirror, a token server or a CDN. The rest of the URL may be a signature.
    pub fn at(&self, url: &reqwest::Url) -> Subject {
        let port = url.port().map(|port| format!(":{port}")).unwrap_or_default();
        let registry =
            format!("{} (at {}{port})", self.registry, url.host_str().unwrap_or_default());
        Subject { registry, ..self.clone() }
    }
}

#[derive(Debug, thiserror::Error)]
pub enum PullError {
    #[error("image {reference} does not exist at registry {registry} (status {status})")]
    NotFound { reference: String, registry: String, status: u16 },
    #[error(
        "registry {registry} lacks {blob}, which is a part of image {reference}. Push the image again"
    )]
    BlobMissing { reference: String, registry: String, blob: String },
    #[error(
        "registry {registry} denied access to image {reference} (status {status}{message}): it \
         does not exist, or needs other credentials. {advice}"
    )]
    Denied { reference: String, registry: String, status: u16, message: String, advice: String },
    #[error(
        "image {reference}: registry {registry} is rate-limiting pulls (status 429{message}). \
         Retry {}, get a higher limit with `bramble registry login`, or use `bramble image load`",
        retry_after.map_or("later".into(), |after| format!("in {} s", after.as_secs()))
    )]
    Limited { reference: String, registry: String, message: String, retry_after: Option<Duration> },
    #[error(
        "image {reference}: the token server of registry {registry} failed (status \
         {status}{message}). Retry later"
    )]
    Token {
        reference: String,
        registry: String,
        status: u16,
        message: String,
        retry_after: Option<Duration>,
    },
    #[error("image {reference}: registry {registry} cannot be reached: {why}")]
    Unreachable { reference: String, registry: String, why: String },
    #[error(
        "image {reference}: the certificate of registry {registry} is signed by an unknown CA. \
         Add the CA with `bramble registry trust`, or to the host's trust store or SSL_CERT_FILE"
    )]
    UnknownCa { reference: String, registry: String },
    #[error(
        "image {reference}: the certificate of registry {registry} is not valid at this node's \
         time. Check the node's clock, or renew the certificate"
    )]
    Validity {
        reference: String,
        registry: String,
        #[source]
        source: rustls::Error,
    },
    #[error("image {reference}: the TLS connection to registry {registry} was refused")]
    Tls {
        reference: String,
        registry: String,
        #[source]
        source: rustls::Error,
    },
    #[error(
        "image {reference}: registry {registry} does not support HTTPS. To use plain HTTP, add it \
         to the node's --insecure-registries"
    )]
    NotHttps { reference: String, registry: String },
    /// Also returned for signed manifests, whose digest is not computed over their raw bytes.
    #[error(
        "image {reference}: the manifest at registry {registry} does not match its digest. If it \
         uses schema 1 (Docker before 1.10), push the image again"
    )]
    ManifestDigest { reference: String, registry: String },
    #[error("image {reference}: registry {registry} responded with status {status}{message}")]
    Status {
        reference: String,
        registry: String,
        status: u16,
        message: String,
        retry_after: Option<Duration>,
    },
    #[error("{reason} (the registry is not asked again for {} s)", remaining.as_secs() + 1)]
    BackingOff { reason: String, remaining: Duration },
    #[error("download of {what} was interrupted: {why}")]
    Transfer { what: String, why: String },
    #[error("{0:?} is not the address of a registry")]
    Address(String),
    #[error("cannot create an HTTP client")]
    Client(#[source] reqwest::Error),
    #[error("{what} of image {reference} is larger than the limit of {DOCUMENT_BYTES_MAX} bytes")]
    TooLarge { what: &'static str, reference: String },
    #[error("image {reference}")]
    Document {
        reference: String,
        #[source]
        source: DocumentError,
    },
    #[error(transparent)]
    Credentials(#[from] CredentialsError),
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error("the pull was cancelled because bramble is stopping")]
    Stopped,
}

impl From<Stopped> for PullError {
    fn from(_: Stopped) -> PullError {
        PullError::Stopped
    }
}

impl PullError {
    /// Whether the registry was unreachable or failed, as opposed to refusing the request.
    pub fn is_transient(&self) -> bool {
        match self {
            PullError::Unreachable { .. }
            | PullError::Transfer { .. }
            | PullError::Token { .. }
            | PullError::Limited { .. } => true,
            PullError::Status { status, .. } => *status >= 500 || *status == 408,
            _ => false,
        }
    }

    /// Whether a server has responded with an error status, other than for a rate limit.
    pub(super) fn is_rejection(&self) -> bool {
        matches!(self, Self::Denied { .. } | Self::Status { .. })
    }

    /// Whether repeating the request would cost the registry's quota or a download.
    pub(super) fn needs_backoff(&self) -> bool {
        matches!(
            self,
            Self::Denied { .. }
                | Self::Limited { .. }
                | Self::Token { .. }
                | Self::Status { .. }
                | Self::Store(StoreError::DigestMismatch { .. } | StoreError::SizeMismatch { .. })
        )
    }

    /// The delay that the server requested with `Retry-After`.
    pub(super) fn retry_after(&self) -> Option<Duration> {
        match self {
            PullError::Limited { retry_after, .. }
            | PullError::Token { retry_after, .. }
            | PullError::Status { retry_after, .. } => *retry_after,
            _ => None,
        }
    }

    /// Classifies a transport error. TLS errors need a fix by the user, while network errors may be
    /// transient.
    pub(super) fn transport(error: reqwest::Error, subject: Subject) -> PullError {
        use rustls::CertificateError::{ExpiredContext, NotValidYetContext, UnknownIssuer};
        use rustls::Error::{InvalidCertificate, InvalidMessage};
        let Subject { reference, registry, .. } = subject;
        match find_in_chain::<rustls::Error>(&error).cloned() {
            None => PullError::Unreachable { reference, registry, why: root_cause(error) },
            Some(InvalidCertificate(UnknownIssuer)) => PullError::UnknownCa { reference, registry },
            Some(
                source @ InvalidCertificate(ExpiredContext { .. } | NotValidYetContext { .. }),
            ) => PullError::Validity { reference, registry, source },
            Some(InvalidMessage(_)) => PullError::NotHttps { reference, registry },
            Some(source) => PullError::Tls { reference, registry, source },
        }
    }

    pub(super) fn rejected(rejection: Rejection, subject: Subject) -> PullError {
        let Subject { reference, registry, login_advice: advice } = subject.clone();
        let (message, retry_after) = (one_line(&rejection.message), rejection.retry_after);
        match rejection.status {
            status @ 404 => PullError::NotFound { reference, registry, status },
            status @ (401 | 403) => {
                PullError::Denied { reference, registry, status, message, advice }
            }
            429 => PullError::Limited { reference, registry, message, retry_after },
            _ => PullError::status(rejection, subject),
        }
    }

    pub(super) fn status(rejection: Rejection, subject: Subject) -> PullError {
        let Subject { reference, registry, .. } = subject;
        let Rejection { status, message, retry_after } = rejection;
        PullError::Status { reference, registry, status, message: one_line(&message), retry_after }
    }

    pub(super) fn token_rejected(rejection: Rejection, subject: Subject) -> PullError {
        if matches!(rejection.status, 400..500) && rejection.status != 408 {
            return PullError::rejected(rejection, subject);
        }
        let Subject { reference, registry, .. } = subject;
        let Rejection { status, message, retry_after } = rejection;
        PullError::Token { reference, registry, status, message: one_line(&message), retry_after }
    }

    /// Describes the failure of a request that concerns no image.
    pub fn without_image(&self) -> String {
        match self {
            PullError::Denied { registry, status, message, .. } => {
                format!(
                    "registry {registry} refused the user name or password (status {status}{message})"
                )
            }
            PullError::NotFound { registry, .. } => {
                format!("{registry} is not a registry: /v2/ does not exist there (status 404)")
            }
            PullError::UnknownCa { registry, .. } => format!(
                "the certificate of registry {registry} is signed by an unknown CA. `bramble registry \
                 trust` needs the certificate of that CA, or the registry's own if it is self-signed"
            ),
            PullError::Tls { registry, source, .. } => {
                format!("the TLS connection to registry {registry} was refused: {source}")
            }
            other => other.to_string().trim_start_matches("image : ").into(),
        }
    }
}

/// Describes the root cause of a network error. Omits the URL, which may be presigned.
pub(super) fn root_cause(error: reqwest::Error) -> String {
    let error = error.without_url();
    match find_in_chain::<io::Error>(&error).map(io::Error::kind) {
        Some(io::ErrorKind::ConnectionRefused) => {
            "connection refused. Check the port and that the registry is running".into()
        }
        Some(io::ErrorKind::NetworkUnreachable | io::ErrorKind::HostUnreachable) => {
            "no route to host. Check the node's network and gateway".into()
        }
        _ if error.is_timeout() => "timed out. Check the network and firewalls".into(),
        _ => {
            let chain = std::iter::successors(Some(&error as &dyn Error), |&error| error.source());
            let cause = chain.last().map(ToString::to_string).unwrap_or_default();
            // hyper does not export this error's type.
            match cause.strip_prefix("tunnel error: ") {
                Some(why) => format!(
                    "the proxy refused the connection ({why}). Check `registry-proxy`, or the node's \
                     HTTPS_PROXY"
                ),
                None => cause,
            }
        }
    }
}

/// Finds the first error of type `E` in the source chain.
fn find_in_chain<'a, E: Error + 'static>(error: &'a (dyn Error + 'static)) -> Option<&'a E> {
    let mut next = Some(error);
    while let Some(error) = next {
        if let Some(found) = error.downcast_ref() {
            return Some(found);
        }
        // `io::Error::source` skips the wrapped error, so unwrap it explicitly.
        next = match error.downcast_ref::<io::Error>().and_then(io::Error::get_ref) {
            Some(inner) => Some(inner),
            None => error.source(),
        };
    }
    None
}

/// Collapses a message to one line without control characters, because a registry may respond with
/// an HTML page.
fn one_line(message: &str) -> String {
    let words = message.split(|c: char| c.is_whitespace() || c.is_control());
    match words.filter(|word| !word.is_empty()).collect::<Vec<_>>().join(" ") {
        line if line.is_empty() => line,
        line => format!(": {}", line.chars().take(MESSAGE_LENGTH_MAX).collect::<String>()),
    }
}

//! The bootstrap file (`--founding`): a cluster's CA and join token, created before any node
//! exists.
//!
//! The file is plain text, so that someone who finds it on an SD card can identify it. Only one
//! node may have the file, because two nodes would each bootstrap the cluster. A corrupt file is
//! rejected entirely.

use super::pki::authority::{CaError, ClusterCa};
use super::pki::identity::IdentityError;
use super::pki::token::{JoinToken, TokenError};
use bramble_protocol::secret::Secret;
use rand::TryRng;
use rand::rngs::SysRng;
use sha2::{Digest, Sha256};
use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use thiserror::Error;

/// The first line of every bootstrap file, followed by the format version.
const HEADER: &str = "bramble founding file, version ";
const VERSION: &str = "1";
/// Maximum number of bytes read. A bootstrap file has about 1.5 KB.
const FILE_BYTES_MAX: u64 = 64 * 1024;
/// Maximum length of a cluster name, in bytes.
const NAME_BYTES_MAX: usize = 63;
/// The fields, in the order in which they are written and included in the checksum.
const FIELDS: [&str; 5] = ["name", "cluster", "token", "certificate", "key"];
const CHECKSUM: &str = "checksum";
/// The suggested fix in error messages about an unusable file.
const FIX: &str = "copy it again from the host where `bramble cluster new` created it";

#[derive(Debug, Error)]
pub enum BootstrapFileError {
    #[error("failed to read bootstrap file {}", path.display())]
    Read {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("{} is not a bootstrap file: it does not start with \"{HEADER}{VERSION}\"; {FIX}",
        path.display())]
    NotABootstrapFile { path: PathBuf },
    #[error("bootstrap file {} has version {version}, but this bramble supports only version \
         {VERSION}. Upgrade bramble", path.display())]
    Version { path: PathBuf, version: String },
    #[error("bootstrap file {} is corrupt: {what}; {FIX}", path.display())]
    Corrupt { path: PathBuf, what: String },
    #[error(
        "invalid cluster name {0:?}: use 1 to {NAME_BYTES_MAX} letters, digits, '-', '_' \
         and '.', starting with a letter or digit"
    )]
    Name(String),
    #[error("failed to create the cluster CA")]
    Authority(#[source] CaError),
    #[error("failed to generate the cluster ID")]
    Id(#[source] IdentityError),
    #[error("failed to generate the join token")]
    Token(#[source] TokenError),
}

/// The definition of a cluster before any of its nodes exists.
pub struct BootstrapFile {
    /// The cluster's display name.
    pub name: String,
    pub cluster_id: String,
    pub ca: ClusterCa,
    pub token: JoinToken,
}

impl BootstrapFile {
    /// Creates the CA and the join token of a new cluster.
    ///
    /// # Errors
    /// When the name is not a valid cluster name, or the system's random number generator fails.
    pub fn generate(name: &str) -> Result<BootstrapFile, BootstrapFileError> {
        if !is_valid_name(name) {
            return Err(BootstrapFileError::Name(name.into()));
        }
        let cluster_id = new_id().map_err(BootstrapFileError::Id)?;
        let ca = ClusterCa::generate(&cluster_id).map_err(BootstrapFileError::Authority)?;
        let token = JoinToken::generate(ca.certificate()).map_err(BootstrapFileError::Token)?;
        Ok(BootstrapFile { name: name.into(), cluster_id, ca, token })
    }

    /// Returns the text of the file.
    pub fn render(&self) -> Secret {
        let name = &self.name;
        let mut text = format!(
            "{HEADER}{VERSION}\n\n\
             This file founds the cluster \"{name}\". It holds the cluster's master key: whoever\n\
             has it can make nodes of that cluster. Give it to exactly ONE node:\n\n    \
             bramble up --founding FILE\n\n\
             That node removes it once the cluster is founded. Every other node is given the join\n\
             token instead (bramble up --token ...). A copy is of use only until the cluster is\n\
             founded, if the first node's disk is lost before another node has joined.\n\n"
        );
        for (field, value) in FIELDS.iter().zip(self.values()) {
            text.push_str(&format!("{field}: {value}\n"));
        }
        text.push_str(&format!("{CHECKSUM}: {}\n", checksum(&self.values())));
        Secret::new(text.into_bytes())
    }

    fn values(&self) -> [String; 5] {
        [
            self.name.clone(),
            self.cluster_id.clone(),
            self.token.to_string(),
            hex::encode(self.ca.certificate()),
            hex::encode(self.ca.private_key().expose()),
        ]
    }

    /// Reads a bootstrap file.
    ///
    /// # Errors
    /// When the file cannot be read, has another version, or is corrupt.
    pub fn read(path: &Path) -> Result<BootstrapFile, BootstrapFileError> {
        let failed = |source| BootstrapFileError::Read { path: path.into(), source };
        let mut bytes = Vec::new();
        let file = File::open(path).map_err(failed)?;
        file.take(FILE_BYTES_MAX).read_to_end(&mut bytes).map_err(failed)?;
        let bytes = Secret::new(bytes);
        BootstrapFile::parse(path, bytes.expose())
    }

    fn parse(path: &Path, bytes: &[u8]) -> Result<BootstrapFile, BootstrapFileError> {
        let corrupt =
            |detail: &str| BootstrapFileError::Corrupt { path: path.into(), what: detail.into() };
        let wrong_format = || BootstrapFileError::NotABootstrapFile { path: path.into() };
        let header = bytes.get(..HEADER.len()).ok_or_else(wrong_format)?;
        if header != HEADER.as_bytes() {
            return Err(wrong_format());
        }
        let text = std::str::from_utf8(bytes).map_err(|_| corrupt("it is not valid UTF-8"))?;
        let mut lines = text.lines();
        let version = lines.next().and_then(|line| line.strip_prefix(HEADER)).unwrap_or_default();
        if version.trim() != VERSION {
            let version = version.trim().to_string();
            return Err(BootstrapFileError::Version { path: path.into(), version });
        }
        let fields: Vec<(&str, &str)> =
            lines.filter_map(|line| line.split_once(':').map(|(k, v)| (k, v.trim()))).collect();
        let field = |field_name: &str| {
            let found = fields.iter().find(|(key, _)| *key == field_name);
            found
                .map(|(_, value)| *value)
                .ok_or_else(|| corrupt(&format!("it has no {field_name}")))
        };
        let mut values = FIELDS.map(|_| String::new());
        for (value, field_name) in values.iter_mut().zip(FIELDS) {
            *value = field(field_name)?.to_string();
        }
        if checksum(&values) != field(CHECKSUM)? {
            return Err(corrupt("its checksum does not match"));
        }
        // The checksum matches, so any later error means that the file was generated incorrectly.
        let [name, cluster_id, token, certificate, key] = values;
        let decode_hex = |text: &str, detail: &str| hex::decode(text).map_err(|_| corrupt(detail));
        let certificate = decode_hex(&certificate, "its certificate is not valid hex")?;
        let key = Secret::new(decode_hex(&key, "its key is not valid hex")?);
        let ca = ClusterCa::from_parts(&key, certificate)
            .map_err(|error| corrupt(&format!("its CA is invalid ({error})")))?;
        let token: JoinToken =
            token.parse().map_err(|e| corrupt(&format!("its token is invalid: {e}")))?;
        let id_matches = ca.cluster_id().ok().as_deref() == Some(cluster_id.as_str());
        let ca_sha256 = <[u8; 32]>::from(Sha256::digest(ca.certificate()));
        if !id_matches || token.ca_sha256 != ca_sha256 || !is_valid_name(&name) {
            return Err(corrupt("its fields are inconsistent"));
        }
        Ok(BootstrapFile { name, cluster_id, ca, token })
    }
}

fn is_valid_name(name: &str) -> bool {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.');
    let has_valid_start = name.chars().next().is_some_and(|c| c.is_ascii_alphanumeric());
    has_valid_start && name.len() <= NAME_BYTES_MAX && name.chars().all(is_allowed)
}

/// Hashes the values rather than the text, so that a file stays valid if an editor changes its line
/// endings.
fn checksum(values: &[String; 5]) -> String {
    let mut digest = Sha256::new();
    for (field, value) in FIELDS.iter().zip(values) {
        digest.update(format!("{field}: {value}\n"));
    }
    hex::encode(digest.finalize())
}

/// Generates a random UUID (RFC 9562, version 4).
fn new_id() -> Result<String, IdentityError> {
    let mut bytes = [0; 16];
    SysRng.try_fill_bytes(&mut bytes).map_err(|_| IdentityError::Generate)?;
    bytes[6] = (bytes[6] & 0x0f) | 0x40;
    bytes[8] = (bytes[8] & 0x3f) | 0x80;
    let text = hex::encode(bytes);
    let parts = [&text[..8], &text[8..12], &text[12..16], &text[16..20], &text[20..]];
    Ok(parts.join("-"))
}

#[cfg(test)]
mod tests;

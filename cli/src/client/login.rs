//! Saved logins: the address, token and HTTPS CA of each cluster.

use anyhow::{Context, Result, anyhow};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use std::fs;
use std::io::{ErrorKind, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

/// The contents of `logins.json`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Logins {
    /// Most recent first.
    #[serde(default)]
    pub logins: Vec<Login>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Login {
    /// `host:port`.
    pub address: String,
    pub user: String,
    /// The name under which the cluster stores the token.
    pub token_name: String,
    pub token: String,
    /// CA certificate in PEM format.
    pub authority: String,
}

impl Logins {
    /// Reads the saved logins. A missing file means no logins.
    ///
    /// # Errors
    /// The file cannot be read.
    pub fn read() -> Result<Logins> {
        let Some(path) = path() else { return Ok(Logins::default()) };
        match fs::read(&path) {
            Ok(bytes) => serde_json::from_slice(&bytes).with_context(|| {
                format!("failed to parse {}; delete it and log in again", path.display())
            }),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(Logins::default()),
            Err(error) => Err(error).with_context(|| format!("failed to read {}", path.display())),
        }
    }

    /// Saves the logins in a file that only this user can read.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn write(&self) -> Result<()> {
        let path = path().ok_or_else(|| anyhow!("cannot save the login: HOME is not set"))?;
        write(&path, &serde_json::to_vec_pretty(self)?)
            .with_context(|| format!("failed to write {}", path.display()))
    }

    pub fn at(&self, address: &str) -> Option<&Login> {
        self.logins.iter().find(|login| login.address == address)
    }

    /// Replaces the saved CA of a cluster.
    ///
    /// # Errors
    /// The file cannot be read or written.
    pub fn update_ca(address: &str, ca: String) -> Result<()> {
        let mut logins = Self::read()?;
        if let Some(login) = logins.logins.iter_mut().find(|login| login.address == address) {
            login.authority = ca;
            logins.write()?;
        }
        Ok(())
    }

    /// Adds a login, replacing any earlier login for the same address.
    pub fn put(&mut self, login: Login) {
        self.logins.retain(|saved| saved.address != login.address);
        self.logins.insert(0, login);
    }
}

/// Returns the SHA-256 fingerprint of a certificate (DER), formatted as browsers display it.
pub fn fingerprint(certificate: &[u8]) -> String {
    let hash = Sha256::digest(certificate);
    hash.iter().map(|byte| format!("{byte:02X}")).collect::<Vec<_>>().join(":")
}

fn path() -> Option<PathBuf> {
    let set = |name| std::env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
    let config = set("XDG_CONFIG_HOME").or_else(|| Some(set("HOME")?.join(".config")))?;
    Some(config.join("bramble/logins.json"))
}

fn write(path: &Path, bytes: &[u8]) -> std::io::Result<()> {
    let directory = path.parent().unwrap_or(Path::new("."));
    fs::DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
    let new = path.with_extension("new");
    let mut options = fs::OpenOptions::new();
    let mut file = options.write(true).create(true).truncate(true).mode(0o600).open(&new)?;
    file.write_all(bytes)?;
    fs::rename(&new, path)
}

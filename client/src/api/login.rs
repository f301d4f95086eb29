//! Saved logins: the address, token, HTTPS CA and nodes of each cluster.

use crate::platform::{config_directory, create_private_directory};
use crate::private_file;
use anyhow::{Context, Result, anyhow};
use bramble_io::split_address;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use std::fs;
use std::io::ErrorKind;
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
    #[serde(default)]
    pub nodes: KnownNodes,
    /// The socket of this host's node, if that is an agent of the cluster. Commands send the token there.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub socket: Option<PathBuf>,
}

/// The nodes of a login's cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct KnownNodes {
    /// Node names in lowercase. The API certificate of every node contains one of them.
    pub names: Vec<String>,
    /// `host:port`, in order of preference.
    pub addresses: Vec<String>,
    /// Unix time in seconds of the last attempt to refresh the list.
    pub refreshed_at: u64,
}

impl Login {
    /// Returns this login for a cluster whose API has moved to another port.
    pub(super) fn at_port(&self, port: u16) -> Self {
        let mut moved = self.clone();
        for address in moved.nodes.addresses.iter_mut().chain([&mut moved.address]) {
            *address =
                format!("{}:{port}", address.rsplit_once(':').map_or(&**address, |(host, _)| host));
        }
        moved
    }
}

impl KnownNodes {
    /// Returns whether `host:port` is a known address, or a node's name with the API port.
    pub fn contains(&self, address: &str) -> bool {
        let Ok((host, port)) = split_address(address) else { return false };
        let host = host.to_ascii_lowercase();
        let short = host.strip_suffix(".local").unwrap_or(&host);
        let is_name = self.names.iter().any(|name| *name == host || name == short);
        let mut known = self.addresses.iter().filter_map(|known| split_address(known).ok());
        known.any(|known| known.1 == port && (is_name || known.0 == host))
    }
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

    /// Changes the saved logins, in a file that only this user can read. A lock keeps concurrent
    /// commands from undoing each other's changes.
    ///
    /// # Errors
    /// The file cannot be read or written.
    pub fn edit<T>(change: impl FnOnce(&mut Logins) -> T) -> Result<T> {
        let path = path().ok_or_else(|| anyhow!("cannot save the login: HOME is not set"))?;
        let failed = || format!("failed to write {}", path.display());
        let _lock = lock(&path).with_context(failed)?;
        let before = Self::read()?;
        let mut logins = before.clone();
        let result = change(&mut logins);
        if logins != before {
            private_file::write(&path, &serde_json::to_vec_pretty(&logins)?)
                .with_context(failed)?;
        }
        Ok(result)
    }

    /// Changes the saved copy of a login. Returns whether there is one.
    ///
    /// # Errors
    /// As [`Logins::edit`].
    pub fn update(login: &Login, change: impl FnOnce(&mut Login)) -> Result<bool> {
        Self::edit(|logins| {
            logins.logins.iter_mut().find(|saved| saved.token == login.token).map(change).is_some()
        })
    }

    pub fn at(&self, address: &str) -> Option<&Login> {
        self.logins.iter().find(|login| login.address == address)
    }

    /// Returns the most recent login whose cluster has a node at this address.
    pub fn with_node(&self, address: &str) -> Option<&Login> {
        self.logins.iter().find(|login| login.nodes.contains(address))
    }

    /// Adds a login, and returns the one that it replaces. Several clusters can have the same address, on
    /// different networks or behind a forwarded port.
    pub fn put(&mut self, login: Login) -> Option<Login> {
        let is_same = |saved: &mut Login| {
            saved.address == login.address && saved.authority == login.authority
        };
        let replaced = self.logins.extract_if(.., is_same).last();
        self.logins.insert(0, login);
        replaced
    }
}

/// Returns the SHA-256 fingerprint of a certificate (DER), formatted as browsers display it.
pub fn fingerprint(certificate: &[u8]) -> String {
    let hash = Sha256::digest(certificate);
    hash.iter().map(|byte| format!("{byte:02X}")).collect::<Vec<_>>().join(":")
}

fn path() -> Option<PathBuf> {
    let named = std::env::var_os("XDG_CONFIG_HOME").filter(|value| !value.is_empty());
    Some(named.map(PathBuf::from).or_else(config_directory)?.join("bramble").join("logins.json"))
}

/// Creates the file's directory and locks it. Returns `None` on a file system without locks.
fn lock(path: &Path) -> std::io::Result<Option<fs::File>> {
    let directory = path.parent().unwrap_or(Path::new("."));
    create_private_directory(directory)?;
    // Windows cannot lock a directory.
    let file = if cfg!(windows) {
        fs::File::create(path.with_extension("lock"))?
    } else {
        fs::File::open(directory)?
    };
    Ok(file.lock().ok().map(|()| file))
}

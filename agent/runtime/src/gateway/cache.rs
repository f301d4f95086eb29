//! Caches the service table and certificates in the agent's directory, so that a node can start
//! without a master.

use bramble_core::model::{AppId, Sealed};
use bramble_core::services::ServiceTable;
use bramble_io::SealingKey;
use bramble_net::NodeKey;
use bramble_protocol::codec;
use bramble_protocol::secret::Secret;
use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};

const TABLE_FILE: &str = "services.cbor";
/// The HTTPS certificates. The file is encrypted because it includes their private keys.
const CERTIFICATES_FILE: &str = "certificates.sealed";
/// Key derivation label for the encryption key.
const PURPOSE: &str = "certificates of the gateway";

/// Returns whether two tables have the same overlay nodes, and the same addresses for the tasks of
/// apps. Job runs are ignored, because they would cause a write for every run.
pub(super) fn same_addresses(first: &ServiceTable, other: &ServiceTable) -> bool {
    fn addresses(table: &ServiceTable) -> impl Iterator<Item = (&AppId, Ipv4Addr)> {
        let apps = table.members.iter().filter(|(id, _)| id.owner().is_app());
        apps.flat_map(|(id, groups)| {
            groups.iter().flat_map(|group| &group.tasks).map(move |task| (id, task.address))
        })
    }
    first.cluster == other.cluster && addresses(first).eq(addresses(other))
}

/// The on-disk cache of the service table and certificates.
pub(super) struct GatewayCache {
    directory: PathBuf,
    key: SealingKey,
}

impl GatewayCache {
    pub fn new(directory: &Path, node: &NodeKey) -> GatewayCache {
        GatewayCache { directory: directory.into(), key: node.sealing_key(PURPOSE) }
    }

    /// Returns the cached service table, or an empty table if it cannot be read.
    pub fn table(&self) -> ServiceTable {
        let bytes = fs::read(self.directory.join(TABLE_FILE)).ok();
        bytes.and_then(|bytes| codec::from_bytes(&bytes).ok()).unwrap_or_default()
    }

    /// Returns the cached certificates, or none if they cannot be read.
    pub fn certificates(&self) -> BTreeMap<String, Secret> {
        let sealed = fs::read(self.directory.join(CERTIFICATES_FILE)).ok().map(Sealed);
        let opened = sealed.and_then(|sealed| self.key.open(&[], &sealed).ok());
        opened.and_then(|bytes| codec::from_bytes(bytes.expose()).ok()).unwrap_or_default()
    }

    /// Saves the table and certificates for the next start.
    pub fn save(&self, table: &ServiceTable, certificates: &BTreeMap<String, Secret>) {
        let encoded = codec::to_bytes(table).map_err(io::Error::other);
        if let Err(error) = encoded.and_then(|bytes| self.replace(TABLE_FILE, &bytes)) {
            tracing::warn!(%error, "failed to save the service table");
        }
        // Each encryption gives other bytes.
        if self.certificates() == *certificates {
            return;
        }
        let bytes = codec::to_bytes(certificates).map_err(io::Error::other);
        let sealed = bytes.and_then(|bytes| self.key.seal(&[], &bytes).map_err(io::Error::other));
        if let Err(error) = sealed.and_then(|sealed| self.replace(CERTIFICATES_FILE, &sealed.0)) {
            tracing::warn!(%error, "failed to save the HTTPS certificates");
        }
    }

    /// Replaces a file without fsync, since the files are small and can be regenerated. An idle
    /// node writes nothing.
    fn replace(&self, file: &str, bytes: &[u8]) -> io::Result<()> {
        let path = self.directory.join(file);
        if fs::read(&path).is_ok_and(|saved| saved == bytes) {
            return Ok(());
        }
        let new = path.with_extension("new");
        fs::write(&new, bytes)?;
        fs::rename(&new, &path)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bramble_core::services::NodeAddress;
    use std::os::unix::fs::MetadataExt;
    use std::sync::Arc;

    #[test]
    fn a_disconnected_node_loads_the_cached_table() {
        let directory = tempfile::tempdir().expect("a directory");
        let key = NodeKey::generate().expect("a key");
        let open = || GatewayCache::new(directory.path(), &key);
        let load = |cache: GatewayCache| (cache.table(), cache.certificates());
        assert_eq!(load(open()), <_>::default());
        let node = NodeAddress {
            name: "pi".into(),
            ip: [10, 0, 0, 1].into(),
            agent: true,
            master: true,
            is_leader: true,
        };
        let table = ServiceTable { nodes: Arc::new(vec![node]), ..<_>::default() };
        let certificates = BTreeMap::from([("a.lan".to_string(), Secret::new(b"PEM".to_vec()))]);
        open().save(&table, &certificates);
        let inodes = || {
            [TABLE_FILE, CERTIFICATES_FILE]
                .map(|file| directory.path().join(file).metadata().unwrap().ino())
        };
        let written = inodes();
        open().save(&table, &certificates);
        assert_eq!(inodes(), written, "unchanged files are not replaced");
        assert_eq!(load(open()), (table, certificates));
        let on_disk = fs::read(directory.path().join(CERTIFICATES_FILE)).expect("it is written");
        assert!(!on_disk.windows(3).any(|part| part == b"PEM"), "it is encrypted");
        // An unreadable file is treated as missing.
        for file in [TABLE_FILE, CERTIFICATES_FILE] {
            fs::write(directory.path().join(file), "?").expect("it is written");
        }
        assert_eq!(load(open()), <_>::default());
    }
}

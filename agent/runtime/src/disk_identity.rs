//! The identity of the disk that has the data directory. It survives `reset-identity`, so that the cluster gives a
//! node that rejoins its data back.

use bramble_core::model::DiskStamp;
use bramble_storage::write_private;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

const FILE: &str = "disk.json";
/// An image of a running node is recognised as older after this time. A node with tasks writes its usage as often.
const STAMP_LIFETIME: Duration = Duration::from_hours(1);
/// The entries of the agent's directory that describe the disk, and not the node.
const KEPT_ENTRIES: [&str; 2] = [crate::host_access::FILE, crate::volumes::MOUNT_POINTS_DIR];

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Stored {
    cluster: String,
    stamp: DiskStamp,
    /// Whether a leader has received the stamp. Only such starts count, or an old image would catch up by restarting.
    is_reported: bool,
}

/// The disk of a running agent. All methods block.
#[derive(Clone, Debug)]
pub struct DiskIdentity {
    file: PathBuf,
    /// The contents of the file, and when the stamp was made. It is locked during writes.
    current: Arc<Mutex<(Stored, Instant)>>,
}

fn next(stamp: DiskStamp) -> DiskStamp {
    DiskStamp { starts: stamp.starts + 1, nonce: rand::random(), parent: stamp.nonce, ..stamp }
}

fn read(file: &Path) -> Option<Stored> {
    serde_json::from_slice(&std::fs::read(file).ok()?).ok()
}

fn write(file: &Path, stored: &Stored) -> io::Result<()> {
    write_private(file, &serde_json::to_vec(stored)?).map_err(io::Error::other)
}

impl DiskIdentity {
    /// Stores a new stamp. A disk without an intact identity in this cluster gets a new one.
    ///
    /// # Errors
    /// The stamp cannot be stored. It must not be reported then, or the next start would look like an older image.
    pub fn start(data_dir: &Path, cluster: &str) -> io::Result<Self> {
        let file = data_dir.join(FILE);
        let stamp = match read(&file).filter(|earlier| earlier.cluster == cluster) {
            Some(Stored { stamp, is_reported: false, .. }) => stamp,
            Some(Stored { stamp, .. }) => next(stamp),
            None => DiskStamp {
                id: hex::encode(rand::random::<[u8; 16]>()),
                starts: 0,
                nonce: 0,
                parent: 0,
            },
        };
        let stored = Stored { cluster: cluster.into(), stamp, is_reported: false };
        write(&file, &stored)?;
        Ok(Self { file, current: Arc::new(Mutex::new((stored, Instant::now()))) })
    }

    pub fn stamp(&self) -> DiskStamp {
        self.current.lock().0.stamp.clone()
    }

    /// Records that a leader has received the stamp.
    pub fn mark_reported(&self) {
        let stored = &mut self.current.lock().0;
        if !std::mem::replace(&mut stored.is_reported, true)
            && let Err(error) = write(&self.file, stored)
        {
            tracing::warn!(%error, "failed to store the identity of the disk");
        }
    }

    pub(crate) fn renewal_due(&self) -> Instant {
        self.current.lock().1 + STAMP_LIFETIME
    }

    /// Stores the next stamp, which the caller reports at once.
    pub(crate) fn renew(&self) -> io::Result<DiskStamp> {
        let mut current = self.current.lock();
        let (stamp, cluster) = (next(current.0.stamp.clone()), current.0.cluster.clone());
        let stored = Stored { cluster, stamp: stamp.clone(), is_reported: true };
        write(&self.file, &stored)?;
        *current = (stored, Instant::now());
        Ok(stamp)
    }
}

pub(crate) fn is_of_other_cluster(data_dir: &Path, cluster: &str) -> bool {
    read(&data_dir.join(FILE)).is_some_and(|stored| stored.cluster != cluster)
}

/// Deletes the agent's state for a new identity of its node. A clone also gets a new disk identity.
///
/// # Errors
/// An entry cannot be deleted.
pub fn reset(data_dir: &Path, is_clone: bool) -> io::Result<()> {
    let (file, directory) = (data_dir.join(FILE), data_dir.join("agent"));
    if is_clone && file.exists() {
        std::fs::remove_file(&file)?;
    }
    if !directory.exists() {
        return Ok(());
    }
    // Without an identity, nothing could tell whether the node joins the same cluster.
    let has_identity = read(&file).is_some();
    for entry in std::fs::read_dir(directory)? {
        let entry = entry?;
        if has_identity && KEPT_ENTRIES.iter().any(|kept| entry.file_name() == *kept) {
            continue;
        }
        if entry.file_type()?.is_dir() {
            std::fs::remove_dir_all(entry.path())?;
        } else {
            std::fs::remove_file(entry.path())?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reported_start(directory: &Path) -> DiskStamp {
        let identity = DiskIdentity::start(directory, "home").unwrap();
        identity.mark_reported();
        identity.stamp()
    }

    #[test]
    fn an_image_stays_older_however_often_it_starts_alone() {
        let [disk, image] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let first = reported_start(disk.path());
        std::fs::copy(disk.path().join(FILE), image.path().join(FILE)).unwrap();
        let latest = reported_start(disk.path());
        assert!(latest.continues(&first));
        for _ in 0..3 {
            let started = DiskIdentity::start(image.path(), "home").unwrap();
            assert!(started.stamp().is_older_image_of(&latest));
        }
        let fork = reported_start(image.path());
        assert!(!reported_start(disk.path()).continues(&fork));
    }

    #[test]
    fn an_image_of_a_running_node_is_older_after_a_renewal() {
        let [disk, image] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let running = DiskIdentity::start(disk.path(), "home").unwrap();
        running.mark_reported();
        std::fs::copy(disk.path().join(FILE), image.path().join(FILE)).unwrap();
        let renewed = running.renew().unwrap();
        assert!(reported_start(image.path()).is_older_image_of(&renewed));
        assert!(reported_start(disk.path()).continues(&renewed));
    }

    #[test]
    fn a_reset_keeps_the_disk_and_its_binds_except_on_a_clone() {
        for is_clone in [false, true] {
            let disk = tempfile::tempdir().unwrap();
            let [binds, ledger] =
                ["access.json", "ledger"].map(|it| disk.path().join("agent").join(it));
            for file in [&binds, &ledger] {
                write_private(file, b"").unwrap();
            }
            let before = reported_start(disk.path());
            reset(disk.path(), is_clone).unwrap();
            assert_eq!((binds.exists(), ledger.exists()), (!is_clone, false));
            assert_eq!(reported_start(disk.path()).continues(&before), !is_clone);
            assert!(is_of_other_cluster(disk.path(), "other"));
        }
    }
}

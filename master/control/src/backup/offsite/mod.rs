//! Backups in a restic repository. restic runs in tasks of a job, next to the data.
//!
//! Each volume, image and host directory is one snapshot, with a tag that names the backup. The
//! state is saved last and has the tag [`COMPLETE`], so a backup without it is partial.

mod read;
mod save;
mod session;

pub use read::{list, read_file, restore_directory};
pub use save::take_backup;
pub use session::{job, stop_runs};

use bramble_protocol::backup::SECRETS_PREFIX;

/// The tag of the snapshot that completes a backup.
const COMPLETE: &str = "bramble-complete";
/// The prefix of the tag with a backup's ID.
const ID_TAG: &str = "bramble-backup=";

/// A secret that the scheduled backup uses.
#[derive(Clone, Copy)]
pub enum BackupSecret<'a> {
    /// Encrypts the state. It is the only one that restic's tasks do not get.
    Passphrase,
    SshKey,
    KnownHosts,
    Variable(&'a str),
}

impl BackupSecret<'_> {
    pub fn name(self) -> String {
        match self {
            Self::Passphrase => format!("{SECRETS_PREFIX}passphrase"),
            Self::SshKey => format!("{SECRETS_PREFIX}ssh-key"),
            Self::KnownHosts => format!("{SECRETS_PREFIX}known-hosts"),
            Self::Variable(name) => format!("{SECRETS_PREFIX}env/{name}"),
        }
    }
}

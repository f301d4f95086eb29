//! Backups in a restic repository. restic runs in tasks of a job, next to the data.
//!
//! Each volume, image and host directory is one snapshot, with a tag that names the backup. The
//! state is saved last and its tags say which items are missing. Snapshots without a state do not count.

mod catalog;
mod credentials;
mod destination;
mod loan;
mod read;
mod repairs;
mod retention;
mod save;
mod session;
mod verify;

pub use credentials::test_credentials;
pub use read::{list, read_file, restore_directory};
pub use save::take_backup;
pub use session::{job, stop_runs};
pub use verify::verify_all;

use bramble_protocol::backup::SECRETS_PREFIX;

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

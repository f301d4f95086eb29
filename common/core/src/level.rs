//! Feature levels. Each release has one, and works with the previous release's.
//!
//! All masters must compute the same state from the same log, also during a rolling upgrade. So a command never
//! changes its meaning, and the leader proposes a new command or field only once the state has its level. The
//! next release deletes these gates.

use thiserror::Error;

/// The level of this release.
pub const LEVEL: u32 = 13;
/// The level of the previous release. A leader migrates an older state to it before it serves anything.
pub const PREVIOUS_LEVEL: u32 = LEVEL - 1;
pub const PREVIOUS_RELEASE: &str = "0.4.0";

/// A feature of this release that the previous one cannot read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Gate {
    /// The cluster's own secrets do not count against the limits of users' secrets.
    InternalSecrets,
    /// An edit keeps an app's image digests, and a check for updates is not a pull.
    KeptDigests,
    /// An app's previous version keeps being launched until an update has pulled its images.
    ImageWaits,
    /// Agents hash their copies of a volume for each other.
    ComparedCopies,
    /// Clients need credentials and TLS, join tokens have roles and expire, and a route is served outside the
    /// cluster only if its restrictions are applied.
    ClosedByDefault,
    /// A container with Docker's lifecycle keeps its writable layer when it restarts.
    RetainedLayers,
    /// Writable host paths are items, and apps wait for every volume that has lost its data.
    KnownData,
    /// The cluster has middlewares, which routes name.
    Middlewares,
    /// A project has a desired state, jobs and revisions with files, and app versions record loaded images.
    ProjectOperations,
}

impl Gate {
    pub const fn is_open_at(self, level: u32) -> bool {
        level >= LEVEL
    }
}

/// A node whose release is more than one apart from this one.
#[derive(Clone, Copy, Debug, Error, PartialEq, Eq)]
#[error("{}: {}", self.problem(), self.fix())]
pub enum VersionMismatch {
    TooOld,
    TooNew,
}

impl VersionMismatch {
    pub fn problem(self) -> String {
        match self {
            Self::TooOld => format!("it runs a release before {PREVIOUS_RELEASE}"),
            Self::TooNew => "its release is more than one ahead".into(),
        }
    }

    pub fn fix(self) -> String {
        match self {
            Self::TooOld => format!(
                "upgrade bramble on it. A node image must be updated to {PREVIOUS_RELEASE} first"
            ),
            Self::TooNew => "upgrade the other nodes first, one release at a time".into(),
        }
    }
}

/// Checks the level that another node reports in its handshake.
///
/// # Errors
/// The two releases do not work together.
pub const fn check_window(level: u32) -> Result<(), VersionMismatch> {
    if level < PREVIOUS_LEVEL {
        Err(VersionMismatch::TooOld)
    } else if level > LEVEL + 1 {
        Err(VersionMismatch::TooNew)
    } else {
        Ok(())
    }
}

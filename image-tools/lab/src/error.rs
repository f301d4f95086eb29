//! Errors from lab commands.

use bramble_disk::DiskError;
use thiserror::Error;

#[derive(Debug, Error)]
pub enum LabError {
    /// The config file is invalid.
    #[error("{place}: {text}")]
    Config { place: String, text: String },
    #[error(transparent)]
    Disk(#[from] DiskError),
    /// The request was rejected for the given reason.
    #[error("{0}")]
    Refused(String),
    /// Machines did not respond in time.
    #[error("{0}")]
    Unresponsive(String),
    #[error("interrupted")]
    Interrupted,
}

impl LabError {
    pub fn refused(text: impl Into<String>) -> LabError {
        LabError::Refused(text.into())
    }
}

//! Errors from building or flashing an image.

use super::fat::FatError;
use super::mbr::MbrError;
use std::io;
use std::path::Path;
use thiserror::Error;

#[derive(Debug, Error)]
pub enum DiskError {
    #[error("{doing}: {cause}")]
    Io { doing: String, cause: io::Error },
    #[error("{doing}: {cause}")]
    Fat { doing: String, cause: FatError },
    #[error("{0} is not a bramble image: {1}")]
    Mbr(String, MbrError),
    #[error("not installed: {programs} (on Debian: apt-get install {packages})")]
    MissingTools { programs: String, packages: String },
    #[error("{program} failed: {said}")]
    Tool { program: String, said: String },
    /// The request was rejected for the given reason.
    #[error("{0}")]
    Refused(String),
}

/// Adds the failed operation to an error.
pub trait ErrorContext<T> {
    fn with_context(self, context: impl FnOnce() -> String) -> Result<T, DiskError>;
}

impl<T> ErrorContext<T> for Result<T, io::Error> {
    fn with_context(self, context: impl FnOnce() -> String) -> Result<T, DiskError> {
        self.map_err(|cause| DiskError::Io { doing: context(), cause })
    }
}

impl<T> ErrorContext<T> for Result<T, FatError> {
    fn with_context(self, context: impl FnOnce() -> String) -> Result<T, DiskError> {
        self.map_err(|cause| DiskError::Fat { doing: context(), cause })
    }
}

/// Returns a closure that formats `failed to VERB PATH`, for [`ErrorContext`].
pub fn failed_to<'a>(action: &'a str, path: &'a Path) -> impl FnOnce() -> String + 'a {
    move || format!("failed to {action} {}", path.display())
}

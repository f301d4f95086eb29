//! The directories that the leader has borrowed for backup tasks. A task can mount only these.

use super::VolumeError;
use super::programs::unless_stalled;
use super::streams::{Incoming, Outgoing};
use bramble_net::{read_data, write_frame};
use parking_lot::Mutex;
use std::path::{Path, PathBuf};

#[derive(Default)]
pub(super) struct Loans(Mutex<Vec<PathBuf>>);

struct Loan<'a>(&'a Loans, &'a Path);

impl Loans {
    /// Tells the leader where a directory is, and waits until its task has finished with it.
    pub async fn lend(
        &self,
        directory: &Path,
        send: &mut impl Outgoing,
        receive: &mut impl Incoming,
    ) -> Result<(), VolumeError> {
        self.0.lock().push(directory.into());
        let _loan = Loan(self, directory);
        let path: Result<_, String> = Ok(directory.to_string_lossy());
        unless_stalled(write_frame(send, &path)).await?;
        read_data(receive, &mut Vec::new()).await.map(drop).map_err(VolumeError::transfer)
    }

    pub fn contains(&self, directory: &Path) -> bool {
        self.0.lock().iter().any(|lent| lent == directory)
    }
}

impl Drop for Loan<'_> {
    fn drop(&mut self) {
        let mut lent = self.0.0.lock();
        if let Some(at) = lent.iter().position(|path| path == self.1) {
            lent.swap_remove(at);
        }
    }
}

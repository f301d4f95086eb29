//! Turns a sled panic on a corrupt file into an ordinary corruption error.
//!
//! Release builds abort on panic, so the panic cannot be caught and the node would crash at every
//! start. Instead, the panic hook marks the store and re-executes the binary.

use std::cell::RefCell;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs, io, panic};

/// Name of the marker file. It is inside the store's directory, so it moves when the store is set
/// aside.
const MARKER: &str = "unreadable";

thread_local! {
    static OPENING: RefCell<Option<PathBuf>> = const { RefCell::new(None) };
}

/// While this guard exists, a sled panic on this thread means that the store is corrupt.
pub struct OpeningStore(());

impl OpeningStore {
    pub fn new(store: &Path) -> Self {
        OPENING.set(Some(store.to_path_buf()));
        Self(())
    }
}

impl Drop for OpeningStore {
    fn drop(&mut self) {
        OPENING.set(None);
    }
}

/// Installs the panic hook. It delegates to the previous hook for unrelated panics, or if the store
/// cannot be marked.
pub fn restart_on_unreadable_store() {
    let default = panic::take_hook();
    panic::set_hook(Box::new(move |panic| {
        let in_sled = panic.location().is_some_and(|location| location.file().contains("sled-"));
        if let Some(store) = OPENING.take().filter(|_| in_sled)
            && fs::File::create_new(store.join(MARKER)).is_ok()
            && let Ok(binary) = env::current_exe()
        {
            tracing::error!(store = %store.display(), "sled cannot read a store; restarting to set it aside");
            let error = Command::new(binary).args(env::args_os().skip(1)).exec();
            tracing::error!(%error, "failed to restart");
        }
        default(panic);
    }));
}

/// Fails with [`io::ErrorKind::InvalidData`] if the hook has marked the store.
pub(crate) fn check(store: &Path) -> io::Result<()> {
    if store.join(MARKER).exists() {
        Err(io::Error::new(io::ErrorKind::InvalidData, "its file is unreadable"))
    } else {
        Ok(())
    }
}

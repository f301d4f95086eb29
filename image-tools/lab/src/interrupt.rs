//! Catches Ctrl-C and termination signals so that partial work can be rolled back before exiting.

use crate::LabError;
use bramble_disk::error::ErrorContext;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use tokio::runtime;
use tokio::signal::unix::{SignalKind, signal};

/// Records whether a termination signal has arrived.
#[derive(Clone, Default)]
pub struct Interrupt(Arc<AtomicBool>);

impl Interrupt {
    /// Installs signal handlers for the lifetime of this process. Child processes are not affected.
    ///
    /// # Errors
    /// The handlers cannot be installed.
    pub fn listen() -> Result<Interrupt, LabError> {
        let interrupt = Interrupt::default();
        let context = || "failed to install signal handlers".to_string();
        let runtime =
            runtime::Builder::new_current_thread().enable_all().build().with_context(context)?;
        let kinds = [SignalKind::interrupt(), SignalKind::terminate(), SignalKind::hangup()];
        let listeners = runtime.block_on(async { kinds.map(signal) });
        for mut listener in
            listeners.into_iter().collect::<Result<Vec<_>, _>>().with_context(context)?
        {
            let interrupt = interrupt.clone();
            runtime.spawn(async move {
                while listener.recv().await.is_some() {
                    interrupt.0.store(true, Ordering::Relaxed);
                }
            });
        }
        thread::spawn(move || runtime.block_on(std::future::pending::<()>()));
        Ok(interrupt)
    }

    /// Returns whether a signal has arrived.
    pub fn received(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }

    /// Returns an error if a signal has arrived.
    ///
    /// # Errors
    /// A signal has arrived.
    pub fn check(&self) -> Result<(), LabError> {
        if self.received() { Err(LabError::Interrupted) } else { Ok(()) }
    }
}

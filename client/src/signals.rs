//! Shutdown signal handling.

use crate::platform::{ShutdownListeners, shutdown_signals};
use anyhow::{Context, Result};

/// Catches SIGINT and SIGTERM so that the process can shut down gracefully.
pub struct ShutdownSignals(ShutdownListeners);

impl ShutdownSignals {
    pub fn listen() -> Result<Self> {
        shutdown_signals().map(Self).context("failed to install the signal handlers")
    }

    /// Resolves when either signal is received.
    pub async fn received(&mut self) {
        let (interrupt, terminate) = &mut self.0;
        tokio::select! {
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
        }
    }
}

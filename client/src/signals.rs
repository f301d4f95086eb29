//! Shutdown signal handling.

use anyhow::{Context, Result};
use tokio::signal::unix::{Signal, SignalKind, signal};

/// Catches SIGINT and SIGTERM so that the process can shut down gracefully.
pub struct ShutdownSignals {
    interrupt: Signal,
    terminate: Signal,
}

impl ShutdownSignals {
    pub fn listen() -> Result<Self> {
        let interrupt =
            signal(SignalKind::interrupt()).context("failed to install the SIGINT handler")?;
        let terminate =
            signal(SignalKind::terminate()).context("failed to install the SIGTERM handler")?;
        Ok(Self { interrupt, terminate })
    }

    /// Resolves when either signal is received.
    pub async fn received(&mut self) {
        tokio::select! {
            _ = self.interrupt.recv() => {}
            _ = self.terminate.recv() => {}
        }
    }
}

//! The connection underlying an agent session. This module closes it and detects when it closes,
//! but does not handle frames.

use super::DispatchError;
use quinn::ConnectionError;
#[cfg(feature = "simulation")]
use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

/// The connection of one session; clones share it.
#[derive(Clone)]
pub(super) enum AgentLink {
    Link(quinn::Connection),
    /// A simulated connection. Closing it only cancels the token; the simulation closes the streams
    /// itself.
    #[cfg(feature = "simulation")]
    Memory {
        ended: tokio_util::sync::CancellationToken,
        packets: Arc<AtomicU64>,
    },
}

impl AgentLink {
    /// Closes the connection in both directions.
    pub fn close(&self, code: u32, reason: &str) {
        match self {
            AgentLink::Link(connection) => connection.close(code.into(), reason.as_bytes()),
            #[cfg(feature = "simulation")]
            AgentLink::Memory { ended: closed, .. } => closed.cancel(),
        }
    }

    /// Waits until either side closes the connection.
    pub async fn closed(&self) -> DispatchError {
        match self {
            AgentLink::Link(connection) => connection.closed().await.into(),
            #[cfg(feature = "simulation")]
            AgentLink::Memory { ended: closed, .. } => {
                closed.cancelled().await;
                ConnectionError::LocallyClosed.into()
            }
        }
    }

    /// Returns whether the peer closed the connection intentionally.
    pub fn closed_by_peer(&self) -> bool {
        match self {
            AgentLink::Link(connection) => {
                matches!(connection.close_reason(), Some(ConnectionError::ApplicationClosed(_)))
            }
            #[cfg(feature = "simulation")]
            AgentLink::Memory { .. } => false,
        }
    }

    /// Returns the number of packets received so far.
    pub fn packets(&self) -> u64 {
        match self {
            AgentLink::Link(connection) => connection.stats().udp_rx.datagrams,
            #[cfg(feature = "simulation")]
            AgentLink::Memory { packets, .. } => packets.load(Ordering::Relaxed),
        }
    }

    /// Returns the QUIC connection for opening more streams, or `None` in a simulation.
    pub fn connection(&self) -> Option<&quinn::Connection> {
        match self {
            AgentLink::Link(connection) => Some(connection),
            #[cfg(feature = "simulation")]
            AgentLink::Memory { .. } => None,
        }
    }
}

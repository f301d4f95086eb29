//! Sends service tables to one gateway, in turns with all other gateways.
//!
//! Every gateway needs every change. Sent to all of a large cluster at once, the packets would
//! delay Raft's heartbeats, which share the socket and the runtime, until the leader is deposed.

use super::gateways::Gateway;
use super::services::NumberedTable;
use super::updates::Outbound;
use super::{DispatchError, Dispatcher};
use bramble_core::model::AgentId;
use bramble_protocol::message::TableDigest;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{sleep, timeout};

/// Maximum number of gateways that have been sent a table and have not applied it yet.
pub(super) const TURNS_MAX: usize = 32;
/// A slow gateway loses its turn after this time.
const TURN_TIMEOUT: Duration = Duration::from_secs(1);
/// Time between a round of tables and the release of its buffers.
const TRIM_DELAY: Duration = Duration::from_secs(5);

/// Returns the memory that rounds of tables have used to the kernel. Runs until it is dropped.
pub(super) async fn trim_after_rounds(dispatcher: &Dispatcher) {
    let mut slowest = dispatcher.gateways.watch();
    while slowest.changed().await.is_ok() {
        if dispatcher.gateways.count() > TURNS_MAX {
            sleep(TRIM_DELAY).await;
            _ = tokio::task::spawn_blocking(bramble_storage::trim_memory).await;
        }
    }
}

/// Runs until the session ends. A gateway that waits for its turn skips the tables that it misses.
/// `held` identifies the table that the agent had when the session began.
pub(super) async fn run(
    dispatcher: &Dispatcher,
    agent_id: &AgentId,
    proxy: Option<&Gateway<'_>>,
    mut held: Option<TableDigest>,
    outbox: mpsc::Sender<Outbound>,
) -> Result<(), DispatchError> {
    let (mut tables, mut sent) = (dispatcher.services.table.subscribe(), None::<NumberedTable>);
    let is_restricted = dispatcher.is_restricted(agent_id);
    tables.mark_changed();
    while tables.changed().await.is_ok() {
        let turn = dispatcher.table_turns.acquire().await;
        let Some(latest) = tables.borrow_and_update().clone() else { continue };
        let latest = if is_restricted { latest.restricted_to(agent_id).into() } else { latest };
        let frames = match &sent {
            Some(previous) => latest.updates_since(previous)?,
            None => latest.updates_for(held.take().as_ref())?,
        };
        let number = latest.current.number;
        sent = Some(latest.current.clone());
        drop(latest);
        // With fewer gateways than turns, a slow gateway holds up nobody.
        let is_contended = dispatcher.gateways.count() > TURNS_MAX;
        let awaited = proxy.filter(|_| is_contended && !frames.is_empty());
        let (written, is_written) = oneshot::channel();
        // Both fail only when the session ends.
        let mut writing = std::pin::pin!(async {
            _ = outbox.send(Outbound::Table(frames, written)).await;
            _ = is_written.await;
        });
        let result = timeout(TURN_TIMEOUT, &mut writing).await;
        if let (Ok(()), Some(proxy)) = (&result, awaited) {
            _ = timeout(TURN_TIMEOUT, proxy.has_applied(number)).await;
        }
        drop(turn);
        if result.is_err() {
            writing.await;
        }
    }
    Ok(())
}

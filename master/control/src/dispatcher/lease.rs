//! Leases for tasks that must not run twice. A lease is granted only after this master has
//! confirmed its leadership, and the confirmation must start after the request.
//!
//! `core::lease` explains how long a lease lasts, and why it is safe to replace a task after it
//! expires.

use super::{Dispatcher, Outbound};
use bramble_core::lease::LEASE_MS;
use bramble_core::model::AgentId;
use bramble_protocol::message::ToAgent;
use tokio::sync::mpsc;

/// Handles one agent's lease requests until its session ends.
pub(super) async fn grant(
    dispatcher: &Dispatcher,
    agent_id: &AgentId,
    mut requests: mpsc::Receiver<u64>,
    outbox: mpsc::Sender<Outbound>,
) {
    while let Some(requested_ms) = requests.recv().await {
        // This precedes the check of the state, so that a failover either sees the request or refuses it.
        dispatcher.leader_state.volumes.record_lease_request(agent_id);
        // The tasks of an unreachable agent are being replaced, so its return must be recorded
        // first.
        let is_allowed = || dispatcher.store.read(|state| state.grants_lease(agent_id));
        if dispatcher.gate.read_barrier().await.is_ok() && is_allowed() {
            let lease = Outbound::Frame(ToAgent::Lease { requested_ms, ttl_ms: LEASE_MS }.into());
            if outbox.send(lease).await.is_err() {
                return;
            }
        } else {
            tracing::debug!(%agent_id, "lease denied: leadership not confirmed or agent fenced");
        }
    }
    std::future::pending().await
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::consensus::Leadership;
    use crate::leader::LeaderState;
    use crate::proof::{ReadError, ReadFuture, ReadGate};
    use crate::propose::{Propose, ProposeFuture};
    use crate::store::Store;
    use crate::vault::Vault;
    use bramble_core::command::{Command, Requester};
    use bramble_core::model::{State, Time};
    use bramble_net::NodeKey;
    use futures_util::FutureExt;
    use std::sync::Arc;
    use tokio::sync::watch;

    struct FixedProof(bool);

    impl ReadGate for FixedProof {
        fn read_barrier(&self) -> ReadFuture<'_> {
            Box::pin(async { self.0.then_some(()).ok_or(ReadError::NoQuorum) })
        }
    }

    struct PendingProposer;

    impl Propose for PendingProposer {
        fn propose_for(&self, _: Command, _: Option<Requester>) -> ProposeFuture<'_> {
            Box::pin(std::future::pending())
        }
    }

    #[tokio::test]
    async fn only_a_confirmed_leader_grants_leases_to_reachable_agents() {
        let agent_id = AgentId::new("n1");
        for (is_leader, is_unreachable, granted) in
            [(true, false, true), (false, false, false), (true, true, false)]
        {
            let mut state = State::default();
            if is_unreachable {
                state.unreachable_since.insert(agent_id.clone(), Time(1));
            }
            let store = Arc::new(Store::new(state));
            let key = NodeKey::generate().expect("a key");
            let vault = Arc::new(Vault::new(&key, store.clone(), Arc::new(PendingProposer)));
            let (leader_state, proof) =
                (Arc::new(LeaderState::default()), Arc::new(FixedProof(is_leader)));
            let leadership = watch::Sender::new(Leadership::default()).subscribe();
            let dispatcher = Dispatcher::new(
                store,
                Arc::new(PendingProposer),
                leader_state,
                vault,
                proof,
                leadership,
                Arc::default(),
            );
            let (requests_tx, requests_rx) = mpsc::channel(1);
            let (outbox, mut inbox) = mpsc::channel(1);
            requests_tx.send(7).await.expect("sends");
            let granting = grant(&dispatcher, &agent_id, requests_rx, outbox);
            assert!(granting.now_or_never().is_none(), "runs until the session ends");
            let lease = match inbox.try_recv() {
                Ok(Outbound::Frame(frame)) => match *frame {
                    ToAgent::Lease { requested_ms, ttl_ms } => Some((requested_ms, ttl_ms)),
                    _ => None,
                },
                _ => None,
            };
            assert_eq!(lease, granted.then_some((7, LEASE_MS)), "{is_leader} {is_unreachable}");
        }
    }
}

//! Rotates keys with the real CA and vault. Masters reach each other's vaults after a round trip on the
//! simulated network, in place of `master::peers`.

use crate::master::{MasterHandles, MasterNode};
use crate::port::Port;
use bramble_core::command::Command;
use bramble_core::model::{NodeId, Sealed};
use bramble_master::peers::KeyHolders;
use bramble_master::propose::Propose;
use bramble_master::store::Store;
use bramble_protocol::secret::Secret;
use futures_util::future::{BoxFuture, join_all};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};

const INTERVAL: Duration = Duration::from_millis(400);

pub struct KeyExchange {
    pub port: Arc<Port>,
    pub masters: Vec<MasterNode>,
}

impl KeyExchange {
    /// The result must not be held across an await, or it would keep a crashed master's log locked.
    async fn reachable(&self) -> Vec<MasterHandles> {
        let contact = |index: usize| async move {
            if index != self.port.me {
                timeout(INTERVAL, self.port.request(index, Vec::new())).await.ok()??;
            }
            Some(index)
        };
        let reached = join_all((0..self.masters.len()).map(contact)).await;
        reached.into_iter().filter_map(|index| self.masters[index?].running()).collect()
    }

    /// While `own` is the leader, gives the data key to masters that lack it, and adds secrets whose value is their name.
    pub async fn run(self: Arc<Self>, own: MasterHandles) {
        loop {
            sleep(INTERVAL).await;
            if own.consensus.is_leader() {
                self.share(&own).await;
                let name = own.store.read(|state| format!("s{}", state.applied_index % 8));
                let _may_lose_leadership =
                    own.ca.vault.put(&name, &Secret::new(name.clone().into())).await;
            }
        }
    }

    async fn share(&self, leader: &MasterHandles) -> Option<()> {
        let vaults =
            Vec::from_iter(self.reachable().await.iter().map(|master| master.ca.vault.clone()));
        let current = leader.store.read(|state| state.data_key.clone())?;
        let (id, key) = vaults
            .iter()
            .filter_map(|vault| vault.share().ok()?)
            .find(|(id, _)| *id == current.id)?;
        let lacking =
            vaults.into_iter().filter(|vault| !current.copies.contains_key(vault.node_id()));
        let copies =
            lacking.map(|vault| Some((vault.node_id().clone(), vault.copy(&id, &key).ok()?)));
        for (node_id, copy) in copies.collect::<Option<Vec<_>>>()? {
            let command = Command::StoreDataKey { id: id.clone(), node_id, copy };
            leader.consensus.propose(command).await.ok()?;
        }
        Some(())
    }
}

impl KeyHolders for KeyExchange {
    fn collect_copies<'a>(
        &'a self,
        _: &'a Store,
        id: &'a str,
        bytes: &'a Secret,
    ) -> BoxFuture<'a, BTreeMap<NodeId, Sealed>> {
        let copy = |master: &MasterHandles| {
            Some((master.ca.vault.node_id().clone(), master.ca.vault.copy(id, bytes).ok()?))
        };
        Box::pin(async move { self.reachable().await.iter().filter_map(copy).collect() })
    }
}

//! Takes the service table and certificates from a gateway that has outlived the previous agent.
//!
//! The cache of a killed agent can be older than they are. Without a master, the running gateway
//! has the only current copy, which its replacement needs.

use super::{Gateway, NumberedTable};
use bramble_net::{read_frame, write_frame};
use bramble_protocol::gateway::{FromGateway, HandoverState, ToGateway};
use std::io;
use tokio::net::UnixStream;

impl Gateway {
    /// Asks the gateway on a new connection for its state, if this agent has only its cache.
    pub(super) async fn adopt_running_state(&self, stream: &mut UnixStream) -> io::Result<()> {
        if self.table.borrow().number != 0 {
            return Ok(());
        }
        write_frame(stream, &ToGateway::State).await.map_err(io::Error::other)?;
        let response = read_frame(stream).await.map_err(io::Error::other)?;
        let Some(FromGateway::HandoverState(state)) = response else {
            return Err(io::ErrorKind::ConnectionReset.into());
        };
        self.adopt(*state);
        Ok(())
    }

    fn adopt(&self, state: HandoverState) {
        // After `reset-identity`, the gateway may have the state of another cluster.
        let owner = state.network.overlay.map(|identity| identity.agent_id);
        if state.number == 0 || owner.as_ref() != Some(&self.identity.agent_id) {
            return;
        }
        // A leader may have sent updates in the meantime. The lock excludes further ones.
        let received = self.received.lock();
        if self.table.borrow().number == 0 {
            self.table.send_replace(NumberedTable { table: state.table, number: state.number });
        }
        if !received.has_certificates {
            // The gateway does not have the certificates of the node's API.
            self.certificates.send_modify(|cached| cached.extend(state.certificates));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::gateway_in;
    use super::*;
    use bramble_core::services::{NodeAddress, ServiceTable};
    use bramble_protocol::gateway::NodeNetwork;
    use bramble_protocol::message::{CertificateUpdate, ServiceUpdate, TableDigest};
    use bramble_protocol::secret::Secret;
    use std::collections::BTreeMap;
    use std::sync::Arc;

    fn table(name: &str) -> ServiceTable {
        let ip = [10, 0, 0, 1].into();
        let node =
            NodeAddress { name: name.into(), ip, agent: true, master: false, is_leader: false };
        ServiceTable { nodes: Arc::new(vec![node]), ..<_>::default() }
    }

    fn certificates(pem: &str) -> BTreeMap<String, Secret> {
        BTreeMap::from([("a.lan".into(), Secret::new(pem.into()))])
    }

    fn running_state(owner: &Gateway) -> HandoverState {
        HandoverState {
            table: table("running"),
            number: 7,
            network: NodeNetwork { overlay: Some(owner.identity.clone()), ..<_>::default() },
            certificates: certificates("running"),
        }
    }

    fn held(gateway: &Gateway) -> (NumberedTable, BTreeMap<String, Secret>) {
        (gateway.table.borrow().clone(), gateway.certificates.borrow().clone())
    }

    #[test]
    fn the_running_state_replaces_the_cache_but_not_the_base_of_the_leaders_update() {
        let directory = tempfile::tempdir().expect("a directory");
        let gateway = gateway_in(directory.path());
        gateway.adopt(running_state(&gateway));
        let adopted = NumberedTable { table: table("running"), number: 7 };
        assert_eq!(held(&gateway), (adopted, certificates("running")));

        // The leader's table equals the cache, so its update is empty.
        assert_eq!(gateway.table_digest(), TableDigest::of(&ServiceTable::default()));
        gateway.update_services(ServiceUpdate { number: 9, ..<_>::default() });
        assert_eq!(held(&gateway).0, NumberedTable { table: ServiceTable::default(), number: 9 });
    }

    #[test]
    fn the_running_state_does_not_replace_what_a_leader_has_sent() {
        let directory = tempfile::tempdir().expect("a directory");
        let gateway = gateway_in(directory.path());
        for update in ServiceUpdate::between(None, &table("leader")) {
            gateway.update_services(ServiceUpdate { number: 2, ..update });
        }
        for update in CertificateUpdate::between(None, &certificates("leader")) {
            gateway.update_certificates(update);
        }
        gateway.adopt(running_state(&gateway));
        let sent = NumberedTable { table: table("leader"), number: 2 };
        assert_eq!(held(&gateway), (sent, certificates("leader")));
    }

    #[test]
    fn the_state_of_another_identity_or_of_a_cache_is_ignored() {
        let directory = tempfile::tempdir().expect("a directory");
        let gateway = gateway_in(directory.path());
        gateway.adopt(running_state(&gateway_in(directory.path())));
        gateway.adopt(HandoverState { number: 0, ..running_state(&gateway) });
        assert_eq!(held(&gateway), <_>::default());
    }
}

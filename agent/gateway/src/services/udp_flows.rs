//! Deletes the UDP conntrack entries that a change of the rules has made stale.
//!
//! NAT rules see only the first datagram of a flow. A client that keeps sending from one socket
//! would otherwise stay with a task that is gone, or with no task if there was none at the time.

use super::plan::{Frontend, Plan, Transport};
use bramble_net::{Flow, delete_flows_where};
use std::collections::BTreeSet;
use std::net::SocketAddr;
use tokio::task::spawn_blocking;

/// The state of the rules when stale entries were last deleted.
#[derive(Default)]
pub(super) struct UdpFlows {
    frontends: BTreeSet<Frontend>,
    backends: BTreeSet<SocketAddr>,
    /// The ports of the relay sockets that have been closed since.
    pub closed_relays: BTreeSet<u16>,
}

impl UdpFlows {
    /// Deletes the entries of removed backends, closed relays and new frontends. `frontends` are
    /// the ones that have rules now.
    pub async fn update(&mut self, plan: &Plan, frontends: &BTreeSet<Frontend>) {
        let backends = if frontends.is_empty() { BTreeSet::new() } else { udp_backends(plan) };
        let (new, removed) = (frontends - &self.frontends, &self.backends - &backends);
        (self.frontends, self.backends) = (frontends.clone(), backends);
        self.delete_closed().await;
        if new.is_empty() && removed.is_empty() {
            return;
        }
        let (addresses, current) = (plan.addresses.clone(), self.backends.clone());
        delete(move |Flow { destination, server, .. }| {
            let is_to_host = addresses.is_host((*destination.ip()).into());
            // A new gateway inherits the rules and the flows of the previous one.
            if server != destination && current.contains(&(*server).into()) {
                return false;
            }
            // A client that sends to the task directly is not affected by the rules.
            (server != destination && removed.contains(&(*server).into()))
                || new.contains(&Frontend::Vip(*destination))
                || new.contains(&Frontend::Bound(*destination))
                || (is_to_host && new.contains(&Frontend::Port(destination.port())))
        })
        .await;
    }

    /// Deletes the entries of closed relays.
    pub async fn delete_closed(&mut self) {
        let ports = std::mem::take(&mut self.closed_relays);
        if !ports.is_empty() {
            delete(move |flow| ports.contains(&flow.server.port())).await;
        }
    }

    /// Records that the rules were missing for some time, so that every frontend counts as new.
    pub fn forget_frontends(&mut self) {
        self.frontends.clear();
    }
}

async fn delete(is_stale: impl Fn(&Flow) -> bool + Send + 'static) {
    // Without conntrack there are no entries to delete.
    let _ = spawn_blocking(move || delete_flows_where(|flow| flow.udp && is_stale(flow))).await;
}

fn udp_backends(plan: &Plan) -> BTreeSet<SocketAddr> {
    let ports = plan.ports.iter().filter(|((transport, _), _)| *transport == Transport::Udp);
    let vips = plan.vips.ports.iter().filter(|((transport, _), _)| *transport == Transport::Udp);
    let bound = plan.bound.iter().filter(|((transport, _), _)| *transport == Transport::Udp);
    let ports = ports.map(|(_, target)| target).chain(bound.map(|(_, target)| target));
    let targets = ports.chain(vips.flat_map(|(_, all)| all.all()));
    targets.flat_map(|target| &target.servers).map(|server| server.address).collect()
}

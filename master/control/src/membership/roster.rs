//! A read-only list of the masters, as seen by this master.

use crate::consensus::Leadership;
use crate::peer_contacts::PeerContacts;
use crate::raft_members::Membership;
use bramble_core::autopilot::RaftRole;
use bramble_core::model::{Node, NodeId, NodeRole, State};
use bramble_net::Directory;
use bramble_protocol::native::MasterView;
use std::sync::Arc;
use tokio::sync::watch;

/// Maximum number of addresses shown per master.
const ADDRESSES_SHOWN: usize = 3;

/// Builds the list of masters for the API.
pub struct Roster {
    pub node_id: NodeId,
    pub membership: Arc<dyn Membership>,
    pub contacts: Arc<dyn PeerContacts>,
    pub directory: Arc<Directory>,
    pub leadership: watch::Receiver<Leadership>,
}

impl Roster {
    /// Returns every admitted master, ordered by id.
    pub fn views(&self, state: &State) -> Vec<MasterView> {
        let members = self.membership.known();
        let leader = self.leadership.borrow().leader.clone();
        let masters = state.nodes.values().filter(|node| node.role != NodeRole::Agent);
        let view = |node: &Node| {
            let member = members.iter().find(|member| member.id == node.id);
            let is_self = node.id == self.node_id;
            let last_contact = self.contacts.last_contact(&node.id).filter(|_| !is_self);
            let addresses = self.directory.observed_addresses(&node.id);
            MasterView {
                id: node.id.to_string(),
                name: node.name.clone(),
                standing: raft_role_name(member.map_or(RaftRole::NonMember, |m| m.raft_role))
                    .into(),
                leader: leader.as_ref() == Some(&node.id),
                answers: is_self,
                heard_seconds_ago: last_contact.map(|at| at.elapsed().as_secs()),
                lag: member.and_then(|member| member.lag),
                addresses: addresses.iter().take(ADDRESSES_SHOWN).map(|a| a.to_string()).collect(),
                same_name: same_name(state, node),
            }
        };
        masters.map(view).collect()
    }
}

fn raft_role_name(role: RaftRole) -> &'static str {
    match role {
        RaftRole::NonMember => "outside",
        RaftRole::Learner => "learner",
        RaftRole::Voter => "voter",
    }
}

/// Returns the ids of other nodes with the same name, most likely the same host before a reinstall.
fn same_name(state: &State, node: &Node) -> Vec<String> {
    let others = state.nodes.values().filter(|o| o.name == node.name && o.id != node.id);
    others.map(|other| other.id.to_string()).collect()
}

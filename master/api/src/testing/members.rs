//! Membership fakes for a single master.

use super::MemoryLog;
use bramble_core::autopilot::{MembershipChange, RaftRole};
use bramble_core::model::NodeId;
use bramble_master::membership::administration::Administration;
use bramble_master::membership::authority::Authority;
use bramble_master::membership::roster::Roster;
use bramble_master::peers::Peers;
use bramble_master::raft_members::{ChangeFuture, Member, Membership, TransferFuture};
use bramble_master::store::Store;
use bramble_master::vault::Vault;
use bramble_net::{Directory, Endpoint, Links, NodeKey};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

pub(super) struct MembershipFixture {
    pub(super) administration: Arc<Administration>,
    pub(super) roster: Arc<Roster>,
}

struct SingleMember(NodeId);

impl Membership for SingleMember {
    fn members(&self) -> Vec<Member> {
        vec![Member { id: self.0.clone(), raft_role: RaftRole::Voter, lag: Some(0) }]
    }

    fn known(&self) -> Vec<Member> {
        self.members()
    }

    fn transfer_leadership(&self, _timeout: Duration) -> TransferFuture<'_> {
        Box::pin(async { false })
    }

    fn resume_campaigning(&self) {}

    fn change(&self, _change: MembershipChange) -> ChangeFuture<'_> {
        Box::pin(async { Ok(()) })
    }
}

impl MembershipFixture {
    pub(super) fn new(
        key: &NodeKey,
        store: &Arc<Store>,
        memory: Arc<MemoryLog>,
        vault: &Arc<Vault>,
        is_leader: bool,
    ) -> MembershipFixture {
        let local_id = key.node_id();
        let endpoint = Endpoint::bind("127.0.0.1:0".parse().unwrap(), None).unwrap();
        let directory = Arc::new(Directory::default());
        let links = Arc::new(Links::new(Arc::new(endpoint), directory.clone()));
        let peers = Arc::new(Peers::new(local_id.clone(), links, Arc::default()));
        let (sender, leadership) = watch::channel(Default::default());
        let membership = Arc::new(SingleMember(local_id.clone()));
        let authority = Arc::new(Authority {
            store: store.clone(),
            propose: memory.clone(),
            vault: vault.clone(),
            bootstrap_keys: None,
            peers: Some(peers.clone()),
        });
        let administration = Arc::new(Administration {
            node_id: local_id.clone(),
            store: store.clone(),
            propose: memory,
            ca: authority,
            membership: membership.clone(),
            peers: peers.clone(),
            leadership: leadership.clone(),
        });
        sender.send_modify(|status| {
            (status.leader, status.is_leader) = (is_leader.then(|| local_id.clone()), is_leader);
        });
        let roster = Arc::new(Roster {
            node_id: local_id,
            membership,
            contacts: peers,
            directory,
            leadership,
        });
        MembershipFixture { administration, roster }
    }
}

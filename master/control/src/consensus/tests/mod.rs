//! Tests of a complete voter, and their shared helpers: ids, a minimal state machine and voter
//! setup.

mod cluster;
mod conformance;
mod full_disk;
mod golden;
mod kill;
mod offline;
mod recovery;
mod single;

use super::state_machine::Apply;
use super::*;
use crate::propose::{Committed, ProposeError};
use bramble_core::command::{self, Rejection};
use bramble_core::event::Event;
use bramble_core::model::{Node, NodeRole, State, Time};
use openraft::rt::WatchReceiver;
use std::path::Path;

/// Longer than any step takes on a busy host. A test that reaches this timeout fails.
pub const TEST_STEP_TIMEOUT: Duration = Duration::from_secs(60);

/// The node id whose Raft id is `n`.
pub fn node_id(n: u64) -> NodeId {
    NodeId::new(format!("{n:016x}{}", "0".repeat(48)))
}

/// A command that puts `name` with `bytes` bytes of data into the state.
pub fn put(name: &str, bytes: usize) -> Command {
    Command::AdmitNode {
        node: Node {
            id: NodeId::new(name),
            name: "x".repeat(bytes),
            role: NodeRole::Agent,
            public_key: Vec::new(),
            admitted_at: Time(0),
        },
    }
}

/// A minimal state machine that stores, rejects and returns events.
pub const APPLY: Apply = |state, entry: &command::Entry| {
    if let Command::Kv(_) = *entry.command {
        return bramble_core::state_machine::apply(state, entry);
    }
    let Command::AdmitNode { node } = &*entry.command else {
        return Err(Rejection::AlreadyBootstrapped);
    };
    let node = Node { admitted_at: entry.now, ..node.clone() };
    state.now = entry.now;
    state.nodes.insert(node.id.clone(), node.clone());
    Ok(vec![Event::NodeAdmitted { node_id: node.id }])
};

/// The names in the state, in order.
pub fn names(store: &Store) -> Vec<String> {
    store.read(|state| state.nodes.keys().map(|id| id.to_string()).collect())
}

/// A config whose disk is never too full.
pub fn config(dir: &Path, n: u64) -> ConsensusConfig {
    let mut config = ConsensusConfig::new(dir, node_id(n));
    config.disk_reserve_bytes = 0;
    config
}

/// Starts a single voter and waits until it is the leader.
pub async fn single(config: ConsensusConfig) -> (Arc<Consensus>, Arc<Store>) {
    let (voter, store) =
        Consensus::open_with(config, Arc::new(NoPeers), APPLY).await.expect("opens");
    voter.bootstrap().await.expect("bootstraps");
    voter.wait_for_leader(TEST_STEP_TIMEOUT).await.expect("becomes the leader");
    (voter, store)
}

pub async fn propose(voter: &Consensus, command: Command) -> Result<Committed, ProposeError> {
    tokio::time::timeout(TEST_STEP_TIMEOUT, voter.propose(command))
        .await
        .expect("the proposal completes")
}

/// Waits until the voter's metrics satisfy `ready`.
pub async fn until(
    voter: &Consensus,
    description: &str,
    ready: impl Fn(&types::Metrics) -> bool + Send,
) {
    let mut metrics = voter.engine_raft().metrics();
    let ready = metrics.wait_until(ready);
    let result = tokio::time::timeout(TEST_STEP_TIMEOUT, ready).await;
    result.unwrap_or_else(|_| panic!("{description}")).expect("raft runs");
}

/// Copy a directory as it would be after a crash: without a shutdown, with the present content of
/// the files.
pub fn copy_dir(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).expect("a directory");
    for entry in std::fs::read_dir(from).expect("lists") {
        let entry = entry.expect("an entry");
        let target = to.join(entry.file_name());
        if entry.file_type().expect("a type").is_dir() {
            copy_dir(&entry.path(), &target);
        } else {
            std::fs::copy(entry.path(), target).expect("copies");
        }
    }
}

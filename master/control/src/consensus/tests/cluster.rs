//! Tests with three voters and an in-memory transport that encodes every message.

use super::*;
use crate::proof::{ReadError, ReadGate};
use crate::raft_members::Membership;
use bramble_core::autopilot::{MembershipChange, RaftRole};
use bramble_protocol::codec;
use std::collections::BTreeSet;

/// Connects voters; one that is removed can neither send nor receive.
#[derive(Default)]
pub(super) struct Mesh {
    voters: Mutex<BTreeMap<NodeId, Arc<Consensus>>>,
}

impl Mesh {
    fn get(&self, node: &NodeId) -> Option<Arc<Consensus>> {
        self.voters.lock().get(node).cloned()
    }

    pub(super) fn set(&self, n: u64, voter: Option<Arc<Consensus>>) {
        let mut voters = self.voters.lock();
        match voter {
            Some(voter) => voters.insert(node_id(n), voter),
            None => voters.remove(&node_id(n)),
        };
    }
}

pub(super) struct MeshLink {
    pub(super) mesh: Arc<Mesh>,
    pub(super) from: NodeId,
}

impl PeerLink for MeshLink {
    fn call<'a>(&'a self, peer: &'a NodeId, request: RaftRequest) -> PeerFuture<'a> {
        Box::pin(async move {
            let frame = codec::to_frame(&request).expect("fits a frame");
            let request = codec::from_bytes(&frame[codec::FRAME_HEADER_BYTES..]).expect("decodes");
            let target = self.mesh.get(peer).filter(|_| self.mesh.get(&self.from).is_some());
            let target = target.ok_or_else(|| PeerError::NoLink(peer.clone()))?;
            let reply = codec::to_bytes(&target.handle(request).await).expect("encodes");
            Ok(codec::from_bytes(&reply).expect("decodes"))
        })
    }
}

struct Voter {
    consensus: Arc<Consensus>,
    store: Arc<Store>,
}

async fn start(mesh: &Arc<Mesh>, dir: &Path, n: u64) -> Voter {
    let mut config = config(&dir.join(n.to_string()), n);
    config.snapshot_every = 20;
    let link = MeshLink { mesh: mesh.clone(), from: node_id(n) };
    let (consensus, store) =
        Consensus::open_with(config, Arc::new(link), APPLY).await.expect("opens");
    mesh.set(n, Some(consensus.clone()));
    Voter { consensus, store }
}

async fn three_voters(mesh: &Arc<Mesh>, dir: &Path) -> [Voter; 3] {
    let a = start(mesh, dir, 1).await;
    let b = start(mesh, dir, 2).await;
    let c = start(mesh, dir, 3).await;
    assert!(a.consensus.bootstrap().await.expect("bootstraps"));
    a.consensus.wait_for_leader(TEST_STEP_TIMEOUT).await.expect("becomes the leader");
    for n in [2, 3] {
        let peer = Peer { id: node_id(n) };
        a.consensus.engine_raft().add_learner(n, peer, true).await.expect("a learner");
    }
    let all = BTreeSet::from([1, 2, 3]);
    a.consensus.engine_raft().change_membership(all, false).await.expect("three voters");
    [a, b, c]
}

/// Proposes a command to the current leader until it is committed.
async fn commit(voters: &[&Voter], command: Command) -> u64 {
    let attempts = async {
        loop {
            for voter in voters.iter().filter(|v| v.consensus.is_leader()) {
                match voter.consensus.propose(command.clone()).await {
                    Ok(committed) => return committed.index,
                    Err(ProposeError::NotLeader) => {}
                    Err(error) => panic!("{error}"),
                }
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(TEST_STEP_TIMEOUT, attempts).await.expect("a leader commits")
}

async fn wait_for_index(voter: &Voter, index: u64) {
    let mut applied = voter.store.watch();
    let reached = applied.wait_for(|a| *a >= index);
    tokio::time::timeout(TEST_STEP_TIMEOUT, reached)
        .await
        .expect("catches up")
        .expect("the store is alive");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_voters_survive_leader_loss_and_the_old_leader_rejoins_by_snapshot() {
    let dir = tempfile::tempdir().expect("a directory");
    let mesh = Arc::new(Mesh::default());
    let [a, b, c] = three_voters(&mesh, dir.path()).await;

    for n in 0..5 {
        commit(&[&a, &b, &c], put(&format!("before-{n}"), 100)).await;
    }
    let last = commit(&[&a, &b, &c], put("before-last", 2_000_000)).await;
    for voter in [&a, &b, &c] {
        wait_for_index(voter, last).await;
        assert_eq!(names(&voter.store).len(), 6);
    }

    mesh.set(1, None);
    a.consensus.shutdown().await;
    drop(a);
    for n in 0..100 {
        commit(&[&b, &c], put(&format!("without-{n:02}"), 1000)).await;
    }
    for voter in [&b, &c] {
        until(&voter.consensus, "a purged log", |m| m.purged.is_some_and(|p| p.index > last)).await;
    }

    let a = start(&mesh, dir.path(), 1).await;
    let last = commit(&[&a, &b, &c], put("after", 1)).await;
    for voter in [&a, &b, &c] {
        wait_for_index(voter, last).await;
    }
    let expected = b.store.read(|state| state.nodes.clone());
    assert_eq!(expected.len(), 107);
    assert_eq!(a.store.read(|state| state.nodes.clone()), expected);
    assert_eq!(c.store.read(|state| state.nodes.clone()), expected);
    until(&a.consensus, "an installed snapshot", |m| m.snapshot.is_some()).await;
    for voter in [a, b, c] {
        voter.consensus.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn elections_do_not_pile_up_while_a_voter_waits_for_its_disk() {
    /// Long enough for more than 20 attempts by each candidate.
    const STALL: Duration = Duration::from_secs(4);
    let dir = tempfile::tempdir().expect("a directory");
    let mesh = Arc::new(Mesh::default());
    let [a, b, c] = three_voters(&mesh, dir.path()).await;
    let last = commit(&[&a, &b, &c], put("before", 1)).await;
    for voter in [&b, &c] {
        wait_for_index(voter, last).await;
    }
    let (stalled, healthy) = (b.consensus.engine_raft(), c.consensus.engine_raft());
    let term = async |raft: &types::Raft| {
        raft.with_raft_state(|state| state.vote_ref().leader_id.term).await.expect("raft runs")
    };
    mesh.set(1, None);
    let before = term(&stalled).await.max(term(&healthy).await);

    let pause = b.consensus.disk().pause.clone().write_owned().await;
    tokio::time::sleep(STALL).await;
    let healthy_term = term(&healthy).await;
    // This request is the last in the queue, so it sees the effect of all others.
    let (stalled_term, ()) = tokio::join!(biased; term(&stalled), async { drop(pause) });
    // Each voter may have had one election under way.
    assert!(healthy_term.max(stalled_term) <= before + 2, "{before} {healthy_term} {stalled_term}");

    commit(&[&b, &c], put("after", 1)).await;
    for voter in [a, b, c] {
        voter.consensus.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reads_are_confirmed_while_every_disk_is_paused() {
    let dir = tempfile::tempdir().expect("a directory");
    let mesh = Arc::new(Mesh::default());
    let voters = three_voters(&mesh, dir.path()).await;
    let last = commit(&voters.each_ref(), put("before", 1)).await;
    let mut pauses = Vec::new();
    for voter in &voters {
        wait_for_index(voter, last).await;
        pauses.push(voter.consensus.disk().pause.clone().write_owned().await);
    }
    let leader = voters.iter().find(|voter| voter.consensus.is_leader()).expect("a leader");
    let write = propose(&leader.consensus, put("during", 1));
    let read = async {
        leader.consensus.disk().wait_until_writing_for(Duration::from_millis(1)).await;
        assert_eq!(leader.consensus.read_barrier().await, Ok(()));
        assert_eq!(names(&leader.store), ["before"], "nothing is visible before it is durable");
        drop(pauses);
    };
    tokio::join!(write, read).0.expect("the write waits, and then succeeds");
    for voter in voters {
        voter.consensus.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_without_its_quorum_commits_nothing() {
    let dir = tempfile::tempdir().expect("a directory");
    let mesh = Arc::new(Mesh::default());
    let a = start(&mesh, dir.path(), 1).await;
    let b = start(&mesh, dir.path(), 2).await;
    a.consensus.bootstrap().await.expect("bootstraps");
    a.consensus.wait_for_leader(TEST_STEP_TIMEOUT).await.expect("becomes the leader");
    a.consensus
        .engine_raft()
        .add_learner(2, Peer { id: node_id(2) }, true)
        .await
        .expect("a learner");
    let voters = BTreeSet::from([1, 2]);
    a.consensus.engine_raft().change_membership(voters, false).await.expect("two voters");
    commit(&[&a, &b], put("together", 1)).await;

    let (leader, follower, n) = if a.consensus.is_leader() { (&a, &b, 2) } else { (&b, &a, 1) };
    // To grant leases, a master must confirm its leadership with a quorum.
    assert_eq!(leader.consensus.read_barrier().await, Ok(()));
    assert_eq!(follower.consensus.read_barrier().await, Err(ReadError::NotLeader));
    mesh.set(n, None);
    assert_eq!(leader.consensus.read_barrier().await, Err(ReadError::NoQuorum));
    let error = propose(&leader.consensus, put("alone", 1)).await.expect_err("no quorum");
    let is_expected = matches!(error, ProposeError::Unavailable(_) | ProposeError::NotLeader);
    assert!(is_expected, "{error}");
    assert_eq!(names(&leader.store), ["together"]);

    mesh.set(n, Some(follower.consensus.clone()));
    let last = commit(&[&a, &b], put("again", 1)).await;
    for voter in [&a, &b] {
        wait_for_index(voter, last).await;
    }
    assert_eq!(names(&a.store), names(&b.store));
    for voter in [a, b] {
        voter.consensus.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_interrupted_promotion_is_not_reported_until_it_is_completed() {
    let dir = tempfile::tempdir().expect("a directory");
    let mesh = Arc::new(Mesh::default());
    let a = start(&mesh, dir.path(), 1).await;
    let b = start(&mesh, dir.path(), 2).await;
    let c = start(&mesh, dir.path(), 3).await;
    a.consensus.bootstrap().await.expect("bootstraps");
    a.consensus.wait_for_leader(TEST_STEP_TIMEOUT).await.expect("becomes the leader");
    let raft = a.consensus.engine_raft();
    for n in [2, 3] {
        raft.add_learner(n, Peer { id: node_id(n) }, true).await.expect("a learner");
        mesh.set(n, None);
    }
    let voters = |voter: &Voter| {
        let known = Members(voter.consensus.clone()).known();
        known.iter().filter(|member| member.raft_role == RaftRole::Voter).count()
    };

    // Dropping the call after its first entry has the same effect as a crash of the leader.
    let is_joint = |m: &Metrics| m.membership_config.membership().get_joint_config().len() == 2;
    tokio::select! {
        changed = raft.change_membership(BTreeSet::from([1, 2, 3]), true) => panic!("{changed:?}"),
        () = until(&a.consensus, "a joint membership", is_joint) => {}
    }
    drop(raft);
    assert_eq!(voters(&a), 1);
    mesh.set(2, Some(b.consensus.clone()));
    mesh.set(3, Some(c.consensus.clone()));
    let all = [&a, &b, &c];
    let last = commit(&all, put("joint", 1)).await;
    for voter in all {
        wait_for_index(voter, last).await;
        assert_eq!(voters(voter), 1, "every election still needs the first master");
    }

    let promotion = MembershipChange::SetVoters((1..=3).map(node_id).collect());
    for voter in all.iter().cycle().take(30) {
        let members = Members(voter.consensus.clone());
        assert_eq!(members.interrupted_change(), Some(promotion.clone()));
        if members.change(promotion.clone()).await.is_ok() {
            assert_eq!((voters(voter), members.interrupted_change()), (3, None));
            break;
        }
    }
    mesh.set(1, None);
    a.consensus.shutdown().await;
    commit(&[&b, &c], put("without-the-first", 1)).await;
    for voter in [b, c] {
        voter.consensus.shutdown().await;
    }
}

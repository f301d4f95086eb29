//! Tests of restoring a voter from a backup, and of recovering a cluster from its last voter.

use super::cluster::{Mesh, MeshLink};
use super::*;
use crate::consensus::snapshot::Contents;
use bramble_core::command::{KeyErrorKind, KeyOperation, KeyWrite, KvCommand};
use bramble_core::kv::KeyFilter;
use bramble_core::level;
use bramble_core::model::{Agent, AgentId, Cluster, Resources, Sealed, SpaceId};
use std::collections::BTreeSet;

const HALF_A_DAY_MS: u64 = 12 * 3600 * 1000;

fn master(n: u64) -> Node {
    let (id, name) = (node_id(n), format!("pi-{n}"));
    Node { id, name, role: NodeRole::Full, public_key: vec![1], admitted_at: Time(0) }
}

fn bootstrap_command() -> Command {
    let cluster = Cluster {
        id: "c1".into(),
        ca_certificate: vec![1],
        join_secret_sha256: "x".into(),
        created_at: Time(0),
        ca_key: None,
        join_token: None,
        previous: Vec::new(),
        rotation_due: false,
    };
    Command::Bootstrap { cluster, bootstrap_node: master(1) }
}

fn register_agent(n: u64) -> Command {
    let agent = Agent {
        registry_logins: Vec::new(),
        storage: None,
        level: 0,
        id: node_id(n).agent(),
        name: format!("pi-{n}"),
        total: Resources::default(),
        ports: Vec::new(),
        attributes: BTreeMap::new(),
        reachable: true,
        reach: <_>::default(),
        tunnel: None,
    };
    Command::RegisterAgent { agent }
}

fn store_data_key(n: u64) -> Command {
    Command::StoreDataKey { id: "key".into(), node_id: node_id(n), copy: Sealed(vec![1]) }
}

async fn open_voter(
    config: ConsensusConfig,
    link: Arc<dyn PeerLink>,
) -> (Arc<Consensus>, Arc<Store>) {
    Consensus::open(config, link).await.expect("opens")
}

/// Creates a cluster of masters 1, 2 and 3 and an agent in `dir`, and stops it. Returns the index
/// of the last committed entry.
async fn stopped_three_master_cluster(dir: &Path) -> u64 {
    stopped_cluster_with_data_key_on(dir, &[1, 2, 3]).await
}

async fn stopped_cluster_with_data_key_on(dir: &Path, holders: &[u64]) -> u64 {
    let mesh = Arc::new(Mesh::default());
    let mut voters = Vec::new();
    for n in [1, 2, 3] {
        let config = config(&dir.join(n.to_string()), n);
        let link = MeshLink { mesh: mesh.clone(), from: node_id(n) };
        let voter = open_voter(config, Arc::new(link)).await.0;
        mesh.set(n, Some(voter.clone()));
        voters.push(voter);
    }
    let leader = &voters[0];
    leader.bootstrap().await.expect("bootstraps");
    leader.wait_for_leader(TEST_STEP_TIMEOUT).await.expect("becomes the leader");
    for n in [2, 3] {
        let peer = Peer { id: node_id(n) };
        leader.engine_raft().add_learner(n, peer, true).await.expect("a learner");
    }
    let all = BTreeSet::from([1, 2, 3]);
    leader.engine_raft().change_membership(all, false).await.expect("three voters");
    let commands = [
        bootstrap_command(),
        Command::AdmitNode { node: master(2) },
        Command::AdmitNode { node: master(3) },
        put("an agent", 1),
        register_agent(1),
        register_agent(2),
        register_agent(3),
    ];
    let mut last = 0;
    for command in commands.into_iter().chain(holders.iter().copied().map(store_data_key)) {
        last = propose(leader, command).await.expect("commits").index;
    }
    for (n, voter) in voters.iter().enumerate() {
        let caught_up = |m: &types::Metrics| m.last_applied.is_some_and(|id| id.index >= last);
        until(voter, &format!("voter {n} catches up"), caught_up).await;
    }
    for (n, voter) in (1..).zip(&voters) {
        mesh.set(n, None);
        voter.shutdown().await;
    }
    last
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_sole_survivor_becomes_leader_with_its_full_state() {
    let dir = tempfile::tempdir().expect("a directory");
    let last = stopped_three_master_cluster(dir.path()).await;
    let config = config(&dir.path().join("2"), 2);
    let recovery = recover(&config, Time(0)).await.expect("recovers");
    let names: Vec<_> = recovery.removed.iter().map(|(_, name)| name.as_str()).collect();
    assert_eq!(names, ["pi-1", "pi-3"]);
    assert!(recovery.last_index >= last);

    let (voter, store) = open_voter(config.clone(), Arc::new(NoPeers)).await;
    voter.wait_for_leader(TEST_STEP_TIMEOUT).await.expect("becomes the leader");
    let nodes: Vec<_> = store.read(|state| state.nodes.keys().cloned().collect());
    assert_eq!(nodes, [node_id(2), NodeId::new("an agent")]);
    let unreachable: Vec<AgentId> =
        store.read(|state| state.unreachable_since.keys().cloned().collect());
    assert_eq!(unreachable, [node_id(1).agent(), node_id(3).agent()]);
    let after = propose(&voter, put("later", 1)).await.expect("commits");
    assert!(after.index > last + 1_000_000, "agents would refuse {}", after.index);
    voter.shutdown().await;
    // The state is the same after another start.
    let (voter, store) = open_voter(config.clone(), Arc::new(NoPeers)).await;
    voter.wait_for_leader(TEST_STEP_TIMEOUT).await.expect("becomes the leader");
    assert!(store.read(|state| state.nodes.contains_key(&NodeId::new("later"))));
    voter.shutdown().await;
    let error = recover(&config, Time(0)).await.expect_err("already the only master");
    assert!(matches!(error, ConsensusError::AlreadyOnlyMaster), "{error}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn others_can_join_a_survivor() {
    let dir = tempfile::tempdir().expect("a directory");
    stopped_three_master_cluster(dir.path()).await;
    let mesh = Arc::new(Mesh::default());
    let mut config = config(&dir.path().join("1"), 1);
    recover(&config, Time(0)).await.expect("recovers");
    let link = Arc::new(MeshLink { mesh: mesh.clone(), from: node_id(1) });
    let (survivor, _store) = open_voter(config.clone(), link).await;
    mesh.set(1, Some(survivor.clone()));
    survivor.wait_for_leader(TEST_STEP_TIMEOUT).await.expect("becomes the leader");
    // A lost master rejoins without data. Its log starts with the survivor's snapshot.
    config.dir = dir.path().join("wiped");
    config.node = node_id(4);
    config.bootstraps = false;
    let link = Arc::new(MeshLink { mesh: mesh.clone(), from: node_id(4) });
    let (joiner, store) = open_voter(config, link).await;
    mesh.set(4, Some(joiner.clone()));
    let raft = survivor.engine_raft();
    raft.add_learner(4, Peer { id: node_id(4) }, true).await.expect("a learner");
    raft.change_membership(BTreeSet::from([1, 4]), false).await.expect("two voters");
    let last = propose(&survivor, put("together", 1)).await.expect("commits").index;
    until(&joiner, "the joiner catches up", |m| m.last_applied.is_some_and(|id| id.index >= last))
        .await;
    assert!(store.read(|state| state.nodes.contains_key(&NodeId::new("together"))));
    for voter in [survivor, joiner] {
        voter.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_recovery_that_fails_can_be_tried_again() {
    let dir = tempfile::tempdir().expect("a directory");
    stopped_three_master_cluster(dir.path()).await;
    let at = dir.path().join("3");
    let config = config(&at, 3);
    // A file blocks the path of the snapshots' directory.
    let blocked = at.join("snapshots");
    std::fs::remove_dir_all(&blocked).expect("removes");
    std::fs::write(&blocked, b"").expect("writes");
    recover(&config, Time(0)).await.expect_err("no place for the snapshot");
    std::fs::remove_file(&blocked).expect("removes");
    let recovery = recover(&config, Time(0)).await.expect("recovers");
    assert_eq!(recovery.removed.len(), 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_master_without_the_data_key_is_not_recovered() {
    let dir = tempfile::tempdir().expect("a directory");
    stopped_cluster_with_data_key_on(dir.path(), &[1, 2]).await;
    let config = config(&dir.path().join("3"), 3);
    // A first attempt that had changed the membership would change the second error.
    for _ in 0..2 {
        let error = recover(&config, Time(0)).await.expect_err("no data key");
        assert!(matches!(error, ConsensusError::NoDataKey), "{error}");
    }
}

#[tokio::test]
async fn recovery_rejects_unsuitable_directories() {
    let dir = tempfile::tempdir().expect("a directory");
    let empty_error = recover(&config(dir.path(), 1), Time(0)).await.expect_err("empty");
    assert!(matches!(empty_error, ConsensusError::Empty { .. }), "{empty_error}");
    assert_eq!(std::fs::read_dir(dir.path()).expect("lists").count(), 0, "no files are created");
    let (voter, _store) = open_voter(config(dir.path(), 1), Arc::new(NoPeers)).await;
    voter.bootstrap().await.expect("bootstraps");
    voter.wait_for_leader(TEST_STEP_TIMEOUT).await.expect("becomes the leader");
    propose(&voter, bootstrap_command()).await.expect("commits");
    let running = recover(&config(dir.path(), 1), Time(0)).await.expect_err("the voter is running");
    assert!(matches!(running, ConsensusError::Lock(_)), "{running}");
    voter.shutdown().await;
    let wrong_node_error =
        recover(&config(dir.path(), 2), Time(0)).await.expect_err("another node's log");
    assert!(matches!(wrong_node_error, ConsensusError::NotAMaster(_)), "{wrong_node_error}");
    let only_master =
        recover(&config(dir.path(), 1), Time(0)).await.expect_err("already the only master");
    assert!(matches!(only_master, ConsensusError::AlreadyOnlyMaster), "{only_master}");
}

#[tokio::test]
async fn a_snapshot_is_restored_as_another_voter() {
    let dir = tempfile::tempdir().expect("a directory");
    let (old, _store) = open_voter(config(&dir.path().join("old"), 1), Arc::new(NoPeers)).await;
    old.bootstrap().await.expect("bootstraps");
    old.wait_for_leader(TEST_STEP_TIMEOUT).await.expect("becomes the leader");
    for command in [bootstrap_command(), put("kept", 1), register_agent(1)] {
        propose(&old, command).await.expect("commits");
    }
    let image = old.state_snapshot().and_then(|state| state.encode()).expect("a snapshot");
    let mut last_index = 0;
    for n in 0..20 {
        last_index = propose(&old, put(&format!("lost-{n}"), 1)).await.expect("commits").index;
    }
    old.shutdown().await;

    // Restore the same image twice. The second restore starts after all entries of the first.
    for (incarnation, name) in [(1, "first"), (2, "second")] {
        let at = dir.path().join(name);
        let image = StateSnapshot::decode(&image).expect("decodes");
        let clock = Time(incarnation * HALF_A_DAY_MS + 1_700_000_000_000);
        let add_node = |state: &mut State| {
            state.nodes.insert(node_id(7), master(7));
        };
        let removed =
            restore_snapshot(&config(&at, 7), image, clock, add_node).await.expect("restores");
        assert_eq!(removed, [(node_id(1), "pi-1".to_string())]);
        let (voter, store) = open_voter(config(&at, 7), Arc::new(NoPeers)).await;
        assert!(!voter.bootstrap().await.expect("checks for a log"), "there is a log");
        voter.wait_for_leader(TEST_STEP_TIMEOUT).await.expect("becomes the leader");
        let nodes: Vec<_> = store.read(|state| state.nodes.keys().cloned().collect());
        assert_eq!(nodes, [node_id(7), NodeId::new("kept")]);
        assert!(store.read(|state| state.unreachable_since.contains_key(&node_id(1).agent())));
        for n in 0..20 {
            let index = propose(&voter, put(&format!("{n}"), 1)).await.expect("commits").index;
            assert!(index > last_index, "{index} is not after {last_index}");
            last_index = index;
        }
        voter.shutdown().await;
        let image = StateSnapshot::decode(&empty_snapshot()).expect("decodes");
        let second_restore = restore_snapshot(&config(&at, 7), image, clock, |_| {}).await;
        assert!(matches!(second_restore, Err(ConsensusError::NotEmpty { .. })));
    }
}

#[tokio::test]
async fn a_leader_migrates_an_old_state_before_it_serves_unless_its_image_may_fall_back() {
    let dir = tempfile::tempdir().expect("a directory");
    let open = |may_migrate| {
        open_voter(ConsensusConfig { may_migrate, ..config(dir.path(), 1) }, Arc::new(NoPeers))
    };
    let (old, _store) = open(true).await;
    old.bootstrap().await.expect("bootstraps");
    old.wait_for_leader(TEST_STEP_TIMEOUT).await.expect("becomes the leader");
    for command in [Command::RaiseLevel { level: 7 }, bootstrap_command()] {
        propose(&old, command).await.expect("commits");
    }
    old.shutdown().await;
    drop(old);

    let (unconfirmed, store) = open(false).await;
    assert!(unconfirmed.failed().await.contains("Update the node to 0.4.0 first"));
    assert_eq!((store.read(|state| state.level), unconfirmed.is_leader()), (7, false));
    unconfirmed.shutdown().await;
    drop(unconfirmed);

    let (voter, store) = open(true).await;
    voter.wait_for_leader(TEST_STEP_TIMEOUT).await.expect("becomes the leader");
    assert_eq!(store.read(|state| state.level), level::PREVIOUS_LEVEL);
    voter.shutdown().await;
}

#[tokio::test]
async fn a_restore_keeps_keys_and_does_not_reuse_their_indexes() {
    let dir = tempfile::tempdir().expect("a directory");
    let (old, _store) = open_voter(config(&dir.path().join("old"), 1), Arc::new(NoPeers)).await;
    old.bootstrap().await.expect("bootstraps");
    old.wait_for_leader(TEST_STEP_TIMEOUT).await.expect("becomes the leader");
    let operation = KeyOperation::Put(<_>::default());
    let write = KeyWrite { key: "/a".into(), operation, condition: <_>::default() };
    let write = Command::Kv(KvCommand::Write { space: SpaceId::Host, write });
    for command in [bootstrap_command(), Command::RaiseLevel { level: level::LEVEL }, write] {
        propose(&old, command).await.expect("commits");
    }
    let backup = old.state_snapshot().expect("a snapshot");
    old.shutdown().await;

    let config = config(&dir.path().join("new"), 1);
    restore_snapshot(&config, backup, Time(0), |_| {}).await.expect("restores");
    let (voter, store) = open_voter(config, Arc::new(NoPeers)).await;
    assert!(store.read(|state| state.kv.space(&SpaceId::Host).get("/a", false)).is_ok());
    // This watcher has seen changes that the backup lacks.
    let filter = KeyFilter { key: "/a".into(), recursive: false, since: 500, is_replay: false };
    for space in [SpaceId::Host, SpaceId::Network("created-later".into())] {
        let change = store.read(|state| state.kv.space(&space).first_change(&filter));
        assert_eq!(change.expect_err("a gap").kind, KeyErrorKind::HistoryCleared);
    }
    voter.shutdown().await;
}

fn empty_snapshot() -> Vec<u8> {
    let contents = Contents {
        last_applied: None,
        membership: types::StoredMembership::default(),
        state: State::default(),
    };
    contents.encode().expect("encodes")
}

//! Tests of a single voter.

use super::*;
use bramble_core::command::{KeyOperation, KeyWrite, KvCommand};
use bramble_core::kv::KeyFilter;
use bramble_core::model::SpaceId;
use std::sync::atomic::Ordering;

#[tokio::test]
async fn a_bootstrapped_voter_leads_and_commits() {
    let dir = tempfile::tempdir().expect("a directory");
    let (voter, store) = single(config(dir.path(), 1)).await;
    assert!(voter.is_leader());
    assert_eq!(voter.leadership().borrow().leader, Some(node_id(1)));
    assert!(!voter.bootstrap().await.expect("checks for a log"), "bootstrapped twice");

    let mut events = store.events();
    let first = propose(&voter, put("a", 1)).await.expect("commits");
    assert_eq!(first.events, [Event::NodeAdmitted { node_id: NodeId::new("a") }]);
    assert_eq!(store.read(|state| state.applied_index), first.index);
    let published = events.recv().await.expect("published");
    assert_eq!((published.index, published.events), (first.index, first.events));

    let invalid = Command::RotateToken { join_secret_sha256: String::new(), sealed: None };
    let error = propose(&voter, invalid).await.expect_err("refused");
    assert!(matches!(error, ProposeError::Rejected(Rejection::AlreadyBootstrapped)), "{error}");
    assert_eq!(store.read(|state| state.applied_index), first.index + 1);
    assert_eq!(names(&store), ["a"]);
    voter.shutdown().await;
}

#[tokio::test]
async fn a_key_write_wakes_only_the_watchers_of_that_key() {
    let dir = tempfile::tempdir().expect("a directory");
    let (voter, store) = single(config(dir.path(), 1)).await;
    let watch = |key: &str| {
        let filter = KeyFilter { key: key.into(), recursive: true, since: 1, is_replay: false };
        store.keys.watch(&SpaceId::Host, &filter)
    };
    let (mut parent, mut other) = (watch("/a"), watch("/a/c"));
    let (loops, cluster, mut events) = (store.watch(), store.watch_cluster(), store.events());
    let (operation, condition) = (KeyOperation::Put(<_>::default()), <_>::default());
    let write = KeyWrite { key: "/a/b".into(), operation, condition };
    propose(&voter, Command::Kv(KvCommand::Write { space: SpaceId::Host, write }))
        .await
        .expect("commits");
    assert!(
        matches!(parent.change.try_recv().expect("woken"), crate::key_watchers::Watched::Change(change) if &*change.node.key == "/a/b")
    );
    assert!(other.change.try_recv().is_err() && events.try_recv().is_err());
    assert!(!loops.has_changed().expect("open") && !cluster.has_changed().expect("open"));
    voter.shutdown().await;
}

#[tokio::test]
async fn cluster_time_never_goes_back() {
    let dir = tempfile::tempdir().expect("a directory");
    let (voter, store) = single(config(dir.path(), 1)).await;
    propose(&voter, put("a", 1)).await.expect("commits");
    let wall = store.read(|state| state.now);
    assert!(wall > Time(1_500_000_000_000), "{wall:?}");
    let ahead = wall.plus_ms(1_000_000);
    store.write(|state| {
        state.now = ahead;
        ((), Vec::new())
    });
    propose(&voter, put("b", 1)).await.expect("commits");
    let admitted = store.read(|state| state.nodes[&NodeId::new("b")].admitted_at);
    let margin_ms = u64::try_from(TEST_STEP_TIMEOUT.as_millis()).expect("fits in u64");
    assert!(ahead <= admitted && admitted < ahead.plus_ms(margin_ms), "{admitted:?}");
    voter.shutdown().await;
}

#[tokio::test]
async fn a_voter_that_steps_down_is_reelected_in_a_later_term() {
    let dir = tempfile::tempdir().expect("a directory");
    let (voter, store) = single(config(dir.path(), 1)).await;
    propose(&voter, put("a", 1)).await.expect("commits");
    let mut leadership = voter.leadership();
    for name in ["b", "c"] {
        let before = leadership.borrow_and_update().term;
        voter.step_down().await.expect("steps down");
        let reelected = leadership.wait_for(|current| current.is_leader && current.term > before);
        tokio::time::timeout(TEST_STEP_TIMEOUT, reelected)
            .await
            .expect("in time")
            .expect("raft runs");
        propose(&voter, put(name, 1)).await.expect("commits");
    }
    assert_eq!(names(&store), ["a", "b", "c"]);
    voter.shutdown().await;
    let error = voter.step_down().await.expect_err("no leader");
    assert!(matches!(error, StepDownError::NotLeader), "{error}");
    let (restarted, store) = single(config(dir.path(), 1)).await;
    assert_eq!(names(&store), ["a", "b", "c"]);
    restarted.shutdown().await;
}

#[tokio::test]
async fn a_node_without_a_log_knows_no_leader() {
    let dir = tempfile::tempdir().expect("a directory");
    let (voter, _store) =
        Consensus::open_with(config(dir.path(), 1), Arc::new(NoPeers), APPLY).await.expect("opens");
    let error = voter.wait_for_leader(Duration::from_millis(1)).await.expect_err("no leader");
    assert!(matches!(error, ConsensusError::NoLeader(_)), "{error}");
    assert!(!voter.is_leader());
    let error = propose(&voter, put("a", 1)).await.expect_err("no leader");
    assert!(matches!(error, ProposeError::NotLeader), "{error}");
    voter.shutdown().await;
    let error = propose(&voter, put("a", 1)).await.expect_err("shut down");
    assert!(matches!(error, ProposeError::Unavailable(_)), "{error}");
}

#[tokio::test]
async fn a_directory_has_one_owner() {
    let dir = tempfile::tempdir().expect("a directory");
    let (voter, _store) = single(config(dir.path(), 1)).await;
    let second = Consensus::open_with(config(dir.path(), 1), Arc::new(NoPeers), APPLY).await;
    let error = second.err().expect("held");
    assert!(error.to_string().contains(&std::process::id().to_string()), "{error}");
    assert!(matches!(error, ConsensusError::Lock(LockError::Held { .. })), "{error}");
    voter.shutdown().await;
    single(config(dir.path(), 1)).await.0.shutdown().await;
}

#[tokio::test]
async fn queued_commands_share_a_sync() {
    const COMMANDS: usize = 200;
    let dir = tempfile::tempdir().expect("a directory");
    let (voter, store) = single(config(dir.path(), 1)).await;
    let disk = voter.disk();
    let before = disk.syncs.load(Ordering::SeqCst);
    let waiting: Vec<_> = (0..COMMANDS)
        .map(|n| {
            let voter = voter.clone();
            tokio::spawn(async move { propose(&voter, put(&format!("{n:03}"), 10)).await })
        })
        .collect();
    let mut indexes = std::collections::BTreeSet::new();
    for task in waiting {
        indexes.insert(task.await.expect("the task completes").expect("commits").index);
    }
    assert_eq!(names(&store).len(), COMMANDS);
    let syncs = disk.syncs.load(Ordering::SeqCst) - before;
    assert_eq!(syncs, indexes.len() as u64, "one sync per entry");
    // The test's runtime has one thread: all commands are queued before the second entry.
    assert!(indexes.len() < 5, "{} entries", indexes.len());
    drop(disk);
    voter.shutdown().await;
}

#[tokio::test]
async fn an_entry_has_a_limit_in_bytes() {
    let dir = tempfile::tempdir().expect("a directory");
    let (voter, store) = single(config(dir.path(), 1)).await;
    let waiting: Vec<_> = (0..6)
        .map(|n| {
            let voter = voter.clone();
            tokio::spawn(async move { propose(&voter, put(&format!("{n}"), 300_000)).await })
        })
        .collect();
    let mut indexes = std::collections::BTreeSet::new();
    for task in waiting {
        indexes.insert(task.await.expect("the task completes").expect("commits").index);
    }
    assert_eq!(indexes.len(), 6, "two of them are over the limit");
    assert_eq!(names(&store).len(), 6);
    voter.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn an_idle_voter_writes_nothing() {
    let dir = tempfile::tempdir().expect("a directory");
    let (voter, _store) = single(config(dir.path(), 1)).await;
    propose(&voter, put("a", 1)).await.expect("commits");
    let disk = voter.disk();
    let modified = || {
        let file = dir.path().join("log/db");
        std::fs::metadata(file).expect("exists").modified().expect("a time")
    };
    let before = (disk.syncs.load(Ordering::SeqCst), modified());
    // This is virtual time, with hundreds of ticks.
    tokio::time::sleep(Duration::from_secs(3600)).await;
    assert_eq!((disk.syncs.load(Ordering::SeqCst), modified()), before);
    assert!(voter.is_leader());
    drop(disk);
    voter.shutdown().await;
}

#[tokio::test]
async fn an_oversized_command_does_not_affect_later_commands() {
    let dir = tempfile::tempdir().expect("a directory");
    let (voter, store) = single(config(dir.path(), 1)).await;
    let error = propose(&voter, put("big", 5_000_000)).await.expect_err("too big");
    assert!(error.to_string().contains("exceeds the limit of 4 MB"), "{error}");
    propose(&voter, put("a", 1_000_000)).await.expect("commits");
    assert_eq!(names(&store), ["a"]);
    voter.shutdown().await;
}

/// A removed master steps down whenever it leads, so a re-election would never end.
#[tokio::test]
async fn a_voter_that_abstains_stays_down() {
    let dir = tempfile::tempdir().expect("a directory");
    let (voter, _) = single(config(dir.path(), 1)).await;
    let term = voter.leadership().borrow().term;
    voter.abstain(true);
    voter.step_down().await.expect("steps down");
    // Raft handles requests in order, so this follows any request for an election.
    let raft = voter.raft().expect("raft runs");
    let vote = raft.with_raft_state(|state| *state.vote_ref()).await.expect("raft runs");
    assert_eq!(vote.leader_id.term, term + 1);
    voter.shutdown().await;
}

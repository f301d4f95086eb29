//! Tests of durability across restarts and crashes.

use super::*;

const BIG: usize = 300_000;

#[tokio::test]
async fn a_restart_recovers_the_full_state() {
    let dir = tempfile::tempdir().expect("a directory");
    let (voter, store) = single(config(dir.path(), 1)).await;
    for n in 0..20 {
        propose(&voter, put(&format!("{n:02}"), 100)).await.expect("commits");
    }
    let before = store.read(State::clone);
    voter.shutdown().await;

    let (voter, store) = single(config(dir.path(), 1)).await;
    assert_eq!(store.read(|state| state.nodes.clone()), before.nodes);
    assert!(store.read(|state| state.applied_index) >= before.applied_index);
    propose(&voter, put("after", 1)).await.expect("commits");
    voter.shutdown().await;
}

/// A process is killed while sled writes its own snapshot, as it does at every start.
#[tokio::test]
async fn a_partial_sled_snapshot_loses_no_data() {
    let dir = tempfile::tempdir().expect("a directory");
    let (voter, _store) = single(config(dir.path(), 1)).await;
    propose(&voter, put("kept", 1)).await.expect("commits");
    voter.shutdown().await;
    let partial_snapshot = dir.path().join("log/snap.00000000000F0000.generating");
    std::fs::write(partial_snapshot, [7; 40]).expect("written");
    let (voter, store) = single(config(dir.path(), 1)).await;
    assert_eq!(names(&store), ["kept"]);
    voter.shutdown().await;
}

#[tokio::test]
async fn a_crash_loses_nothing_acknowledged() {
    let dir = tempfile::tempdir().expect("a directory");
    let (voter, _store) = single(config(&dir.path().join("live"), 1)).await;
    for n in 0..30 {
        let bytes = if n % 10 == 0 { BIG } else { 50 };
        propose(&voter, put(&format!("{n:02}"), bytes)).await.expect("commits");
        if n % 6 != 0 {
            continue;
        }
        let copy = dir.path().join(format!("crash-{n}"));
        copy_dir(&dir.path().join("live"), &copy);
        let (crashed, store) = single(config(&copy, 1)).await;
        let expected: Vec<_> = (0..=n).map(|n| format!("{n:02}")).collect();
        assert_eq!(names(&store), expected);
        propose(&crashed, put("after", 1)).await.expect("commits after the crash");
        crashed.shutdown().await;
    }
    voter.shutdown().await;
}

/// Truncates the log file at many offsets to simulate partially persisted writes.
#[tokio::test]
async fn a_torn_tail_loses_only_the_torn_entries() {
    let dir = tempfile::tempdir().expect("a directory");
    let live = dir.path().join("live");
    let (voter, _store) = single(config(&live, 1)).await;
    let length = || std::fs::metadata(live.join("log/db")).expect("exists").len();
    let mut lengths = Vec::new();
    for n in 0..12 {
        propose(&voter, put(&format!("{n:02}"), 700)).await.expect("commits");
        lengths.push(length());
    }
    for (cut, garbage) in (lengths[3]..lengths[11]).step_by(977).zip([false, true].iter().cycle()) {
        let copy = dir.path().join("crash");
        let _ = std::fs::remove_dir_all(&copy);
        copy_dir(&live, &copy);
        let file = std::fs::File::options().write(true).open(copy.join("log/db")).expect("opens");
        file.set_len(cut).expect("truncates");
        if *garbage {
            use std::os::unix::fs::FileExt;
            file.write_all_at(&[0xa5; 200], cut - 200.min(cut - lengths[3])).expect("writes");
        }
        let intact = cut - if *garbage { 200.min(cut - lengths[3]) } else { 0 };
        let intact_entries = lengths.iter().filter(|l| **l <= intact).count();
        let (crashed, store) = single(config(&copy, 1)).await;
        let stored_names = names(&store);
        assert!(
            stored_names.len() >= intact_entries,
            "cut at {cut}: {} of {intact_entries}",
            stored_names.len()
        );
        let prefix: Vec<_> = (0..stored_names.len()).map(|n| format!("{n:02}")).collect();
        assert_eq!(stored_names, prefix, "cut at {cut}");
        crashed.shutdown().await;
    }
    voter.shutdown().await;
}

#[tokio::test]
async fn big_entries_stay_in_the_synced_file() {
    let dir = tempfile::tempdir().expect("a directory");
    let (voter, store) = single(config(dir.path(), 1)).await;
    for (n, bytes) in [10, 5_000, 33_000, BIG, 2_000_000].into_iter().cycle().take(25).enumerate() {
        propose(&voter, put(&format!("{n:02}"), bytes)).await.expect("commits");
    }
    let blobs = || std::fs::read_dir(dir.path().join("log/blobs")).expect("lists").count();
    assert_eq!(blobs(), 0);
    let before = store.read(|state| state.nodes.clone());
    voter.shutdown().await;
    let (voter, store) = single(config(dir.path(), 1)).await;
    assert_eq!(store.read(|state| state.nodes.clone()), before);
    assert_eq!(blobs(), 0);
    voter.shutdown().await;
}

/// Writes 240 entries with a snapshot every 50, which leaves several snapshots and a purged log.
async fn with_snapshots(dir: &Path) -> Vec<String> {
    let mut config = config(dir, 1);
    config.snapshot_every = 50;
    let (voter, store) = single(config).await;
    for n in 0..240 {
        let committed = propose(&voter, put(&format!("{n:03}"), 20)).await.expect("commits");
        // Wait after every 60 entries, so that each snapshot is different.
        if n % 60 == 59 {
            let min_index = committed.index - 55;
            until(&voter, "a snapshot", |m| m.snapshot.is_some_and(|s| s.index > min_index)).await;
        }
    }
    until(&voter, "a purged log", |m| m.purged.is_some_and(|p| p.index > 50)).await;
    let names = names(&store);
    voter.shutdown().await;
    names
}

fn snapshot_files(dir: &Path) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(dir.join("snapshots")).expect("lists");
    let mut files: Vec<_> = entries.map(|e| e.expect("an entry").path()).collect();
    files.sort();
    files
}

#[tokio::test]
async fn snapshots_and_log_restore_the_state() {
    let dir = tempfile::tempdir().expect("a directory");
    let before = with_snapshots(dir.path()).await;
    assert_eq!(before.len(), 240);
    assert_eq!(snapshot_files(dir.path()).len(), 2);
    let (voter, store) = single(config(dir.path(), 1)).await;
    assert_eq!(names(&store), before);
    voter.shutdown().await;
}

#[tokio::test]
async fn the_older_snapshot_replaces_an_unreadable_one() {
    let dir = tempfile::tempdir().expect("a directory");
    let before = with_snapshots(dir.path()).await;
    let files = snapshot_files(dir.path());
    let mut bytes = std::fs::read(&files[1]).expect("reads");
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    std::fs::write(&files[1], bytes).expect("writes");
    std::fs::write(dir.path().join("snapshots/9.unfinished"), "x").expect("writes");

    let (voter, store) = single(config(dir.path(), 1)).await;
    assert_eq!(names(&store), before);
    let remaining: Vec<_> = snapshot_files(dir.path());
    assert_eq!(remaining[0], files[0]);
    assert!(remaining[1].to_string_lossy().ends_with(".cbor.unreadable"), "{remaining:?}");
    assert_eq!(remaining.len(), 2);
    voter.shutdown().await;
}

#[tokio::test]
async fn a_log_whose_beginning_is_lost_is_refused() {
    let dir = tempfile::tempdir().expect("a directory");
    with_snapshots(dir.path()).await;
    for file in snapshot_files(dir.path()) {
        std::fs::remove_file(file).expect("removes");
    }
    let opened = Consensus::open_with(config(dir.path(), 1), Arc::new(NoPeers), APPLY).await;
    let error = opened.err().expect("refused");
    assert!(matches!(error, ConsensusError::SnapshotMissing { snapshot: None, .. }), "{error}");
}

#[tokio::test]
async fn the_log_is_purged_only_once_a_received_snapshot_is_on_disk() {
    use openraft::storage::RaftLogStorage;
    for is_stored in [true, false] {
        let dir = tempfile::tempdir().expect("a directory");
        let stores = stores::open(&config(dir.path(), 1), APPLY).expect("opens");
        let snapshots = stores.snapshots.clone();
        let mut log = log_store::LogStore::for_raft(stores.disk.clone(), Arc::default(), snapshots);
        let last = types::log_id(1, 2, 100);
        let contents =
            snapshot::Contents { last_applied: Some(last), ..stores.state_machine.contents() };
        let installation = stores.snapshots.begin_installation();
        let mut purge = Box::pin(log.purge(last));
        assert!(futures_util::poll!(&mut purge).is_pending() && !stores.disk.is_writing());
        if is_stored {
            let bytes = contents.encode().expect("encodes");
            stores.snapshots.write(&contents.meta(), &bytes).expect("writes");
            installation.finish();
        } else {
            drop(installation);
        }
        assert_eq!(purge.await.is_ok(), is_stored);
        assert_eq!(stores.disk.watermark().purged, is_stored.then_some(last));
    }
}

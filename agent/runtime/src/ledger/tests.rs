use super::*;
use crate::samples::assignment;
use bramble_core::model::{TaskId, TaskState, TaskStatus};
use bramble_protocol::message::StatusKey;
use std::sync::mpsc::channel;

fn open(directory: &Path) -> Result<(Ledger, Contents), LedgerError> {
    Ledger::open(directory, &directory.join("run"))
}

fn status(task: &str, sequence: u32, state: TaskState) -> TaskStatus {
    TaskStatus::new(TaskId::new(task), sequence, state)
}

fn task_record(sequence: u32) -> TaskRecord {
    TaskRecord {
        sequence,
        state: TaskState::Running,
        healthy: Some(true),
        ip: Some("172.30.0.2".into()),
        running_since_ms: Some(5),
        boot_id: "boot".into(),
        stop_reason: None,
        probes: None,
        containers: Vec::new(),
        size: None,
        ran: false,
        restarts: 0,
        last_exit: String::new(),
        image_digests: <_>::default(),
    }
}

#[tokio::test]
async fn everything_written_is_read_back_after_reopening() {
    let directory = tempfile::tempdir().unwrap();
    let (ledger, contents) = open(directory.path()).unwrap();
    assert_eq!(contents, Contents::default());
    let task = Arc::new(assignment("a", true));
    ledger
        .write(vec![
            Change::Generation(7),
            Change::PutAssignment(Arc::clone(&task)),
            Change::PutRecord(TaskId::new("a"), task_record(3)),
        ])
        .await
        .unwrap();
    let (sender, receiver) = channel();
    let changes = vec![Change::PutStatus(status("a", 3, TaskState::Running))];
    ledger.write_with_retry(changes, move || sender.send(()).unwrap()).unwrap();
    receiver.recv().unwrap();
    drop(ledger);

    let (ledger, contents) = open(directory.path()).unwrap();
    assert_eq!(contents.generation, 7);
    assert_eq!(contents.assignments[&TaskId::new("a")], task);
    assert_eq!(contents.records[&TaskId::new("a")], task_record(3));
    let key = StatusKey { task_id: TaskId::new("a"), sequence: 3 };
    assert_eq!(contents.statuses[&key], status("a", 3, TaskState::Running));

    ledger
        .write(vec![
            Change::RemoveStatus(key),
            Change::RemoveAssignment(TaskId::new("a")),
            Change::RemoveRecord(TaskId::new("a")),
        ])
        .await
        .unwrap();
    drop(ledger);
    let (_ledger, contents) = open(directory.path()).unwrap();
    assert_eq!(contents, Contents { generation: 7, ..Contents::default() });
}

/// sled writes a snapshot on every start. This simulates a kill during that write.
#[tokio::test]
async fn a_half_written_snapshot_loses_no_data() {
    let directory = tempfile::tempdir().unwrap();
    let (ledger, _) = open(directory.path()).unwrap();
    ledger.write(vec![Change::Generation(7)]).await.unwrap();
    drop(ledger);
    std::fs::write(directory.path().join("ledger/snap.00000000000F0000.generating"), [7; 40])
        .unwrap();
    let (_ledger, contents) = open(directory.path()).unwrap();
    assert_eq!(contents.generation, 7);
}

#[tokio::test]
async fn long_records_are_split_and_leave_no_blob() {
    let directory = tempfile::tempdir().unwrap();
    let (ledger, _) = open(directory.path()).unwrap();
    let mut long = assignment("long", true);
    long.spec.env = vec![("BIG".into(), "x".repeat(64 * record::VALUE_BYTES_MAX))];
    ledger.write(vec![Change::PutAssignment(Arc::new(long.clone()))]).await.unwrap();
    drop(ledger);
    let (ledger, contents) = open(directory.path()).unwrap();
    assert_eq!(*contents.assignments[&TaskId::new("long")], long);

    // A shorter record must replace all parts of a longer one, also within one batch.
    let short = Arc::new(assignment("long", false));
    ledger
        .write(vec![
            Change::PutAssignment(Arc::new(long.clone())),
            Change::PutAssignment(Arc::clone(&short)),
        ])
        .await
        .unwrap();
    drop(ledger);
    let (_ledger, contents) = open(directory.path()).unwrap();
    assert_eq!(contents.assignments[&TaskId::new("long")], short);
    let blobs = std::fs::read_dir(directory.path().join("ledger/blobs")).unwrap().count();
    assert_eq!(blobs, 0);
}

#[tokio::test]
async fn ids_with_a_common_prefix_are_independent() {
    let directory = tempfile::tempdir().unwrap();
    let (ledger, _) = open(directory.path()).unwrap();
    let put = |id: &str| Change::PutAssignment(Arc::new(assignment(id, true)));
    ledger.write(vec![put("a"), put("a.1"), put("ab")]).await.unwrap();
    ledger.write(vec![Change::RemoveAssignment(TaskId::new("a"))]).await.unwrap();
    drop(ledger);
    let (_ledger, contents) = open(directory.path()).unwrap();
    let remaining: Vec<_> = contents.assignments.keys().map(TaskId::as_str).collect();
    assert_eq!(remaining, ["a.1", "ab"]);
}

#[test]
fn a_second_owner_is_refused() {
    let directory = tempfile::tempdir().unwrap();
    let _held = open(directory.path()).unwrap();
    assert!(matches!(open(directory.path()), Err(LedgerError::Open { .. })));
}

/// Makes three separate writes and corrupts the last one on disk.
async fn damaged_ledger(directory: &Path) {
    let (ledger, _) = open(directory).unwrap();
    for id in ["a", "b", "last-task"] {
        ledger.write(vec![Change::PutAssignment(Arc::new(assignment(id, true)))]).await.unwrap();
    }
    drop(ledger);
    let path = directory.join("ledger/db");
    let mut bytes = std::fs::read(&path).unwrap();
    let at = bytes.windows(9).position(|window| window == b"last-task").unwrap();
    bytes[at] ^= 1;
    std::fs::write(&path, bytes).unwrap();
}

#[tokio::test]
async fn a_lost_write_is_restored_from_the_mirror() {
    let directory = tempfile::tempdir().unwrap();
    damaged_ledger(directory.path()).await;
    assert_eq!(open(directory.path()).unwrap().1.assignments.len(), 3);
    assert!(directory.path().join(DAMAGED_DIR).join("db").exists());
    std::fs::remove_dir_all(directory.path().join("run")).unwrap();
    assert_eq!(open(directory.path()).unwrap().1.assignments.len(), 3);
}

#[tokio::test]
async fn without_a_mirror_a_damaged_ledger_starts_empty_rather_than_outdated() {
    let directory = tempfile::tempdir().unwrap();
    damaged_ledger(directory.path()).await;
    std::fs::remove_dir_all(directory.path().join("run")).unwrap();
    assert_eq!(open(directory.path()).unwrap().1, Contents::default());
    assert!(directory.path().join(DAMAGED_DIR).join("db").exists());
}

#[tokio::test]
async fn deferred_changes_precede_the_next_write_and_survive_closing() {
    let directory = tempfile::tempdir().unwrap();
    let (ledger, _) = open(directory.path()).unwrap();
    let put = |id: &str| Change::PutRecord(TaskId::new(id), task_record(1));
    let remove = |id: &str| Change::RemoveRecord(TaskId::new(id));
    ledger.write(["a", "b", "c", "d"].map(put).into()).await.unwrap();
    ledger.defer([remove("a"), remove("b")]);
    ledger.write(vec![put("a")]).await.unwrap();
    ledger.defer([remove("c")]);
    ledger.write_with_retry(vec![put("c")], || {}).unwrap();
    ledger.defer([remove("d")]);
    drop(ledger);

    let (_ledger, contents) = open(directory.path()).unwrap();
    assert_eq!(Vec::from_iter(contents.records.into_keys()), ["a", "c"].map(TaskId::new));
}

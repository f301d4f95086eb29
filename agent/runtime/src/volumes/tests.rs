//! Receives damaged streams with the real btrfs-progs.

use super::store::Store;
use super::{HostDisk, VolumeError, btrfs, loop_device};
use bramble_core::model::{BYTES_PER_MIB, Snapshot, SnapshotKind};
use bramble_net::{end_data, read_data, write_data};
use rand::Rng;
use std::path::Path;
use std::sync::Arc;

struct Mounted(Store);

impl Drop for Mounted {
    fn drop(&mut self) {
        loop_device::unmount(&self.0.mount_point);
    }
}

async fn mounted(directory: &Path, name: &str, mib: u64) -> Mounted {
    let path = |extension| directory.join(name).with_extension(extension);
    let store = Store {
        disk: Arc::new(HostDisk),
        data: path("img"),
        state: path("state"),
        mount_point: path("mnt"),
        meta_lock: Arc::default(),
    };
    btrfs::create_file(&store.data, mib * BYTES_PER_MIB).await.unwrap();
    btrfs::mount(&store.data, &store.mount_point).await.unwrap();
    Mounted(store)
}

/// Writes a file, and returns a snapshot and its stream.
async fn change(owner: &Store, mib: usize, parent: Option<Snapshot>) -> (Snapshot, Vec<u8>) {
    let mut bytes = vec![0; mib << 20];
    rand::rng().fill_bytes(&mut bytes);
    std::fs::write(owner.live().join("file"), bytes).unwrap();
    assert_eq!(owner.current_snapshot().await.unwrap(), None);
    let snapshot = owner.take_snapshot(1, SnapshotKind::Scheduled).await.unwrap();
    assert_eq!(owner.current_snapshot().await.unwrap(), Some(snapshot));
    let (parent, mut chunks) = (parent.map(|parent| owner.path_of(&parent)), Vec::new());
    let program = btrfs::send(&owner.path_of(&snapshot), parent.as_deref()).unwrap();
    program.send_output(&mut chunks, |_| {}).await.unwrap();
    let (mut chunks, mut chunk, mut stream) = (&chunks[..], Vec::new(), Vec::new());
    while read_data(&mut chunks, &mut chunk).await.unwrap() {
        stream.extend(&chunk);
    }
    (snapshot, stream)
}

async fn receive(
    replica: &Store,
    snapshot: &Snapshot,
    stream: &[u8],
    ends: bool,
) -> Result<(), VolumeError> {
    let mut chunks = Vec::new();
    write_data(&mut chunks, stream).await.unwrap();
    if ends {
        end_data(&mut chunks).await.unwrap();
    }
    replica.begin_receive(snapshot).await?;
    btrfs::receive(&replica.mount_point)?
        .receive_input(&mut &chunks[..], &replica.mount_point, None)
        .await?;
    replica.finish_receive(snapshot).await
}

#[tokio::test]
#[ignore = "needs root and btrfs"]
async fn a_damaged_stream_or_a_full_disk_leaves_the_previous_copy() {
    bramble_skip::require_root();
    if let Some(reason) = btrfs::missing_support() {
        bramble_skip::skip(reason);
    }
    let directory = tempfile::tempdir().unwrap();
    let (owner, replica) =
        (mounted(directory.path(), "a", 128).await, mounted(directory.path(), "b", 32).await);
    let (owner, replica) = (&owner.0, &replica.0);
    btrfs::create_subvolume(&owner.live()).await.unwrap();
    let (first, stream) = change(owner, 1, None).await;
    receive(replica, &first, &stream, true).await.unwrap();

    let (second, stream) = change(owner, 2, Some(first)).await;
    let mut flipped = stream.clone();
    flipped[stream.len() / 2] ^= 1;
    // The last command of a stream has 10 bytes.
    let between_commands = &stream[..stream.len() - 10];
    for (damaged, ends) in
        [(&flipped[..], true), (&stream[..5000], true), (between_commands, false)]
    {
        assert!(receive(replica, &second, damaged, ends).await.is_err());
        assert_eq!(replica.snapshots(), [first]);
    }
    let (large, too_much) = change(owner, 40, Some(first)).await;
    let error = receive(replica, &large, &too_much, true).await.unwrap_err();
    assert!(error.describe().contains("No space left"), "{error}");
    assert_eq!(replica.snapshots(), [first]);

    receive(replica, &second, &stream, true).await.unwrap();
    assert_eq!(replica.snapshots(), [first, second]);
    let content = |store: &Store| std::fs::read(store.path_of(&second).join("file")).unwrap();
    assert!(content(replica) == content(owner));
}

#[tokio::test]
#[ignore = "needs root and btrfs"]
async fn a_copy_that_is_not_mounted_may_have_snapshots_to_keep() {
    bramble_skip::require_root();
    if let Some(reason) = btrfs::missing_support() {
        bramble_skip::skip(reason);
    }
    let directory = tempfile::tempdir().unwrap();
    let copy = mounted(directory.path(), "a", 32).await;
    let store = &copy.0;
    btrfs::create_subvolume(&store.live()).await.unwrap();
    store.take_snapshot(1, SnapshotKind::Scheduled).await.unwrap();
    assert!(store.has_only_scheduled_snapshots());
    store.take_snapshot(1, SnapshotKind::Diverged).await.unwrap();
    assert!(!store.has_only_scheduled_snapshots());
    store.unmount().await;
    assert!(store.snapshots().is_empty() && !store.has_only_scheduled_snapshots());
}

//! Disks that are full, read-only, or fail.

use super::*;
use nix::errno::Errno;
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use std::io::Write;
use std::sync::atomic::Ordering;

#[tokio::test]
async fn below_the_reserve_only_proposals_fail() {
    let dir = tempfile::tempdir().expect("a directory");
    let (voter, _store) = single(config(dir.path(), 1)).await;
    voter.shutdown().await;
    let mut config = config(dir.path(), 1);
    config.disk_reserve_bytes = u64::MAX;
    let (voter, _store) = single(config).await;
    let error = propose(&voter, put("a", 1)).await.expect_err("disk full");
    assert!(matches!(&error, ProposeError::Unavailable(why) if why.contains("full")), "{error}");
    assert!(voter.is_leader());
    assert_eq!(voter.failure(), None);
    voter.shutdown().await;
}

#[tokio::test]
async fn a_failed_sync_is_never_acknowledged_and_is_reported() {
    let dir = tempfile::tempdir().expect("a directory");
    let (voter, store) = single(config(dir.path(), 1)).await;
    propose(&voter, put("a", 1)).await.expect("commits");
    voter.disk().fail_syncs.store(true, Ordering::SeqCst);
    let error = propose(&voter, put("b", 1)).await.expect_err("not durable");
    assert!(matches!(error, ProposeError::Unavailable(_)), "{error}");
    let reason = tokio::time::timeout(TEST_STEP_TIMEOUT, voter.failed()).await.expect("reported");
    assert!(reason.contains("Logs"), "{reason}");
    assert_eq!(names(&store), ["a"]);
    assert!(!voter.is_leader());

    // This process does not use the disk again, even if it works again.
    voter.disk().fail_syncs.store(false, Ordering::SeqCst);
    let error = propose(&voter, put("c", 1)).await.expect_err("stopped");
    assert!(matches!(error, ProposeError::Unavailable(_)), "{error}");
    let error = voter.wait_for_leader(TEST_STEP_TIMEOUT).await.expect_err("stopped");
    assert!(matches!(error, ConsensusError::Failed(_)), "{error}");
    let copy = dir.path().join("copy");
    copy_dir(&dir.path().join("log"), &copy.join("log"));
    voter.shutdown().await;

    // After a restart, every acknowledged change is there; the failed one may or may not be.
    let (voter, store) = single(config(&copy, 1)).await;
    assert_eq!(names(&store)[0], "a");
    propose(&voter, put("c", 1)).await.expect("commits");
    voter.shutdown().await;
}

/// A small separate file system, unmounted at the end of the test.
struct SmallDisk(tempfile::TempDir);

impl SmallDisk {
    /// Skips the test if mounting is not permitted.
    fn mount(megabytes: usize) -> Self {
        let dir = tempfile::tempdir().expect("a directory");
        let options = format!("size={megabytes}m");
        let mounted = mount(
            Some("tmpfs"),
            dir.path(),
            Some("tmpfs"),
            MsFlags::empty(),
            Some(options.as_str()),
        );
        if let Err(errno) = mounted {
            bramble_skip::skip(format!("cannot mount a tmpfs: {errno}"));
        }
        Self(dir)
    }

    /// Fills the disk with one file; removing the file frees the space.
    fn fill(&self, name: &str) -> PathBuf {
        let path = self.0.path().join(name);
        let mut file = std::fs::File::create(&path).expect("creates");
        let mut chunk = 1024 * 1024;
        while chunk > 0 {
            if file.write_all(&vec![1; chunk]).is_err() {
                chunk /= 2;
            }
        }
        path
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        umount2(self.0.path(), MntFlags::MNT_DETACH).expect("unmounts");
    }
}

#[tokio::test]
#[ignore = "needs root"]
async fn a_full_disk_refuses_and_recovers_by_itself() {
    let disk = SmallDisk::mount(64);
    let mut config = config(&disk.0.path().join("raft"), 1);
    config.disk_reserve_bytes = 4 * 1024 * 1024;
    let (voter, store) = single(config).await;
    propose(&voter, put("a", 1000)).await.expect("commits");
    let filler = disk.fill("filler");
    let mut extra_filler = filler.clone();
    // Write more than the headroom, while a task takes every block that becomes free.
    for round in 0..40 {
        let removal = Command::RemoveSecret { name: "x".repeat(100_000) };
        let error =
            propose(&voter, removal).await.expect_err("the test's state machine rejects it");
        assert!(matches!(error, ProposeError::Rejected(_)), "round {round}: {error}");
        extra_filler = disk.fill("more");
    }
    let error = propose(&voter, put("c", 1000)).await.expect_err("full");
    assert!(matches!(&error, ProposeError::Unavailable(why) if why.contains("full")), "{error}");
    assert_eq!(names(&store), ["a"]);
    assert!(voter.is_leader());
    for file in [filler, extra_filler] {
        std::fs::remove_file(file).expect("frees");
    }
    propose(&voter, put("c", 1000)).await.expect("commits again");
    assert_eq!(names(&store), ["a", "c"]);
    voter.shutdown().await;
}

/// With a reserve of 0, the disk can fill up during a write, which stops Raft. All acknowledged
/// changes are recovered once there is space again.
#[tokio::test]
#[ignore = "needs root"]
async fn a_disk_that_fills_under_a_write_loses_nothing_acknowledged() {
    let disk = SmallDisk::mount(64);
    let dir = disk.0.path().join("raft");
    let (voter, _store) = single(config(&dir, 1)).await;
    propose(&voter, put("00", 1000)).await.expect("commits");
    let filler = disk.fill("filler");
    let file = std::fs::File::options().write(true).open(&filler).expect("opens");
    let length = file.metadata().expect("exists").len();
    file.set_len(length - 600_000).expect("leaves a little room");
    // An open file would keep its space after it is removed.
    drop(file);
    let mut acknowledged = 1;
    let error = loop {
        match propose(&voter, put(&format!("{acknowledged:02}"), 50_000)).await {
            Ok(_) => acknowledged += 1,
            Err(error) => break error,
        }
    };
    assert!(matches!(error, ProposeError::Unavailable(_)), "{error}");
    let retry_error = propose(&voter, put("later", 50_000)).await.expect_err("still full");
    assert!(matches!(retry_error, ProposeError::Unavailable(_)), "{retry_error}");
    let stopped = voter.failure().is_some();
    voter.shutdown().await;
    drop(voter);

    std::fs::remove_file(filler).expect("frees");
    let copy = disk.0.path().join("copy");
    copy_dir(&dir.join("log"), &copy.join("log"));
    let (voter, store) = single(config(&copy, 1)).await;
    let expected: Vec<_> = (0..acknowledged).map(|n| format!("{n:02}")).collect();
    let stored_names = names(&store);
    assert_eq!(stored_names[..acknowledged], expected, "stopped: {stopped}");
    propose(&voter, put("zz", 1)).await.expect("commits again");
    voter.shutdown().await;
}

#[tokio::test]
#[ignore = "needs root"]
async fn a_read_only_disk_is_reported() {
    let disk = SmallDisk::mount(64);
    let dir = disk.0.path().join("raft");
    let (voter, _store) = single(config(&dir, 1)).await;
    propose(&voter, put("a", 1)).await.expect("commits");
    voter.shutdown().await;
    drop(voter);
    let flags = MsFlags::MS_REMOUNT | MsFlags::MS_RDONLY;
    // sled's own threads close its file a moment after the last handle is gone.
    let closed = async {
        loop {
            match mount(None::<&str>, disk.0.path(), None::<&str>, flags, None::<&str>) {
                Err(Errno::EBUSY) => tokio::time::sleep(Duration::from_millis(5)).await,
                other => return other,
            }
        }
    };
    tokio::time::timeout(Duration::from_secs(30), closed).await.expect("closed").expect("remounts");
    let opened = Consensus::open_with(config(&dir, 1), Arc::new(NoPeers), APPLY).await;
    let error = opened.err().expect("read-only");
    let mut texts = vec![error.to_string()];
    let mut cause: Option<&dyn std::error::Error> = std::error::Error::source(&error);
    while let Some(error) = cause {
        texts.push(error.to_string());
        cause = error.source();
    }
    assert!(texts.join(": ").contains("Read-only file system"), "{texts:?}");
}

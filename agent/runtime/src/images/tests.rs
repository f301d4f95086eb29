use super::*;
use bramble_skip::require_root;
use parking_lot::Mutex;
use sha2::Digest as _;
use std::io;
use std::pin::Pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll};
use tokio::io::ReadBuf;

fn tar(members: &[(&str, &[u8])]) -> Vec<u8> {
    let mut builder = tar::Builder::new(Vec::new());
    for (path, data) in members {
        let mut header = tar::Header::new_ustar();
        header.set_mode(0o644);
        header.set_size(data.len() as u64);
        builder.append_data(&mut header, path, *data).unwrap();
    }
    builder.into_inner().unwrap()
}

/// Builds a `docker save` archive of an image with a single file, `f`.
pub(crate) fn archive(name: &str, content: &str) -> Vec<u8> {
    let layer = tar(&[("f", content.as_bytes())]);
    let diff_id = hex::encode(sha2::Sha256::digest(&layer));
    let config = serde_json::json!({
        "architecture": "amd64", "os": "linux", "config": {"Cmd": ["/f"], "Env": ["A=b"]},
        "rootfs": {"type": "layers", "diff_ids": [format!("sha256:{diff_id}")]},
    });
    let manifest =
        serde_json::json!([{"Config": "c.json", "RepoTags": [name], "Layers": ["l/layer.tar"]}]);
    tar(&[
        ("c.json", config.to_string().as_bytes()),
        ("l/layer.tar", &layer),
        ("manifest.json", manifest.to_string().as_bytes()),
    ])
}

fn open() -> (tempfile::TempDir, Images) {
    let dir = tempfile::tempdir().unwrap();
    let images = Images::open(dir.path(), ImagesConfig::default()).unwrap();
    (dir, images)
}

#[tokio::test]
#[ignore = "needs root"]
async fn a_loaded_image_needs_no_registry() {
    require_root();
    let (_dir, images) = open();
    let lines = Mutex::new(Vec::new());
    let progress = |line: String| lines.lock().push(line);
    let loaded =
        images.load(&archive("hello:1", "hi")[..], &Naming::default(), &progress).await.unwrap();
    assert_eq!(loaded.len(), 1);
    assert_eq!(loaded[0].reference, "docker.io/library/hello:1");
    assert_eq!(loaded[0].size_bytes, 2);
    assert_eq!(images.list(), loaded);
    assert!(lines.lock().iter().any(|line| line.contains("layer 1 of 1")));

    let image = images.ensure("hello:1", &[], false, None, &|_| {}).await.unwrap();
    assert_eq!(image.layers.len(), 1);
    assert_eq!(std::fs::read(image.layers[0].join("f")).unwrap(), b"hi");
    assert_eq!((image.config.cmd, image.config.env), (vec!["/f".into()], vec!["A=b".into()]));
    assert_eq!(image.digests, [loaded[0].digest.clone()]);
}

/// An address that nothing listens on. The port is below the range that other tests are assigned.
pub(crate) const NOBODY: &str = "127.0.0.1:1";

#[tokio::test]
#[ignore = "needs root"]
async fn a_failed_forced_pull_falls_back_to_the_local_image() {
    require_root();
    let (_dir, images) = open();
    let name = format!("{NOBODY}/app:1");
    let error = images.ensure(&name, &[], false, None, &|_| {}).await.unwrap_err();
    assert!(error.reason().contains("cannot be reached"), "{}", error.reason());
    images.load(&archive(&name, "x")[..], &Naming::default(), &|_| {}).await.unwrap();
    let lines = Mutex::new(Vec::new());
    let progress = |line: String| lines.lock().push(line);
    images.ensure(&name, &[], true, None, &progress).await.unwrap();
    let lines = lines.into_inner();
    assert!(lines.iter().any(|line| line.starts_with("warning: ")), "{lines:?}");
}

#[tokio::test]
#[ignore = "needs root"]
async fn loading_an_image_ends_the_wait_for_an_unresponsive_registry() {
    require_root();
    let (_dir, images) = open();
    let silent_registry = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let name = format!("{}/app:1", silent_registry.local_addr().unwrap());
    let ensure = images.ensure(&name, &[], false, None, &|_| {});
    let load = async {
        let _connection = silent_registry.accept().await.unwrap();
        images.load(&archive(&name, "x")[..], &Naming::default(), &|_| {}).await.unwrap();
        // Never responds, so only the load can provide the image.
        std::future::pending::<()>().await;
    };
    tokio::select! {
        image = ensure => assert_eq!(image.unwrap().layers.len(), 1),
        () = load => unreachable!("it never ends"),
    }
}

#[tokio::test]
async fn bad_input_is_reported() {
    let (_dir, images) = open();
    let error = images.ensure("Not A Reference", &[], false, None, &|_| {}).await.unwrap_err();
    assert!(matches!(error, ImageError::Reference(_)), "{error}");
    let error = images.load(&b"not an archive"[..], &Naming::default(), &|_| {}).await.unwrap_err();
    assert!(matches!(error, ImageError::Archive(_)), "{error}");
    let bytes = archive("x", "y");
    let error =
        images.load(&bytes[..bytes.len() / 2], &Naming::default(), &|_| {}).await.unwrap_err();
    assert!(error.reason().contains("truncated"), "{}", error.reason());
    assert!(images.list().is_empty());
}

/// A reader that returns its bytes and then fails or hangs.
struct BrokenReader {
    bytes: Vec<u8>,
    fails: bool,
    /// Notified when all bytes were read.
    read: Option<tokio::sync::oneshot::Sender<()>>,
}

impl AsyncRead for BrokenReader {
    fn poll_read(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let count = self.bytes.len().min(buffer.remaining());
        if count > 0 {
            let bytes: Vec<u8> = self.bytes.drain(..count).collect();
            buffer.put_slice(&bytes);
            return Poll::Ready(Ok(()));
        }
        if let Some(read) = self.read.take() {
            let _ = read.send(());
        }
        if self.fails {
            Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()))
        } else {
            Poll::Pending
        }
    }
}

#[tokio::test]
async fn a_lost_or_dropped_stream_leaves_nothing() {
    let (dir, images) = open();
    let leftovers = || {
        let count = |path: &str| std::fs::read_dir(dir.path().join(path)).unwrap().count();
        count("tmp") + count("layers") + count("blobs/sha256")
    };
    let mut bytes = archive("x", &"y".repeat(200_000));
    bytes.truncate(150_000);
    let broken = BrokenReader { bytes: bytes.clone(), fails: true, read: None };
    let error = images.load(broken, &Naming::default(), &|_| {}).await.unwrap_err();
    assert!(error.reason().contains("reset"), "{}", error.reason());
    assert_eq!(leftovers(), 0);

    let (read, all_read) = tokio::sync::oneshot::channel();
    let stalled = BrokenReader { bytes, fails: false, read: Some(read) };
    let naming = Naming::default();
    tokio::select! {
        result = images.load(stalled, &naming, &|_| {}) => panic!("{result:?}"),
        _ = all_read => {}
    }
    // The blocking work still uses the store while it cleans up.
    while Arc::strong_count(&images.store) > 1 {
        tokio::task::yield_now().await;
    }
    assert_eq!(leftovers(), 0);
}

#[tokio::test]
async fn concurrent_callers_share_one_pull() {
    let pulls = Pulls::default();
    let started = AtomicUsize::new(0);
    let (release, released) = tokio::sync::watch::channel(false);
    let waiting = AtomicUsize::new(0);
    let progress = |line: String| {
        assert!(line.contains("waiting"), "{line}");
        // Both callers are waiting now: let the first one continue.
        if waiting.fetch_add(1, Ordering::SeqCst) == 1 {
            release.send(true).unwrap();
        }
    };
    let pull = || async {
        started.fetch_add(1, Ordering::SeqCst);
        released.clone().wait_for(|released| *released).await.unwrap();
        Err(ImageError::Stopped)
    };
    let (a, b, c) = tokio::join!(
        pulls.once("x", &progress, pull),
        pulls.once("x", &progress, pull),
        pulls.once("x", &progress, pull),
    );
    assert!(a.is_err() && b.is_err() && c.is_err());
    assert_eq!(started.load(Ordering::SeqCst), 1);
    // Later calls pull again.
    pulls.once("x", &progress, || async { Ok(()) }).await.unwrap();
}

#[tokio::test]
async fn a_dropped_pull_hands_over_to_the_next() {
    let pulls = Pulls::default();
    {
        let stalled_pull = pulls.once("x", &|_| {}, std::future::pending);
        tokio::pin!(stalled_pull);
        assert!(futures_util::poll!(stalled_pull.as_mut()).is_pending());
        let next = pulls.once("x", &|_| {}, || async { Ok(()) });
        tokio::pin!(next);
        assert!(futures_util::poll!(next.as_mut()).is_pending());
        stalled_pull.set(pulls.once("y", &|_| {}, std::future::pending));
        next.await.unwrap();
    }
    pulls.once("x", &|_| {}, || async { Ok(()) }).await.unwrap();
}

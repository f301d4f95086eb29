use super::*;
use crate::archive::{Naming, load_archive};
use crate::testing::*;
use bramble_skip::require_root;
use std::io::{Cursor, Read, Seek, SeekFrom};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

/// An in-process store that serves blobs like a peer.
struct Node {
    store: Arc<Store>,
    /// Blobs are truncated at this offset.
    truncate_at: AtomicU64,
    /// One byte is wrong in each blob over a kilobyte.
    corrupt: AtomicBool,
    opened: Mutex<Vec<(Digest, u64)>>,
    _dir: tempfile::TempDir,
}

fn node() -> Node {
    let dir = tempfile::tempdir().unwrap();
    Node {
        store: Store::open(dir.path()).unwrap(),
        truncate_at: AtomicU64::new(u64::MAX),
        corrupt: AtomicBool::new(false),
        opened: Mutex::default(),
        _dir: dir,
    }
}

impl Node {
    fn load(&self, members: &Members) -> Image {
        let (store, archive) = (Arc::clone(&self.store), Cursor::new(pack(members)));
        // Loading blocks, which is not allowed on the test's own thread.
        let load = move || {
            load_archive(&store, archive, &Naming::default(), &mut |_| {}).unwrap().remove(0)
        };
        std::thread::spawn(load).join().unwrap()
    }

    fn parts(&self, name: &str) -> Parts {
        self.store.parts(&name.parse().unwrap()).expect("the image is complete")
    }

    /// Offsets from which large blobs were requested, in order.
    fn offsets(&self) -> Vec<u64> {
        let opened = std::mem::take(&mut *self.opened.lock());
        opened.into_iter().map(|(_, offset)| offset).collect()
    }
}

impl BlobSource for Node {
    type Reader = Cursor<Vec<u8>>;

    fn name(&self) -> &str {
        "far"
    }

    async fn open(&self, blob: &Digest, offset: u64) -> io::Result<Cursor<Vec<u8>>> {
        let (mut file, size) =
            self.store.open_blob(blob).unwrap().ok_or(io::ErrorKind::NotFound)?;
        let mut bytes = Vec::new();
        file.seek(SeekFrom::Start(offset)).unwrap();
        let limit = self.truncate_at.load(Ordering::SeqCst).saturating_sub(offset);
        file.take(limit).read_to_end(&mut bytes).unwrap();
        if size > 1024 {
            self.opened.lock().push((blob.clone(), offset));
            if self.corrupt.load(Ordering::SeqCst)
                && let Some(last) = bytes.last_mut()
            {
                *last ^= 1;
            }
        }
        Ok(Cursor::new(bytes))
    }
}

async fn import_from(to: &Node, from: &Node, name: &str) -> Result<Image, ImportError> {
    let import = Import::begin(&to.store, &name.parse().unwrap()).await.unwrap();
    let result = import.from(&from.parts(name), from, &|_| {}).await;
    import.finish().await.unwrap();
    result
}

/// One layer of 100 kB and one of 40 kB.
fn large() -> TestImage {
    let lower = Tar::new().file("lower", vec![b'a'; 100_000]).done();
    let upper = Tar::new().file("upper", vec![b'b'; 40_000]).done();
    TestImage::new(super::Platform::host().architecture.as_str(), vec![lower, upper])
}

#[tokio::test]
#[ignore = "needs root"]
async fn images_of_every_format_are_imported_and_can_be_served() {
    require_root();
    let cases = [
        ("docker save", docker_save_old(&large(), &["x:1"])),
        ("layout", layout(&[("x:1", &large())], gzip)),
    ];
    for (origin, members) in cases {
        let (from, to, third) = (node(), node(), node());
        let image = from.load(&members);
        let imported = import_from(&to, &from, "x:1").await.unwrap();
        assert_eq!(
            imported,
            Image { created_unix_s: imported.created_unix_s, ..image },
            "{origin}"
        );
        assert_eq!(to.parts("x:1").layers, from.parts("x:1").layers);
        let dirs = to.store.layer_dirs(&imported);
        assert_eq!(std::fs::read(dirs[0].join("upper")).unwrap().len(), 40_000);
        assert_eq!(children(&to, "partial"), 0);
        assert_eq!(children(&to, "tmp"), 0);
        import_from(&third, &to, "x:1").await.unwrap();
        assert_eq!(third.store.images().len(), 1);
    }
}

#[tokio::test]
#[ignore = "needs root"]
async fn a_node_without_layer_blobs_serves_newer_layers_and_all_of_a_loaded_image() {
    require_root();
    let (registry, thin, has_base, empty) = (node(), node(), node(), node());
    let image = |top: u8| {
        let lower = Tar::new().file("lower", vec![b'a'; 100_000]).done();
        let upper = Tar::new().file("upper", vec![top; 40_000]).done();
        TestImage::new(super::Platform::host().architecture.as_str(), vec![lower, upper])
    };
    for (name, top) in [("x:1", 1), ("x:2", 2), ("loaded", 3)] {
        registry.load(&docker_save_old(&image(top), &[name]));
    }
    let pull = async |to: &Node, name: &str| {
        let import = Import::begin(&to.store, &name.parse().unwrap()).await.unwrap();
        let parts = Parts { pulled: true, ..registry.parts(name) };
        let image = import.from(&parts, &registry, &|_| {}).await.unwrap();
        import.finish().await.unwrap();
        image.digest
    };
    pull(&has_base, "x:1").await;
    let first = pull(&thin, "x:1").await;
    assert_eq!(thin.store.remove_layer_blobs(&[first.clone()].into()), 2);
    assert!(thin.store.servable_images().is_empty());

    let second = pull(&thin, "x:2").await;
    assert!(import_from(&has_base, &thin, "x:2").await.unwrap().pulled);
    let error = import_from(&empty, &thin, "x:2").await.unwrap_err();
    assert!(!error.is_corrupt() && !error.is_local(), "{error:?}");

    let loaded = import_from(&thin, &registry, "loaded").await.unwrap().digest;
    assert_eq!(thin.store.remove_layer_blobs(&[first, second, loaded].into()), 1);
    import_from(&empty, &thin, "loaded").await.unwrap();
}

fn children(node: &Node, dir: &str) -> usize {
    std::fs::read_dir(node._dir.path().join(dir)).unwrap().count()
}

#[tokio::test]
#[ignore = "needs root"]
async fn an_interrupted_transfer_resumes_from_another_node() {
    require_root();
    let (from, other, to) = (node(), node(), node());
    for peer in [&from, &other] {
        peer.load(&docker_save_old(&large(), &["x"]));
    }
    from.truncate_at.store(30_000, Ordering::SeqCst);
    let error = import_from(&to, &from, "x").await.unwrap_err();
    assert!(matches!(error, ImportError::Transfer { .. }), "{error:?}");
    assert!(!error.is_corrupt() && !error.is_local());
    assert!(to.store.images().is_empty());
    assert_eq!((children(&to, "layers"), children(&to, "tmp")), (0, 0));
    assert!(children(&to, "partial") > 0);

    import_from(&to, &other, "x").await.unwrap();
    // The interrupted layer resumes at its offset, and the other layer wherever it had stopped.
    let offsets = other.offsets();
    assert!(offsets.contains(&30_000), "{offsets:?}");
    assert!(offsets.iter().all(|offset| *offset <= 30_000), "{offsets:?}");
    assert_eq!(children(&to, "partial"), 0);
}

#[tokio::test]
#[ignore = "needs root"]
async fn complete_blobs_are_not_fetched_again() {
    require_root();
    let (from, to) = (node(), node());
    from.load(&docker_save_old(&large(), &["x"]));
    // Only the lower layer is longer than this.
    from.truncate_at.store(50_000, Ordering::SeqCst);
    import_from(&to, &from, "x").await.unwrap_err();
    from.truncate_at.store(u64::MAX, Ordering::SeqCst);
    from.offsets();
    import_from(&to, &from, "x").await.unwrap();
    let offsets = from.offsets();
    assert!(offsets.contains(&50_000), "{offsets:?}");
}

#[tokio::test]
#[ignore = "needs root"]
async fn corrupt_data_from_a_peer_is_detected_and_discarded() {
    require_root();
    let (corrupt, healthy, to) = (node(), node(), node());
    let image = TestImage::new("", vec![large().layers.remove(0)]);
    for peer in [&corrupt, &healthy] {
        peer.load(&docker_save_old(&image, &["x"]));
    }
    corrupt.corrupt.store(true, Ordering::SeqCst);
    let error = import_from(&to, &corrupt, "x").await.unwrap_err();
    assert!(error.is_corrupt(), "{error:?}");
    assert_eq!(corrupt.offsets(), [0], "the blob is requested only once");

    // The bad node leaves a corrupt partial file, which must not be blamed on the good node.
    corrupt.truncate_at.store(10_000, Ordering::SeqCst);
    import_from(&to, &corrupt, "x").await.unwrap_err();
    import_from(&to, &healthy, "x").await.unwrap();
    assert_eq!(healthy.offsets(), [10_000, 0]);
}

#[tokio::test]
#[ignore = "needs root"]
async fn parts_that_do_not_match_their_digests_are_rejected() {
    require_root();
    let (from, to) = (node(), node());
    from.load(&layout(&[("x:1", &large()), ("y:1", &TestImage::sample())], gzip));
    let (x, y) = (from.parts("x:1"), from.parts("y:1"));
    let wrong_layers = Parts { layers: y.layers.clone(), ..x.clone() };
    let wrong_config = Parts { config: y.config.clone(), layers: y.layers.clone(), ..x.clone() };
    let mut swapped = x.clone();
    swapped.layers[0].blob = x.layers[1].blob.clone();
    let mut oversized = x.clone();
    oversized.config.size = u64::MAX;
    for (case, parts) in [
        ("layers", wrong_layers),
        ("configuration", wrong_config),
        ("blob", swapped),
        ("size", oversized),
    ] {
        let import = Import::begin(&to.store, &"x:1".parse().unwrap()).await.unwrap();
        let error = import.from(&parts, &from, &|_| {}).await.unwrap_err();
        assert!(error.is_corrupt(), "{case}: {error:?}");
        import.finish().await.unwrap();
    }
    // The image does not match the requested digest.
    let pinned = format!("x@{}", y.digest()).parse().unwrap();
    let import = Import::begin(&to.store, &pinned).await.unwrap();
    let error = import.from(&x, &from, &|_| {}).await.unwrap_err();
    assert!(matches!(error, ImportError::OtherImage(_)), "{error:?}");
    import.finish().await.unwrap();
    assert!(to.store.images().is_empty());
    assert_eq!((children(&to, "layers"), children(&to, "blobs/sha256")), (0, 0));
}

#[tokio::test]
#[ignore = "needs root"]
async fn an_image_for_another_platform_is_rejected_unless_mislabelled() {
    require_root();
    let (from, to) = (node(), node());
    let foreign = TestImage::new("s390x", large().layers);
    from.load(&docker_save_old(&foreign, &["x"]));
    let parts = Parts { host: "linux/s390x".into(), ..from.parts("x") };
    let import = Import::begin(&to.store, &"x".parse().unwrap()).await.unwrap();
    let error = import.from(&parts, &from, &|_| {}).await.unwrap_err();
    assert!(matches!(error, ImportError::Platform { .. }), "{error:?}");
    assert!(from.offsets().is_empty(), "no layer was requested");
    import.finish().await.unwrap();
    let lines = Mutex::new(Vec::new());
    let import = Import::begin(&to.store, &"x".parse().unwrap()).await.unwrap();
    let progress = |line: String| lines.lock().push(line);
    import.from(&from.parts("x"), &from, &progress).await.unwrap();
    import.finish().await.unwrap();
    let lines = lines.into_inner();
    assert!(lines[0].starts_with("warning: "), "{lines:?}");
    assert!(lines[1].contains("fetching image from far: "), "{lines:?}");
}

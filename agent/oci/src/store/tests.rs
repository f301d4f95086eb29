use super::*;
use crate::archive::{Naming, load_archive};
use crate::testing::*;
use bramble_skip::require_root;
use std::io::Cursor;

fn sample(name: &str) -> Cursor<Vec<u8>> {
    Cursor::new(pack(&docker_save_old(&TestImage::sample(), &[name])))
}

#[test]
fn only_one_process_can_open_the_store() {
    let dir = tempfile::tempdir().unwrap();
    let store = Store::open(dir.path()).unwrap();
    assert!(matches!(Store::open(dir.path()), Err(StoreError::InUse(_))));
    drop(store);
    Store::open(dir.path()).unwrap();
}

#[test]
fn a_corrupt_index_is_not_treated_as_empty() {
    let dir = tempfile::tempdir().unwrap();
    let index = dir.path().join(INDEX_FILE);
    for (text, part) in [("{", "corrupt"), (r#"{"version":9,"images":7}"#, "version 9")] {
        std::fs::write(&index, text).unwrap();
        let error = Store::open(dir.path()).map(drop).unwrap_err();
        assert!(error.to_string().contains(part), "{error}");
        assert_eq!(std::fs::read_to_string(&index).unwrap(), text);
    }
}

#[test]
fn the_index_format_is_stable() {
    // Written by version 0.1.0. If the format changed, existing nodes could not read their images.
    let golden = include_str!("images-v1.json");
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join(INDEX_FILE), golden).unwrap();
    let index = Index::read(&dir.path().join(INDEX_FILE)).unwrap();
    let image = &index.images["docker.io/library/example:1"];
    assert_eq!(image.config.entrypoint, ["/bin/server"]);
    assert_eq!(image.layers[0].unpacked_bytes, 10);
    index.write(&dir.path().join("again"), &dir.path().join("again.new")).unwrap();
    assert_eq!(std::fs::read_to_string(dir.path().join("again")).unwrap().trim(), golden.trim());
}

#[test]
#[ignore = "needs root"]
fn opening_cleans_up_after_a_crash() {
    require_root();
    let dir = tempfile::tempdir().unwrap();
    let store = Store::open(dir.path()).unwrap();
    let image =
        load_archive(&store, sample("kept"), &Naming::default(), &mut |_| {}).unwrap().remove(0);
    let before = listing(dir.path());
    drop(store);

    // A crash while staging, one after publishing, and one between writing the index and removing
    // the marker.
    let at = |path: &str| dir.path().join(path);
    std::fs::create_dir_all(at("tmp/7/layer0/deep")).unwrap();
    std::fs::write(at("tmp/7/blob1"), "x").unwrap();
    std::fs::write(at("tmp/images.json"), "{").unwrap();
    let stray = Digest::of(b"stray").hex().to_owned();
    std::fs::create_dir_all(at("layers").join(&stray).join("d")).unwrap();
    std::fs::write(at("layers").join(format!("{stray}.pending")), "").unwrap();
    std::fs::write(at("blobs/sha256").join(&stray), "stray").unwrap();
    std::fs::write(at("blobs/sha256").join(format!("{stray}.pending")), "").unwrap();
    // Power failed after the marker was written and before the rename.
    let unreferenced = Digest::of(b"never").hex().to_owned();
    std::fs::write(at("layers").join(format!("{unreferenced}.pending")), "").unwrap();
    let layer_hex = image.layers[0].diff_id.hex();
    std::fs::write(at("layers").join(format!("{layer_hex}.pending")), "").unwrap();

    let store = Store::open(dir.path()).unwrap();
    assert_eq!(listing(dir.path()), before);
    assert_eq!(store.find(&"kept".parse().unwrap()), Some(image));
}

#[test]
#[ignore = "needs root"]
fn an_image_with_a_missing_layer_is_not_found() {
    require_root();
    let dir = tempfile::tempdir().unwrap();
    let store = Store::open(dir.path()).unwrap();
    let image =
        load_archive(&store, sample("x"), &Naming::default(), &mut |_| {}).unwrap().remove(0);
    std::fs::remove_dir_all(&store.layer_dirs(&image)[0]).unwrap();
    assert_eq!(store.find(&"x".parse().unwrap()), None);
    // Loading the image again repairs it.
    load_archive(&store, sample("x"), &Naming::default(), &mut |_| {}).unwrap();
    assert!(store.find(&"x".parse().unwrap()).is_some());
}

#[test]
#[ignore = "needs root"]
fn a_replaced_name_keeps_the_old_layers() {
    require_root();
    let dir = tempfile::tempdir().unwrap();
    let store = Store::open(dir.path()).unwrap();
    let old = load_archive(&store, sample("x"), &Naming::default(), &mut |_| {}).unwrap().remove(0);
    let new = TestImage::new("amd64", vec![Tar::new().file("only", "new").done()]);
    let archive = Cursor::new(pack(&docker_save_old(&new, &["x"])));
    let new = load_archive(&store, archive, &Naming::default(), &mut |_| {}).unwrap().remove(0);
    assert_eq!(store.find(&"x".parse().unwrap()), Some(new));
    // The old layers remain, even after a restart, because a container may use them.
    assert!(store.layer_dirs(&old).iter().all(|dir| dir.is_dir()));
    drop(store);
    let store = Store::open(dir.path()).unwrap();
    assert!(store.layer_dirs(&old).iter().all(|dir| dir.is_dir()));
}

#[test]
#[ignore = "needs root"]
fn concurrent_loads_share_layers_and_failures_take_none_away() {
    require_root();
    let dir = tempfile::tempdir().unwrap();
    let store = Store::open(dir.path()).unwrap();
    // Eight images with the same layers; in every second one the upper layer is broken.
    let threads: Vec<_> = (0..8)
        .map(|number| {
            let mut image = TestImage::sample();
            image.layers[0] = Tar::new().file("shared", vec![9; 500_000]).done();
            if number % 2 == 1 {
                image.layers[1] = Tar::new().file("../evil", "").done();
            }
            let image = TestImage::new("amd64", image.layers);
            let archive = pack(&docker_save_old(&image, &[&format!("image:{number}")]));
            let store = Arc::clone(&store);
            std::thread::spawn(move || {
                load_archive(&store, Cursor::new(archive), &Naming::default(), &mut |_| {}).is_ok()
            })
        })
        .collect();
    let results: Vec<bool> = threads.into_iter().map(|load| load.join().unwrap()).collect();
    assert_eq!(results, [true, false, true, false, true, false, true, false]);
    assert_eq!(store.images().len(), 4);
    for image in store.images() {
        assert!(store.find(&image.reference.parse().unwrap()).is_some());
        assert!(store.layer_dirs(&image)[1].join("shared").exists());
    }
    let remaining = listing(dir.path());
    assert!(!remaining.iter().any(|line| line.contains("pending")), "{remaining:?}");
    assert_eq!(std::fs::read_dir(dir.path().join("layers")).unwrap().count(), 2);
    assert_eq!(std::fs::read_dir(dir.path().join("tmp")).unwrap().count(), 0);
}

#[test]
fn an_unwritable_location_is_reported() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let error = Store::open(&file.path().join("store")).map(drop).unwrap_err();
    assert!(error.to_string().contains("failed to create directory"), "{error}");
}

//! Unpacks layers to disk: owners, links, whiteouts, and paths that escape the root.
//!
//! Checks that nothing is written outside the root. The layers are not wrapped in an image archive.

use super::*;
use crate::testing::Tar;
use bramble_skip::require_root;
use nix::mount::{MsFlags, mount, umount};
use nix::sched::{CloneFlags, unshare};
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use tar::EntryType;

fn unpack(archive: &[u8], dir: &Path) -> Result<Unpacked, UnpackError> {
    unpack_layer(&mut TarStream::new(archive), dir, &Budget::new(1 << 30, Path::new("/")))
}

fn unpacked(tar: Tar) -> tempfile::TempDir {
    let dir = tempfile::tempdir().unwrap();
    unpack(&tar.done(), dir.path()).unwrap();
    dir
}

fn opaque(path: &Path) -> bool {
    let mut value = [0; 8];
    rustix::fs::lgetxattr(path, rootdir::OPAQUE_XATTR, &mut value)
        .is_ok_and(|n| &value[..n] == b"y")
}

#[test]
#[ignore = "needs root"]
fn keeps_owners_modes_times_links_and_attributes() {
    require_root();
    // A valid capability set of version 2: cap_net_bind_service, effective.
    let capability = [1, 0, 0, 2, 0, 4, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0];
    let dir = unpacked(
        Tar::new()
            .add(EntryType::Directory, "./", "", 0o711, b"")
            .add(EntryType::Directory, "d", "", 0o1777, b"")
            .pax(&[
                ("uid", b"100000"),
                ("gid", b"7"),
                ("mtime", b"5.5"),
                ("SCHILY.xattr.security.capability", &capability),
                ("SCHILY.xattr.trusted.overlay.opaque", b"y"),
            ])
            .add(EntryType::Regular, "d/suid", "", 0o4755, b"program")
            .hardlink("hard", "/d/suid")
            .symlink("soft", "/absolute/../elsewhere")
            .hardlink("hardsoft", "soft")
            .add(EntryType::Fifo, "pipe", "", 0o622, b"")
            .file("implied/deeply/file", "x"),
    );
    let at = |name: &str| dir.path().join(name);
    let suid = at("d/suid").metadata().unwrap();
    assert_eq!((suid.uid(), suid.gid(), suid.mode() & 0o7777), (100_000, 7, 0o4755));
    assert_eq!((suid.mtime(), suid.mtime_nsec(), suid.nlink()), (5, 500_000_000, 2));
    let mut value = [0; 64];
    let count = rustix::fs::getxattr(at("d/suid"), "security.capability", &mut value).unwrap();
    assert_eq!(value[..count], capability);
    assert!(!opaque(&at("d/suid")), "overlayfs attributes in an archive are ignored");
    assert_eq!(at("hard").metadata().unwrap().ino(), suid.ino());
    assert_eq!(std::fs::read_link(at("soft")).unwrap(), Path::new("/absolute/../elsewhere"));
    assert!(at("hardsoft").symlink_metadata().unwrap().is_symlink());
    let directory = at("d").metadata().unwrap();
    assert_eq!((directory.mode() & 0o7777, directory.mtime()), (0o1777, 1_000_000_000));
    assert_eq!(dir.path().metadata().unwrap().mode() & 0o7777, 0o711);
    let pipe = at("pipe").metadata().unwrap();
    assert!(pipe.file_type().is_fifo() && pipe.mode() & 0o777 == 0o622);
    assert_eq!(at("implied/deeply").metadata().unwrap().mode() & 0o777, 0o755);
}

#[test]
#[ignore = "needs root"]
fn later_entries_replace_earlier_ones() {
    require_root();
    let dir = unpacked(
        Tar::new()
            .file("a", "1")
            .file("a", "22")
            .file("b/c", "x")
            .file("b", "file now")
            .file("d", "file")
            .file("e", "kept")
            .dir("d")
            .file("d/f", "below")
            .symlink("l", "e")
            .file("l", "no longer a link"),
    );
    let read = |name: &str| std::fs::read_to_string(dir.path().join(name)).unwrap();
    assert_eq!([read("a"), read("b"), read("d/f"), read("e")], ["22", "file now", "below", "kept"]);
    assert_eq!(read("l"), "no longer a link");
}

#[test]
#[ignore = "needs root"]
fn entries_cannot_escape_the_root() {
    require_root();
    let long_up = "../".repeat(30);
    let outside_path = |path: &str| format!("{long_up}{path}");
    // Each entry is either rejected or written below the root.
    let cases: Vec<(&str, Tar, Option<&str>)> = vec![
        ("dot-dot", Tar::new().file("../x", "evil"), Some("escapes the root")),
        ("dot-dot inside", Tar::new().file("a/../../x", "evil"), Some("escapes the root")),
        ("dot-dot back", Tar::new().file("a/../x", "fine"), None),
        ("absolute", Tar::new().file("/x", "fine"), None),
        (
            "pax path",
            Tar::new().pax(&[("path", b"../x")]).file("y", "evil"),
            Some("escapes the root"),
        ),
        ("through absolute link", Tar::new().symlink("l", "/").file("l/x", "evil"), None),
        ("through climbing link", Tar::new().symlink("l", &long_up).file("l/x", "evil"), None),
        ("through parent link", Tar::new().symlink("l", "..").file("l/x", "evil"), None),
        (
            "through chained links",
            Tar::new().symlink("l", "m").symlink("m", "/").file("l/x", "e"),
            None,
        ),
        ("to missing place", Tar::new().symlink("l", "/no").file("l/x", "evil"), Some("parent of")),
        ("through loop", Tar::new().symlink("l", "l").file("l/x", "evil"), Some("parent of")),
        (
            "through magic link",
            Tar::new().symlink("l", "/proc/self/root").file("l/x", "e"),
            Some("parent of"),
        ),
        ("hard link up", Tar::new().hardlink("h", "../x"), Some("points outside the root")),
        ("whiteout of parent", Tar::new().file("a/.wh...", ""), Some("has an invalid name")),
        ("whiteout of itself", Tar::new().file("a/.wh..", ""), Some("has an invalid name")),
        ("whiteout of nothing", Tar::new().file("a/.wh.", ""), Some("has an invalid name")),
        ("whiteout through link", Tar::new().symlink("l", "/").file("l/.wh.x", ""), None),
        ("root as file", Tar::new().file(".", "evil"), Some("escapes the root")),
        ("root as link", Tar::new().symlink("./", "/"), Some("escapes the root")),
        ("below a file", Tar::new().file("a", "").file("a/b", ""), Some("parent of")),
    ];
    for (name, tar, rejected) in cases {
        let parent_dir = tempfile::tempdir().unwrap();
        let root = parent_dir.path().join("root");
        std::fs::create_dir(&root).unwrap();
        std::fs::write(parent_dir.path().join("x"), "untouched").unwrap();
        let result = unpack(&tar.done(), &root);
        match (&result, rejected) {
            (Err(error), Some(part)) => {
                assert!(error.to_string().contains(part), "{name}: {error}")
            }
            (Ok(_), None) => assert!(root.join("x").symlink_metadata().is_ok(), "{name}: no x"),
            _ => panic!("{name}: {result:?}"),
        }
        let content = std::fs::read_to_string(parent_dir.path().join("x")).unwrap();
        assert_eq!(content, "untouched", "{name}");
        assert_eq!(std::fs::read_dir(parent_dir.path()).unwrap().count(), 2, "{name}");
        assert!(!Path::new("/x").exists(), "{name}");
    }
    assert!(!Path::new(&outside_path("x")).exists());
}

#[test]
#[ignore = "needs root"]
fn unresolved_hard_links_are_reported_and_cannot_escape() {
    require_root();
    let dir = tempfile::tempdir().unwrap();
    let archive = Tar::new()
        .hardlink("absolute", "/etc/passwd")
        .symlink("l", "/etc")
        .hardlink("d/through", "l/passwd")
        .hardlink("replaced", "lower")
        .file("replaced", "by this")
        .done();
    let lower_links = unpack(&archive, dir.path()).unwrap().lower_layer_links;
    let lower_links: Vec<_> =
        lower_links.iter().map(|l| (l.path.to_str(), l.target.to_str())).collect();
    assert_eq!(
        lower_links,
        [(Some("absolute"), Some("etc/passwd")), (Some("d/through"), Some("l/passwd"))]
    );
    assert!(!dir.path().join("absolute").exists());
}

#[test]
#[ignore = "needs root"]
fn devices_are_skipped_and_counted() {
    require_root();
    let dir = tempfile::tempdir().unwrap();
    let archive = Tar::new()
        .add(EntryType::Char, "dev/null", "", 0o666, b"")
        .add(EntryType::Block, "dev/sda", "", 0o666, b"")
        .done();
    let summary = unpack(&archive, dir.path()).unwrap();
    assert_eq!(summary.devices_skipped, 2);
    assert_eq!(summary.notes(), ["skipped 2 device nodes"]);
    assert_eq!(std::fs::read_dir(dir.path().join("dev")).unwrap().count(), 0);
}

#[test]
#[ignore = "needs root"]
fn whiteouts_apply_only_to_lower_layers() {
    require_root();
    let dir = unpacked(
        Tar::new()
            .file(".wh.gone", "")
            .file("stays", "here")
            .file(".wh.stays", "")
            .dir("before")
            .file(".wh.before", "")
            .file(".wh.after", "")
            .dir("after")
            .file(".wh.again", "")
            .file("again", "file")
            .dir("o")
            .file("o/.wh..wh..opq", "")
            .file(".wh..wh.plnk", "aufs"),
    );
    let at = |name: &str| dir.path().join(name);
    let whiteout = at("gone").metadata().unwrap();
    assert!(whiteout.file_type().is_char_device() && whiteout.rdev() == 0);
    assert_eq!(std::fs::read(at("stays")).unwrap(), b"here");
    assert_eq!(std::fs::read(at("again")).unwrap(), b"file");
    assert!(opaque(&at("before")) && opaque(&at("after")) && opaque(&at("o")));
    let is_whiteout_name = |name: &std::ffi::OsStr| name.to_string_lossy().starts_with(".wh.");
    let names = std::fs::read_dir(dir.path()).unwrap().map(|e| e.unwrap().file_name());
    assert!(!names.into_iter().any(|name| is_whiteout_name(&name)));
}

#[test]
#[ignore = "needs root"]
fn overlayfs_merges_the_unpacked_layers() {
    require_root();
    let lower = unpacked(
        Tar::new()
            .file("kept", "lower")
            .file("gone", "lower")
            .file("d/old", "lower")
            .file("merged/old", "lower")
            .file("replaced/old", "lower")
            .file("tree/a/b", "lower"),
    );
    let upper = unpacked(
        Tar::new()
            .file(".wh.gone", "")
            .file("d/.wh..wh..opq", "")
            .file("d/new", "upper")
            .file("merged/new", "upper")
            .file(".wh.replaced", "")
            .file("replaced/new", "upper")
            .file(".wh.tree", ""),
    );
    let target = tempfile::tempdir().unwrap();
    let options = format!("lowerdir={}:{}", upper.path().display(), lower.path().display());
    let mountpoint = target.path().to_owned();
    // The mount is in a separate thread's namespace, so it is private and ends with that thread.
    let entries = std::thread::spawn(move || {
        unshare(CloneFlags::CLONE_NEWNS).unwrap();
        let private = MsFlags::MS_REC | MsFlags::MS_PRIVATE;
        mount(None::<&str>, "/", None::<&str>, private, None::<&str>).unwrap();
        let (source, data) = (Some("overlay"), Some(options.as_str()));
        mount(source, &mountpoint, Some("overlay"), MsFlags::MS_RDONLY, data).unwrap();
        let mut entries: Vec<String> = crate::testing::listing(&mountpoint)
            .iter()
            .map(|line| {
                let path = line.rsplit_once(' ').unwrap().0;
                path.strip_prefix(mountpoint.to_str().unwrap()).unwrap().to_owned()
            })
            .collect();
        entries.sort();
        umount(&mountpoint).unwrap();
        entries
    });
    let expected = [
        "/d",
        "/d/new",
        "/kept",
        "/merged",
        "/merged/new",
        "/merged/old",
        "/replaced",
        "/replaced/new",
    ];
    assert_eq!(entries.join().unwrap(), expected);
}

#[test]
#[ignore = "needs root"]
fn bombs_and_full_disks_are_named() {
    require_root();
    let dir = tempfile::tempdir().unwrap();
    let archive = Tar::new().file("zeros", vec![0; 100_000]).done();
    let budget = Budget::new(50_000, Path::new("/"));
    let result = unpack_layer(&mut TarStream::new(&archive[..]), dir.path(), &budget);
    assert!(matches!(result, Err(UnpackError::Budget(_))), "{result:?}");
    assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0);

    // Mount a 64 KiB tmpfs in a private mount namespace.
    let mountpoint = dir.path().to_owned();
    let result = std::thread::spawn(move || {
        unshare(CloneFlags::CLONE_NEWNS).unwrap();
        let private = MsFlags::MS_REC | MsFlags::MS_PRIVATE;
        mount(None::<&str>, "/", None::<&str>, private, None::<&str>).unwrap();
        let data = Some("size=65536");
        mount(Some("tmpfs"), &mountpoint, Some("tmpfs"), MsFlags::empty(), data).unwrap();
        let result = unpack(&archive, &mountpoint);
        umount(&mountpoint).unwrap();
        result
    });
    let error = result.join().unwrap().unwrap_err();
    assert!(matches!(error, UnpackError::DiskFull { .. }), "{error}");
    assert!(error.to_string().contains("zeros"));
}

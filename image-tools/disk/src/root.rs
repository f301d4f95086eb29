//! Assembles a node's read-only root file system and builds its squashfs.

use super::board::{Board, FILE_SYSTEMS, NFTABLES_PREFIX};
use super::elf::Elf;
use super::error::{DiskError, ErrorContext, failed_to};
use super::fat::Content;
use super::hardware::Hardware;
use super::modules::{self, Modules};
use super::tool::{run, tool};
use super::wireless;
use bramble_image_format::layout;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};

/// Mount points and writable directories.
const MOUNT_POINTS: [&str; 9] =
    ["boot", "dev", "etc", "mnt", "proc", "root", "run", "sys", "var/lib/bramble"];
/// The merged-`/usr` directories. Each gets a top-level symlink, because packages and users expect
/// both paths.
const MERGED: [&str; 4] = ["bin", "sbin", "lib", "lib64"];
/// The squashfs is uncompressed because images and updates are compressed as a whole: xz reduces it
/// to 11 MB, but a zstd squashfs only to 14 MB. Nodes also boot faster: an emulated PC read the
/// bramble binary in 0.6 s uncompressed, 1.9 s with zstd and 9 s with xz.
pub const UNCOMPRESSED: &[&str] = &["-noI", "-noD", "-noF"];
/// For a root file system that does not fit in a slot otherwise.
pub const COMPRESSED: &[&str] = &["-comp", "zstd", "-Xcompression-level", "1"];

/// The files of a root file system, keyed by path without the leading `/`.
#[derive(Default)]
pub struct Tree {
    nodes: BTreeMap<String, Node>,
}

enum Node {
    Directory(u32),
    File(Content, u32),
    Link(String),
}

impl Tree {
    pub fn text(&mut self, path: &str, text: impl Into<String>) {
        self.file(path, 0o644, Content::Bytes(text.into().into_bytes()));
    }

    pub fn file(&mut self, path: &str, mode: u32, content: Content) {
        self.nodes.insert(path.trim_start_matches('/').into(), Node::File(content, mode));
    }

    pub fn link(&mut self, path: &str, target: &str) {
        self.nodes.entry(path.into()).or_insert_with(|| Node::Link(target.into()));
    }

    pub fn directory(&mut self, path: &str, mode: u32) {
        self.nodes.insert(path.into(), Node::Directory(mode));
    }

    pub fn has(&self, path: &str) -> bool {
        self.nodes.contains_key(path)
    }

    /// Writes the tree to a new directory.
    fn write(&self, root_dir: &Path) -> Result<(), DiskError> {
        let create_dir =
            |path: &Path| fs::create_dir_all(path).with_context(failed_to("create", path));
        create_dir(root_dir)?;
        let set_mode = |path: &Path, mode: u32| {
            fs::set_permissions(path, fs::Permissions::from_mode(mode))
                .with_context(failed_to("write", path))
        };
        for (path, node) in &self.nodes {
            // Set the mode explicitly, independent of the user's umask.
            for (at, _) in path.match_indices('/').filter(|(at, _)| !self.has(&path[..*at])) {
                create_dir(&root_dir.join(&path[..at]))?;
                set_mode(&root_dir.join(&path[..at]), 0o755)?;
            }
            let path = root_dir.join(path);
            match node {
                Node::Directory(mode) => {
                    create_dir(&path)?;
                    set_mode(&path, *mode)?;
                }
                Node::File(content, mode) => {
                    let mut file = File::create(&path).with_context(failed_to("write", &path))?;
                    let mut reader =
                        content.reader().with_context(failed_to("read the source of", &path))?;
                    io::copy(&mut reader, &mut file).with_context(failed_to("write", &path))?;
                    set_mode(&path, *mode)?;
                }
                Node::Link(target) => {
                    symlink(target, &path).with_context(failed_to("write", &path))?
                }
            }
        }
        Ok(())
    }

    /// Builds a squashfs in which all files are owned by root and have zero timestamps.
    ///
    /// # Errors
    /// `mksquashfs` failed.
    pub fn squash(&self, work_dir: &Path, image: &Path, flags: &[&str]) -> Result<(), DiskError> {
        let root_dir = work_dir.join("root");
        self.write(&root_dir)?;
        let permissions = fs::Permissions::from_mode(0o755);
        fs::set_permissions(&root_dir, permissions).with_context(failed_to("write", &root_dir))?;
        let mut command = tool("mksquashfs");
        command.arg(&root_dir).arg(image);
        command.args(["-noappend", "-no-progress", "-quiet", "-all-root", "-no-xattrs"]);
        command.args(["-mkfs-time", "0", "-all-time", "0"]).args(flags);
        run(&mut command)?;
        Ok(())
    }
}

/// The inputs for building the root file system.
pub struct Parts<'a> {
    pub board: Board,
    pub bramble: &'a Path,
    pub init: &'a Path,
    pub version: &'a str,
    /// Unpacked packages with executables and their libraries.
    pub packages: &'a [PathBuf],
    /// Unpacked firmware packages.
    pub firmware: &'a [PathBuf],
    /// A directory like `/lib/firmware`.
    pub more_firmware: Option<&'a Path>,
    pub busybox: &'a Path,
    /// The unpacked `ca-certificates` package.
    pub ca_certificates: &'a Path,
    pub modules: &'a Modules,
    pub hardware: &'a Hardware,
    /// `lib/modules/VERSION`.
    pub modules_directory: &'a Path,
}

/// Builds the root file tree and returns it with warnings for the user.
///
/// # Errors
/// An input is unreadable or incomplete.
pub fn tree(parts: &Parts<'_>) -> Result<(Tree, Vec<String>), DiskError> {
    let mut tree = Tree::default();
    let mut notes = Vec::new();
    for directory in MOUNT_POINTS {
        tree.directory(directory, if directory == "root" { 0o700 } else { 0o755 });
    }
    for directory in layout::PERSISTENT_DIRS {
        tree.directory(directory.trim_start_matches('/'), 0o755);
    }
    tree.directory("tmp", 0o1777);
    for name in MERGED {
        tree.directory(&format!("usr/{name}"), 0o755);
        tree.link(name, &format!("usr/{name}"));
    }
    tree.link("var/run", "/run");
    tree.link("var/tmp", "/tmp");
    tree.file("usr/bin/bramble", 0o755, Content::File(parts.bramble.into()));
    tree.file("usr/sbin/bramble-init", 0o755, Content::File(parts.init.into()));
    programs(&mut tree, parts)?;
    busybox(&mut tree, parts.busybox)?;
    trust_store(&mut tree, parts.ca_certificates)?;
    modules(&mut tree, parts)?;
    if parts.board.is_pi() {
        notes = wireless::add(&mut tree, parts.board, parts.firmware, parts.more_firmware)?;
    }
    settings(&mut tree, parts);
    Ok((tree, notes))
}

fn settings(tree: &mut Tree, parts: &Parts<'_>) {
    tree.text(
        "etc/passwd",
        "root:x:0:0:root:/root:/bin/sh\nnobody:x:65534:65534:nobody:/:/bin/false\n",
    );
    // Password login is disabled: SSH accepts only keys, and the console has no login prompt.
    tree.file("etc/shadow", 0o600, Content::Bytes(b"root:*:::::::\nnobody:*:::::::\n".to_vec()));
    tree.text("etc/group", "root:x:0:\nnogroup:x:65534:\n");
    tree.text("etc/shells", "/bin/sh\n");
    tree.text("etc/hosts", "127.0.0.1 localhost\n::1 localhost\n");
    tree.text("etc/nsswitch.conf", "passwd: files\ngroup: files\nhosts: files dns\n");
    let version = parts.version;
    tree.text(
        "etc/os-release",
        format!(
            "ID=bramble\nNAME=bramble\nVERSION=\"{version}\"\nPRETTY_NAME=\"bramble {version}\"\n"
        ),
    );
    let names = parts.board.loaded_modules().iter().filter(|name| parts.modules.has(name));
    let names: String = names.map(|name| format!("{name}\n")).collect();
    tree.text(layout::MODULES_FILE.trim_start_matches('/'), names);
}

/// Adds Mozilla's CA roots as one bundle. `/etc` holds only a link, because it is copied to memory.
fn trust_store(tree: &mut Tree, package: &Path) -> Result<(), DiskError> {
    let directory = package.join("usr/share/ca-certificates/mozilla");
    let entries = fs::read_dir(&directory).with_context(failed_to("read", &directory))?;
    let paths: BTreeSet<PathBuf> = entries.flatten().map(|entry| entry.path()).collect();
    let mut bundle = String::new();
    for path in &paths {
        bundle += fs::read_to_string(path).with_context(failed_to("read", path))?.trim_end();
        bundle.push('\n');
    }
    tree.text(layout::CA_ROOTS, bundle);
    tree.link(layout::TRUST_STORE.trim_start_matches('/'), layout::CA_ROOTS);
    Ok(())
}

/// Adds the board's executables and all shared libraries that they need.
fn programs(tree: &mut Tree, parts: &Parts<'_>) -> Result<(), DiskError> {
    let mut pending: Vec<(String, PathBuf)> = Vec::new();
    for program in parts.board.programs() {
        let source_path = find(parts.packages, program.path).ok_or_else(|| {
            DiskError::Refused(format!(
                "package {} does not contain {}",
                program.package, program.path
            ))
        })?;
        pending.push((program.path.into(), source_path));
    }
    let mut seen = BTreeSet::new();
    while let Some((path, source)) = pending.pop() {
        let bytes = fs::read(&source).with_context(failed_to("read", &source))?;
        let needed = Elf::new(&bytes).and_then(|elf| elf.needed());
        let needed = needed.map_err(|error| DiskError::Refused(format!("{path}: {error}")))?;
        tree.file(&path, 0o755, Content::Bytes(bytes));
        for name in needed.into_iter().filter(|name| seen.insert(name.clone())) {
            // The dynamic loader is referenced by absolute path, libraries only by file name.
            let library = name.rsplit('/').next().unwrap_or(&name);
            let source_path = library_of(parts.packages, library).ok_or_else(|| {
                DiskError::Refused(format!("{path} needs {name}, which no package provides"))
            })?;
            let destination = match name.strip_prefix('/') {
                Some(loader) if loader.starts_with("usr/") => loader.to_string(),
                Some(loader) => format!("usr/{loader}"),
                None => format!("usr/lib/{library}"),
            };
            pending.push((destination, source_path));
        }
    }
    Ok(())
}

/// Finds a file in the packages, with or without its `usr/` prefix.
fn find(packages: &[PathBuf], path: &str) -> Option<PathBuf> {
    let without_usr = path.strip_prefix("usr/").unwrap_or(path);
    let paths = packages.iter().flat_map(|tree| [tree.join(path), tree.join(without_usr)]);
    paths.into_iter().find(|path| path.is_file())
}

fn library_of(packages: &[PathBuf], name: &str) -> Option<PathBuf> {
    for tree in packages {
        for directory in ["lib", "usr/lib", "lib64", "usr/lib64"] {
            let directory = tree.join(directory);
            let entries = fs::read_dir(&directory).into_iter().flatten().flatten();
            let candidates = entries.map(|entry| entry.path()).chain([directory]);
            if let Some(library) = candidates.map(|dir| dir.join(name)).find(|path| path.is_file())
            {
                // Resolve symlinks to the real file, because other packages may lack the link.
                return library.canonicalize().ok();
            }
        }
    }
    None
}

/// Adds busybox and a symlink for each applet.
fn busybox(tree: &mut Tree, path: &Path) -> Result<(), DiskError> {
    let bytes = fs::read(path).with_context(failed_to("read", path))?;
    let names = applets(&bytes);
    if !names.iter().any(|name| name == "sh") {
        return Err(DiskError::Refused(format!("no busybox applets found in {}", path.display())));
    }
    tree.file("usr/bin/busybox", 0o755, Content::Bytes(bytes));
    for name in names {
        let path = format!("usr/bin/{name}");
        if !tree.has(&path) && !tree.has(&format!("usr/sbin/{name}")) {
            tree.link(&path, "busybox");
        }
    }
    // The kernel runs these when it needs a module, or when Hyper-V or Xen ask for a shutdown.
    for name in ["modprobe", "poweroff", "reboot"] {
        tree.link(&format!("usr/sbin/{name}"), "../bin/busybox");
    }
    Ok(())
}

/// Extracts the applet names from a busybox binary of any architecture. They are stored
/// consecutively in sorted order, starting with `[`.
fn applets(bytes: &[u8]) -> Vec<String> {
    const FIRST: &[u8] = b"\0[\0[[\0";
    let Some(at) = bytes.windows(FIRST.len()).position(|window| window == FIRST) else {
        return Vec::new();
    };
    let strings = bytes[at + 1..].split(|byte| *byte == 0).map(String::from_utf8_lossy);
    let name = |string: &str| {
        let is_allowed = |c: char| c.is_ascii_alphanumeric() || "[-_.".contains(c);
        !string.is_empty() && string.chars().all(is_allowed)
    };
    strings.take_while(|string| name(string)).map(|string| string.into_owned()).collect()
}

fn modules(tree: &mut Tree, parts: &Parts<'_>) -> Result<(), DiskError> {
    let mut names: Vec<&str> = parts.board.modules().collect();
    names.extend(parts.modules.with_prefix(NFTABLES_PREFIX));
    names.extend(parts.hardware.drivers.iter().map(String::as_str));
    for (path, bytes) in modules::files(parts.modules, parts.modules_directory, names)? {
        // The initramfs has already loaded these, so their entries in the index are enough.
        let is_loaded = modules::name_of(&path).is_some_and(|name| FILE_SYSTEMS.contains(&&*name));
        if !(is_loaded && parts.board.saves_slot_space()) {
            tree.file(&format!("usr/{path}"), 0o644, Content::Bytes(bytes));
        }
    }
    for (name, source) in &parts.hardware.firmware {
        tree.file(&format!("usr/lib/firmware/{name}"), 0o644, Content::File(source.clone()));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[ignore = "needs busybox"]
    fn applets_are_read_from_the_program() {
        bramble_skip::require_programs(&["busybox"]);
        let text = b"x\0usage: [x\0[\0[[\0acpid\0ash\0sh\0zcat\0\0\0more";
        assert_eq!(applets(text), ["[", "[[", "acpid", "ash", "sh", "zcat"]);
        assert!(applets(b"nothing").is_empty());
        // Compare with the host's busybox, which can list its own applets.
        let path = std::env::var("PATH").unwrap();
        let busybox = std::env::split_paths(&path).map(|dir| dir.join("busybox"));
        let busybox = busybox.into_iter().find(|path| path.exists()).unwrap();
        let expected = std::process::Command::new(&busybox).arg("--list").output().unwrap();
        let expected: BTreeSet<String> =
            String::from_utf8(expected.stdout).unwrap().lines().map(String::from).collect();
        let actual: BTreeSet<String> = applets(&fs::read(busybox).unwrap()).into_iter().collect();
        assert_eq!(actual, expected);
    }
}

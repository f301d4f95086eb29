//! Creates the data partition of a new image: an ext4 file system that can grow to fill any disk
//! and holds the preloaded container images.

use super::error::{DiskError, ErrorContext, failed_to};
use super::tool::{run, tool};
use bramble_image_format::layout;
use bramble_oci::check_archive;
use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

/// Space for online resizing is reserved up to this size (2 TiB, in 4 KiB blocks). The kernel uses
/// another method for larger disks.
const RESIZE_BLOCKS_MAX: u64 = (2 << 40) / 4096;
/// Size of the journal, which does not grow with the disk, in MiB.
const JOURNAL_MIB: u64 = 8;
/// All images can share one UUID, because nodes find the partition by number.
const UUID: &str = "6272616d-626c-4520-8000-64617461fade";
/// Timestamp of all files, in Unix seconds. It is nonzero because mke2fs treats zero as "now".
const DATE: &str = "1767225600";

/// Creates the partition's file system, with the archives in its preload directory.
///
/// # Errors
/// An archive cannot be read, or `mke2fs` failed.
pub fn make(
    work_dir: &Path,
    image: &Path,
    bytes: u64,
    preload: &[PathBuf],
) -> Result<(), DiskError> {
    let tree = work_dir.join("data");
    let directory = tree.join(layout::PRELOAD_DIR);
    fs::create_dir_all(&directory).with_context(failed_to("create", &directory))?;
    let mut names = Vec::new();
    for archive in preload {
        let name = name(archive);
        fs::copy(archive, directory.join(&name)).with_context(failed_to("read", archive))?;
        names.push(format!("/{}/{name}", layout::PRELOAD_DIR));
    }
    make_file_system(&tree, image, bytes)?;
    reset_ownership(image, &names)
}

/// Returns the archive's file name on the node.
fn name(archive: &Path) -> String {
    archive.file_name().unwrap_or_default().to_string_lossy().into_owned()
}

/// Checks that the archives are complete container images with distinct file names. A node has no
/// way to report an archive that fails to load.
///
/// # Errors
/// An archive is invalid or unreadable.
pub fn check(preload: &[PathBuf]) -> Result<(), DiskError> {
    let mut names = BTreeSet::new();
    for archive in preload {
        check_one(archive)?;
        if !names.insert(name(archive)) {
            let text = format!("two archives to preload have the same name: {}", name(archive));
            return Err(DiskError::Refused(text));
        }
    }
    Ok(())
}

fn check_one(archive: &Path) -> Result<(), DiskError> {
    let file = fs::File::open(archive).with_context(failed_to("open", archive))?;
    check_archive(file).map_err(|error| {
        let text = bramble_image_format::error_chain::chain(&error);
        let path = archive.display();
        DiskError::Refused(format!(
            "cannot preload {path}: {text}. Use a `docker save` or OCI archive"
        ))
    })
}

/// Returns the size that the partition needs for these archives, in bytes.
///
/// # Errors
/// An archive cannot be read.
pub fn size(preload: &[PathBuf]) -> Result<u64, DiskError> {
    let mut bytes = layout::DATA_BYTES;
    for archive in preload {
        // Add 5% for file system metadata.
        let size = archive.metadata().with_context(failed_to("read", archive))?.len();
        bytes += size + size / 20;
    }
    Ok(bytes.next_multiple_of(layout::ALIGN_BYTES))
}

fn make_file_system(tree: &Path, image: &Path, bytes: u64) -> Result<(), DiskError> {
    let file = fs::File::create(image).with_context(failed_to("write", image))?;
    file.set_len(bytes).with_context(failed_to("write", image))?;
    let mut command = tool("mke2fs");
    command.env("E2FSPROGS_FAKE_TIME", DATE).env("MKE2FS_CONFIG", "/dev/null");
    command.args(["-q", "-F", "-t", "ext4", "-b", "4096", "-I", "256", "-i", "16384", "-m", "1"]);
    command.args(["-O", FEATURES, "-L", layout::DATA_LABEL, "-U", UUID]);
    command.arg("-J").arg(format!("size={JOURNAL_MIB}"));
    command.arg("-E").arg(format!(
        "resize={RESIZE_BLOCKS_MAX},hash_seed={UUID},root_owner=0:0,lazy_itable_init=1,nodiscard"
    ));
    command.arg("-d").arg(tree).arg(image);
    run(&mut command).map(drop)
}

/// The features are listed explicitly, because mke2fs defaults vary between hosts.
const FEATURES: &str = "none,has_journal,ext_attr,resize_inode,dir_index,filetype,extent,64bit,\
                        flex_bg,sparse_super,large_file,huge_file,dir_nlink,extra_isize,metadata_csum";

/// Resets owners and timestamps, which would otherwise come from the user who builds the image.
fn reset_ownership(image: &Path, names: &[String]) -> Result<(), DiskError> {
    let all = names.iter().map(String::as_str).chain(["/", "/preload", "/lost+found"]);
    let mut commands = Vec::new();
    for name in all {
        let mode = if names.iter().any(|file| file == name) { "0100600" } else { "040700" };
        for (field, value) in [("uid", "0"), ("gid", "0"), ("mode", mode)] {
            commands.push(format!("set_inode_field \"{name}\" {field} {value}"));
        }
        for field in ["atime", "ctime", "mtime", "crtime"] {
            commands.push(format!("set_inode_field \"{name}\" {field} @{DATE}"));
            commands.push(format!("set_inode_field \"{name}\" {field}_extra 0"));
        }
    }
    let script = image.with_extension("debugfs");
    fs::write(&script, commands.join("\n") + "\n").with_context(failed_to("write", &script))?;
    let mut command = tool("debugfs");
    command.env("E2FSPROGS_FAKE_TIME", DATE).arg("-w").arg("-f").arg(&script).arg(image);
    run(&mut command)?;
    fs::remove_file(&script).with_context(failed_to("remove", &script))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_complete_image_archives_are_preloaded() {
        let dir = tempfile::tempdir().unwrap();
        let path = |name: &str| dir.path().join(name);
        let archive = |name: &str, list: &str| {
            let mut archive = tar::Builder::new(Vec::new());
            let mut header = tar::Header::new_gnu();
            header.set_size(list.len() as u64);
            header.set_mode(0o644);
            archive.append_data(&mut header, name, list.as_bytes()).unwrap();
            archive.into_inner().unwrap()
        };
        let complete = crate::initramfs::gzip(&archive("manifest.json", "[{}]"));
        for (name, bytes, valid) in [
            ("saved.tar", archive("manifest.json", "[{}]"), true),
            ("layout.tar", archive("index.json", r#"{"manifests": [{}]}"#), true),
            ("of-none.tar", archive("manifest.json", "[]"), false),
            ("layout-of-none.tar", archive("index.json", r#"{"manifests": []}"#), false),
            ("of-nothing.tar", archive("index.json", "null"), false),
            ("packed.tgz", complete.clone(), true),
            ("cut.tgz", complete[..complete.len() / 2].to_vec(), false),
            ("other.tar", archive("manifest.txt", "[{}]"), false),
            ("passwd", b"root:x:0:0\n".to_vec(), false),
            ("empty", Vec::new(), false),
        ] {
            fs::write(path(name), bytes).unwrap();
            let result = check(&[path(name)]).map_err(|error| error.to_string());
            assert_eq!(result.is_ok(), valid, "{name}: {result:?}");
            assert!(result.err().is_none_or(|error| error.contains(name)));
        }
        assert!(check(&[path("absent")]).is_err());
        let twice = check(&[path("saved.tar"), path("saved.tar")]).unwrap_err().to_string();
        assert!(twice.contains("two archives") && twice.contains("saved.tar"), "{twice}");
    }
}

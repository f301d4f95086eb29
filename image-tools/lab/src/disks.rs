//! VM disks: copy-on-write overlays on a shared base image.

use super::error::LabError;
use super::lab_dir::{LabDir, VmFiles};
use super::machine::command;
use bramble_disk::configure::release;
use bramble_disk::error::{ErrorContext, failed_to};
use bramble_disk::format::QEMU_IMG;
use bramble_disk::tool::run;
use bramble_disk::work::WorkDir;
use sha2::{Digest, Sha256};
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

/// Virtual size of a VM's disk, in bytes. Only written blocks take up space.
const DISK_BYTES: u64 = 8 << 30;

/// Returns the base image for new machines: a copy of `image`, or the lab's latest image if none is
/// given. The image is copied because it may be rebuilt while machines are running.
///
/// # Errors
/// No image was given and the lab has none, the image is not for x86, or copying failed.
pub fn base(lab_dir: &LabDir, image: Option<&Path>) -> Result<PathBuf, LabError> {
    let directory = lab_dir.images()?;
    let Some(image) = image else { return latest(&directory) };
    let release = release(image)?;
    if release.board != "x86" {
        return Err(LabError::refused(format!(
            "{} is built for {}, but the lab needs an x86 image",
            image.display(),
            release.board
        )));
    }
    let copy = directory.join(format!("{}.qcow2", digest(image)?));
    if !copy.exists() {
        let work = WorkDir::new(&directory)?;
        let converted = work.path("image");
        let mut convert = command(QEMU_IMG);
        convert.args(["convert", "-f", "raw", "-O", "qcow2"]).arg(image).arg(&converted);
        run(&mut convert)?;
        fs::rename(&converted, &copy).with_context(failed_to("write", &copy))?;
    }
    Ok(copy)
}

/// Fingerprints an image file by its path and metadata, without reading its content.
fn digest(image: &Path) -> Result<String, LabError> {
    const HEX_DIGITS: usize = 16;
    let path = image.canonicalize().with_context(failed_to("resolve", image))?;
    let metadata = path.metadata().with_context(failed_to("read", image))?;
    let fingerprint = (metadata.mtime(), metadata.mtime_nsec(), metadata.len(), metadata.ino());
    let digest = Sha256::digest(format!("{} {fingerprint:?}", path.display()));
    Ok(hex::encode(digest)[..HEX_DIGITS].to_string())
}

/// Returns the most recently added image.
///
/// # Errors
/// The directory has no images.
pub fn latest(directory: &Path) -> Result<PathBuf, LabError> {
    let entries = fs::read_dir(directory).with_context(failed_to("read", directory))?;
    let paths = entries.flatten().map(|entry| entry.path());
    let images =
        paths.filter(|path| path.extension().is_some_and(|extension| extension == "qcow2"));
    let modified_at = |path: &PathBuf| {
        path.metadata().and_then(|metadata| metadata.modified()).unwrap_or(SystemTime::UNIX_EPOCH)
    };
    images.max_by_key(modified_at).ok_or_else(|| {
        LabError::refused(
            "the lab has no image. Pass --image FILE; `bramble-image build --board x86` \
             creates one",
        )
    })
}

/// Creates a machine's disk.
///
/// # Errors
/// `qemu-img` failed.
pub fn make(base: &Path, files: &VmFiles) -> Result<(), LabError> {
    let temp_path = files.disk.with_extension("new");
    let mut create = command(QEMU_IMG);
    create.args(["create", "-q", "-f", "qcow2", "-F", "qcow2", "-b"]).arg(base).arg(&temp_path);
    run(create.arg(DISK_BYTES.to_string()))?;
    Ok(fs::rename(&temp_path, &files.disk).with_context(failed_to("write", &files.disk))?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn images_are_recognized_and_the_latest_is_used() {
        let dir = tempfile::tempdir().unwrap();
        let image = dir.path().join("x86.img");
        fs::write(&image, "one").unwrap();
        let first = digest(&image).unwrap();
        assert_eq!(first, digest(&dir.path().join("./x86.img")).unwrap());
        fs::write(&image, "another").unwrap();
        assert_ne!(first, digest(&image).unwrap());
        let images = dir.path().join("images");
        fs::create_dir(&images).unwrap();
        assert!(latest(&images).unwrap_err().to_string().contains("--image FILE"));
        for (name, seconds) in [("b.qcow2", 200), ("a.qcow2", 300), ("c.qcow2", 100), ("d", 400)] {
            let file = fs::File::create(images.join(name)).unwrap();
            let time = SystemTime::UNIX_EPOCH + std::time::Duration::from_secs(seconds);
            file.set_modified(time).unwrap();
        }
        assert_eq!(latest(&images).unwrap(), images.join("a.qcow2"));
    }
}

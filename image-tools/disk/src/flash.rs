//! Writes an image to an SD card that is not in use, and reads it back to verify it.

mod in_use;

use super::board::Board;
use super::configure::{Changes, change, change_at, check_complete, read, too_short};
use super::error::{DiskError, ErrorContext, failed_to};
use super::mbr;
use super::progress::Progress;
use bramble_image_format::{NodeConfig, layout};
use in_use::{BLOCK_DEVICES, refuse_file, reject_if_in_use};
use nix::fcntl::{Flock, FlockArg};
use sha2::{Digest, Sha256};
use std::fs::{self, File, OpenOptions};
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::os::fd::AsRawFd;
use std::os::unix::fs::{FileTypeExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

/// Write size in bytes, which matches an SD card's erase block.
const BLOCK: usize = 4 << 20;
/// Fills the first sector until the image is complete, so that the card cannot boot.
const UNFINISHED: u8 = 0;

mod ioctl {
    nix::ioctl_none!(flush_buffers, 0x12, 97);
    nix::ioctl_none!(read_partitions, 0x12, 95);
    nix::ioctl_read!(size, 0x12, 114, u64);
}

/// The result of flashing an image.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Flashed {
    pub bytes: u64,
    /// Hex digest of the data that was written and verified.
    pub sha256: String,
}

/// A raw or compressed image file.
pub struct Image {
    path: PathBuf,
    compression: Compression,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Compression {
    None,
    Xz,
    Gzip,
}

impl Image {
    /// # Errors
    /// The file is unreadable or is in a VM image format.
    pub fn open(path: &Path) -> Result<Image, DiskError> {
        let mut file = File::open(path).with_context(failed_to("open", path))?;
        let mut head = [0; 6];
        let read = file.read(&mut head).with_context(failed_to("read", path))?;
        let compression = match &head[..read] {
            [0xfd, b'7', b'z', b'X', b'Z', 0] => Compression::Xz,
            [0x1f, 0x8b, ..] => Compression::Gzip,
            [b'Q', b'F', b'I', 0xfb, ..] | [b'K', b'D', b'M', b'V', ..] => {
                let text = "is a virtual machine image. Build one with --format raw";
                return Err(DiskError::Refused(format!("{} {text}", path.display())));
            }
            _ => Compression::None,
        };
        Ok(Image { path: path.into(), compression })
    }

    /// Returns the size in bytes, or `None` if the image is compressed or its metadata is
    /// unreadable.
    pub fn bytes(&self) -> Option<u64> {
        let bytes = self.path.metadata().ok()?.len();
        (self.compression == Compression::None).then_some(bytes)
    }

    /// Returns the sector with the partition table.
    ///
    /// # Errors
    /// The image is unreadable or shorter than a sector.
    pub fn first_sector(&self) -> Result<[u8; 512], DiskError> {
        let mut first = [0; 512];
        let read =
            fill(&mut *self.reader()?, &mut first).with_context(|| self.read_error_context())?;
        self.head(&first[..read]).copied()
    }

    fn head<'p>(&self, part: &'p [u8]) -> Result<&'p [u8; 512], DiskError> {
        let head = part.get(..512).and_then(|head| head.try_into().ok());
        head.ok_or_else(|| too_short(&self.path.display().to_string()))
    }

    /// Returns the partition that holds the settings.
    fn config_partition(&self, first: &[u8; 512]) -> Result<mbr::Partition, DiskError> {
        mbr::partition(first, layout::CONFIG_PARTITION)
            .map_err(|error| DiskError::Mbr(self.path.display().to_string(), error))
    }

    /// Returns the error context for a failed read.
    pub fn read_error_context(&self) -> String {
        let display_path = self.path.display();
        match self.compression {
            Compression::None => format!("failed to read {display_path}"),
            _ => format!("failed to decompress {display_path}, which is corrupt or truncated"),
        }
    }

    /// # Errors
    /// The image cannot be opened.
    pub fn reader(&self) -> Result<Box<dyn Read>, DiskError> {
        let file = File::open(&self.path).with_context(failed_to("open", &self.path))?;
        Ok(match self.compression {
            Compression::None => Box::new(file),
            Compression::Xz => Box::new(lzma_rust2::XzReader::new(io::BufReader::new(file), true)),
            Compression::Gzip => Box::new(flate2::read::MultiGzDecoder::new(file)),
        })
    }
}

/// The destination disk, opened exclusively so that it cannot be mounted during the write.
pub struct Target {
    file: File,
    path: PathBuf,
    device: bool,
    /// Whether `open` created the file. If so, the file is removed on drop unless writing has
    /// begun.
    created: bool,
    /// The lock on a regular file. Block devices use `O_EXCL` instead.
    _lock: Option<Flock<File>>,
}

/// Locks a file, so that no other process writes to it.
fn lock(file: &File, path: &Path) -> Result<Flock<File>, DiskError> {
    let duplicate = file.try_clone().with_context(failed_to("open", path))?;
    Flock::lock(duplicate, FlockArg::LockExclusiveNonblock).map_err(|(_, error)| match error {
        nix::errno::Errno::EWOULDBLOCK => DiskError::Refused(format!(
            "{} is in use by another bramble-image process. Wait for it to finish",
            path.display()
        )),
        error => DiskError::Io { doing: failed_to("lock", path)(), cause: error.into() },
    })
}

impl Target {
    /// Opens a disk, or a regular file that serves as an emulator's SD card. A missing file is
    /// created.
    ///
    /// # Errors
    /// The target is a partition or is in use.
    pub fn open(path: &Path) -> Result<Target, DiskError> {
        let kind = fs::metadata(path).map(|metadata| metadata.file_type());
        let device = kind.as_ref().is_ok_and(FileTypeExt::is_block_device);
        let is_unsupported = kind.is_ok_and(|kind| !kind.is_file() && !kind.is_block_device());
        if is_unsupported {
            return Err(DiskError::Refused(format!("{} is not a disk", path.display())));
        }
        if path.starts_with("/dev") && !device {
            let text = format!(
                "disk {} not found. Check that the SD card is in the reader",
                path.display()
            );
            return Err(DiskError::Refused(text));
        }
        let created = !path.exists();
        let mut options = OpenOptions::new();
        options.read(true).write(true).create(!device);
        if !device {
            refuse_file(path, Path::new(BLOCK_DEVICES))?;
        } else {
            reject_if_in_use(path)?;
            // For a disk, this also fails if it is mounted or opened exclusively by another
            // process.
            options.custom_flags(nix::libc::O_EXCL);
        }
        let file = options.open(path).map_err(|cause| match cause.kind() {
            io::ErrorKind::ResourceBusy if device => DiskError::Refused(format!(
                "{} is in use by another process or mounted in another namespace (a \
                 container or service). Stop that first",
                path.display()
            )),
            _ => DiskError::Io { doing: failed_to("open", path)(), cause },
        })?;
        let lock = if device { None } else { Some(lock(&file, path)?) };
        Ok(Target { file, path: path.into(), device, created, _lock: lock })
    }

    /// Opens an existing image or card that is not in use.
    ///
    /// # Errors
    /// The path does not exist, or [`Target::open`] fails.
    pub fn existing(path: &Path) -> Result<Target, DiskError> {
        fs::metadata(path).with_context(failed_to("open", path))?;
        Target::open(path)
    }

    /// Returns the bootstrap file on this disk.
    pub fn bootstrap_file(&self) -> Option<Vec<u8>> {
        let display_path = self.path.display().to_string();
        read(&self.file, &display_path, layout::CONFIG_PARTITION, layout::BOOTSTRAP_FILE).ok()
    }

    /// Returns the settings on this disk, as a node would read them.
    pub fn settings(&self) -> Option<NodeConfig> {
        let display_path = self.path.display().to_string();
        let text =
            read(&self.file, &display_path, layout::CONFIG_PARTITION, layout::CONFIG_FILE).ok()?;
        Some(NodeConfig::read(&text).0)
    }

    /// Changes the settings on this disk.
    ///
    /// # Errors
    /// The disk is not a node image, or the settings are invalid.
    pub fn change(&self, changes: &Changes) -> Result<(), DiskError> {
        change(&self.file, &self.path.display().to_string(), changes)?;
        self.file.sync_all().with_context(failed_to("write", &self.path))
    }

    /// Returns the disk size in bytes, or `None` for a regular file, which can grow.
    fn capacity(&self) -> Result<Option<u64>, DiskError> {
        if !self.device {
            return Ok(None);
        }
        let mut bytes = 0;
        #[expect(unsafe_code)]
        // SAFETY: BLKGETSIZE64 writes one u64 through the pointer, and `bytes` outlives the call.
        let result = unsafe { ioctl::size(self.file.as_raw_fd(), &mut bytes) };
        result.map_err(io::Error::from).with_context(failed_to("get the size of", &self.path))?;
        Ok(Some(bytes))
    }

    /// Drops cached data, so that the next reads come from the disk.
    fn drop_cache(&self) -> Result<(), DiskError> {
        self.file.sync_all().with_context(failed_to("write", &self.path))?;
        if self.device {
            #[expect(unsafe_code)]
            // SAFETY: BLKFLSBUF does not access this process's memory.
            let result = unsafe { ioctl::flush_buffers(self.file.as_raw_fd()) };
            result.map_err(io::Error::from).with_context(failed_to("flush", &self.path))?;
        }
        Ok(())
    }
}

impl Drop for Target {
    fn drop(&mut self) {
        if self.created {
            let _ = fs::remove_file(&self.path);
        }
    }
}

/// A card that has its image and settings but is not bootable yet.
#[must_use = "the card does not boot until `finish` is called"]
pub struct PendingFlash<'t> {
    target: &'t mut Target,
    first: [u8; 512],
    flashed: Flashed,
}

/// An image that has passed all checks before writing.
pub struct CheckedImage<'i> {
    image: &'i Image,
    /// Size of the card, in bytes.
    capacity: Option<u64>,
}

/// Runs all checks that are possible before the write erases the card.
///
/// # Errors
/// The image is not a complete node image, the disk is too small, or the settings are invalid.
pub fn check<'i>(
    image: &'i Image,
    target: &Target,
    changes: &Changes,
) -> Result<CheckedImage<'i>, DiskError> {
    reject_same_file(image, target)?;
    let first = image.first_sector()?;
    if Board::from_disk_signature(mbr::signature(&first)).is_none() {
        let text = "is not a node image. Create one with `bramble-image build`";
        return Err(DiskError::Refused(format!("{} {text}", image.path.display())));
    }
    dry_run(image, &first, changes)?;
    let capacity = target.capacity()?;
    if let Some(bytes) = image.bytes() {
        check_complete(&first, bytes, &image.path.display().to_string())?;
        if let Some(capacity) = capacity.filter(|capacity| bytes > *capacity) {
            let display_path = target.path.display();
            let text = format!(
                "{display_path} has {capacity} bytes, but the image needs {bytes}. Use a larger card"
            );
            return Err(DiskError::Refused(text));
        }
    }
    Ok(CheckedImage { image, capacity })
}

/// Writes the image except its first sector, verifies it and applies the settings. An interrupted
/// write leaves the card unbootable, so it never boots without its settings.
///
/// # Errors
/// A compressed image is truncated or too large, or verification failed.
pub fn write<'t>(
    checked_image: &CheckedImage<'_>,
    target: &'t mut Target,
    changes: &Changes,
    hidden: bool,
) -> Result<PendingFlash<'t>, DiskError> {
    let CheckedImage { image, capacity } = *checked_image;
    let display_path = target.path.display().to_string();
    let bar =
        |bytes, label| if hidden { Progress::hidden() } else { Progress::bytes(bytes, label) };
    let total = image.bytes().unwrap_or(0);
    target.created = false;
    let (first, flashed) = copy(image, target, capacity, &bar(total, "writing"))?;
    target.drop_cache()?;
    verify(target, &first, &flashed, &bar(flashed.bytes, "verifying"))?;
    if !changes.is_empty() {
        change_at(&target.file, image.config_partition(&first)?, &display_path, changes)?;
        target.file.sync_all().with_context(failed_to("write", &target.path))?;
    }
    Ok(PendingFlash { target, first, flashed })
}

/// Applies the changes in memory first, because they may conflict with the image's own settings.
fn dry_run(image: &Image, first: &[u8; 512], changes: &Changes) -> Result<(), DiskError> {
    if changes.is_empty() {
        return Ok(());
    }
    let part = image.config_partition(first)?;
    let mut head = Vec::new();
    image
        .reader()?
        .take(part.bytes().end)
        .read_to_end(&mut head)
        .with_context(|| image.read_error_context())?;
    change_at(io::Cursor::new(head), part, &image.path.display().to_string(), changes)
}

/// Rejects writing an image onto itself, which would destroy the image.
fn reject_same_file(image: &Image, target: &Target) -> Result<(), DiskError> {
    let source = image.path.metadata().with_context(failed_to("read", &image.path))?;
    let destination = target.file.metadata().with_context(failed_to("read", &target.path))?;
    if (source.dev(), source.ino()) == (destination.dev(), destination.ino()) {
        let text =
            format!("{} is the image itself. Pass the SD card device", target.path.display());
        return Err(DiskError::Refused(text));
    }
    Ok(())
}

impl PendingFlash<'_> {
    /// Writes the first sector, which makes the card bootable.
    ///
    /// # Errors
    /// The sector cannot be written or reads back differently.
    pub fn finish(self) -> Result<Flashed, DiskError> {
        let PendingFlash { target, first, flashed } = self;
        let mut read_back = [0; 512];
        target
            .file
            .seek(SeekFrom::Start(0))
            .and_then(|_| target.file.write_all(&first))
            .with_context(failed_to("write", &target.path))?;
        target.drop_cache()?;
        target
            .file
            .seek(SeekFrom::Start(0))
            .and_then(|_| target.file.read_exact(&mut read_back))
            .with_context(failed_to("read back", &target.path))?;
        if read_back != first {
            return Err(verification_error(target));
        }
        if target.device {
            #[expect(unsafe_code)]
            // SAFETY: BLKRRPART does not access this process's memory. If it fails, the kernel
            // rereads the partition table later.
            let _ = unsafe { ioctl::read_partitions(target.file.as_raw_fd()) };
        }
        Ok(flashed)
    }
}

/// Copies an image except its first sector, which is replaced by zeros and returned.
fn copy(
    image: &Image,
    target: &mut Target,
    capacity: Option<u64>,
    bar: &Progress,
) -> Result<([u8; 512], Flashed), DiskError> {
    let mut reader = image.reader()?;
    let mut digest = Sha256::new();
    let mut bytes = 0u64;
    let mut first = None;
    let mut block = vec![0; BLOCK];
    target.file.seek(SeekFrom::Start(0)).with_context(failed_to("write", &target.path))?;
    loop {
        let read = fill(&mut *reader, &mut block).with_context(|| image.read_error_context())?;
        if read == 0 {
            break;
        }
        let part = &mut block[..read];
        digest.update(&*part);
        if first.is_none() {
            let head = *image.head(part)?;
            image.config_partition(&head)?;
            first = Some(head);
            part[..512].fill(UNFINISHED);
        }
        bytes += read as u64;
        if capacity.is_some_and(|capacity| bytes > capacity) {
            let text = format!("{} is too small for the image", target.path.display());
            return Err(DiskError::Refused(text));
        }
        target.file.write_all(part).with_context(failed_to("write", &target.path))?;
        bar.advance(read as u64);
    }
    let Some(first) = first else {
        return Err(DiskError::Refused(format!("{} is empty", image.path.display())));
    };
    check_complete(&first, bytes, &image.path.display().to_string())?;
    Ok((first, Flashed { bytes, sha256: hex::encode(digest.finalize()) }))
}

/// Reads until `block` is full or the reader reaches EOF.
fn fill(reader: &mut dyn Read, block: &mut [u8]) -> io::Result<usize> {
    let mut filled = 0;
    while filled < block.len() {
        match reader.read(&mut block[filled..]) {
            Ok(0) => break,
            Ok(read) => filled += read,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(filled)
}

/// Verifies the copied data, except for the first sector, which is written later.
fn verify(
    target: &mut Target,
    first: &[u8; 512],
    flashed: &Flashed,
    bar: &Progress,
) -> Result<(), DiskError> {
    let mut digest = Sha256::new();
    digest.update(first);
    let mut block = vec![0; BLOCK];
    let start = first.len() as u64;
    target.file.seek(SeekFrom::Start(start)).with_context(failed_to("read", &target.path))?;
    let mut reader = (&target.file).take(flashed.bytes - start);
    loop {
        let read =
            fill(&mut reader, &mut block).with_context(failed_to("read back", &target.path))?;
        if read == 0 {
            break;
        }
        digest.update(&block[..read]);
        bar.advance(read as u64);
    }
    if hex::encode(digest.finalize()) == flashed.sha256 {
        Ok(())
    } else {
        Err(verification_error(target))
    }
}

fn verification_error(target: &Target) -> DiskError {
    let display_path = target.path.display();
    let text = format!(
        "verification of {display_path} failed: the card is worn out or smaller than it reports"
    );
    DiskError::Refused(text)
}

#[cfg(test)]
pub(super) mod tests;

//! Builds an image without root privileges or loop mounts.
//!
//! Builds are reproducible: the same packages, binaries and settings produce the same bytes.

use super::apt::Package;
use super::board::Board;
use super::data;
use super::elf::Elf;
use super::error::{DiskError, ErrorContext, failed_to};
use super::fat::{Content, Volume, VolumeSize};
use super::format::{Format, QEMU_IMG, check_output, move_into_place};
use super::grub;
use super::initramfs;
use super::mbr::{self, Partition, SECTOR_BYTES};
use super::notices;
use super::parts::{Parts, fetch_parts};
use super::progress::Progress;
use super::root;
use super::tool;
use super::update;
use super::work::WorkDir;
use bramble_image_format::{Release, Slot, boot, config, layout};
use digest_io::IoWrapper;
use sha2::{Digest, Sha256};
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};

/// Number of steps in the progress bar.
pub const STEPS: u64 = 8;
/// Number of hex digits of the content digest in a version string.
const VERSION_DIGITS: usize = 8;
/// The size of a slot, less room for FAT's tables, directories and partly used clusters.
const SLOT_CONTENT_BYTES_MAX: u64 = layout::SLOT_BYTES - (4 << 20);
/// Maximum length of a user-supplied version, in characters.
const RELEASE_CHARS_MAX: usize = 64;
/// Copy buffer size. All-zero chunks are skipped, which keeps the image sparse.
const COPY_BYTES: usize = 1 << 20;

/// Options for building an image.
#[derive(Clone, Debug)]
pub struct BuildOptions {
    pub board: Board,
    pub output: PathBuf,
    pub format: Format,
    pub bramble: PathBuf,
    pub init: PathBuf,
    /// The package cache directory.
    pub cache: PathBuf,
    pub pi_files: Option<PathBuf>,
    /// A directory like `/lib/firmware`, with files that the packages lack.
    pub firmware: Option<PathBuf>,
    pub preload: Vec<PathBuf>,
    /// Size of the whole disk, in bytes.
    pub size: Option<u64>,
    /// The version name. Defaults to a name derived from the content.
    pub release: Option<String>,
    /// Whether to update the package lists first.
    pub refresh: bool,
}

/// The result of a build.
#[derive(Clone, Debug)]
pub struct BuildOutput {
    pub version: String,
    pub image: PathBuf,
    /// The update file, which delivers the new system to running nodes.
    pub update: PathBuf,
    /// Size of the disk, in bytes.
    pub bytes: u64,
    /// Bytes of an update slot that the system occupies.
    pub slot_bytes: u64,
    pub packages: Vec<(String, String)>,
    /// The licenses and sources of those packages.
    pub notices: String,
    /// The supported devices, as Markdown tables.
    pub hardware: String,
    /// Warnings about features that do not work on some models of this board.
    pub notes: Vec<String>,
}

/// Builds an image.
///
/// # Errors
/// An input is missing or unreadable, or a host tool failed. No partial image is left behind.
pub fn build(options: &BuildOptions, progress: &Progress) -> Result<BuildOutput, DiskError> {
    check_output(&options.output)?;
    let update = options.output.with_extension("update");
    if update == options.output {
        let text = format!(
            "{} is reserved for the update file. Choose another output name",
            update.display()
        );
        return Err(DiskError::Refused(text));
    }
    check_output(&update)?;
    for input in options.preload.iter().chain([&options.bramble, &options.init]) {
        if [&update, &options.output].contains(&input) {
            let text = format!(
                "{} is an input of this build. Choose another path with -o",
                input.display()
            );
            return Err(DiskError::Refused(text));
        }
    }
    check_programs(options)?;
    tool::check(&required_tools(options))?;
    options.release.as_deref().map_or(Ok(()), check_release)?;
    data::check(&options.preload)?;
    check_size(options)?;
    fs::create_dir_all(&options.cache).with_context(failed_to("create", &options.cache))?;
    let work = WorkDir::new(&options.cache)?;
    let parts = fetch_parts(
        options.board,
        &options.cache,
        options.pi_files.as_deref(),
        options.refresh,
        progress,
    )?;
    progress.step("building the root file system");
    let notices = notices::text(&parts.packages)?;
    let (slot, version, notes) = build_slot(options, &parts, &notices, &work)?;
    let raw = work.path("disk");
    progress.step("writing the partitions");
    let (written, bytes) = write_disk(options, &parts, &slot, &work, &raw)?;
    progress.step("writing the update");
    let update_path = work.path("update");
    let slot = partitions(layout::DATA_BYTES)[1].1.start;
    update::write(options.board, &version, (&raw, slot, written), &update_path)?;
    progress.step("writing the image");
    move_into_place(&update_path, &update)?;
    let converted = options.format.convert(&raw, &options.output, &work);
    if converted.is_err() {
        // Without its image, the update file could be mistaken for the output of an earlier build.
        let _ = fs::remove_file(&update);
    }
    converted?;
    let packages = parts.packages.into_iter().map(|it| (it.name, it.version)).collect();
    Ok(BuildOutput {
        version,
        image: options.output.clone(),
        update,
        bytes,
        slot_bytes: written.used,
        packages,
        notices,
        hardware: parts.hardware.tables(),
        notes,
    })
}

/// Returns the host tools that the build needs.
fn required_tools(options: &BuildOptions) -> Vec<&'static str> {
    let mut programs = vec!["mksquashfs", "mke2fs"];
    // A Pi needs no boot loader besides its firmware.
    if !options.board.is_pi() {
        programs.push("grub-mkimage");
    }
    if options.format != Format::Raw {
        programs.push(QEMU_IMG);
    }
    programs
}

/// Validates the inputs before the slow download starts.
fn check_programs(options: &BuildOptions) -> Result<(), DiskError> {
    for (path, flag) in [(&options.bramble, "--bramble"), (&options.init, "--init")] {
        let bytes = fs::read(path).with_context(failed_to("read", path))?;
        let display_path = path.display();
        let machine = Elf::new(&bytes).map(|elf| elf.machine());
        if machine != Ok(options.board.elf_machine()) {
            let (board, cpu) = (options.board.name(), options.board.cpu());
            let text = format!(
                "{display_path} is not an executable for {board}. Pass {flag} a binary built \
                     for {cpu}"
            );
            return Err(DiskError::Refused(text));
        }
        if Elf::new(&bytes).and_then(|elf| elf.needed()).is_ok_and(|needed| !needed.is_empty()) {
            let text = format!(
                "{display_path} is dynamically linked and cannot run on a node. Pass {flag} a \
                 static binary"
            );
            return Err(DiskError::Refused(text));
        }
    }
    let for_pi = [("--pi-files", &options.pi_files), ("--firmware", &options.firmware)];
    for (flag, directory) in for_pi {
        match directory {
            Some(_) if options.board != Board::Pi => {
                return Err(DiskError::Refused(format!("{flag} requires --board pi")));
            }
            Some(path) if !path.is_dir() => {
                return Err(DiskError::Refused(format!(
                    "{flag}: {} is not a directory",
                    path.display()
                )));
            }
            _ => {}
        }
    }
    Ok(())
}

/// Validates a release name, which appears in tables and boot loader files.
fn check_release(name: &str) -> Result<(), DiskError> {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || ".-_+~".contains(c);
    if (1..=RELEASE_CHARS_MAX).contains(&name.len()) && name.chars().all(is_allowed) {
        return Ok(());
    }
    let text = format!(
        "invalid --release {name:?}: use at most {RELEASE_CHARS_MAX} letters, digits and \
         \".-_+~\""
    );
    Err(DiskError::Refused(text))
}

fn check_size(options: &BuildOptions) -> Result<(), DiskError> {
    let min_bytes = partitions(data::size(&options.preload)?)[3].1.end;
    match options.size.filter(|bytes| *bytes < min_bytes) {
        None => Ok(()),
        Some(_) => Err(DiskError::Refused(format!(
            "--size is too small for the image's partitions. Use at least {}M or omit it",
            min_bytes.div_ceil(1 << 20)
        ))),
    }
}

/// Returns the slot's files, the version derived from them, and warnings for the user.
fn build_slot(
    options: &BuildOptions,
    parts: &Parts,
    notices: &str,
    work: &WorkDir,
) -> Result<(Volume, String, Vec<String>), DiskError> {
    let board = options.board;
    let initramfs = initramfs::make(board, &options.init, parts)?;
    let kernel = fs::read(&parts.kernel).with_context(failed_to("read", &parts.kernel))?;
    // An ARM kernel is not self-extracting, but boot loaders can decompress it. Compression reduces
    // the data read from a slow SD card.
    let compressed = kernel.starts_with(&[0x1f, 0x8b]) || board == Board::X86;
    let kernel = if compressed { kernel } else { initramfs::gzip(&kernel) };
    let mut digest = Sha256::new();
    for bytes in [&initramfs, &kernel] {
        digest.update(Sha256::digest(bytes));
    }
    let bramble = fs::read(&options.bramble).with_context(failed_to("read", &options.bramble))?;
    digest.update(Sha256::digest(&bramble));
    for Package { name, version, .. } in &parts.packages {
        digest.update(format!("{name} {version}\n"));
    }
    let digits = hex::encode(digest.finalize());
    let default_version = || format!("{}-{}", env!("CARGO_PKG_VERSION"), &digits[..VERSION_DIGITS]);
    let version = options.release.clone().unwrap_or_else(default_version);
    let (tree, mut notes) = root::tree(&root::Parts {
        board,
        bramble: &options.bramble,
        init: &options.init,
        version: &version,
        packages: &parts.programs,
        firmware: &parts.firmware,
        more_firmware: options.firmware.as_deref(),
        busybox: &parts.busybox,
        ca_certificates: &parts.ca_certificates,
        modules: &parts.modules,
        hardware: &parts.hardware,
        modules_directory: &parts.modules_directory,
    })?;
    let squashed = work.path(layout::ROOT_FILE);
    tree.squash(&work.directory("squash")?, &squashed, root::UNCOMPRESSED)?;

    let mut slot = Volume::new(layout::SLOT_A_LABEL);
    slot.add(layout::KERNEL_FILE, Content::Bytes(kernel));
    slot.add(layout::INITRAMFS_FILE, Content::Bytes(initramfs));
    slot.add(layout::ROOT_FILE, Content::File(squashed.clone()));
    slot.add(layout::NOTICES_FILE, Content::Bytes(notices.into()));
    if let Some(pi) = &parts.pi {
        pi.add_to_slot(&mut slot)?;
    }
    if slot.content_bytes().with_context(failed_to("read", &squashed))? > SLOT_CONTENT_BYTES_MAX {
        tree.squash(&work.directory("compressed")?, &squashed, root::COMPRESSED)?;
        notes.push(
            "The root file system was compressed to fit in its slot, so the node boots more \
             slowly. Use a release build of bramble."
                .into(),
        );
    }
    let mut files = BTreeMap::new();
    for (name, content) in slot.files() {
        files.insert(
            name.to_string(),
            digest_of(content).with_context(|| format!("failed to read {name}"))?,
        );
    }
    let release = Release { version: version.clone(), board: board.name().into(), files };
    slot.add(layout::RELEASE_FILE, Content::Bytes(release.render().into_bytes()));
    Ok((slot, version, notes))
}

fn digest_of(content: &Content) -> io::Result<String> {
    let mut digest = IoWrapper(Sha256::new());
    io::copy(&mut content.reader()?, &mut digest)?;
    Ok(hex::encode(digest.0.finalize()))
}

/// Returns the MBR type and byte range of each partition.
fn partitions(data: u64) -> [(u8, std::ops::Range<u64>); 4] {
    let mut next = layout::ALIGN_BYTES;
    let kinds = [layout::TYPE_FAT32, layout::TYPE_FAT32, layout::TYPE_FAT32, layout::TYPE_LINUX];
    let sizes = [layout::CONFIG_BYTES, layout::SLOT_BYTES, layout::SLOT_BYTES, data];
    let mut index = 0;
    kinds.map(|kind| {
        let start = next;
        next += sizes[index];
        index += 1;
        (kind, start..next)
    })
}

fn write_disk(
    options: &BuildOptions,
    parts: &Parts,
    slot: &Volume,
    work: &WorkDir,
    path: &Path,
) -> Result<(VolumeSize, u64), DiskError> {
    let [config, a, b, data] = partitions(data::size(&options.preload)?);
    let bytes = options.size.unwrap_or(data.1.end).next_multiple_of(SECTOR_BYTES);
    let mut disk = File::create_new(path).with_context(failed_to("write", path))?;
    disk.set_len(bytes).with_context(failed_to("write", path))?;
    let mut volume = |range: &(u8, std::ops::Range<u64>), volume: &Volume, name: &str| {
        let seek = disk.seek(SeekFrom::Start(range.1.start));
        seek.with_context(failed_to("write", path))?;
        let bytes = range.1.end - range.1.start;
        volume.write(&mut disk, bytes).with_context(|| format!("failed to write partition {name}"))
    };
    let bios = (options.board == Board::X86).then(|| grub::bios(&parts.firmware, work.top()));
    let bios = bios.transpose()?;
    volume(&config, &first_partition(options, parts, work)?, layout::CONFIG_LABEL)?;
    let written = volume(&a, slot, layout::SLOT_A_LABEL)?;
    volume(&b, &Volume::new(layout::SLOT_B_LABEL), layout::SLOT_B_LABEL)?;
    let file_system = work.path("data.ext4");
    data::make(work.top(), &file_system, data.1.end - data.1.start, &options.preload)?;
    copy_into(&file_system, &mut disk, data.1.start)?;
    let table = [config, a, b, data].map(|(kind, bytes)| Partition::new(kind, bytes));
    let mut entries = Vec::new();
    for partition in table {
        entries.push(partition.map_err(|error| DiskError::Mbr(path.display().to_string(), error))?);
    }
    let table: [Partition; 4] = entries.try_into().expect("the table has four partitions");
    let code = bios.as_ref().map_or(&[][..], |bios| &bios.code);
    let mbr_sector = mbr::write(code, options.board.disk_signature(), &table);
    let core = bios.as_ref().map_or(&[][..], |bios| &bios.core);
    disk.seek(SeekFrom::Start(0))
        .and_then(|_| disk.write_all(&mbr_sector))
        .and_then(|()| disk.write_all(core))
        .and_then(|()| disk.sync_all())
        .with_context(failed_to("write", path))?;
    Ok((written, bytes))
}

fn first_partition(
    options: &BuildOptions,
    parts: &Parts,
    work: &WorkDir,
) -> Result<Volume, DiskError> {
    let mut first = Volume::new(layout::CONFIG_LABEL);
    first.add(layout::CONFIG_FILE, Content::Bytes(config::TEMPLATE.into()));
    match &parts.pi {
        Some(pi) => {
            pi.add_to_config_partition(&mut first);
            let autoboot = boot::write_autoboot(boot::BootChoice::permanent(Slot::A)).into_bytes();
            first.add(layout::AUTOBOOT_FILE, Content::Bytes(autoboot));
        }
        None => {
            let (path, binary) = grub::uefi(options.board, &parts.firmware, work.top())?;
            first.add(path, Content::Bytes(binary));
            let text = grub::configuration(options.board);
            first.add(layout::GRUB_CONFIG_FILE, Content::Bytes(text.into_bytes()));
            let autoboot = boot::write_grub(None, boot::BootChoice::permanent(Slot::A));
            let autoboot = autoboot.expect("two slots fit into an empty block");
            first.add(layout::GRUB_ENVIRONMENT_FILE, Content::Bytes(autoboot));
        }
    }
    Ok(first)
}

/// Copies a file to an offset on the disk, skipping all-zero chunks.
fn copy_into(source: &Path, disk: &mut File, start: u64) -> Result<(), DiskError> {
    let mut file = File::open(source).with_context(failed_to("read", source))?;
    let mut chunk = vec![0; COPY_BYTES];
    let mut position = start;
    loop {
        let read = file.read(&mut chunk).with_context(failed_to("read", source))?;
        if read == 0 {
            return Ok(());
        }
        if chunk[..read].iter().any(|byte| *byte != 0) {
            disk.seek(SeekFrom::Start(position))
                .and_then(|_| disk.write_all(&chunk[..read]))
                .with_context(|| "failed to write the data partition".into())?;
        }
        position += read as u64;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn release_names_are_validated() {
        for good in ["next", "0.1.0-2026.12.18+a~b_c"] {
            assert!(check_release(good).is_ok(), "{good}");
        }
        for bad in ["", "a b", "a\"", "a\nb", "ä", &"x".repeat(65)] {
            assert!(check_release(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn partitions_follow_each_other_at_erase_blocks() {
        let partitions = partitions(layout::DATA_BYTES);
        assert_eq!(partitions[0].1.start, layout::ALIGN_BYTES);
        for pair in partitions.windows(2) {
            assert_eq!(pair[0].1.end, pair[1].1.start);
        }
        for (_, bytes) in &partitions {
            assert_eq!(
                (bytes.start % layout::ALIGN_BYTES, bytes.end % layout::ALIGN_BYTES),
                (0, 0)
            );
        }
        assert_eq!(partitions.map(|(kind, _)| kind), [0x0c, 0x0c, 0x0c, 0x83]);
    }
}

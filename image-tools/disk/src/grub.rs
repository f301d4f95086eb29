//! Builds GRUB for BIOS and UEFI, and the configuration that selects a slot.

use super::board::Board;
use super::error::{DiskError, ErrorContext, failed_to};
use super::mbr::{CODE_BYTES, SECTOR_BYTES};
use super::tool::{run, tool};
use bramble_image_format::layout;
use std::fs;
use std::path::{Path, PathBuf};

/// The modules that GRUB needs to find its configuration, save the slot choice and boot a kernel.
const MODULES: &[&str] = &[
    "part_msdos",
    "fat",
    "normal",
    "linux",
    "loadenv",
    "test",
    "regexp",
    "echo",
    "sleep",
    "reboot",
    "configfile",
    "datehook",
];
/// Offset in the boot sector of the jump that skips the drive number fixup. Some BIOSes pass the
/// wrong drive number, so the jump is replaced with two NOPs, as grub-install does.
const DRIVE_CHECK_AT: usize = 0x66;
const NOPS: [u8; 2] = [0x90, 0x90];

/// GRUB's code before the first partition.
pub struct Bios {
    /// Boot code for the MBR.
    pub code: Vec<u8>,
    /// The core image, which starts at the second sector.
    pub core: Vec<u8>,
}

/// Builds the BIOS boot code.
///
/// # Errors
/// A file is missing from the package, or `grub-mkimage` failed.
pub fn bios(packages: &[PathBuf], work_dir: &Path) -> Result<Bios, DiskError> {
    let directory = directory(packages, "i386-pc")?;
    let boot_image = directory.join("boot.img");
    let mut code = fs::read(&boot_image).with_context(failed_to("read", &boot_image))?;
    code.truncate(CODE_BYTES);
    if code.len() < CODE_BYTES {
        return Err(DiskError::Refused(format!("{} is too short", boot_image.display())));
    }
    code[DRIVE_CHECK_AT..DRIVE_CHECK_AT + 2].copy_from_slice(&NOPS);
    let core = image(&directory, "i386-pc", "(,msdos1)/boot/grub", &["biosdisk"], work_dir)?;
    let capacity = layout::ALIGN_BYTES - SECTOR_BYTES;
    if core.len() as u64 > capacity {
        return Err(DiskError::Refused("GRUB does not fit before the first partition".into()));
    }
    Ok(Bios { code, core })
}

/// Builds the UEFI executable and returns it with the path that the firmware loads it from.
///
/// # Errors
/// See [`bios`].
pub fn uefi(
    board: Board,
    packages: &[PathBuf],
    work_dir: &Path,
) -> Result<(&'static str, Vec<u8>), DiskError> {
    let (format, path) = match board {
        Board::X86 => ("x86_64-efi", "EFI/BOOT/BOOTX64.EFI"),
        _ => ("arm64-efi", "EFI/BOOT/BOOTAA64.EFI"),
    };
    // GRUB prepends the partition that it was loaded from to the prefix.
    // Without a video driver, it passes no frame buffer to the kernel, and the screen stays blank.
    let modules = ["gzio", "efi_gop"];
    let binary = image(&directory(packages, format)?, format, "/boot/grub", &modules, work_dir)?;
    Ok((path, binary))
}

fn directory(packages: &[PathBuf], format: &str) -> Result<PathBuf, DiskError> {
    let mut candidates = packages.iter().map(|tree| tree.join("usr/lib/grub").join(format));
    let found = candidates.find(|path| path.is_dir());
    found
        .ok_or_else(|| DiskError::Refused(format!("the packages do not contain GRUB for {format}")))
}

fn image(
    directory: &Path,
    format: &str,
    prefix: &str,
    extra_modules: &[&str],
    work_dir: &Path,
) -> Result<Vec<u8>, DiskError> {
    let output_path = work_dir.join(format!("grub-{format}"));
    let mut command = tool("grub-mkimage");
    command.arg("-d").arg(directory).args(["-O", format, "-p", prefix]).arg("-o").arg(&output_path);
    run(command.args(MODULES).args(extra_modules))?;
    fs::read(&output_path).with_context(failed_to("read", &output_path))
}

/// Returns `grub.cfg`. A trial slot boots at most once, and not at all if the attempt cannot be
/// recorded. If a slot's kernel is unreadable, the other slot boots with the fallback argument.
pub fn configuration(board: Board) -> String {
    let arguments = board.kernel_cmdline();
    let [slot, fallback, a, b] = [
        layout::SLOT_ARGUMENT.into(),
        layout::FALLBACK_ARGUMENT.into(),
        partition(layout::SLOT_A_PARTITION),
        partition(layout::SLOT_B_PARTITION),
    ];
    let (variable, mark) = (layout::BOOT_MARK_VARIABLE, layout::BOOT_MARK_ARGUMENT);
    let (kernel, initramfs) = (layout::KERNEL_FILE, layout::INITRAMFS_FILE);
    format!(
        r#"# Boots slot a or b. The node stores its choice in grubenv.
set timeout=0
regexp --set=1:disk '^([^,]+),' "$root"
load_env
set run=a
if [ "$slot" = b ]; then set run=b; fi
if [ "$try" = a -o "$try" = b ]; then
    set once=$try
    set try=
    if save_env try; then set run=$once; fi
fi
# Tells this disk from another with the same image.
set {variable}=$YEAR-$MONTH-$DAY-$HOUR-$MINUTE-$SECOND
if save_env {variable}; then set mark={mark}=${variable}; fi
function boot_slot {{
    set part={a}
    if [ "$1" = b ]; then set part={b}; fi
    if linux ($disk,$part)/{kernel} {arguments} {slot}=$1 $mark $2; then
        if initrd ($disk,$part)/{initramfs}; then boot; fi
    fi
}}
boot_slot $run
set other=b
if [ $run = b ]; then set other=a; fi
echo "bramble: failed to boot slot $run, trying slot $other"
boot_slot $other {fallback}=1
echo "bramble: failed to boot either slot. Reflash the card"
sleep 30
reboot
"#
    )
}

fn partition(number: u32) -> String {
    format!("msdos{number}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn configuration_matches_the_disk_layout() {
        let text = configuration(Board::X86);
        for part in [
            "($disk,$part)/vmlinuz console=tty0",
            "bramble.slot=$1",
            "set part=msdos2",
            "set part=msdos3",
            "if save_env try",
            "boot_slot $other bramble.fallback=1",
        ] {
            assert!(text.contains(part), "{part} in {text}");
        }
        // The attempt is recorded before the kernel is read.
        assert!(text.find("save_env try") < text.find("linux ("));
        assert!(configuration(Board::Arm64Uefi).contains("ttyAMA0"));
    }
}

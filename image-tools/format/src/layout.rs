//! The layout of a node's disk: an MBR, a configuration partition, two slots and a data partition.

use super::Slot;

/// Sector size in bytes, as used by the MBR and FAT.
pub const SECTOR_BYTES: u64 = 512;
/// Partition alignment, which matches an SD card's erase block.
pub const ALIGN_BYTES: u64 = 4 << 20;

/// The partition that users see on a PC. Partition numbers are 1-based, as in Linux and GRUB.
pub const CONFIG_PARTITION: u32 = 1;
pub const SLOT_A_PARTITION: u32 = 2;
pub const SLOT_B_PARTITION: u32 = 3;
pub const DATA_PARTITION: u32 = 4;

/// MBR type bytes: FAT32 with LBA, Linux.
pub const TYPE_FAT32: u8 = 0x0c;
pub const TYPE_LINUX: u8 = 0x83;

/// Default size of the configuration partition, in bytes.
pub const CONFIG_BYTES: u64 = 64 << 20;
/// Default size of each slot, in bytes.
pub const SLOT_BYTES: u64 = 128 << 20;
/// Size of the data partition in an image, before the first boot grows it, in bytes.
pub const DATA_BYTES: u64 = 32 << 20;

/// Volume labels. A slot may carry either slot label, because an update file can be written to
/// either slot. Always find slots by partition number, never by label.
pub const CONFIG_LABEL: &str = "BRAMBLE";
pub const SLOT_A_LABEL: &str = "BRAMBLE-A";
pub const SLOT_B_LABEL: &str = "BRAMBLE-B";
pub const DATA_LABEL: &str = "BRAMBLE-DATA";

/// Files on the configuration partition.
pub const CONFIG_FILE: &str = "bramble.toml";
pub const STATUS_FILE: &str = "status.txt";
pub const BOOTSTRAP_FILE: &str = "founding.bramble";
pub const GRUB_CONFIG_FILE: &str = "boot/grub/grub.cfg";
pub const GRUB_ENVIRONMENT_FILE: &str = "boot/grub/grubenv";
pub const AUTOBOOT_FILE: &str = "autoboot.txt";

/// Files in a slot.
pub const KERNEL_FILE: &str = "vmlinuz";
pub const INITRAMFS_FILE: &str = "initramfs";
pub const ROOT_FILE: &str = "root.squashfs";
pub const RELEASE_FILE: &str = "release.toml";

/// Mount points on a node. The running slot is mounted read-only.
pub const BOOT_DIR: &str = "/boot";
pub const SLOT_DIR: &str = "/run/slot";
pub const DATA_DIR: &str = "/var/lib/bramble";
/// Subdirectories of the data directory, for image archives to load on first boot, update files
/// waiting to be staged, and PID 1's state.
pub const PRELOAD_DIR: &str = "preload";
pub const UPDATE_DIR: &str = "os-update";
pub const NODE_DIR: &str = "node";

/// PID 1's root-only control socket.
pub const SOCKET: &str = "/run/bramble-init.sock";

/// Files in the initramfs: `bramble-init` and the list of modules that it loads. The list has one
/// path per line, in dependency order.
pub const INIT_FILE: &str = "init";
pub const MODULES_FILE: &str = "etc/modules-load";
/// Marker line in the module list. Modules after it are loaded only until the boot disk appears.
pub const DISK_PROBE_MODULES_MARKER: &str = "# until the disk is there";
/// Files in the root file system: `bramble-init`, the executables that it starts, and the list of
/// modules to load, with one name per line.
pub const ROOT_INIT: &str = "/sbin/bramble-init";
pub const BRAMBLE: &str = "/usr/bin/bramble";
pub const BUSYBOX: &str = "/bin/busybox";
pub const ROOT_MODULES_FILE: &str = "/etc/modules";
/// The public CA roots shipped in the image, and the trust store path that TLS clients read.
pub const CA_ROOTS: &str = "/usr/share/ca-certificates/roots.crt";
pub const TRUST_STORE: &str = "/etc/ssl/certs/ca-certificates.crt";

/// Kernel argument with the running slot: `bramble.slot=a`.
pub const SLOT_ARGUMENT: &str = "bramble.slot";

/// Kernel argument that is set when the boot loader fell back to this slot because the selected
/// slot was unreadable.
pub const FALLBACK_ARGUMENT: &str = "bramble.fallback";

/// Returns a slot's partition number.
pub fn slot_partition(slot: Slot) -> u32 {
    match slot {
        Slot::A => SLOT_A_PARTITION,
        Slot::B => SLOT_B_PARTITION,
    }
}

//! Layout of a node's disk: MBR, a partition for settings, two slots, data.

use super::Slot;

/// Bytes of a sector, the unit of MBR and FAT.
pub const SECTOR_BYTES: u64 = 512;
/// Partitions begin at multiples of this size: an SD card's erase block.
pub const ALIGN_BYTES: u64 = 4 << 20;

/// Number of the partition that users see on a PC, counted from 1 as in Linux and GRUB.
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

/// Volume labels. A slot's file system may have the label of either slot, because an update does
/// not know into which one it will be written. So slots are found by their number, never by their
/// label.
pub const CONFIG_LABEL: &str = "BRAMBLE";
pub const SLOT_A_LABEL: &str = "BRAMBLE-A";
pub const SLOT_B_LABEL: &str = "BRAMBLE-B";
pub const DATA_LABEL: &str = "BRAMBLE-DATA";

/// Files on the configuration partition.
pub const CONFIG_FILE: &str = "bramble.toml";
pub const STATUS_FILE: &str = "status.txt";
pub const FOUNDING_FILE: &str = "founding.bramble";
pub const GRUB_CONFIG_FILE: &str = "boot/grub/grub.cfg";
pub const GRUB_ENVIRONMENT_FILE: &str = "boot/grub/grubenv";
pub const AUTOBOOT_FILE: &str = "autoboot.txt";

/// Files in a slot.
pub const KERNEL_FILE: &str = "vmlinuz";
pub const INITRAMFS_FILE: &str = "initramfs";
pub const ROOT_FILE: &str = "root.squashfs";
pub const RELEASE_FILE: &str = "release.toml";

/// Where a node mounts its partitions; the running slot is read-only.
pub const BOOT_DIR: &str = "/boot";
pub const SLOT_DIR: &str = "/run/slot";
pub const DATA_DIR: &str = "/var/lib/bramble";
/// Below the data directory: image archives for the first start, update files before they are
/// written to a slot, and PID 1's own files.
pub const PRELOAD_DIR: &str = "preload";
pub const UPDATE_DIR: &str = "os-update";
pub const NODE_DIR: &str = "node";

/// PID 1's socket, which only root may use.
pub const SOCKET: &str = "/run/bramble-init.sock";

/// Files in the initramfs: `bramble-init`, and the list of modules that it loads, with one path per
/// line, each after its dependencies.
pub const INIT_FILE: &str = "init";
pub const MODULES_FILE: &str = "etc/modules-load";
/// A line of that file: modules after it are loaded only until the disk is found.
pub const MODULES_UNTIL_DISK: &str = "# until the disk is there";
/// Files in the root: the same program, the programs it starts, and the list of modules to load
/// there, with one name per line.
pub const ROOT_INIT: &str = "/sbin/bramble-init";
pub const BRAMBLE: &str = "/usr/bin/bramble";
pub const BUSYBOX: &str = "/bin/busybox";
pub const ROOT_MODULES_FILE: &str = "/etc/modules";
/// The public CA roots in the root, and the bundle that programs read.
pub const CA_ROOTS: &str = "/usr/share/ca-certificates/roots.crt";
pub const TRUST_STORE: &str = "/etc/ssl/certs/ca-certificates.crt";

/// Kernel argument with the running slot: `bramble.slot=a`.
pub const SLOT_ARGUMENT: &str = "bramble.slot";

/// Kernel argument that is set if the other slot should have been started but could not be read.
pub const FALLBACK_ARGUMENT: &str = "bramble.fallback";

/// Number of a slot's partition.
pub fn slot_partition(slot: Slot) -> u32 {
    match slot {
        Slot::A => SLOT_A_PARTITION,
        Slot::B => SLOT_B_PARTITION,
    }
}

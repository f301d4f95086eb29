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

/// MBR type bytes: FAT32 with LBA, EFI system partition, Linux.
pub const TYPE_FAT32: u8 = 0x0c;
pub const TYPE_EFI: u8 = 0xef;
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
pub const IMAGER_FILE: &str = "rpi-preseed.toml";
/// Either file makes the node leave its cluster. Windows hides the extension that it adds.
pub const RESET_FILES: [&str; 2] = ["reset", "reset.txt"];
pub const BOOTSTRAP_FILE: &str = "founding.bramble";
pub const GRUB_CONFIG_FILE: &str = "boot/grub/grub.cfg";
pub const GRUB_ENVIRONMENT_FILE: &str = "boot/grub/grubenv";
pub const AUTOBOOT_FILE: &str = "autoboot.txt";

/// Files in a slot.
pub const KERNEL_FILE: &str = "vmlinuz";
pub const INITRAMFS_FILE: &str = "initramfs";
pub const ROOT_FILE: &str = "root.squashfs";
pub const RELEASE_FILE: &str = "release.toml";
pub const NOTICES_FILE: &str = "notices.txt";

/// Mount points on a node. The running slot is mounted read-only.
pub const BOOT_DIR: &str = "/boot";
pub const SLOT_DIR: &str = "/run/slot";
pub const DATA_DIR: &str = "/var/lib/bramble";
/// The file in a node's data directory with the API port that the cluster has set.
pub const API_PORT_FILE: &str = "api-port";
/// The data partition of the system disk. It holds the data directory unless a data disk does.
pub const SYSTEM_DATA_DIR: &str = "/run/system-data";
/// Further disks are mounted in this directory.
pub const DISKS_DIR: &str = "/mnt";
/// Directories that are kept in the data directory, so that apps can store files in them.
pub const PERSISTENT_DIRS: [&str; 6] = ["/data", "/home", "/media", "/opt", "/srv", "/var"];
/// Subdirectories of the data directory, for image archives to load on first boot, update files
/// waiting to be staged, and [`PERSISTENT_DIRS`].
pub const PRELOAD_DIR: &str = "preload";
pub const UPDATE_DIR: &str = "os-update";
pub const HOST_DIR: &str = "host-directories";
/// PID 1's state, in [`SYSTEM_DATA_DIR`].
pub const NODE_DIR: &str = "node";

/// Exists while the clock rests on a saved time or on another node, and is thus no evidence of the date.
pub const RESTORED_CLOCK: &str = "/run/bramble-clock-restored";
/// PID 1's root-only control socket.
pub const SOCKET: &str = "/run/bramble-init.sock";

/// `bramble-init` in the initramfs.
pub const INIT_FILE: &str = "init";
/// Files in the root file system: `bramble-init` and the executables that it starts.
pub const ROOT_INIT: &str = "/sbin/bramble-init";
pub const BRAMBLE: &str = "/usr/bin/bramble";
pub const BUSYBOX: &str = "/bin/busybox";
/// The modules that no device causes to be loaded, with one name per line. The initramfs has its own.
pub const MODULES_FILE: &str = "/etc/modules";
/// The public CA roots shipped in the image, and the trust store path that TLS clients read.
pub const CA_ROOTS: &str = "/usr/share/ca-certificates/roots.crt";
pub const TRUST_STORE: &str = "/etc/ssl/certs/ca-certificates.crt";

/// Kernel argument with the running slot: `bramble.slot=a`.
pub const SLOT_ARGUMENT: &str = "bramble.slot";

/// Kernel argument that is set when the boot loader fell back to this slot because the selected
/// slot was unreadable.
pub const FALLBACK_ARGUMENT: &str = "bramble.fallback";

/// Kernel argument with a value that GRUB has just saved as [`BOOT_MARK_VARIABLE`] on the disk from
/// which it boots. All images are alike, so nothing else distinguishes that disk from another.
pub const BOOT_MARK_ARGUMENT: &str = "bramble.disk";
pub const BOOT_MARK_VARIABLE: &str = "booted";

/// Returns a slot's partition number.
pub fn slot_partition(slot: Slot) -> u32 {
    match slot {
        Slot::A => SLOT_A_PARTITION,
        Slot::B => SLOT_B_PARTITION,
    }
}

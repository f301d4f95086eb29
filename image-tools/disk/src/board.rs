//! Supported boards, and the packages and kernel features that each one needs. [`super::hardware`]
//! derives the drivers.

use clap::ValueEnum;

/// A hardware platform.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Board {
    /// Raspberry Pi 3, 4, 400 and Compute Module 4
    Pi,
    /// ARM machines and virtual machines with UEFI
    Arm64Uefi,
    /// PCs and virtual machines with BIOS or UEFI
    X86,
    /// Raspberry Pi 5, with a newer kernel
    Pi5,
}

/// The Debian suite with the Pi 5's kernel. Ethernet and USB are behind the RP1 chip, whose
/// drivers arrived in Linux 6.18.
const PI_5_SUITE: &str = "trixie-backports";

/// File system modules, loaded before the root is mounted.
pub const FILE_SYSTEMS: &[&str] =
    &["nls_cp437", "nls_ascii", "nls_utf8", "vfat", "ext4", "loop", "squashfs"];
/// The Pi's reset driver, without which a crashed kernel never reboots, and what its disk controllers
/// depend on: interrupts, clocks, pins and regulators.
const BOOT_PI: &[&str] =
    &["bcm2835_wdt", "reset_raspberrypi", "fixed", "gpio_regulator", "phy_generic"];
const BOOT_PI_5: &[&str] = &[
    "bcm2835_wdt",
    "pinctrl_brcmstb_bcm2712",
    "gpio_brcmstb",
    "fixed",
    "gpio_regulator",
    "irq_bcm2712_mip",
    "clk_rp1",
    "pinctrl_rp1",
];
/// Every module with this prefix is in the image, so that any nftables rule can be loaded.
pub const NFTABLES_PREFIX: &str = "nft_";

/// Container and networking modules, loaded once bramble responds. The kernel loads any that are
/// needed earlier on demand.
const CONTAINERS: &[&str] = &[
    "overlay",
    "veth",
    "bridge",
    "af_packet",
    "nf_tables",
    "nft_chain_nat",
    "nft_nat",
    "nft_masq",
    "nft_redir",
    "nft_ct",
    "nft_fib_inet",
    "nft_reject_inet",
    "nft_reject_ipv4",
    "nf_conntrack_netlink",
    "nft_limit",
    "nft_log",
    "nft_numgen",
    "nft_hash",
    // No device causes this module to be loaded, but it provides devices for apps.
    "i2c_dev",
];
/// Modules that are included in the image and loaded on demand.
const ON_DEMAND: &[&str] = &[
    // Containers
    "tcp_diag",
    "udp_diag",
    "macvlan",
    "vxlan",
    "tun",
    // Its dependencies include the CPU-specific ChaCha20, Poly1305 and Curve25519 modules.
    "wireguard",
    "fuse",
    // Volumes. The kernel loads the checksum, character set and ciphers by name.
    "loop",
    "btrfs",
    "crc32c",
    "nfsv3",
    "nfsv4",
    "cifs",
    "nls_utf8",
    "cmac",
    "ccm",
    "gcm",
    "ctr",
    "ghash_generic",
    "sha512_generic",
    "hmac",
    "md5",
    // Further disks
    "exfat",
];
/// Hashes that newer kernels build in.
const OPTIONAL_MODULES: &[&str] = &["ghash_generic", "sha512_generic"];
/// The modules required of a Raspberry Pi vendor kernel, whose configuration changes between
/// releases: SD card, network and containers.
const VENDOR_REQUIRED_MODULES: &[&str] = &[
    "sdhci_iproc",
    "vfat",
    "ext4",
    "squashfs",
    "genet",
    "smsc95xx",
    "lan78xx",
    "brcmfmac",
    "overlay",
    "veth",
    "bridge",
    "nf_tables",
    "wireguard",
];

/// USB adapters for SSDs that stall under UAS on a Pi, as Home Assistant OS lists them. They use the
/// older protocol. The kernel's parameter has room for ten.
const BROKEN_UAS: [&str; 10] = [
    "14b0:0206",
    "152d:0562",
    "152d:0578",
    "152d:0579",
    "152d:1561",
    "174c:0829",
    "174c:225c",
    "174c:55aa",
    "2109:0715",
    "7825:a2a4",
];

/// An executable that is copied from a package into the image. Its shared libraries are resolved
/// automatically.
pub struct Program {
    pub package: &'static str,
    /// Path in both the package and the root file system. `bin` and `sbin` are equivalent to
    /// `usr/bin` and `usr/sbin`.
    pub path: &'static str,
}

const PROGRAMS: &[Program] = &[
    Program { package: "nftables", path: "usr/sbin/nft" },
    Program { package: "e2fsprogs", path: "usr/sbin/e2fsck" },
    Program { package: "e2fsprogs", path: "usr/sbin/mke2fs" },
    Program { package: "util-linux", path: "usr/sbin/blkid" },
    Program { package: "btrfs-progs", path: "usr/bin/btrfs" },
    Program { package: "btrfs-progs", path: "usr/sbin/mkfs.btrfs" },
    Program { package: "tar", path: "usr/bin/tar" },
    Program { package: "dropbear-bin", path: "usr/sbin/dropbear" },
    Program { package: "dropbear-bin", path: "usr/bin/dropbearkey" },
];
const PROGRAMS_PI: &[Program] = &[
    Program { package: "wpasupplicant", path: "usr/sbin/wpa_supplicant" },
    Program { package: "iw", path: "usr/sbin/iw" },
];

impl Board {
    /// Whether the initramfs is compressed, and its file system modules are left out of the root. The many
    /// drivers for x86 need the space. Otherwise, the download is smaller with uncompressed duplicates.
    pub fn saves_slot_space(self) -> bool {
        self == Self::X86
    }

    /// Returns the MBR disk signature for this board. Some systems require a signature.
    pub fn disk_signature(self) -> u32 {
        0x6272_0000 + self as u32
    }

    /// Returns the board that a disk was built for, or `None` if it is not a bramble image.
    pub fn from_disk_signature(signature: u32) -> Option<Board> {
        let mut all = Board::value_variants().iter().copied();
        all.find(|board| board.disk_signature() == signature)
    }

    /// Returns the board name used in `release.toml` and update files.
    pub fn name(self) -> &'static str {
        match self {
            Board::Pi => "pi",
            Board::Pi5 => "pi5",
            Board::Arm64Uefi => "arm64-uefi",
            Board::X86 => "x86",
        }
    }

    /// Returns the Debian architecture name.
    pub fn architecture(self) -> &'static str {
        if self == Board::X86 { "amd64" } else { "arm64" }
    }

    /// Returns the CPU architecture name used by `cross/build.sh`.
    pub fn cpu(self) -> &'static str {
        if self == Board::X86 { "x86_64" } else { "aarch64" }
    }

    /// Returns the target triples of this project's builds. The compiler determines the C library
    /// (`cross/toolchain.sh`).
    pub fn targets(self) -> [&'static str; 2] {
        match self {
            Board::X86 => ["x86_64-unknown-linux-gnu", "x86_64-unknown-linux-musl"],
            _ => ["aarch64-unknown-linux-gnu", "aarch64-unknown-linux-musl"],
        }
    }

    /// Returns the ELF `e_machine` value.
    pub fn elf_machine(self) -> object::Architecture {
        if self == Board::X86 {
            object::Architecture::X86_64
        } else {
            object::Architecture::Aarch64
        }
    }

    /// Returns the metapackage that depends on the latest kernel.
    pub fn kernel(self) -> &'static str {
        match self {
            Board::X86 => "linux-image-amd64",
            // With the Pi 5's 16 KB pages, programs that were built for 4 KB pages would fail.
            Board::Pi | Board::Pi5 | Board::Arm64Uefi => "linux-image-arm64",
        }
    }

    /// Returns the Debian suite that provides the kernel, or `None` to use the build host's suite.
    pub fn kernel_suite(self) -> Option<&'static str> {
        (self == Board::Pi5).then_some(PI_5_SUITE)
    }

    /// Returns whether the Raspberry Pi firmware boots the image, rather than GRUB.
    pub fn is_pi(self) -> bool {
        matches!(self, Board::Pi | Board::Pi5)
    }

    /// Returns the firmware packages to take from the kernel's suite. They replace the older
    /// files in the build host's suite.
    pub fn suite_firmware(self) -> &'static [&'static str] {
        if self == Board::Pi5 { &["firmware-brcm80211", "firmware-realtek"] } else { &[] }
    }

    pub fn programs(self) -> impl Iterator<Item = &'static Program> {
        let board_programs = if self.is_pi() { PROGRAMS_PI } else { &[] };
        PROGRAMS.iter().chain(board_programs)
    }

    /// Returns the firmware and boot loader packages. Their dependencies are not needed.
    pub fn firmware(self) -> &'static [&'static str] {
        match self {
            Board::Pi => {
                &["raspi-firmware", "firmware-brcm80211", "firmware-realtek", "wireless-regdb"]
            }
            Board::Pi5 => &["wireless-regdb"],
            Board::Arm64Uefi => &["grub-efi-arm64-bin", "firmware-realtek"],
            Board::X86 => {
                &["grub-pc-bin", "grub-efi-amd64-bin", "firmware-realtek", "firmware-misc-nonfree"]
            }
        }
    }

    /// Returns the modules to load on every boot, before searching for the boot disk.
    pub fn first_modules(self) -> impl Iterator<Item = &'static str> {
        let board_modules = match self {
            Board::Pi => BOOT_PI,
            Board::Pi5 => BOOT_PI_5,
            Board::Arm64Uefi | Board::X86 => &[],
        };
        FILE_SYSTEMS.iter().chain(board_modules).copied()
    }

    /// Returns the modules that init loads explicitly after boot.
    pub fn loaded_modules(self) -> &'static [&'static str] {
        CONTAINERS
    }

    /// Returns the modules in the image, other than drivers.
    pub fn modules(self) -> impl Iterator<Item = &'static str> {
        self.first_modules().chain(CONTAINERS.iter().chain(ON_DEMAND).copied())
    }

    /// Returns the modules that the distribution's kernel must provide or, if `vendor_kernel` is
    /// set, the modules that the vendor kernel must provide.
    pub fn needed_modules(self, vendor_kernel: bool) -> Vec<&'static str> {
        if vendor_kernel {
            return VENDOR_REQUIRED_MODULES.to_vec();
        }
        self.modules().filter(|name| !OPTIONAL_MODULES.contains(name)).collect()
    }

    /// Returns the kernel command line without the slot. PID 1 writes to the last console.
    pub fn kernel_cmdline(self) -> String {
        let board_args = match self {
            Board::Pi => "console=tty1 console=ttyS1,115200 cgroup_enable=memory",
            Board::Pi5 => "console=tty1 console=ttyAMA10,115200 cgroup_enable=memory",
            Board::Arm64Uefi => "console=tty0 console=ttyAMA0",
            // On a single CPU the kernel would patch out its SMP locks, which takes a second under
            // emulation and gains almost nothing elsewhere.
            Board::X86 => "console=tty0 console=ttyS0,115200 noreplace-smp",
        };
        // `cryptomgr.notests` skips the cipher self-tests that the distribution's kernel would run
        // on every boot.
        let arguments = format!("{board_args} panic=10 cryptomgr.notests ro quiet loglevel=4");
        if self.is_pi() {
            format!("{arguments} usb-storage.quirks={}:u", BROKEN_UAS.join(":u,"))
        } else {
            arguments
        }
    }
}

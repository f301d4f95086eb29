//! Raspberry Pi boot files, from the distribution's packages or from a directory of vendor files.

use super::board::Board;
use super::device_tree::Nodes;
use super::error::{DiskError, ErrorContext, failed_to};
use super::fat::{Content, Volume};
use bramble_image_format::pi_settings::{CMDLINE_FILE, CONFIG_FILE, DEFAULTS_DIR};
use std::fs;
use std::path::{Path, PathBuf};

/// The first-stage boot loader. Before the Pi 4, the SoC loads it directly, and only from the first
/// partition.
const FIRST_STAGE: &str = "bootcode.bin";
/// The second-stage firmware and its fixup files. The camera and debug variants are omitted.
const STAGES: [&str; 4] = ["start.elf", "fixup.dat", "start4.elf", "fixup4.dat"];
/// Models before the Pi 5, each with its device tree (as Debian names it), second-stage firmware
/// and fixup file.
const MODELS: [(&str, [&str; 3]); 7] = [
    ("3 B", ["bcm2837-rpi-3-b.dtb", "start.elf", "fixup.dat"]),
    ("3 B+", ["bcm2837-rpi-3-b-plus.dtb", "start.elf", "fixup.dat"]),
    ("3 A+", ["bcm2837-rpi-3-a-plus.dtb", "start.elf", "fixup.dat"]),
    ("Zero 2 W", ["bcm2837-rpi-zero-2-w.dtb", "start.elf", "fixup.dat"]),
    ("4 B", ["bcm2711-rpi-4-b.dtb", "start4.elf", "fixup4.dat"]),
    ("400", ["bcm2711-rpi-400.dtb", "start4.elf", "fixup4.dat"]),
    ("CM4", ["bcm2711-rpi-cm4-io.dtb", "start4.elf", "fixup4.dat"]),
];
/// Device trees for the C1 and D0 steppings of the Pi 5's SoC. The Pi 5's firmware is in onboard
/// flash.
const PI_5_TREES: [&str; 2] = ["bcm2712-rpi-5-b.dtb", "bcm2712-d-rpi-5-b.dtb"];
/// The firmware loads the C1 tree on every Pi 5, and applies this overlay on a D0 board.
const D0_OVERLAY: &str = "overlays/bcm2712d0.dtbo";
/// The vendor kernel for all 64-bit models.
const KERNEL: &str = "kernel8.img";

/// Kernel, modules and firmware of a Pi.
pub struct PiFiles {
    pub kernel: PathBuf,
    /// `lib/modules/VERSION`.
    pub modules: PathBuf,
    board: Board,
    /// The directory with the boot firmware. A Pi 5 does not need it.
    firmware: Option<PathBuf>,
    /// The directory with the device trees.
    trees: PathBuf,
    overlays: Option<PathBuf>,
    /// Whether this is the vendor kernel, which needs different firmware settings.
    vendor_kernel: bool,
}

impl PiFiles {
    /// Uses the distribution's firmware packages, device trees, kernel and modules.
    ///
    /// # Errors
    /// A required file is missing from the packages.
    pub fn from_packages(
        board: Board,
        firmware: &[PathBuf],
        trees: PathBuf,
        kernel: PathBuf,
        modules: PathBuf,
    ) -> Result<PiFiles, DiskError> {
        let mut candidates = firmware.iter().map(|tree| tree.join("usr/lib/raspi-firmware"));
        let firmware = candidates.find(|dir| dir.join(STAGES[0]).exists());
        let older_models = MODELS.into_iter().flat_map(|(model, names)| {
            names.into_iter().chain([FIRST_STAGE]).map(move |name| (model, name))
        });
        let needed: Vec<(&str, &str)> = match board {
            Board::Pi5 => PI_5_TREES.map(|name| ("5", name)).into(),
            _ => older_models.collect(),
        };
        let exists =
            |name: &str| firmware.iter().chain([&trees]).any(|dir| dir.join(name).exists());
        if let Some((model, name)) = needed.into_iter().find(|(_, name)| !exists(name)) {
            let text =
                format!("the packages do not contain {name}, which a Raspberry Pi {model} needs");
            return Err(DiskError::Refused(text));
        }
        Ok(PiFiles {
            board,
            kernel,
            modules,
            firmware,
            trees,
            overlays: None,
            vendor_kernel: false,
        })
    }

    /// Uses a directory of vendor files. `boot/` (or the directory itself) must hold the boot
    /// firmware, device trees, `overlays/` and `kernel8.img`. Modules must be in `modules/VERSION`
    /// or `lib/modules/VERSION`.
    ///
    /// # Errors
    /// A file is missing, or there are modules for several kernels.
    pub fn from_directory(directory: &Path) -> Result<PiFiles, DiskError> {
        let display_path = directory.display();
        let boot_dirs = ["boot/firmware", "boot", "."].map(|name| directory.join(name));
        let boot = boot_dirs.into_iter().find(|boot| boot.join(KERNEL).exists());
        let boot = boot.ok_or_else(|| {
            DiskError::Refused(format!(
                "{display_path} has no {KERNEL} at its top level or in boot/"
            ))
        })?;
        let mut versions = Vec::new();
        for modules_dir in ["modules", "lib/modules"].map(|name| directory.join(name)) {
            let entries = fs::read_dir(&modules_dir).into_iter().flatten().flatten();
            versions.extend(entries.map(|entry| entry.path()).filter(|path| path.is_dir()));
        }
        // The vendor builds one kernel per CPU. kernel8.img has v8 in its version and does not use
        // 16 KiB pages.
        let is_kernel8 = |path: &PathBuf| {
            let name = path.file_name().unwrap_or_default().to_string_lossy();
            name.contains("v8") && !name.contains("16k")
        };
        if versions.len() > 1 {
            versions.retain(is_kernel8);
        }
        let [modules] = versions.as_slice() else {
            let count = versions.len();
            let text = format!(
                "{display_path} has modules of {count} kernels that may match {KERNEL}. Keep \
                 exactly one directory in modules/"
            );
            return Err(DiskError::Refused(text));
        };
        Ok(PiFiles {
            kernel: boot.join(KERNEL),
            modules: modules.clone(),
            overlays: Some(boot.join("overlays")).filter(|overlays| overlays.is_dir()),
            trees: boot.clone(),
            board: Board::Pi,
            firmware: Some(boot),
            vendor_kernel: true,
        })
    }

    /// Returns the device tree of each model that the image is for.
    ///
    /// # Errors
    /// A tree is unreadable.
    pub fn device_trees(&self) -> Result<Vec<(String, Nodes)>, DiskError> {
        let named = |model: &str, file: &str| (model.to_string(), self.trees.join(file));
        let models: Vec<(String, PathBuf)> = match self.board {
            _ if self.vendor_kernel => self.tree_files()?,
            Board::Pi5 => vec![named("5 (C1)", PI_5_TREES[0]), named("5 (D0)", PI_5_TREES[1])],
            _ => MODELS.iter().map(|(model, [tree, ..])| named(model, tree)).collect(),
        };
        models.into_iter().map(|(model, path)| Ok((model, Nodes::read(&path)?))).collect()
    }

    fn tree_files(&self) -> Result<Vec<(String, PathBuf)>, DiskError> {
        let mut trees = files(&self.trees)?;
        trees.retain(|(name, _)| name.starts_with("bcm2") && name.ends_with(".dtb"));
        if trees.is_empty() {
            let text = format!("{} has no device trees (bcm2*.dtb)", self.trees.display());
            return Err(DiskError::Refused(text));
        }
        Ok(trees)
    }

    /// Adds the Pi's boot files to a slot. A Pi 5 has its boot firmware in onboard flash.
    ///
    /// # Errors
    /// A directory cannot be read.
    pub fn add_to_slot(&self, slot: &mut Volume) -> Result<(), DiskError> {
        for name in STAGES {
            if let Some(path) = self.stage(name) {
                slot.add(name, Content::File(path));
            }
        }
        for (name, path) in self.tree_files()? {
            slot.add(&name, Content::File(path));
        }
        if self.board == Board::Pi5 {
            let [c1, d0] = PI_5_TREES.map(|name| Nodes::read(&self.trees.join(name)));
            let overlay = c1?.overlay_to(&d0?).map_err(|problem| {
                DiskError::Refused(format!(
                    "no overlay turns the Pi 5's C1 tree into its D0 tree: {problem}"
                ))
            })?;
            slot.add(D0_OVERLAY, Content::Bytes(overlay));
        }
        if let Some(overlays) = &self.overlays {
            for (name, path) in files(overlays)? {
                slot.add(&format!("overlays/{name}"), Content::File(path));
            }
        }
        let mut arguments = format!("{}\n", self.board.kernel_cmdline());
        if self.vendor_kernel {
            // The vendor firmware maps `serial0` to the model's UART, which differs on a Pi 5.
            arguments = arguments.replace("ttyS1", "serial0");
        }
        for (name, text) in [(CONFIG_FILE, self.configuration()), (CMDLINE_FILE, arguments)] {
            slot.add(&format!("{DEFAULTS_DIR}/{name}"), Content::Bytes(text.clone().into_bytes()));
            slot.add(name, Content::Bytes(text.into_bytes()));
        }
        Ok(())
    }

    /// Adds the files that must be on the first partition.
    pub fn add_to_config_partition(&self, volume: &mut Volume) {
        if let Some(path) = self.stage(FIRST_STAGE) {
            volume.add(FIRST_STAGE, Content::File(path));
        }
        // Without this file, a Pi 3 ignores `autoboot.txt`.
        let note = "# This file is not used. Edit config.txt and cmdline.txt on the second partition, or on\n\
                    # the third if status.txt names slot b.\n";
        volume.add(CONFIG_FILE, Content::Bytes(note.into()));
    }

    fn stage(&self, name: &str) -> Option<PathBuf> {
        Some(self.firmware.as_ref()?.join(name)).filter(|path| path.exists())
    }

    /// Returns the content of `config.txt`.
    fn configuration(&self) -> String {
        let kernel = bramble_image_format::layout::KERNEL_FILE;
        let initramfs = bramble_image_format::layout::INITRAMFS_FILE;
        // The distribution's device trees do not support `dtparam`.
        let (board_options, parameters) = match self.vendor_kernel {
            true => ("", "dtparam=i2c_arm=on\ndtparam=spi=on\ndtparam=watchdog=on\n"),
            false if self.board == Board::Pi5 => ("os_check=0\n", ""),
            false => {
                ("upstream_kernel=1\n", "# SPI and I2C require an image built with --pi-files.\n")
            }
        };
        format!(
            "# Read by the Pi's firmware. Updates keep the lines that you add.\n\
             arm_64bit=1\nenable_uart=1\n{board_options}kernel={kernel}\n\
             initramfs {initramfs} followkernel\n{parameters}"
        )
    }
}

fn files(directory: &Path) -> Result<Vec<(String, PathBuf)>, DiskError> {
    let mut entries = Vec::new();
    for entry in fs::read_dir(directory).with_context(failed_to("read", directory))? {
        let entry = entry.with_context(failed_to("read", directory))?;
        if entry.path().is_file() {
            entries.push((entry.file_name().to_string_lossy().into_owned(), entry.path()));
        }
    }
    Ok(entries)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn vendor_directory_is_read() {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path();
        let write_file = |path: &str| {
            let path = root.join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, b"x").unwrap();
        };
        let assert_rejected = |part: &str| {
            let Err(error) = PiFiles::from_directory(root) else { panic!("{part}") };
            assert!(error.to_string().contains(part), "{error}");
        };
        assert_rejected("has no kernel8.img");
        write_file("boot/kernel8.img");
        assert_rejected("modules of 0 kernels");
        write_file("modules/6.6.1-v8+/modules.builtin");
        write_file("modules/6.6.2-v8+/modules.builtin");
        assert_rejected("modules of 2 kernels");
        fs::remove_dir_all(root.join("modules/6.6.2-v8+")).unwrap();
        write_file("modules/6.6.1-v8-16k+/modules.builtin");
        write_file("modules/6.6.1-v7+/modules.builtin");
        write_file("boot/bcm2712-rpi-5-b.dtb");
        write_file("boot/overlays/spi.dtbo");
        let files = PiFiles::from_directory(root).unwrap();
        assert!(files.modules.ends_with("6.6.1-v8+"));
        assert!(files.add_to_slot(&mut Volume::new("X")).is_ok());
        assert!(!files.configuration().contains("upstream"));
        fs::remove_file(root.join("boot/bcm2712-rpi-5-b.dtb")).unwrap();
        assert!(files.add_to_slot(&mut Volume::new("X")).is_err());
    }
}

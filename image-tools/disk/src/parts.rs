//! Fetches the packages that an image is made of, and locates the kernel among them.

use super::apt::{Apt, Package};
use super::board::Board;
use super::error::{DiskError, ErrorContext, failed_to};
use super::hardware::{Hardware, Sources};
use super::modules::Modules;
use super::pi::PiFiles;
use super::progress::Progress;
use std::fs;
use std::path::{Path, PathBuf};

/// The cached components of a board's image.
pub struct Parts {
    pub kernel: PathBuf,
    pub modules_directory: PathBuf,
    pub modules: Modules,
    pub hardware: Hardware,
    pub pi: Option<PiFiles>,
    pub firmware: Vec<PathBuf>,
    pub programs: Vec<PathBuf>,
    pub busybox: PathBuf,
    pub ca_certificates: PathBuf,
    pub packages: Vec<Package>,
}

/// Downloads the packages that are missing from `cache`. With `pi_files`, the kernel comes from
/// that directory.
///
/// # Errors
/// A package cannot be fetched, or lacks a file or module that the board needs.
pub fn fetch_parts(
    board: Board,
    cache: &Path,
    pi_files: Option<&Path>,
    refresh: bool,
    progress: &Progress,
) -> Result<Parts, DiskError> {
    let open_apt = |suite| -> Result<Apt, DiskError> {
        let mut apt = Apt::open(cache, board.architecture(), suite)?;
        if refresh {
            apt.refresh()?;
        }
        Ok(apt)
    };
    let mut packages = Vec::new();
    let mut trees = |fetched: Vec<Package>| -> Vec<PathBuf> {
        packages.extend(fetched.iter().cloned());
        fetched.into_iter().map(|package| package.tree).collect()
    };
    progress.step("reading package lists");
    let mut apt = open_apt(None)?;
    progress.step("downloading packages");
    let programs: Vec<_> = board.programs().map(|program| program.package).collect();
    let programs = trees(apt.unpack(&programs, true)?);
    let busybox = find(&trees(apt.unpack(&["busybox-static"], false)?), "bin/busybox")?;
    let ca_certificates = find(&trees(apt.unpack(&["ca-certificates"], false)?), "")?;
    // It has the texts of the common licenses.
    trees(apt.unpack(&["base-files"], false)?);
    let mut firmware = trees(apt.unpack(board.firmware(), false)?);
    progress.step("downloading the kernel");
    if let Some(suite) = board.kernel_suite() {
        // Release the cache lock first, because each `Apt` acquires it.
        drop(apt);
        apt = open_apt(Some(suite))?;
        firmware.extend(trees(apt.unpack(board.suite_firmware(), false)?));
    }
    let built_in;
    let (kernel, modules_directory, pi) = match pi_files {
        Some(directory) => {
            let files = PiFiles::from_directory(directory)?;
            built_in = files.modules.join("modules.builtin");
            (files.kernel.clone(), files.modules.clone(), Some(files))
        }
        None => {
            let names = apt.kernel(board.kernel())?;
            let names: Vec<&str> = names.iter().map(String::as_str).collect();
            let version = names[0].trim_start_matches("linux-image-");
            let trees = trees(apt.unpack(&names, false)?);
            // Newer kernels ship `modules.builtin` and the modules in separate packages.
            built_in = find(&trees, &format!("lib/modules/{version}/modules.builtin"))?;
            locate_kernel(board, &trees, version, &firmware)?
        }
    };
    progress.step("selecting kernel modules");
    let modules = Modules::read(&modules_directory, &built_in)?;
    modules.check(&board.needed_modules(pi_files.is_some()))?;
    let trees = pi.as_ref().map(PiFiles::device_trees).transpose()?.unwrap_or_default();
    let image = if trees.is_empty() { Ok(Vec::new()) } else { fs::read(&kernel) };
    let image = image.with_context(failed_to("read", &kernel))?;
    let sources = Sources { modules: &modules, kernel: &image, trees: &trees, firmware: &firmware };
    let hardware = Hardware::resolve(board, &sources);
    // The vendor's trees describe much more, and its kernel has the drivers that it means to have.
    if pi_files.is_none() {
        hardware.check()?;
    }
    packages.sort();
    packages.dedup();
    Ok(Parts {
        kernel,
        modules_directory,
        modules,
        hardware,
        pi,
        firmware,
        programs,
        busybox,
        ca_certificates,
        packages,
    })
}

/// Finds a path in the unpacked packages, with or without a `usr/` prefix.
fn find(trees: &[PathBuf], path: &str) -> Result<PathBuf, DiskError> {
    let mut candidates =
        trees.iter().flat_map(|tree| [tree.join(path), tree.join("usr").join(path)]);
    let found = candidates.find(|candidate| candidate.exists());
    found.ok_or_else(|| DiskError::Refused(format!("the packages do not contain {path}")))
}

/// Returns the kernel, its modules directory and, for a Pi, its boot files.
fn locate_kernel(
    board: Board,
    trees: &[PathBuf],
    version: &str,
    firmware: &[PathBuf],
) -> Result<(PathBuf, PathBuf, Option<PiFiles>), DiskError> {
    let below_modules = |name: &str| find(trees, &format!("lib/modules/{version}/{name}"));
    let kernel = below_modules("vmlinuz").or(find(trees, &format!("boot/vmlinuz-{version}")))?;
    let mut modules = below_modules("kernel")?;
    modules.pop();
    if !board.is_pi() {
        return Ok((kernel, modules, None));
    }
    let device_trees = below_modules("dtb/broadcom")
        .or(find(trees, &format!("lib/linux-image-{version}/broadcom")))?;
    let pi =
        PiFiles::from_packages(board, firmware, device_trees, kernel.clone(), modules.clone())?;
    Ok((kernel, modules, Some(pi)))
}

//! Wi-Fi firmware and the regulatory database for the Raspberry Pi.
//!
//! Packages select between variants of a file in their install scripts, which do not run here.

use super::board::Board;
use super::error::DiskError;
use super::fat::Content;
use super::root::Tree;
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

const CHIPS: [&str; 6] = ["43430", "43430b0", "43436", "43436s", "43455", "43456"];
/// Subdirectories of the firmware directory to search.
const DIRECTORIES: [&str; 3] = ["brcm", "cypress", ""];
/// Required firmware files and the models that need them.
const NEEDED: [(&str, &str); 4] = [
    ("brcm/brcmfmac43430-sdio.bin", "3 B"),
    ("brcm/brcmfmac43455-sdio.bin", "3 B+ and 4"),
    ("brcm/brcmfmac43456-sdio.bin", "400"),
    ("regulatory.db", "all models"),
];
const NEEDED_PI_5: [(&str, &str); 3] = [
    ("brcm/brcmfmac43455-sdio.bin", "5"),
    ("brcm/brcmfmac43455-sdio.raspberrypi,5-model-b.txt", "5"),
    ("regulatory.db", "5"),
];
/// Firmware for the Zero 2 W, which has no network at all without it. Only Raspberry Pi OS ships
/// this firmware. The driver tries the model-specific name first.
const ZERO_2_W: [&str; 2] =
    ["brcm/brcmfmac43430b0-sdio.raspberrypi,model-zero-2-w.bin", "brcm/brcmfmac43430b0-sdio.bin"];
/// File name suffixes of the variants that an install script selects, and of those it skips.
const SELECTED_VARIANT_SUFFIXES: [&str; 2] = ["-standard", "-debian"];
const SKIPPED_VARIANT_SUFFIXES: [&str; 2] = ["-minimal", "-upstream"];
const LINKS_MAX: usize = 8;

enum File {
    Regular(PathBuf),
    /// The link target, as a path relative to `/lib/firmware`.
    Link(String),
}

/// Firmware files, keyed by path relative to `/lib/firmware`.
type Files = BTreeMap<String, File>;

/// Adds wireless firmware to the root file system from the unpacked `packages` and from
/// `extra_dir`, a directory laid out like `/lib/firmware`. Returns warnings for the user.
///
/// # Errors
/// A model's firmware is missing, or a link to it is broken.
pub fn add(
    tree: &mut Tree,
    board: Board,
    packages: &[PathBuf],
    extra_dir: Option<&Path>,
) -> Result<Vec<String>, DiskError> {
    let directories = packages.iter().flat_map(|package| {
        ["lib/firmware", "usr/lib/firmware"].map(|directory| package.join(directory))
    });
    let mut files = Files::new();
    for dir in directories.chain(extra_dir.map(PathBuf::from)) {
        read(&dir, &mut files);
    }
    let needed: &[_] = if board == Board::Pi5 { &NEEDED_PI_5 } else { &NEEDED };
    for (name, models) in needed {
        if find(&files, name).is_none() {
            let text =
                format!("the packages do not contain firmware {name} (Raspberry Pi {models})");
            return Err(DiskError::Refused(text));
        }
    }
    // Links for other boards may be broken.
    for (name, file) in files.iter().filter(|(name, _)| find(&files, name).is_some()) {
        let path = format!("usr/lib/firmware/{name}");
        match file {
            File::Regular(source) => tree.file(&path, 0o644, Content::File(source.clone())),
            File::Link(target) => tree.link(&path, &format!("/usr/lib/firmware/{target}")),
        }
    }
    let note = format!(
        "a Raspberry Pi Zero 2 W has no Wi-Fi with this image, because only Raspberry Pi OS \
         packages {}. Build on Raspberry Pi OS or pass its /lib/firmware with --firmware",
        ZERO_2_W[1]
    );
    let has_firmware = ZERO_2_W.iter().any(|name| find(&files, name).is_some());
    Ok((board == Board::Pi && !has_firmware).then_some(note).into_iter().collect())
}

/// Collects the relevant files from a firmware directory.
fn read(root: &Path, files: &mut Files) {
    for directory in DIRECTORIES {
        for entry in fs::read_dir(root.join(directory)).into_iter().flatten().flatten() {
            let name = entry.file_name().to_string_lossy().into_owned();
            if !should_include(&name) || entry.path().is_dir() {
                continue;
            }
            let file = match fs::read_link(entry.path()) {
                // Skip links into /etc/alternatives, which a system uses to select a variant.
                Ok(target) if target.is_absolute() => continue,
                Ok(target) => File::Link(resolve_relative(directory, &target.to_string_lossy())),
                Err(_) => File::Regular(entry.path()),
            };
            files.insert(resolve_relative(directory, &installed_name(&name)), file);
        }
    }
}

fn should_include(name: &str) -> bool {
    let chip = name.strip_prefix("brcmfmac").or_else(|| name.strip_prefix("cyfmac"));
    let chip = chip.and_then(|rest| rest.split_once("-sdio")).map(|(chip, _)| chip);
    let matches =
        chip.is_some_and(|chip| CHIPS.contains(&chip)) || name.starts_with("regulatory.db");
    matches && !SKIPPED_VARIANT_SUFFIXES.iter().any(|suffix| name.contains(suffix))
}

/// Returns the name under which the package's install script would expose a file.
fn installed_name(name: &str) -> String {
    SELECTED_VARIANT_SUFFIXES.iter().fold(name.to_string(), |name, suffix| name.replace(suffix, ""))
}

/// Resolves a link target relative to the firmware root: in `brcm`, `../cypress/a` is `cypress/a`.
fn resolve_relative(directory: &str, name: &str) -> String {
    let mut parts: Vec<&str> = directory.split('/').filter(|part| !part.is_empty()).collect();
    for part in name.split('/') {
        match part {
            ".." => drop(parts.pop()),
            "" | "." => {}
            part => parts.push(part),
        }
    }
    parts.join("/")
}

/// Resolves a name to a file, following symlinks.
fn find<'a>(files: &'a Files, name: &str) -> Option<&'a Path> {
    let mut name = name.to_string();
    for _ in 0..LINKS_MAX {
        match files.get(&name) {
            Some(File::Regular(path)) => return Some(path),
            Some(File::Link(target)) => name.clone_from(target),
            None => return None,
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::symlink;

    #[test]
    fn default_firmware_variants_are_linked() {
        let dir = tempfile::tempdir().unwrap();
        let firmware = dir.path().join("lib/firmware");
        let file = |name: &str| {
            let path = firmware.join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, name).unwrap();
        };
        let add = |extra_dir| {
            let mut tree = Tree::default();
            add(&mut tree, Board::Pi, &[dir.path().into()], extra_dir).map(|notes| (tree, notes))
        };
        file("brcm/brcmfmac43430-sdio.bin");
        file("brcm/brcmfmac43456-sdio.bin");
        file("brcm/brcmfmac4356-pcie.bin");
        file("regulatory.db-debian");
        file("regulatory.db.p7s-debian");
        file("cypress/cyfmac43455-sdio-minimal.bin");
        let link = firmware.join("brcm/brcmfmac43455-sdio.bin");
        symlink("../cypress/cyfmac43455-sdio.bin", link).unwrap();
        let Err(error) = add(None) else { panic!("a dangling symlink was accepted") };
        assert!(error.to_string().contains("brcmfmac43455-sdio.bin (Raspberry Pi 3 B+"), "{error}");
        file("cypress/cyfmac43455-sdio-standard.bin");
        let (tree, notes) = add(None).unwrap();
        assert!(tree.has("usr/lib/firmware/brcm/brcmfmac43455-sdio.bin"));
        assert!(tree.has("usr/lib/firmware/regulatory.db"));
        assert!(tree.has("usr/lib/firmware/regulatory.db.p7s"));
        assert!(!tree.has("usr/lib/firmware/brcm/brcmfmac4356-pcie.bin"));
        assert!(notes[0].contains("Zero 2 W has no Wi-Fi"), "{notes:?}");
        let extra_dir = dir.path().join("more");
        fs::create_dir_all(extra_dir.join("brcm")).unwrap();
        fs::write(extra_dir.join("brcm/brcmfmac43436-sdio.bin"), "x").unwrap();
        let name = "brcm/brcmfmac43430b0-sdio.raspberrypi,model-zero-2-w.bin";
        symlink("brcmfmac43436-sdio.bin", extra_dir.join(name)).unwrap();
        symlink("/etc/alternatives/regulatory.db", extra_dir.join("regulatory.db")).unwrap();
        let (tree, notes) = add(Some(&extra_dir)).unwrap();
        assert!(notes.is_empty() && tree.has(&format!("usr/lib/firmware/{name}")), "{notes:?}");
    }
}

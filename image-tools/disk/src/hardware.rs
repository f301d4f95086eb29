//! Resolves a board's devices to drivers and firmware: the enabled nodes of its device trees, and the
//! list in [`devices`]. A device without a driver fails the build, unless [`gaps`] has a reason.

mod devices;
mod gaps;

use super::board::Board;
use super::device_tree::Nodes;
use super::error::DiskError;
use super::modules::Modules;
use devices::{DEVICES, Id, Kind};
use gaps::Exception;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

/// The drivers of the controllers in device trees through which a Pi boots.
const PI_DISK_DRIVERS: [&str; 6] =
    ["sdhci_iproc", "bcm2835", "dwc2", "sdhci_brcmstb", "rp1_pci", "dwc3"];

/// The inputs of the resolution.
pub struct Sources<'a> {
    pub modules: &'a Modules,
    /// The uncompressed kernel.
    pub kernel: &'a [u8],
    /// The device tree of each model.
    pub trees: &'a [(String, Nodes)],
    /// Unpacked packages.
    pub firmware: &'a [PathBuf],
}

#[derive(Debug, Default)]
pub struct Hardware {
    pub drivers: BTreeSet<String>,
    /// The drivers for finding the boot disk.
    pub disk_drivers: BTreeSet<String>,
    /// The source of each firmware file, by its name.
    pub firmware: BTreeMap<String, PathBuf>,
    /// The devices and files that could not be resolved.
    gaps: BTreeSet<String>,
    /// The kind, name and drivers of each listed device.
    listed: Vec<(Kind, &'static str, String)>,
    /// The drivers or the exception of each node, and the models that have it.
    nodes: BTreeMap<String, (String, BTreeSet<String>)>,
}

const BUILT_IN: &str = "built in";

impl Hardware {
    pub fn resolve(board: Board, sources: &Sources<'_>) -> Hardware {
        let mut hardware = Hardware::default();
        for (kind, devices) in DEVICES {
            for (name, _, ids) in devices.iter().filter(|(_, boards, _)| boards.contains(&board)) {
                hardware.add_listed(sources.modules, kind, name, ids);
            }
        }
        hardware.add_trees(sources);
        hardware.add_firmware(sources);
        hardware
    }

    /// # Errors
    /// A device lacks its driver or firmware.
    pub fn check(&self) -> Result<(), DiskError> {
        if self.gaps.is_empty() {
            return Ok(());
        }
        let gaps: Vec<&str> = self.gaps.iter().map(String::as_str).collect();
        Err(DiskError::Refused(format!(
            "the packages have no driver or firmware for: {}. If that is acceptable, add the reason to \
             image-tools/disk/src/hardware/gaps.rs",
            gaps.join("; ")
        )))
    }

    fn add_listed(&mut self, modules: &Modules, kind: Kind, name: &'static str, ids: &[Id]) {
        let mut drivers = BTreeSet::new();
        for id in ids {
            let alias = id.alias();
            let found = match id {
                Id::Driver(_) | Id::Optional(_) if modules.has(&alias) => vec![alias.clone()],
                Id::Driver(_) | Id::Optional(_) => Vec::new(),
                _ => modules.matching(&alias),
            };
            if found.is_empty() && !matches!(id, Id::Optional(_)) {
                self.gaps.insert(format!("{name} ({alias})"));
            }
            drivers.extend(found);
        }
        self.listed.push((kind, name, code(&drivers)));
        self.disk_drivers.extend(drivers.iter().filter(|_| kind == Kind::Disk).cloned());
        self.drivers.extend(drivers);
    }

    fn add_trees(&mut self, sources: &Sources<'_>) {
        let built_in = compatibles_in(sources.kernel);
        for (model, tree) in sources.trees {
            for compatible in tree.devices() {
                let alias = format!("of:N-T-C{}", compatible.join("C"));
                let (drivers, otherwise) = match gaps::of_node(&compatible) {
                    Some(Exception::Unsupported(reason)) => {
                        (Vec::new(), Some(format!("None: {reason}")))
                    }
                    Some(Exception::Driver(name)) => {
                        (sources.modules.has(name).then(|| name.into()).into_iter().collect(), None)
                    }
                    None => {
                        let is_built_in =
                            compatible.iter().any(|name| built_in.contains(name.as_bytes()));
                        (sources.modules.matching(&alias), is_built_in.then(|| BUILT_IN.into()))
                    }
                };
                let Some(text) = (!drivers.is_empty()).then_some(code(&drivers)).or(otherwise)
                else {
                    self.gaps.insert(compatible[0].clone());
                    continue;
                };
                let row =
                    self.nodes.entry(compatible[0].clone()).or_insert((text, BTreeSet::new()));
                row.1.insert(model.clone());
                let for_disks =
                    drivers.iter().filter(|name| PI_DISK_DRIVERS.contains(&name.as_str()));
                self.disk_drivers.extend(for_disks.cloned());
                self.drivers.extend(drivers);
            }
        }
    }

    fn add_firmware(&mut self, sources: &Sources<'_>) {
        for module in sources.modules.closure(self.drivers.iter().map(String::as_str)) {
            for name in module.firmware.iter().filter(|name| !gaps::lists_firmware(name)) {
                let mut paths = sources.firmware.iter().rev().flat_map(|package| {
                    ["lib/firmware", "usr/lib/firmware"]
                        .map(|directory| package.join(directory).join(name))
                });
                match paths.find(|path| path.is_file()) {
                    Some(path) => drop(self.firmware.insert(name.clone(), path)),
                    None => drop(self.gaps.insert(format!("{} ({name})", module.name()))),
                }
            }
        }
    }

    /// Returns the result as Markdown tables.
    pub fn tables(&self) -> String {
        let mut text = String::from("| Kind | Device | Drivers |\n|---|---|---|\n");
        for (kind, name, drivers) in self.listed.iter().filter(|(_, name, _)| !name.is_empty()) {
            text += &format!("| {kind:?} | {name} | {drivers} |\n");
        }
        if self.nodes.is_empty() {
            return text;
        }
        let all: BTreeSet<&String> = self.nodes.values().flat_map(|(_, models)| models).collect();
        let (built_in, others): (Vec<_>, Vec<_>) =
            self.nodes.iter().partition(|(_, (drivers, _))| drivers == BUILT_IN);
        text += "\n| Device tree node | Models | Drivers |\n|---|---|---|\n";
        for (node, (drivers, models)) in others {
            let models = if models.len() == all.len() {
                "All".into()
            } else {
                models.iter().map(String::as_str).collect::<Vec<_>>().join(", ")
            };
            text += &format!("| `{node}` | {models} | {drivers} |\n");
        }
        text + &format!(
            "\nThe drivers of the other {} nodes are built into the kernel.\n",
            built_in.len()
        )
    }
}

fn code<'a>(names: impl IntoIterator<Item = &'a String>) -> String {
    names.into_iter().map(|name| format!("`{name}`")).collect::<Vec<_>>().join(", ")
}

/// Returns the `compatible` strings of a kernel's built-in drivers, which no index lists. In a `struct
/// of_device_id`, the string has 128 bytes and follows two empty ones of 32 bytes each.
fn compatibles_in(kernel: &[u8]) -> BTreeSet<&[u8]> {
    const EMPTY: [u8; 64] = [0; 64];
    const FIELD_BYTES: usize = 128;
    let entries = kernel.windows(EMPTY.len() + FIELD_BYTES).step_by(8);
    let fields = entries
        .filter(|entry| entry[EMPTY.len()] != 0)
        .filter_map(|entry| entry.strip_prefix(&EMPTY));
    let padded = fields.filter_map(|field| {
        let (name, padding) = field.split_at(field.iter().position(|byte| *byte == 0)?);
        padding.iter().all(|byte| *byte == 0).then_some(name)
    });
    padded.collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::device_tree::tests::tree;

    #[test]
    fn a_node_needs_a_driver_with_its_firmware_or_a_reason() {
        let modules = Modules::of(&[
            ("kernel/sdhci_iproc.ko", &["alias=of:N*T*Cacme,sd", "alias=of:N*T*Cacme,sdC*"]),
            (
                "kernel/nic.ko",
                &["alias=of:N*T*Cacme,nic", "firmware=acme/a.bin", "firmware=acme/b.bin"],
            ),
            ("kernel/vc4.ko", &["alias=of:N*T*Cbrcm,bcm2711-vc5"]),
        ]);
        let kernel = [&[0; 64][..], b"acme,clock", &[0; 118], b"acme,fan\0", &[1; 200]].concat();
        let nodes = ["acme,sd2\0acme,sd", "acme,nic", "brcm,bcm2711-vc5", "acme,clock", "acme,fan"];
        let paths = ["/a", "/b", "/c", "/d", "/e"];
        let nodes: Vec<_> =
            paths.into_iter().zip(nodes).map(|(path, name)| (path, name, "okay")).collect();
        let package = tempfile::tempdir().unwrap();
        std::fs::create_dir_all(package.path().join("lib/firmware/acme")).unwrap();
        std::fs::write(package.path().join("lib/firmware/acme/a.bin"), "").unwrap();
        let (trees, firmware) = (&[("4 B".into(), tree(&nodes))], &[package.path().into()]);
        let sources = Sources { modules: &modules, kernel: &kernel, trees, firmware };
        let mut hardware = Hardware::default();
        hardware.add_trees(&sources);
        hardware.add_firmware(&sources);
        assert!(hardware.drivers.iter().eq(["nic", "sdhci_iproc"]));
        assert!(hardware.disk_drivers.iter().eq(["sdhci_iproc"]));
        assert!(hardware.firmware.keys().eq(["acme/a.bin"]));
        let error = hardware.check().unwrap_err().to_string();
        assert!(error.contains("for: acme,fan; nic (acme/b.bin). "), "{error}");
        assert!(hardware.tables().contains("| `brcm,bcm2711-vc5` | All | None: no GPU driver"));
        let error = Hardware::resolve(Board::X86, &sources).check().unwrap_err().to_string();
        assert!(error.contains("VMware PVSCSI (pci:v000015ADd000007C0"), "{error}");
    }
}

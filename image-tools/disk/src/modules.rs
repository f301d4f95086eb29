//! Selects a board's kernel modules with their dependencies, and generates depmod's index files.
//!
//! The index files cover only the selected modules, so that no alias resolves to a missing module.

use super::elf::Elf;
use super::error::{DiskError, ErrorContext, failed_to};
use bramble_image_format::modalias::matches;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

/// A kernel module and its `.modinfo` metadata.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Module {
    /// Path relative to `lib/modules/VERSION`, for example `kernel/fs/ext4/ext4.ko`.
    pub path: String,
    depends: Vec<String>,
    softdep_pre: Vec<String>,
    softdep_post: Vec<String>,
    aliases: Vec<String>,
    /// The files in `/lib/firmware` that it may load.
    pub firmware: Vec<String>,
}

/// All modules of a kernel, by name.
#[derive(Default)]
pub struct Modules {
    by_name: BTreeMap<String, Module>,
    /// Maps each alias, such as `crc32c`, to the modules that provide it.
    by_alias: BTreeMap<String, Vec<String>>,
    built_in: BTreeSet<String>,
}

/// Normalizes a module name, in which `-` and `_` are equivalent.
fn normalize_name(name: &str) -> String {
    name.replace('-', "_")
}

/// Returns the name of the module in a file, or `None` for another file.
pub fn name_of(path: &str) -> Option<String> {
    let file = path.rsplit('/').next()?;
    let (name, _) = file.split_once(".ko")?;
    Some(normalize_name(name))
}

impl Modules {
    /// Reads all modules of a kernel. `directory` is `lib/modules/VERSION`, and `built_in` is its
    /// `modules.builtin`.
    ///
    /// # Errors
    /// The directory cannot be read, or a file in it is not a valid module.
    pub fn read(directory: &Path, built_in: &Path) -> Result<Modules, DiskError> {
        let mut modules = Modules::default();
        let built_in = fs::read_to_string(built_in).with_context(failed_to("read", built_in))?;
        modules.built_in = built_in.lines().filter_map(name_of).collect();
        modules.collect(directory, "kernel")?;
        Ok(modules)
    }

    fn collect(&mut self, root: &Path, subdirectory: &str) -> Result<(), DiskError> {
        let directory = root.join(subdirectory);
        for entry in fs::read_dir(&directory).with_context(failed_to("read", &directory))? {
            let entry = entry.with_context(failed_to("read", &directory))?;
            let path = format!("{subdirectory}/{}", entry.file_name().to_string_lossy());
            if entry.file_type().with_context(failed_to("read", &directory))?.is_dir() {
                self.collect(root, &path)?;
            } else if let Some(name) = name_of(&path) {
                let bytes = module_bytes(&root.join(&path))?;
                let elf = Elf::new(&bytes).and_then(|elf| elf.modinfo());
                let modinfo =
                    elf.map_err(|error| DiskError::Refused(format!("{path}: {error}")))?;
                self.insert(name, Module::from_modinfo(uncompressed_path(&path), &modinfo));
            }
        }
        Ok(())
    }

    fn insert(&mut self, name: String, module: Module) {
        for alias in module.aliases.iter().filter(|alias| !alias.contains(['*', ':'])) {
            self.by_alias.entry(normalize_name(alias)).or_default().push(name.clone());
        }
        self.by_name.insert(name, module);
    }

    /// Checks that each name is available as a module or built into the kernel. Otherwise a node
    /// could boot without its SD card or network driver.
    ///
    /// # Errors
    /// Some modules are missing. The error lists them.
    pub fn check(&self, names: &[&str]) -> Result<(), DiskError> {
        let is_known =
            |name: &&str| self.has(name) || self.by_alias.contains_key(&normalize_name(name));
        let absent: Vec<_> = names.iter().copied().filter(|name| !is_known(name)).collect();
        if absent.is_empty() {
            return Ok(());
        }
        let text = format!("the kernel lacks required modules: {}", absent.join(", "));
        Err(DiskError::Refused(text))
    }

    /// Returns the named modules and their dependencies, in load order. Unknown names are skipped,
    /// because some are built in and [`Modules::check`] verifies the required modules.
    pub fn closure<'a>(&self, names: impl IntoIterator<Item = &'a str>) -> Vec<&Module> {
        let mut load_order = Vec::new();
        let mut visited = BTreeSet::new();
        for name in names {
            self.visit(&normalize_name(name), &mut visited, &mut load_order);
        }
        load_order
    }

    fn visit<'a>(
        &'a self,
        name: &str,
        visited: &mut BTreeSet<String>,
        load_order: &mut Vec<&'a Module>,
    ) {
        let Some(module) = self.by_name.get(name) else {
            for provider in self.by_alias.get(name).into_iter().flatten() {
                self.visit(provider, visited, load_order);
            }
            return;
        };
        if !visited.insert(name.into()) {
            return;
        }
        for needed in module.softdep_pre.iter().chain(&module.depends) {
            self.visit(needed, visited, load_order);
        }
        load_order.push(module);
        for after in &module.softdep_post {
            self.visit(after, visited, load_order);
        }
    }

    /// Returns the names of the modules that a device with this alias loads.
    pub fn matching(&self, alias: &str) -> Vec<String> {
        let drives = |module: &Module| module.aliases.iter().any(|pattern| matches(pattern, alias));
        self.by_name
            .iter()
            .filter(|(_, module)| drives(module))
            .map(|(name, _)| name.clone())
            .collect()
    }

    /// Creates modules from their paths and `.modinfo` entries.
    #[cfg(test)]
    pub fn of(list: &[(&str, &[&str])]) -> Modules {
        let mut modules = Modules::default();
        for (path, modinfo) in list {
            modules.insert(name_of(path).unwrap(), Module::from_modinfo(path.to_string(), modinfo));
        }
        modules
    }

    /// Returns the names of all modules that begin with `prefix`.
    pub fn with_prefix<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = &'a str> {
        self.by_name.keys().map(String::as_str).filter(move |name| name.starts_with(prefix))
    }

    /// Returns whether the kernel has this module, as a file or built in.
    pub fn has(&self, name: &str) -> bool {
        let name = normalize_name(name);
        self.by_name.contains_key(&name) || self.built_in.contains(&name)
    }
}

impl Module {
    fn from_modinfo(path: String, entries: &[&str]) -> Module {
        let mut module = Module { path, ..Module::default() };
        for (key, value) in entries.iter().filter_map(|entry| entry.split_once('=')) {
            match key {
                "depends" => {
                    module
                        .depends
                        .extend(value.split(',').filter(|n| !n.is_empty()).map(normalize_name));
                }
                "alias" => module.aliases.push(value.into()),
                "firmware" => module.firmware.push(value.into()),
                "softdep" => module.soft(value),
                _ => {}
            }
        }
        module
    }

    /// Parses soft dependencies: `pre: a b post: c`.
    fn soft(&mut self, text: &str) {
        let mut after = false;
        for token in text.split_ascii_whitespace() {
            match token {
                "pre:" => after = false,
                "post:" => after = true,
                name if after => self.softdep_post.push(normalize_name(name)),
                name => self.softdep_pre.push(normalize_name(name)),
            }
        }
    }

    /// Returns the line for a character device with a fixed number, such as `tun net/tun c10:200`.
    fn device_name(&self) -> Option<String> {
        let find = |prefix| self.aliases.iter().find_map(|alias| alias.strip_prefix(prefix));
        let (name, (major, minor)) = (find("devname:")?, find("char-major-")?.split_once('-')?);
        Some(format!("{} {name} c{major}:{minor}\n", self.name()))
    }

    pub fn name(&self) -> String {
        name_of(&self.path).expect("modules are found by their name")
    }
}

/// Strips the `.xz` suffix. Modules are stored uncompressed, so that the image compresses better
/// and the node does not have to decompress them.
fn uncompressed_path(path: &str) -> String {
    path.strip_suffix(".xz").unwrap_or(path).to_string()
}

/// Reads a module, decompressed and with its signature stripped. Verifying a signature is slow, and
/// the kernel loads the module regardless of the result. Secure Boot hosts cannot boot an image
/// anyway, because its boot loader is unsigned.
///
/// # Errors
/// The file cannot be read.
fn module_bytes(path: &Path) -> Result<Vec<u8>, DiskError> {
    let mut bytes = unpacked(path)?;
    bytes.truncate(unsigned_len(&bytes));
    Ok(bytes)
}

/// Returns a module's length without the appended signature: the signer and key ID, the signature,
/// their lengths (`struct module_signature` in the kernel's scripts/sign-file.c) and a magic
/// string.
fn unsigned_len(bytes: &[u8]) -> usize {
    const MAGIC: &[u8] = b"~Module signature appended~\n";
    const LENGTHS_BYTES: usize = 12;
    let total_len = bytes.len();
    let Some((rest, lengths)) =
        bytes.strip_suffix(MAGIC).and_then(|rest| rest.split_last_chunk::<LENGTHS_BYTES>())
    else {
        return total_len;
    };
    let [_, _, _, signer, key, _, _, _, signature @ ..] = *lengths;
    let signature = u32::from_be_bytes(signature) as usize;
    rest.len().checked_sub(signature + usize::from(signer) + usize::from(key)).unwrap_or(total_len)
}

fn unpacked(path: &Path) -> Result<Vec<u8>, DiskError> {
    let compressed = path
        .with_file_name(format!("{}.xz", path.file_name().unwrap_or_default().to_string_lossy()));
    let path = if !path.exists() && compressed.exists() { compressed.as_path() } else { path };
    let bytes = fs::read(path).with_context(failed_to("read", path))?;
    if path.extension().is_none_or(|extension| extension != "xz") {
        return Ok(bytes);
    }
    let mut unpacked = Vec::new();
    let mut reader = lzma_rust2::XzReader::new(bytes.as_slice(), true);
    std::io::Read::read_to_end(&mut reader, &mut unpacked)
        .with_context(failed_to("decompress", path))?;
    Ok(unpacked)
}

/// Returns the path and content of each file in `lib/modules` for the named modules. `directory` is the
/// kernel's `lib/modules/VERSION`.
///
/// # Errors
/// A module cannot be read.
pub fn files<'a>(
    all: &Modules,
    directory: &Path,
    names: impl IntoIterator<Item = &'a str>,
) -> Result<Vec<(String, Vec<u8>)>, DiskError> {
    let version = directory.file_name().unwrap_or_default().to_string_lossy();
    let selected = all.closure(names);
    let modules = selected
        .iter()
        .map(|module| Ok((&*module.path, module_bytes(&directory.join(&module.path))?)));
    let indexes =
        depmod_files(all, &selected).into_iter().map(|(name, text)| Ok((name, text.into_bytes())));
    let in_directory =
        |(name, bytes): (&str, Vec<u8>)| (format!("lib/modules/{version}/{name}"), bytes);
    modules.chain(indexes).map(|file| file.map(in_directory)).collect()
}

/// Returns the name and content of each depmod index file for the chosen modules.
fn depmod_files(all: &Modules, selected: &[&Module]) -> Vec<(&'static str, String)> {
    let (mut dep, mut alias, mut soft) = (String::new(), String::new(), String::new());
    for module in selected {
        let name = module.name();
        dep += &format!("{}:", module.path);
        // The same order as depmod's: the module to be loaded first comes last.
        for needed in hard_closure(all, &name).iter().rev().filter(|needed| **needed != name) {
            dep += &format!(" {}", all.by_name[needed].path);
        }
        dep.push('\n');
        for pattern in &module.aliases {
            alias += &format!("alias {pattern} {name}\n");
        }
        if !(module.softdep_pre.is_empty() && module.softdep_post.is_empty()) {
            let part = |keyword: &str, names: &[String]| match names {
                [] => String::new(),
                names => format!(" {keyword}: {}", names.join(" ")),
            };
            let (before, after) =
                (part("pre", &module.softdep_pre), part("post", &module.softdep_post));
            soft += &format!("softdep {name}{before}{after}\n");
        }
    }
    let built_in = all.built_in.iter().map(|name| format!("kernel/{name}.ko\n")).collect();
    vec![
        ("modules.dep", dep),
        ("modules.alias", alias),
        ("modules.softdep", soft),
        ("modules.builtin", built_in),
        ("modules.devname", selected.iter().filter_map(|module| module.device_name()).collect()),
    ]
}

/// Returns a module and its hard dependencies, in load order.
fn hard_closure(all: &Modules, name: &str) -> Vec<String> {
    fn visit(all: &Modules, name: &str, load_order: &mut Vec<String>) {
        let Some(module) = all.by_name.get(name) else { return };
        for needed in &module.depends {
            visit(all, needed, load_order);
        }
        if !load_order.iter().any(|visited| visited == name) {
            load_order.push(name.into());
        }
    }
    let mut load_order = Vec::new();
    visit(all, name, &mut load_order);
    load_order
}

#[cfg(test)]
mod tests {
    use super::*;

    fn modules() -> Modules {
        let mut modules = Modules::default();
        for (path, modinfo) in [
            ("kernel/fs/ext4/ext4.ko", "depends=mbcache,jbd2 softdep=pre:_crc32c alias=fs-ext4"),
            ("kernel/fs/jbd2/jbd2.ko", "depends="),
            ("kernel/fs/mbcache.ko", ""),
            ("kernel/crypto/crc32c_generic.ko", "alias=crc32c alias=crypto-crc32c"),
            ("kernel/arch/crc32c-intel.ko", "alias=crc32c alias=cpu:type:x86*"),
            ("kernel/net/nf_tables.ko", "depends=nfnetlink,libcrc32c"),
            ("kernel/net/nfnetlink.ko", ""),
            ("kernel/lib/libcrc32c.ko", "softdep=pre:_crc32c"),
            ("kernel/usb/uas.ko", "depends=usb-storage softdep=post:_nfnetlink"),
            ("kernel/usb/usb-storage.ko", "alias=usb:v*"),
        ] {
            let modinfo: Vec<String> =
                modinfo.split(' ').map(|entry| entry.replace('_', " ")).collect();
            // Only names in soft dependencies contain spaces here.
            let modinfo: Vec<&str> = modinfo.iter().map(String::as_str).collect();
            let module = Module::from_modinfo(path.into(), &modinfo);
            let module = Module {
                depends: module.depends.iter().map(|name| name.replace(' ', "_")).collect(),
                ..module
            };
            modules.insert(name_of(path).unwrap(), module);
        }
        modules.built_in.insert("loop".into());
        modules
    }

    fn names(modules: &Modules, requested: &[&str]) -> Vec<String> {
        modules.closure(requested.iter().copied()).iter().map(|module| module.name()).collect()
    }

    #[test]
    fn only_the_signature_is_stripped() {
        let marker = b"~Module signature appended~\n";
        let lengths =
            |signature| [&[0, 0, 2, 3, 4, 0, 0, 0][..], &u32::to_be_bytes(signature)].concat();
        let signed = [b"module", &b"signerkey!"[..7], &[7; 5], &lengths(5), marker].concat();
        assert_eq!(unsigned_len(&signed), 6);
        for unsigned in
            [&b"module"[..], marker, &[&lengths(5), &marker[..]].concat(), &signed[..30]]
        {
            assert_eq!(unsigned_len(unsigned), unsigned.len());
        }
    }

    #[test]
    fn dependencies_load_first_including_aliases() {
        let modules = modules();
        assert_eq!(
            names(&modules, &["ext4"]),
            ["crc32c_generic", "crc32c_intel", "mbcache", "jbd2", "ext4"]
        );
        let load_order = names(&modules, &["uas", "nf_tables", "uas", "loop", "nothing"]);
        assert_eq!(load_order[..3], ["usb_storage", "uas", "nfnetlink"]);
        assert_eq!(load_order[3..], ["crc32c_generic", "crc32c_intel", "libcrc32c", "nf_tables"]);
        assert!(modules.has("loop") && modules.has("usb-storage") && !modules.has("nothing"));
        assert!(modules.check(&["loop", "usb-storage", "crc32c", "uas"]).is_ok());
        let error = modules.check(&["ext4", "genet", "loop", "tg3"]).unwrap_err().to_string();
        assert!(error.ends_with("lacks required modules: genet, tg3"), "{error}");
    }

    #[test]
    fn lists_are_as_depmod_writes_them() {
        let modules = modules();
        let index_files: BTreeMap<_, _> =
            depmod_files(&modules, &modules.closure(["ext4", "uas"])).into_iter().collect();
        assert!(
            index_files["modules.dep"]
                .contains("kernel/fs/ext4/ext4.ko: kernel/fs/jbd2/jbd2.ko kernel/fs/mbcache.ko\n")
        );
        assert!(
            index_files["modules.dep"].contains("kernel/usb/uas.ko: kernel/usb/usb-storage.ko\n")
        );
        assert!(index_files["modules.alias"].contains("alias usb:v* usb_storage\n"));
        assert!(index_files["modules.softdep"].contains("softdep ext4 pre: crc32c\n"));
        assert!(index_files["modules.softdep"].contains("softdep uas post: nfnetlink\n"));
        assert!(!index_files["modules.dep"].contains("nf_tables"));
    }
}

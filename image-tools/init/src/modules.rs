//! Loads kernel modules by name or device alias, using `modules.dep`, `modules.alias` and
//! `modules.softdep`.

use super::console::log;
use super::sys;
use bramble_image_format::modalias::matches;
use std::collections::{HashMap, HashSet};
use std::ffi::CString;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

/// Maximum depth of nested devices to scan at boot. Deeper devices are handled through uevents when
/// they appear.
const DEPTH_MAX: usize = 4;

/// Loads a module with its parameters from the kernel command line, which the kernel itself applies
/// only to built-in drivers. A mistake in them must not cost the driver.
fn load_file(path: &Path, arguments: &str) -> io::Result<()> {
    let parameters = CString::new(parameters(&name_of(&path.to_string_lossy()), arguments))?;
    match sys::load_module(&File::open(path)?, &parameters) {
        Err(error) if !parameters.is_empty() => {
            log(&format!("failed to load {} with {parameters:?}: {error}", path.display()));
            sys::load_module(&File::open(path)?, c"")
        }
        result => result,
    }
}

/// Returns the `name=value` of each argument of the form `module.name=value`.
fn parameters(module: &str, arguments: &str) -> String {
    let prefixed =
        arguments.split_ascii_whitespace().filter_map(|argument| argument.split_once('.'));
    let own = prefixed.filter(|(prefix, _)| normalize_name(prefix) == module);
    own.map(|(_, parameter)| parameter).collect::<Vec<_>>().join(" ")
}

/// Logs an error other than `ENODEV`, which a driver returns when its hardware is absent.
fn log_load_error(path: &str, error: &io::Error) {
    if error.raw_os_error() != Some(libc::ENODEV) {
        log(&format!("failed to load module {path}: {error}"));
    }
}

/// The running kernel's modules, read from depmod's index files.
#[derive(Default)]
pub struct Modules {
    dir: PathBuf,
    kernel_arguments: String,
    /// Each module's file and dependencies, keyed by name.
    files: HashMap<String, (String, Vec<String>)>,
    aliases: Vec<(String, String)>,
    /// Soft dependencies: the names or aliases to load before each module.
    before: HashMap<String, Vec<String>>,
    loaded: HashSet<String>,
    /// Names and aliases that have already been looked up.
    requested: HashSet<String>,
}

impl Modules {
    /// Reads the running kernel's module index. If the index is missing, no modules are loaded.
    pub fn open() -> Self {
        let release = fs::read_to_string("/proc/sys/kernel/osrelease").unwrap_or_default();
        let dir = Path::new("/lib/modules").join(release.trim());
        let read = |name: &str| fs::read_to_string(dir.join(name)).unwrap_or_default();
        let mut modules = Self::parse(
            &dir,
            &read("modules.dep"),
            &read("modules.alias"),
            &read("modules.softdep"),
        );
        modules.kernel_arguments = fs::read_to_string("/proc/cmdline").unwrap_or_default();
        let loaded = fs::read_to_string("/proc/modules").unwrap_or_default();
        modules.loaded =
            loaded.lines().filter_map(|line| line.split(' ').next()).map(String::from).collect();
        modules
    }

    /// Returns the content of `modules.devname`.
    pub fn device_names(&self) -> String {
        fs::read_to_string(self.dir.join("modules.devname")).unwrap_or_default()
    }

    fn parse(dir: &Path, dependencies: &str, aliases: &str, soft: &str) -> Self {
        let mut modules = Self { dir: dir.into(), ..Self::default() };
        for (file, deps) in dependencies.lines().filter_map(|line| line.split_once(':')) {
            // In modules.dep each module comes before its dependencies, so the last one is loaded
            // first.
            let deps = deps.split_ascii_whitespace().rev().map(name_of).collect();
            modules.files.insert(name_of(file), (file.to_string(), deps));
        }
        for line in aliases.lines() {
            if let ["alias", pattern, name] = words(line)[..] {
                modules.aliases.push((pattern.into(), normalize_name(name)));
            }
        }
        for line in soft.lines() {
            if let ["softdep", name, rest @ ..] = &words(line)[..] {
                let before = rest.iter().skip_while(|token| **token != "pre:").skip(1);
                let before = before.take_while(|token| !token.ends_with(':'));
                modules
                    .before
                    .insert(normalize_name(name), before.map(|name| name.to_string()).collect());
            }
        }
        modules
    }

    /// Loads a module and its dependencies, by name or alias. Unknown names are ignored, because
    /// they are either built in or unavailable.
    pub fn load(&mut self, alias: &str) {
        if !self.requested.insert(alias.into()) {
            return;
        }
        let mut files = Vec::new();
        for name in self.resolve(alias) {
            self.order(&name, &mut files);
        }
        for file in files {
            if let Err(error) = load_file(&self.dir.join(&file), &self.kernel_arguments) {
                log_load_error(&file, &error);
            }
        }
    }

    /// Loads the modules named in the file at `list`.
    pub fn load_names(&mut self, list: &str) {
        let text = fs::read_to_string(list).unwrap_or_default();
        let names = text.lines().map(str::trim);
        for name in names.filter(|name| !name.is_empty() && !name.starts_with('#')) {
            self.load(name);
        }
    }

    fn resolve(&self, alias: &str) -> Vec<String> {
        let name = normalize_name(alias);
        if self.files.contains_key(&name) {
            return vec![name];
        }
        let matching = self.aliases.iter().filter(|(pattern, _)| matches(pattern, alias));
        matching.map(|(_, name)| name.clone()).collect()
    }

    /// Appends the files of a module and its dependencies in load order, skipping modules that were
    /// already added.
    fn order(&mut self, name: &str, files: &mut Vec<String>) {
        if !self.loaded.insert(name.to_string()) {
            return;
        }
        for soft in self.before.get(name).cloned().unwrap_or_default() {
            for name in self.resolve(&soft) {
                self.order(&name, files);
            }
        }
        let Some((file, deps)) = self.files.get(name).cloned() else { return };
        for dep in deps {
            self.order(&dep, files);
        }
        files.push(file);
    }

    /// Loads the drivers for all attached devices and for the devices that those drivers discover.
    /// For example, a disk controller may reveal a CD drive that needs its own driver.
    pub fn coldplug(&mut self) {
        for _ in 0..DEPTH_MAX {
            let mut names = device_aliases();
            names.retain(|name| !name.is_empty() && !self.requested.contains(name));
            if names.is_empty() {
                return;
            }
            for name in names {
                self.load(&name);
            }
        }
    }
}

/// Returns the modalias of every device. Scans only the buses and the few other classes that have
/// aliases, because walking all of `/sys/devices` takes ten times as long.
fn device_aliases() -> HashSet<String> {
    let entries = |dir: &Path| fs::read_dir(dir).into_iter().flatten().flatten();
    let buses = entries(Path::new("/sys/bus")).map(|bus| bus.path().join("devices"));
    let classes = ["/sys/class/input", "/sys/class/dmi"].map(PathBuf::from);
    let devices = buses.chain(classes).flat_map(|dir| entries(&dir).collect::<Vec<_>>());
    let names =
        devices.filter_map(|device| fs::read_to_string(device.path().join("modalias")).ok());
    // Cards have their alias only in their uevent.
    let cards = entries(Path::new("/sys/bus/mmc/devices")).take(1).map(|_| "mmc:block".into());
    names.map(|name| name.trim().to_string()).chain(cards).collect()
}

fn words(line: &str) -> Vec<&str> {
    line.split_ascii_whitespace().collect()
}

/// Returns the normalized module name of a file: `ext4` for `kernel/fs/ext4/ext4.ko`.
fn name_of(file: &str) -> String {
    let name = file.rsplit('/').next().unwrap_or(file);
    normalize_name(name.split(".ko").next().unwrap_or(name))
}

fn normalize_name(name: &str) -> String {
    name.replace('-', "_")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parameters_come_from_the_kernel_command_line() {
        let arguments = "quiet usb-storage.quirks=1:2:u uas.x=1 usb_storage.delay_use=0.5\n";
        assert_eq!(parameters("usb_storage", arguments), "quirks=1:2:u delay_use=0.5");
        assert_eq!(parameters("ahci", arguments), "");
    }

    #[test]
    fn dependencies_load_first_and_once() {
        let mut modules = Modules::parse(
            Path::new("/m"),
            "k/ext4.ko: k/mbcache.ko k/jbd2.ko\nk/jbd2.ko:\nk/mbcache.ko:\nk/crc32c-generic.ko:\n\
             k/nf_tables.ko: k/nfnetlink.ko k/libcrc32c.ko\nk/nfnetlink.ko:\nk/libcrc32c.ko:\n",
            "# comment\nalias fs-ext4 ext4\nalias crypto-crc32c crc32c_generic\n",
            "softdep ext4 pre: crypto-crc32c\nsoftdep libcrc32c pre: crc32c-generic post: x\n",
        );
        let mut files = Vec::new();
        for name in modules.resolve("fs-ext4") {
            modules.order(&name, &mut files);
        }
        assert_eq!(files, ["k/crc32c-generic.ko", "k/jbd2.ko", "k/mbcache.ko", "k/ext4.ko"]);
        let mut files = Vec::new();
        modules.order("nf_tables", &mut files);
        assert_eq!(files, ["k/libcrc32c.ko", "k/nfnetlink.ko", "k/nf_tables.ko"]);
        modules.order("nf_tables", &mut files);
        assert_eq!(files.len(), 3);
        assert!(modules.resolve("nothing").is_empty());
    }
}

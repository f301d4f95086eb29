//! Downloads packages from the host's distribution, for any architecture.
//!
//! apt runs in a private directory (sources, lists, architecture), so it needs no privileges and
//! leaves the host's configuration unchanged. It uses the host's sources and keys. Packages are
//! cached, so a second image with the same packages needs no network.

use super::error::{DiskError, ErrorContext, failed_to};
use super::tool::{run, tool};
use nix::fcntl::{Flock, FlockArg};
use std::collections::BTreeSet;
use std::fs::{self, File};
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The Debian component that contains non-free firmware.
const FIRMWARE_COMPONENT: &str = "non-free-firmware";
/// Dependency resolution stops at this many packages.
const CLOSURE_MAX: usize = 200;

/// An apt instance with a private root directory, for one architecture.
pub struct Apt {
    root: PathBuf,
    packages: PathBuf,
    architecture: &'static str,
    refreshed: bool,
    /// Serializes builds that share this cache.
    _lock: Flock<File>,
}

impl Apt {
    /// Prepares apt's directory under `cache`. With `suite`, packages come from that suite on the
    /// host's Debian mirror instead of from the host's own suites.
    ///
    /// # Errors
    /// The host has no apt sources, or the directory cannot be written.
    pub fn open(
        cache: &Path,
        architecture: &'static str,
        suite: Option<&str>,
    ) -> Result<Apt, DiskError> {
        let name: Vec<&str> = ["apt", architecture].into_iter().chain(suite).collect();
        let root = cache.join(name.join("-"));
        let packages = cache.join("packages");
        let directories = ["sources", "keys", "state/lists/partial", "cache/archives/partial"];
        for directory in directories.map(|name| root.join(name)).iter().chain([&packages]) {
            fs::create_dir_all(directory).with_context(failed_to("create", directory))?;
        }
        let root = root.canonicalize().with_context(failed_to("resolve", &root))?;
        let lock = packages.join("lock");
        let file = File::create(&lock).with_context(failed_to("write", &lock))?;
        let file_lock = Flock::lock(file, FlockArg::LockExclusive);
        let file_lock = file_lock
            .map_err(|(_, error)| std::io::Error::from(error))
            .with_context(failed_to("lock", &lock))?;
        let apt = Apt { root, packages, architecture, refreshed: false, _lock: file_lock };
        apt.write("state/status", "")?;
        apt.write("sources/own.list", &host_sources(suite)?)?;
        apt.write("apt.conf", &apt.configuration())?;
        apt.link_keys()?;
        Ok(apt)
    }

    fn write(&self, name: &str, text: &str) -> Result<(), DiskError> {
        let path = self.root.join(name);
        // Leave an unchanged file untouched, because apt compares modification times.
        if fs::read_to_string(&path).is_ok_and(|old| old == text) {
            return Ok(());
        }
        fs::write(&path, text).with_context(failed_to("write", &path))
    }

    /// Re-enables apt's list caches. Container images disable them, and apt then spends seconds
    /// parsing its lists on every call.
    fn configuration(&self) -> String {
        let root = self.root.display();
        let architecture = self.architecture;
        format!(
            "Dir::Etc::SourceList \"/dev/null\";\n\
             Dir::Etc::SourceParts \"{root}/sources\";\n\
             Dir::Etc::Trusted \"/dev/null\";\n\
             Dir::Etc::TrustedParts \"{root}/keys\";\n\
             Dir::Etc::PreferencesParts \"/dev/null\";\n\
             Dir::State \"{root}/state\";\n\
             Dir::State::Status \"{root}/state/status\";\n\
             Dir::Cache \"{root}/cache\";\n\
             Dir::Cache::pkgcache \"pkgcache.bin\";\n\
             Dir::Cache::srcpkgcache \"srcpkgcache.bin\";\n\
             APT::Architecture \"{architecture}\";\n\
             #clear APT::Architectures;\n\
             APT::Architectures {{ \"{architecture}\"; }};\n\
             APT::Sandbox::User \"root\";\n\
             #clear APT::Update::Post-Invoke;\n\
             #clear APT::Update::Post-Invoke-Success;\n\
             Acquire::Languages \"none\";\n\
             Acquire::IndexTargets::deb::DEP-11::DefaultEnabled \"false\";\n"
        )
    }

    /// Links the host's archive signing keys into apt's private root.
    fn link_keys(&self) -> Result<(), DiskError> {
        let keys = self.root.join("keys");
        for (directory, pattern) in [
            ("/etc/apt/trusted.gpg.d", ""),
            ("/etc/apt/keyrings", ""),
            ("/usr/share/keyrings", "-archive-"),
        ] {
            for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
                let name = entry.file_name().to_string_lossy().into_owned();
                let key = name.ends_with(".gpg") || name.ends_with(".asc");
                let link = keys.join(&name);
                if key && name.contains(pattern) && !link.exists() {
                    symlink(entry.path(), &link).with_context(failed_to("link", &link))?;
                }
            }
        }
        Ok(())
    }

    fn command(&self, program: &str) -> Command {
        let mut command = tool(program);
        command.arg("-c").arg(self.root.join("apt.conf")).arg("-q").current_dir(&self.packages);
        command
    }

    /// Updates the package lists.
    ///
    /// # Errors
    /// apt failed.
    pub fn refresh(&mut self) -> Result<(), DiskError> {
        run(self.command("apt-get").arg("update"))?;
        self.refreshed = true;
        Ok(())
    }

    /// Returns the packages and, with `libraries`, their transitive library dependencies. Runs apt
    /// once per dependency level, because every invocation reads all package lists.
    fn closure(&self, names: &[&str], libraries: bool) -> Result<BTreeSet<String>, DiskError> {
        let mut found: BTreeSet<String> = names.iter().map(ToString::to_string).collect();
        let mut pending: Vec<String> = found.iter().cloned().collect();
        while libraries && !pending.is_empty() && found.len() < CLOSURE_MAX {
            let library = |name: &String| name.starts_with("lib") || name.starts_with("zlib");
            let needed = self.depends(&pending)?.into_iter().filter(library);
            pending = needed.filter(|name| found.insert(name.clone())).collect();
        }
        Ok(found)
    }

    fn depends(&self, packages: &[String]) -> Result<Vec<String>, DiskError> {
        let mut command = self.command("apt-cache");
        command.args(["depends", "--important", "--no-recommends", "--no-suggests"]);
        command.args(packages);
        let text = run(&mut command)?;
        let text = String::from_utf8_lossy(&text);
        let lines = text.lines().filter_map(|line| line.split_once("Depends: "));
        Ok(lines.map(|(_, name)| name.trim().to_string()).collect())
    }

    /// Returns the packages of the latest kernel. Recent kernels are split across several packages.
    ///
    /// # Errors
    /// The distribution has no package named `meta`.
    pub fn kernel(&mut self, meta: &str) -> Result<Vec<String>, DiskError> {
        self.with_lists(|apt| {
            let mut needed = apt.depends(&[meta.to_string()])?.into_iter();
            let image = needed.find(|name| name.starts_with("linux-image-"));
            let image = image.ok_or_else(|| {
                DiskError::Refused(format!("{meta} does not depend on a kernel package"))
            })?;
            let version = image.trim_start_matches("linux-image").to_string();
            let mut packages = vec![image];
            packages.extend(apt.depends(&packages)?.into_iter().filter(|n| n.ends_with(&version)));
            Ok(packages)
        })
    }

    /// Downloads and unpacks packages, optionally with the libraries that they need.
    ///
    /// # Errors
    /// A package does not exist or the download failed.
    pub fn unpack(&mut self, names: &[&str], libraries: bool) -> Result<Vec<Package>, DiskError> {
        self.with_lists(|apt| {
            let all = apt.closure(names, libraries)?;
            apt.fetch(&all)
        })
    }

    /// Runs `operation` with the cached package lists. Stale lists name packages that have since
    /// been replaced, so a failure refreshes the lists and retries once.
    fn with_lists<T>(
        &mut self,
        mut operation: impl FnMut(&Apt) -> Result<T, DiskError>,
    ) -> Result<T, DiskError> {
        match operation(self) {
            Err(DiskError::Tool { .. } | DiskError::Refused(_)) if !self.refreshed => {
                self.refresh()?;
                operation(self)
            }
            result => result,
        }
    }

    fn fetch(&self, names: &BTreeSet<String>) -> Result<Vec<Package>, DiskError> {
        // Run outside the package cache, because apt omits files that exist in the current
        // directory.
        let mut command = self.command("apt-get");
        command.current_dir(&self.root).args(["download", "--print-uris"]);
        let output = run(command.args(names))?;
        let output = String::from_utf8_lossy(&output).into_owned();
        // 'URI' FILE SIZE DIGEST
        let files: Vec<(String, u64)> = output
            .lines()
            .filter_map(|line| {
                let mut fields = line.split(' ').skip(1);
                Some((fields.next()?.to_string(), fields.next()?.parse().ok()?))
            })
            .collect();
        let is_cached = |(file, size): &(String, u64)| {
            self.packages.join(file).metadata().is_ok_and(|metadata| metadata.len() == *size)
        };
        if !files.iter().all(is_cached) {
            // apt verifies what it downloads, and skips complete files.
            run(self.command("apt-get").arg("download").args(names))?;
        }
        if files.len() < names.len() || !files.iter().all(is_cached) {
            let message = format!("requested {} packages but found {}", names.len(), files.len());
            return Err(DiskError::Tool { program: "apt-get download".into(), said: message });
        }
        files.iter().map(|(file, _)| self.unpacked(file)).collect()
    }

    fn unpacked(&self, file: &str) -> Result<Package, DiskError> {
        let stem = file.trim_end_matches(".deb");
        let tree = self.packages.join(stem);
        if !tree.exists() {
            let partial = self.packages.join(format!("{stem}.partial-{}", std::process::id()));
            let unpacked = run(tool("dpkg-deb")
                .arg("-x")
                .arg(self.packages.join(file))
                .arg(&partial))
            .and_then(|_| fs::rename(&partial, &tree).with_context(failed_to("create", &tree)));
            if let Err(error) = unpacked {
                let _ = fs::remove_dir_all(&partial);
                // Another process may have unpacked the package concurrently.
                if !tree.exists() {
                    return Err(error);
                }
            }
        }
        let mut fields = stem.splitn(3, '_');
        let name = fields.next().unwrap_or_default().to_string();
        let version = fields.next().unwrap_or_default().replace("%3a", ":");
        Ok(Package { name, version, tree })
    }
}

/// An unpacked package.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Package {
    pub name: String,
    pub version: String,
    pub tree: PathBuf,
}

impl Package {
    /// Returns the source packages that it was built from, each with its version.
    ///
    /// # Errors
    /// The package file is unreadable.
    pub fn sources(&self) -> Result<Vec<String>, DiskError> {
        let format = "${source:Package} (= ${source:Version}), ${Built-Using}";
        let mut file = self.tree.clone().into_os_string();
        file.push(".deb");
        let output = run(tool("dpkg-deb").args(["--show", "--showformat", format]).arg(file))?;
        let text = String::from_utf8_lossy(&output).replace("(= ", "").replace(')', "");
        Ok(text
            .split(',')
            .map(str::trim)
            .filter(|name| !name.is_empty())
            .map(String::from)
            .collect())
    }
}

/// Returns the host's distribution sources in one-line format. They are recognized by the `main`
/// component, which third-party repositories lack.
fn host_sources(suite: Option<&str>) -> Result<String, DiskError> {
    let format = "$(REPO_URI) $(RELEASE) $(COMPONENT) $(ORIGIN)";
    let mut command = tool("apt-get");
    command.args(["indextargets", "--format", format, "Created-By: Packages"]);
    let output = run(&mut command)?;
    let output = String::from_utf8_lossy(&output);
    if let Some(suite) = suite {
        let text =
            format!("this board needs a kernel from Debian {suite}. Build the image on Debian");
        return source_of_suite(&output, suite).ok_or(DiskError::Refused(text));
    }
    let sources = sources_of(&output);
    if sources.is_empty() {
        let text = "apt has no source with a main component. Run apt-get update first";
        return Err(DiskError::Refused(text.into()));
    }
    Ok(sources)
}

/// Returns the source for `suite` on the mirror that serves the host's Debian release.
fn source_of_suite(listing: &str, suite: &str) -> Option<String> {
    listing.lines().find_map(|line| match line.split(' ').collect::<Vec<_>>()[..] {
        [uri, release, "main", "Debian"] if !release.ends_with("-security") => {
            Some(format!("deb {uri} {suite} main {FIRMWARE_COMPONENT}\n"))
        }
        _ => None,
    })
}

fn sources_of(listing: &str) -> String {
    const DISTRIBUTIONS: [&str; 4] = ["Debian", "Ubuntu", "Raspbian", "Raspberry Pi Foundation"];
    let mut sources = BTreeSet::new();
    for line in listing.lines() {
        let mut fields = line.splitn(4, ' ');
        let (Some(uri), Some(release), Some("main")) =
            (fields.next(), fields.next(), fields.next())
        else {
            continue;
        };
        if fields.next().is_some_and(|origin| DISTRIBUTIONS.contains(&origin)) {
            sources.insert(format!("deb {uri} {release} main {FIRMWARE_COMPONENT}\n"));
        }
    }
    sources.into_iter().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sources_are_the_distributions_own() {
        let listing = "mirror://a/debian/ bookworm main Debian\n\
                      mirror://a/debian/ bookworm contrib Debian\n\
                      mirror://b/vendor main main Vendor Inc\n\
                      mirror://a/debian/ bookworm-updates main Debian\n\
                      mirror://a/debian/ bookworm main Debian\n";
        assert_eq!(
            sources_of(listing),
            "deb mirror://a/debian/ bookworm main non-free-firmware\n\
             deb mirror://a/debian/ bookworm-updates main non-free-firmware\n"
        );
        assert_eq!(sources_of(""), "");
        let other = source_of_suite(listing, "next");
        assert_eq!(other.unwrap(), "deb mirror://a/debian/ next main non-free-firmware\n");
    }
}

//! `bramble uninstall`: stops the node and its apps, removes everything that bramble created on
//! this host, and prints a report.
//!
//! To protect unrelated files, it refuses to remove a directory that contains no node files or has
//! another file system mounted below it.

use super::down;
use crate::config::{DATA_DIR, NodeConfig};
use anyhow::{Context, Result, bail};
use bramble_agent::runtime::executors_cgroup;
use bramble_agent::sandboxes::work_root::{self, IMAGES_DIR, WORK_DIR};
use bramble_agent::volumes::stored_volumes;
use bramble_client::output::{print, print_json};
use bramble_net::restore_forwarding;
use serde_json::json;
use std::io::{BufRead, ErrorKind, IsTerminal, Write, stderr, stdin};
use std::path::{Path, PathBuf};
use std::process::Command;

const UNIT: &str = "bramble.service";
const SHUTDOWN_UNIT: &str = "bramble-shutdown.service";
/// Directory of the units installed by an administrator. Units elsewhere belong to a package.
const ADMIN_UNIT_DIR: &str = "/etc/systemd/system";
/// The files with which `install.sh --binary` keeps network managers away from bramble's interfaces.
const NETWORK_DROP_INS: [&str; 2] =
    ["/etc/NetworkManager/conf.d/90-bramble.conf", "/etc/systemd/network/05-bramble.network"];
/// Exists only if systemd is running.
const SYSTEMD_RUNTIME_DIR: &str = "/run/systemd/system";
/// A node's data directory contains at least one of these.
const DATA_MARKERS: [&str; 4] = ["lock", "identity", "agent", "master"];
/// A node's run directory contains at least one of these.
const RUN_MARKERS: [&str; 3] = ["node", "tasks", "bramble.sock"];
/// Directories that are never removed, regardless of the settings.
const PROTECTED_DIRS: [&str; 12] = [
    "/", "/bin", "/boot", "/dev", "/etc", "/home", "/root", "/run", "/tmp", "/usr", "/var",
    "/var/lib",
];

/// The options of `bramble uninstall`.
#[derive(Clone, Copy, Debug)]
pub struct UninstallOptions {
    pub yes: bool,
    pub keep_data: bool,
    pub delete_volumes: bool,
}

/// The items that were removed or left in place, for the final report.
#[derive(Default)]
struct Report {
    removed: Vec<String>,
    kept: Vec<String>,
}

pub async fn run(config: NodeConfig, options: UninstallOptions, as_json: bool) -> Result<u8> {
    let mut directories = vec![(config.run_dir.clone(), &RUN_MARKERS[..])];
    if !options.keep_data {
        directories.push((config.data_dir.clone(), &DATA_MARKERS[..]));
    }
    for (directory, markers) in &directories {
        check(directory, markers)?;
        let own_mounts: &[&str] = if *directory == config.run_dir {
            // Stopping the node unmounts its replicated volumes and its work directories.
            &["volumes", WORK_DIR]
        } else if work_root::has_images_in_memory(directory) {
            &[IMAGES_DIR]
        } else {
            &[]
        };
        check_mounts(directory, own_mounts)?;
    }
    let volumes = stored_volumes(&config.data_dir);
    if !volumes.is_empty() && !options.keep_data && !options.delete_volumes {
        let names = volumes.iter().map(|id| id.original_name().unwrap_or(id.as_str()));
        bail!(
            "nothing was removed. These volumes would be lost, unless they have a replica or a backup: {}. \
             Add --delete-volumes, or --keep-data",
            Vec::from_iter(names).join(", ")
        );
    }
    if !options.yes && !confirm(&config, options).await? {
        bail!("nothing was removed");
    }
    let mut report = Report::default();
    let managed_by_systemd =
        config.data_dir == Path::new(DATA_DIR) && Path::new(SYSTEMD_RUNTIME_DIR).exists();
    if managed_by_systemd {
        disable_unit(&mut report)?;
    }
    let has_containers = config.isolation.has_containers();
    let cgroup = CgroupParent::of(&config.cgroup_parent);
    if config.data_dir.exists() {
        let (claim, stopped) = down::stop(&config).await.context("failed to stop the node")?;
        if has_containers {
            report.removed.push(match stopped {
                // A running node stops its tasks itself.
                0 => "apps and their containers".into(),
                count => format!("apps and their containers ({count} stopped)"),
            });
            report.removed.push("the containers' bridge and its nftables table".into());
            report
                .removed
                .push("the overlay network's interfaces, routes and nftables table".into());
        } else {
            report.removed.push("apps and their processes".into());
        }
        drop(claim);
    }
    // IP forwarding stays enabled if other software may depend on it.
    if restore_forwarding(&config.run_dir).await.unwrap_or(false) {
        report.removed.push("the ip_forward kernel setting (reset to 0)".into());
    }
    if has_containers {
        cgroup.remove(&mut report)?;
        CgroupParent::of(&executors_cgroup(&config.cgroup_parent)).remove(&mut report)?;
    }
    if !options.keep_data {
        work_root::discard_images(&config.data_dir).context("failed to unmount the image store")?;
    }
    for (directory, _) in directories {
        check_mounts(&directory, &[])?;
        remove(&directory, &mut report)?;
    }
    if options.keep_data && config.data_dir.exists() {
        report.kept.push(format!("{} (--keep-data)", config.data_dir.display()));
    }
    if managed_by_systemd {
        remove_unit(options.keep_data, &mut report)?;
    }
    list_leftovers(&mut report);
    print_report(&report, as_json)?;
    Ok(0)
}

/// Checks that a directory is safe to remove. A missing directory is not an error.
fn check(directory: &Path, markers: &[&str]) -> Result<()> {
    let display_path = directory.display();
    let canonical = match directory.canonicalize() {
        Ok(canonical) => canonical,
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        Err(error) => {
            return Err(error).with_context(|| format!("failed to resolve {display_path}"));
        }
    };
    let mut entries =
        std::fs::read_dir(&canonical).with_context(|| format!("failed to list {display_path}"))?;
    let empty = entries.next().is_none();
    let has_marker = markers.iter().any(|marker| canonical.join(marker).exists());
    if PROTECTED_DIRS.iter().any(|protected| canonical == Path::new(protected))
        || !(empty || has_marker)
    {
        bail!("{display_path} is not a bramble directory; nothing was removed");
    }
    Ok(())
}

/// Checks that nothing is mounted below a directory, except in the subdirectories `except`.
fn check_mounts(directory: &Path, except: &[&str]) -> Result<()> {
    let (Ok(canonical), display_path) = (directory.canonicalize(), directory.display()) else {
        return Ok(());
    };
    let mounts =
        std::fs::read_to_string("/proc/self/mounts").context("failed to read the mount table")?;
    // Mounts of running tasks are in their own namespaces, so they do not appear in this table.
    match mounted_below(&mounts, &canonical, except) {
        Some(mount) => bail!(
            "{mount} is mounted below {display_path}, and its files would be lost; unmount it first. \
             No files were removed"
        ),
        None => Ok(()),
    }
}

/// Returns the first mount point below a directory. A mount on the directory itself is ignored.
fn mounted_below(mounts: &str, directory: &Path, except: &[&str]) -> Option<String> {
    let points = mounts.lines().filter_map(|line| line.split(' ').nth(1));
    // The kernel escapes spaces and tabs as octal sequences.
    let mut points = points.map(|point| point.replace("\\040", " ").replace("\\011", "\t"));
    points.find(|point| {
        let path = Path::new(point);
        let is_excepted = except.iter().any(|name| path.starts_with(directory.join(name)));
        path.starts_with(directory) && path != directory && !is_excepted
    })
}

/// Prompts the user for confirmation.
async fn confirm(config: &NodeConfig, options: UninstallOptions) -> Result<bool> {
    let data = if options.keep_data {
        format!(
            "{} is preserved, so `bramble up` restarts the same node.",
            config.data_dir.display()
        )
    } else {
        format!(
            "{} will be deleted, including this node's Raft log, keys, images and all volume \
         data. If this is the only master and you have no backup, the cluster's \
         definitions and secrets are permanently lost.",
            config.data_dir.display()
        )
    };
    let prompt = format!(
        "This stops bramble and all apps on this host, and removes everything bramble \
         created.\n{data}\n"
    );
    if !stdin().is_terminal() {
        bail!("{}Rerun with --yes to confirm.", prompt.replace('\n', " "));
    }
    let mut out = stderr();
    write!(out, "{prompt}Continue? (yes/no) ")
        .and_then(|()| out.flush())
        .context("failed to write the prompt")?;
    let input = tokio::task::spawn_blocking(|| {
        let mut line = String::new();
        stdin().lock().read_line(&mut line).map(|_| line)
    });
    tokio::select! {
        input = input => Ok(input.context("failed to prompt")?.context("failed to read input")?.trim() == "yes"),
        _ = tokio::signal::ctrl_c() => Ok(false),
    }
}

/// The parent cgroup of all tasks, in every hierarchy where it exists.
struct CgroupParent {
    directories: Vec<PathBuf>,
}

impl CgroupParent {
    fn of(parent: &str) -> Self {
        let mounts = std::fs::read_to_string("/proc/self/mounts").unwrap_or_default();
        let points = mounts.lines().filter_map(|line| {
            let mut fields = line.split(' ').skip(1);
            let (point, kind) = (fields.next()?, fields.next()?);
            kind.starts_with("cgroup")
                .then(|| Path::new(point).join(parent.trim_start_matches('/')))
        });
        Self { directories: points.filter(|directory| directory.exists()).collect() }
    }

    /// Removes the cgroup after all tasks have exited, and records the result.
    fn remove(&self, report: &mut Report) -> Result<()> {
        for directory in &self.directories {
            match std::fs::remove_dir(directory) {
                Err(error) if error.kind() != ErrorKind::NotFound => {
                    report.kept.push(format!("cgroup {}: {error}", directory.display()));
                }
                _ => report.removed.push(format!("cgroup {}", directory.display())),
            }
        }
        Ok(())
    }
}

fn remove(directory: &Path, report: &mut Report) -> Result<()> {
    let display_path = directory.display();
    let removed = match std::fs::remove_dir_all(directory) {
        // The directory is a mount point (a disk, or a mount created by systemd). Its contents have
        // been removed, but the directory itself remains.
        Err(error) if error.kind() == ErrorKind::ResourceBusy => Ok(()),
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        removed => removed,
    };
    removed.with_context(|| format!("failed to remove {display_path}"))?;
    report.removed.push(display_path.to_string());
    Ok(())
}

fn systemctl(arguments: &[&str]) -> Result<bool> {
    let output = Command::new("systemctl").args(arguments).output();
    Ok(output
        .with_context(|| format!("failed to run systemctl {}", arguments.join(" ")))?
        .status
        .success())
}

/// Stops the systemd unit and disables it, so that the node is not started again now or at boot.
fn disable_unit(report: &mut Report) -> Result<()> {
    if systemctl(&["cat", UNIT])? {
        if !systemctl(&["disable", "--now", UNIT])? {
            bail!("systemctl disable --now {UNIT} failed; see its status");
        }
        report.removed.push(format!("automatic start of {UNIT}"));
    }
    Ok(())
}

/// Removes the systemd units. Drop-in files contain the node's settings, so `keep_data` preserves
/// them along with the data.
fn remove_unit(keep_data: bool, report: &mut Report) -> Result<()> {
    let unit = Path::new(ADMIN_UNIT_DIR).join(UNIT);
    let drop_in_dir = (!keep_data).then_some(unit.with_extension("service.d"));
    // The exit status is ignored, because this fails only if the unit is not installed.
    systemctl(&["stop", SHUTDOWN_UNIT])?;
    let units = [unit, Path::new(ADMIN_UNIT_DIR).join(SHUTDOWN_UNIT)];
    for path in units.into_iter().chain(drop_in_dir).chain(NETWORK_DROP_INS.map(Into::into)) {
        let removed = if path.is_dir() {
            std::fs::remove_dir_all(&path)
        } else {
            std::fs::remove_file(&path)
        };
        match removed {
            Ok(()) => report.removed.push(path.display().to_string()),
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            Err(error) => {
                return Err(error).with_context(|| format!("failed to remove {}", path.display()));
            }
        }
    }
    systemctl(&["daemon-reload"])?;
    if systemctl(&["cat", UNIT])? {
        report
            .kept
            .push(format!("{UNIT} (installed by a package; remove it with `apt purge bramble`)"));
    }
    Ok(())
}

/// Lists the files that are not removed: the binary and the administrator's configuration.
fn list_leftovers(report: &mut Report) {
    if let Ok(binary) = std::env::current_exe() {
        report.kept.push(binary.display().to_string());
    }
    if Path::new("/etc/bramble").exists() {
        report.kept.push("/etc/bramble".into());
    }
}

fn print_report(report: &Report, as_json: bool) -> Result<()> {
    if as_json {
        return print_json(&json!({ "removed": report.removed, "kept": report.kept }));
    }
    let line = |label: &str, all: &[String]| -> String {
        all.iter().map(|item| format!("{label} {item}\n")).collect()
    };
    print(&(line("removed", &report.removed) + &line("left   ", &report.kept)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_mounts_inside_count() {
        let mounts = "/dev/sda1 / ext4 rw 0 0\n/dev/sdb1 /var/lib/bramble ext4 rw 0 0\n";
        let data = Path::new("/var/lib/bramble");
        assert_eq!(mounted_below(mounts, data, &[]), None);
        let with_nfs = format!("{mounts}nas:/x /var/lib/bramble/volumes/a\\040b nfs rw 0 0\n");
        assert_eq!(
            mounted_below(&with_nfs, data, &[]).as_deref(),
            Some("/var/lib/bramble/volumes/a b")
        );
        assert_eq!(mounted_below(&with_nfs, Path::new("/var/lib/bram"), &[]), None);
    }

    #[test]
    fn refuses_unrelated_directories() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let path = dir.path();
        check(path, &DATA_MARKERS).expect("an empty directory is accepted");
        check(&path.join("absent"), &DATA_MARKERS).expect("a missing directory is accepted");
        std::fs::write(path.join("thesis.tex"), "").expect("written");
        let error =
            check(path, &DATA_MARKERS).expect_err("unrelated files are protected").to_string();
        assert!(error.contains("not a bramble directory"), "{error}");
        std::fs::write(path.join("lock"), "").expect("written");
        check(path, &DATA_MARKERS).expect("a node's directory is accepted");
        for protected in PROTECTED_DIRS.iter().filter(|path| Path::new(path).exists()) {
            assert!(check(Path::new(protected), &DATA_MARKERS).is_err(), "{protected}");
        }
    }
}

//! Starts, finds and stops the QEMU process of one VM.
//!
//! There is no stored process list, because it would be stale after a crash. Instead, a VM's
//! process is identified by the VM's file paths on its command line.

use super::accel::Accel;
use super::config::Machine;
use super::error::LabError;
use super::lab_dir::{LabDir, VmFiles};
use bramble_disk::tool::{run, tool};
use nix::errno::Errno;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use sha2::{Digest, Sha256};
use std::fs;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;
use std::thread::sleep;
use std::time::{Duration, Instant};

pub const QEMU: &str = "qemu-system-x86_64";
/// Size limit of the TCG translation cache, in MiB. Most of it is only used during boot, and QEMU's
/// default is up to a gigabyte.
const TCG_CACHE_MIB: u32 = 32;
/// All CPU features that QEMU emulates except fast `rep movsb`/`stosb`, which is slow under
/// emulation and which the kernel would use to clear every page.
const EMULATED_CPU: &str = "max,-erms,-fsrm";
/// A killed process exits immediately unless it is blocked in the kernel.
const KILL_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Creates a command in its own process group, so that Ctrl-C does not reach it.
pub fn command(program: &str) -> Command {
    let mut command = tool(program);
    command.process_group(0);
    command
}

/// Starts a machine in a network namespace, attached to the TAP device `tap`.
///
/// # Errors
/// QEMU is not installed or fails to start. The error includes QEMU's output.
pub fn start(
    machine: &Machine,
    files: &VmFiles,
    namespace: &str,
    tap: &str,
    accel: Accel,
) -> Result<(), LabError> {
    let mut ip_command = command("ip");
    ip_command.args(["netns", "exec", namespace, QEMU]);
    run(ip_command.args(arguments(machine, files, tap, accel)))?;
    Ok(())
}

/// Returns QEMU's arguments. The VM boots through its own boot loader, so that updates, reboots and
/// trial slots behave as on real hardware.
fn arguments(machine: &Machine, files: &VmFiles, tap: &str, accel: Accel) -> Vec<String> {
    let name = &machine.name;
    let path = |path: &Path| path.display().to_string().replace(',', ",,");
    let (disk, cd, console) = (path(&files.disk), path(&files.settings), path(&files.console));
    // `cache=unsafe` runs at the speed of the host's page cache. A power failure on the host may
    // corrupt the lab, but a lab holds nothing important.
    let disk = format!("file={disk},format=qcow2,if=none,id=disk,cache=unsafe,discard=unmap");
    let cd = format!("file={cd},format=raw,if=none,id=cd,media=cdrom,readonly=on");
    let pairs = [
        ("-name", format!("guest={name}")),
        ("-uuid", uuid(files)),
        ("-machine", "q35".into()),
        ("-accel", accelerator(accel)),
        ("-cpu", if accel == Accel::Kvm { "host" } else { EMULATED_CPU }.into()),
        ("-smp", machine.cpus.to_string()),
        ("-m", machine.memory_mib.to_string()),
        ("-display", "none".into()),
        ("-vga", "none".into()),
        ("-monitor", "none".into()),
        ("-chardev", format!("file,id=console,path={console}")),
        ("-serial", "chardev:console".into()),
        ("-drive", disk),
        ("-device", "virtio-blk-pci,drive=disk,bootindex=1".into()),
        ("-drive", cd),
        ("-device", "ide-cd,drive=cd".into()),
        ("-netdev", format!("tap,id=net,ifname={tap},script=no,downscript=no")),
        ("-device", format!("virtio-net-pci,netdev=net,romfile=,mac={}", mac(machine))),
        // Free page reporting returns the node's unused memory to the host.
        ("-device", "virtio-balloon-pci,free-page-reporting=on".into()),
        ("-device", "virtio-rng-pci".into()),
        (PID_FILE, files.pid.display().to_string()),
    ];
    let mut args = vec!["-nodefaults".to_string(), "-no-user-config".into(), "-daemonize".into()];
    args.extend(pairs.into_iter().flat_map(|(name, value)| [name.to_string(), value]));
    args
}

/// The argument whose value identifies a machine's process.
pub const PID_FILE: &str = "-pidfile";

fn accelerator(accel: Accel) -> String {
    match accel {
        Accel::Kvm => "kvm".into(),
        // With one thread per vCPU, QEMU before 8.1 may run stale translations of self-modifying
        // code, which hangs Linux. A single thread boots just as fast.
        Accel::Tcg => format!("tcg,thread=single,tb-size={TCG_CACHE_MIB}"),
    }
}

/// Returns a MAC address with QEMU's prefix that is unique in the lab network.
fn mac(machine: &Machine) -> String {
    let [_, b, c, d] = machine.ip.octets();
    format!("52:54:00:{b:02x}:{c:02x}:{d:02x}")
}

/// Returns the machine's UUID, which is derived from its path and so is stable across restarts.
fn uuid(files: &VmFiles) -> String {
    let digest = hex::encode(Sha256::digest(files.pid.as_os_str().as_encoded_bytes()));
    let part = |from: usize, to: usize| &digest[from..to];
    format!("{}-{}-8{}-8{}-{}", part(0, 8), part(8, 12), part(13, 16), part(17, 20), part(20, 32))
}

/// A machine's QEMU process.
pub struct Process(Pid);

/// Finds the process of the machine with these files.
pub fn find(files: &VmFiles) -> Option<Process> {
    let entries = fs::read_dir("/proc").ok()?;
    let pids = entries.flatten().filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    pids.map(|pid| Process(Pid::from_raw(pid))).find(|process| process.is_running_with(files))
}

/// Returns the running machines, with the definitions that they were created from.
///
/// # Errors
/// The lab's directory cannot be read.
pub fn running(lab_dir: &LabDir) -> Result<Vec<Machine>, LabError> {
    let machines = lab_dir.machines()?.into_iter().filter_map(|(_, machine)| machine);
    Ok(machines.filter(|vm| find(&lab_dir.files(&vm.name)).is_some()).collect())
}

impl Process {
    pub fn pid(&self) -> i32 {
        self.0.as_raw()
    }

    /// Returns whether the process is still running and was started with these files.
    pub fn is_running_with(&self, files: &VmFiles) -> bool {
        let line = fs::read(format!("/proc/{}/cmdline", self.0)).unwrap_or_default();
        let args: Vec<&[u8]> = line.split(|byte| *byte == 0).collect();
        let pid_file = files.pid.as_os_str().as_encoded_bytes();
        args.windows(2).any(|pair| pair[0] == PID_FILE.as_bytes() && pair[1] == pid_file)
    }

    /// Returns the process's memory usage on the host as proportional set size (PSS), in bytes.
    pub fn memory(&self) -> u64 {
        let rollup = format!("/proc/{}/smaps_rollup", self.0);
        let text = fs::read_to_string(rollup).unwrap_or_default();
        let line = text.lines().find_map(|line| line.strip_prefix("Pss:"));
        let number = line.and_then(|line| line.split_ascii_whitespace().next()?.parse().ok());
        number.unwrap_or(0_u64) * 1024
    }
}

/// Kills a machine without a clean shutdown, even while it is starting.
///
/// # Errors
/// A process belongs to another user or does not exit.
pub fn stop(files: &VmFiles) -> Result<(), LabError> {
    let started_at = Instant::now();
    // Loop because QEMU forks while it daemonizes.
    while let Some(process) = find(files) {
        let pid = process.pid();
        match kill(process.0, Signal::SIGKILL) {
            Ok(()) | Err(Errno::ESRCH) => {}
            Err(error) => {
                return Err(LabError::refused(format!("failed to kill process {pid}: {error}")));
            }
        }
        if started_at.elapsed() > KILL_TIMEOUT {
            return Err(LabError::refused(format!("process {pid} did not exit after SIGKILL")));
        }
        sleep(POLL_INTERVAL);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config;
    use std::process::Stdio;

    fn machine(text: &str) -> Machine {
        config::parse(text, "f").unwrap().remove(0)
    }

    #[test]
    fn qemu_arguments_match_the_config() {
        let files = VmFiles::within(Path::new("/labs/a,b/machines/p1"));
        let p1 = machine("p1: {ip: 10.0.17.9, memory: 512, cpus: 3, type: agent-public}");
        let args = arguments(&p1, &files, "tap9", Accel::Tcg);
        let after = |name: &str| -> Vec<&str> {
            let pairs = args.windows(2).filter(|pair| pair[0] == name);
            pairs.map(|pair| pair[1].as_str()).collect()
        };
        assert_eq!((after("-m"), after("-smp")), (vec!["512"], vec!["3"]));
        assert_eq!(
            (after("-accel"), after("-cpu")),
            (vec!["tcg,thread=single,tb-size=32"], vec![EMULATED_CPU])
        );
        assert!(
            after("-drive")[0].starts_with("file=/labs/a,,b/machines/p1/disk.qcow2,format=qcow2")
        );
        assert!(after("-drive")[1].contains("settings.iso,format=raw") && args.len() > 30);
        assert_eq!(after("-netdev"), ["tap,id=net,ifname=tap9,script=no,downscript=no"]);
        assert!(after("-device").iter().any(|arg| arg.ends_with("mac=52:54:00:00:11:09")));
        assert_eq!(after("-pidfile"), ["/labs/a,b/machines/p1/pid"]);
        assert!(args.contains(&"-daemonize".to_string()));
        let uuid = after("-uuid")[0];
        assert_eq!(uuid.split('-').map(str::len).collect::<Vec<_>>(), [8, 4, 4, 4, 12]);
        assert_ne!(uuid, super::uuid(&VmFiles::within(Path::new("/labs/other"))));
        let args = arguments(&p1, &files, "tap9", Accel::Kvm);
        assert!(args.contains(&"kvm".to_string()) && args.contains(&"host".to_string()));
    }

    #[test]
    fn stop_kills_only_the_matching_vm() {
        let dir = tempfile::tempdir().unwrap();
        let (files, other_files) =
            (VmFiles::within(dir.path()), VmFiles::within(&dir.path().join("b")));
        assert!(find(&files).is_none());
        let sleeper = |files: &VmFiles| {
            let mut shell = Command::new("sh");
            shell.args(["-c", "read line", "qemu", PID_FILE]).arg(&files.pid);
            shell.stdin(Stdio::piped()).spawn().unwrap()
        };
        let (mut target, mut other) = (sleeper(&files), sleeper(&other_files));
        // Between fork and exec, the child still has this process's command line.
        while find(&files).is_none() || find(&other_files).is_none() {
            sleep(POLL_INTERVAL);
        }
        assert!(find(&files).unwrap().memory() > 0);
        let reaper = std::thread::spawn(move || target.wait().unwrap());
        stop(&files).unwrap();
        assert!(!reaper.join().unwrap().success());
        assert!(find(&files).is_none() && find(&other_files).is_some());
        drop(other.stdin.take());
        assert!(other.wait().is_ok());
        stop(&other_files).unwrap();
    }
}

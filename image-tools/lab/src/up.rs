//! Starts machines, in any order and while others are running.
//!
//! An error or interruption rolls back this run's changes, but leaves existing disks and machines
//! that were already running. Machines that this run is already waiting for also stay up, because
//! they may have become masters that an existing cluster needs for quorum.

use super::accel::{Accel, AccelMode};
use super::config::{self, Machine};
use super::error::LabError;
use super::interrupt::Interrupt;
use super::keys::Keys;
use super::lab_dir::{LabDir, LabLock};
use super::machine::QEMU;
use super::network::{IP, Network};
use super::selection::{check_addresses, choose, print_running, with_running_settings};
use super::ssh::{self, KEYGEN, SSH};
use super::wait::{Waiting, wait};
use super::{destroy, disks, machine, settings};
use bramble_disk::format::QEMU_IMG;
use bramble_disk::progress::Progress;
use bramble_disk::tool::check;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Options for `lab up`.
pub struct UpOptions {
    /// The config file.
    pub config: PathBuf,
    /// The lab's directory.
    pub directory: PathBuf,
    /// The machines to start, or all machines if empty.
    pub names: Vec<String>,
    /// The image for new machines; `None` uses the lab's latest.
    pub image: Option<PathBuf>,
    /// The bramble binary that creates the cluster's keys.
    pub bramble: Option<PathBuf>,
    pub accel: AccelMode,
    /// How long to wait for nodes to respond; zero disables waiting.
    pub timeout: Duration,
}

/// The changes made by this run, tracked for rollback.
#[derive(Default)]
struct RunChanges {
    /// Whether this run created the lab.
    lab: bool,
    /// Each machine that this run started, and whether this run also created it.
    machines: Vec<(Machine, bool)>,
}

impl RunChanges {
    /// Returns whether this run created the lab and all of its machines.
    fn created_entire_lab(&self, lab_dir: &LabDir) -> Result<bool, LabError> {
        let is_included =
            |name: &String| self.machines.iter().any(|(machine, _)| machine.name == *name);
        Ok(self.lab && lab_dir.machines()?.iter().all(|(name, _)| is_included(name)))
    }
}

/// Starts machines and waits for them to join the cluster.
///
/// # Errors
/// The config file or arguments are invalid, the host lacks a prerequisite, the run was
/// interrupted, or a node did not respond in time.
pub fn up(options: &UpOptions) -> Result<(), LabError> {
    if !nix::unistd::geteuid().is_root() {
        return Err(LabError::refused(
            "the lab needs root to create its network. Run it with sudo",
        ));
    }
    let all = config::read(&options.config)?;
    let selected = choose(&all, &options.names, &options.config)?;
    check(&[QEMU, QEMU_IMG, IP, SSH, KEYGEN])?;
    let interrupt = Interrupt::listen()?;
    let (lab_dir, lab) = LabDir::open_or_create(&options.directory, &all)?;
    let lock = lab_dir.try_lock()?;
    let running = machine::running(&lab_dir)?;
    print_running(&selected, &running, &options.config);
    let [all, selected] = [all, selected].map(|machines| with_running_settings(machines, &running));
    let to_start: Vec<_> =
        selected.iter().filter(|machine| !running.contains(machine)).cloned().collect();
    check_addresses(&to_start, &running)?;
    let mut changes = RunChanges { lab, ..RunChanges::default() };
    let started = start(options, &lab_dir, &to_start, &mut changes, &interrupt);
    if let Err(error) = started {
        return Err(roll_back(lab_dir, &lock, &changes, error));
    }
    // Release the lock, so that other processes can add machines during the wait.
    drop(lock);
    if options.timeout.is_zero() {
        return Ok(());
    }
    let waiting = Waiting { all: &all, started: &selected, lab_dir: &lab_dir };
    match wait(&waiting, options.timeout, &interrupt) {
        Err(LabError::Interrupted) => {
            let lock = lab_dir.wait_for_lock()?;
            if !changes.created_entire_lab(&lab_dir)? {
                println!(
                    "The started machines keep running because other nodes may depend on \
                     them. List them with `lab status` and remove them with `lab destroy \
                     NAME`"
                );
                return Err(LabError::Interrupted);
            }
            Err(roll_back(lab_dir, &lock, &changes, LabError::Interrupted))
        }
        result => result,
    }
}

fn start(
    options: &UpOptions,
    lab_dir: &LabDir,
    to_start: &[Machine],
    changes: &mut RunChanges,
    interrupt: &Interrupt,
) -> Result<(), LabError> {
    if to_start.is_empty() {
        return Ok(());
    }
    let progress = Progress::steps(to_start.len() as u64 + 3);
    progress.step("keys");
    let has_disk = |name: &str| lab_dir.files(name).disk.exists();
    let is_voter =
        |saved: &Option<Machine>| saved.as_ref().is_some_and(|machine| machine.kind.is_voter());
    let bootstrapped =
        lab_dir.machines()?.iter().any(|(name, saved)| is_voter(saved) && has_disk(name));
    let keys = Keys::load_or_create(&lab_dir.keys(), options.bramble.as_deref())?;
    interrupt.check()?;
    progress.step("image");
    let (existing, new): (Vec<_>, Vec<_>) =
        to_start.iter().partition(|machine| has_disk(&machine.name));
    let base =
        if new.is_empty() { None } else { Some(disks::base(lab_dir, options.image.as_deref())?) };
    interrupt.check()?;
    progress.step("accelerator and network");
    let accel = Accel::select(options.accel, lab_dir, interrupt)?;
    let network = lab_dir.network();
    network.make()?;
    let start = |changes: &mut RunChanges, machine: &Machine, keys: &Keys| {
        interrupt.check()?;
        progress.step("machines");
        changes.machines.push((machine.clone(), !has_disk(&machine.name)));
        start_one(lab_dir, machine, keys, base.as_deref(), (&network, accel))?;
        progress.println(&format!("{}: started ({}, {})", machine.name, machine.ip, accel.name()));
        Ok::<_, LabError>(())
    };
    existing.into_iter().try_for_each(|machine| start(changes, machine, &keys))?;
    let keys = if bootstrapped && !new.is_empty() {
        // The removal of a node has revoked the lab's first tokens. Restarted machines keep
        // running even if this fails.
        changes.machines.clear();
        keys.join(new_tokens(options, lab_dir, interrupt, &progress)?)
    } else {
        keys
    };
    new.into_iter().try_for_each(|machine| start(changes, machine, &keys))?;
    interrupt.check()
}

/// Returns new join tokens for masters and agents, if a master is running and responds.
fn new_tokens(
    options: &UpOptions,
    lab_dir: &LabDir,
    interrupt: &Interrupt,
    progress: &Progress,
) -> Result<Option<[String; 2]>, LabError> {
    match ssh::tokens(lab_dir, options.timeout, interrupt, progress) {
        // With `--wait 0`, machines may be started while the first master is still booting.
        Err(LabError::Unresponsive(reason)) if options.timeout.is_zero() => {
            progress.println(&format!("{reason}; new machines use the lab's first tokens"));
            Ok(None)
        }
        result => result,
    }
}

fn start_one(
    lab_dir: &LabDir,
    machine: &Machine,
    keys: &Keys,
    base: Option<&Path>,
    (network, accel): (&Network, Accel),
) -> Result<(), LabError> {
    let files = lab_dir.save_vm(machine)?;
    settings::write(machine, keys, &files.settings)?;
    if let (Some(base), false) = (base, files.disk.exists()) {
        disks::make(base, &files)?;
    }
    let tap = network.create_tap(machine.ip)?;
    machine::start(machine, &files, &network.namespace, &tap, accel)
}

/// Rolls back this run's changes and returns the error that caused the rollback.
fn roll_back(lab_dir: LabDir, _lock: &LabLock, changes: &RunChanges, cause: LabError) -> LabError {
    let undo = || {
        if changes.created_entire_lab(&lab_dir)? {
            return destroy::remove_lab(lab_dir);
        }
        for (machine, created) in &changes.machines {
            match created {
                true => destroy::remove_vm(&lab_dir, &machine.name)?,
                false => destroy::halt(&lab_dir, &machine.name)?,
            }
        }
        Ok(())
    };
    match undo() {
        Ok(()) => cause,
        Err(error) => LabError::refused(format!(
            "{cause}; rollback failed: {error}. Run `bramble-image lab destroy` to clean up"
        )),
    }
}

//! Waits until the started machines respond and have joined their cluster.

use super::api::Api;
use super::config::Machine;
use super::error::LabError;
use super::interrupt::Interrupt;
use super::lab_dir::{LabDir, VmFiles};
use super::{machine, roles};
use bramble_disk::progress::Progress;
use std::fs;
use std::thread::sleep;
use std::time::{Duration, Instant};

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Console lines shown for an unresponsive machine.
const LINES: usize = 12;

/// The machines to wait for.
pub struct Waiting<'w> {
    /// All machines in the config file.
    pub all: &'w [Machine],
    pub started: &'w [Machine],
    pub lab_dir: &'w LabDir,
}

/// Waits until each machine has joined a cluster with a leader. Returns immediately if no master is
/// running, because agents search for one indefinitely.
///
/// # Errors
/// The run was interrupted, or a machine exited or timed out. All machines are left as they are so
/// that the user can investigate.
pub fn wait(
    waiting: &Waiting<'_>,
    timeout: Duration,
    interrupt: &Interrupt,
) -> Result<(), LabError> {
    let started_at = Instant::now();
    let is_running =
        |machine: &Machine| machine::find(&waiting.lab_dir.files(&machine.name)).is_some();
    if !waiting.all.iter().any(|machine| machine.kind.is_voter() && is_running(machine)) {
        let voters = waiting
            .all
            .iter()
            .filter(|machine| machine.kind.is_voter())
            .map(|machine| machine.name.as_str());
        let voters: Vec<_> = voters.collect();
        println!("The agents are waiting for a master. Start one of: {}", voters.join(", "));
        return Ok(());
    }
    let progress = Progress::steps(waiting.started.len() as u64);
    let mut pending: Vec<_> = waiting.started.iter().collect();
    while !pending.is_empty() {
        interrupt.check()?;
        let names: Vec<_> = pending.iter().map(|machine| machine.name.as_str()).collect();
        progress.set_message(format!("waiting for {}", names.join(", ")));
        for machine in std::mem::take(&mut pending) {
            if has_joined(machine) {
                let seconds = started_at.elapsed().as_secs_f32();
                progress.advance(1);
                progress.println(&format!(
                    "{}: ready at {} ({seconds:.1} s)",
                    machine.name, machine.ip
                ));
            } else if !is_running(machine) {
                let files = waiting.lab_dir.files(&machine.name);
                return Err(unresponsive_error(
                    &format!("{} exited unexpectedly", machine.name),
                    &files,
                ));
            } else {
                pending.push(machine);
            }
        }
        if let Some(machine) = pending.first().filter(|_| started_at.elapsed() > timeout) {
            let files = waiting.lab_dir.files(&machine.name);
            let message =
                format!("{} did not respond within {} s", machine.name, timeout.as_secs());
            return Err(unresponsive_error(&message, &files));
        }
        if !pending.is_empty() {
            sleep(POLL_INTERVAL);
        }
    }
    drop(progress);
    for name in roles::assign_public_role(waiting.all) {
        println!("{name}: assigned role {}", roles::PUBLIC);
    }
    Ok(())
}

/// Returns whether the machine's cluster has a leader and, if the machine runs apps, its agent is
/// connected.
fn has_joined(machine: &Machine) -> bool {
    let Some(cluster) = Api::of(machine.ip).cluster().filter(|cluster| cluster.leader.is_some())
    else {
        return false;
    };
    let connected =
        cluster.agents.iter().any(|agent| agent.name == machine.name && agent.connected);
    connected || !machine.kind.runs_apps()
}

fn unresponsive_error(message: &str, files: &VmFiles) -> LabError {
    let text = fs::read(&files.console).unwrap_or_default();
    let text = String::from_utf8_lossy(&text).replace('\r', "");
    let lines: Vec<_> = text.lines().filter(|line| !line.trim().is_empty()).collect();
    let last = lines[lines.len().saturating_sub(LINES)..].join("\n  ");
    LabError::Unresponsive(format!(
        "{message}. Last console output ({}):\n  {last}",
        files.console.display()
    ))
}

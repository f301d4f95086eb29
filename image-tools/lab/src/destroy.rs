//! Removes machines, including those left incomplete by a crash. Removing the last machine also
//! removes the lab.

use super::api::Api;
use super::config::Machine;
use super::error::LabError;
use super::lab_dir::LabDir;
use super::machine;
use std::path::Path;

/// The result of `destroy`.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Destroyed {
    pub machines: Vec<String>,
    /// Whether the lab's network, keys and images were also removed.
    pub lab: bool,
    /// Whether the last master was removed, leaving the remaining machines without a leader.
    pub leaderless: bool,
}

/// Removes the named machines or, without names, the whole lab.
///
/// # Errors
/// The lab or a machine does not exist, the remaining masters would lose quorum (unless `force`),
/// or removal failed.
pub fn destroy(directory: &Path, names: &[String], force: bool) -> Result<Destroyed, LabError> {
    let Some(lab_dir) = LabDir::open(directory)? else {
        if names.is_empty() {
            return Ok(Destroyed::default());
        }
        return Err(LabError::refused(format!("no lab found in {}", directory.display())));
    };
    let _lock = lab_dir.try_lock()?;
    let machines = lab_dir.machines()?;
    let existing: Vec<_> = machines.iter().map(|(name, _)| name.clone()).collect();
    if let Some(name) = names.iter().find(|name| !existing.contains(name)) {
        let existing = if existing.is_empty() { "none".into() } else { existing.join(", ") };
        return Err(LabError::refused(format!(
            "machine {name} does not exist. Existing machines: {existing}"
        )));
    }
    let is_selected = |name: &String| names.is_empty() || names.contains(name);
    let (removed, remaining): (Vec<_>, Vec<_>) = existing.iter().cloned().partition(is_selected);
    if remaining.is_empty() {
        remove_lab(lab_dir)?;
        return Ok(Destroyed { machines: removed, lab: true, leaderless: false });
    }
    let definitions: Vec<_> = machines.into_iter().filter_map(|(_, machine)| machine).collect();
    let mut masters = definitions.iter().filter(|machine| machine.kind.is_voter()).peekable();
    let leaderless =
        masters.peek().is_some() && masters.all(|master| removed.contains(&master.name));
    if !force {
        check_quorum(&voters(&definitions, &remaining), &existing, &removed)?;
    }
    removed.iter().try_for_each(|name| remove_vm(&lab_dir, name))?;
    Ok(Destroyed { machines: removed, lab: false, leaderless })
}

/// Returns the voters' names from the first remaining machine that responds. If none does, for
/// example after a host reboot, returns all machines of a voting type.
fn voters(machines: &[Machine], remaining: &[String]) -> Vec<String> {
    let mut remaining_machines =
        machines.iter().filter(|machine| remaining.contains(&machine.name));
    match remaining_machines.find_map(|machine| Api::of(machine.ip).masters()) {
        Some(masters) => {
            let voters = masters.into_iter().filter(|master| master.standing == "voter");
            voters.map(|master| master.name).collect()
        }
        None => {
            let voters = machines.iter().filter(|machine| machine.kind.is_voter());
            voters.map(|machine| machine.name.clone()).collect()
        }
    }
}

/// Refuses to remove masters if the rest would lose quorum, because new masters could not join
/// then. Stopped masters count too, since they may be restarted.
fn check_quorum(
    voters: &[String],
    existing: &[String],
    removed: &[String],
) -> Result<(), LabError> {
    let existing_voters: Vec<_> = voters.iter().filter(|name| existing.contains(name)).collect();
    let remaining = existing_voters.iter().filter(|name| !removed.contains(name)).count();
    let has_quorum = |count: usize| count * 2 > voters.len();
    if !has_quorum(existing_voters.len()) || has_quorum(remaining) {
        return Ok(());
    }
    Err(LabError::refused(format!(
        "without {} the cluster has {remaining} of its {} masters and loses quorum permanently. \
         Omit the machine names to remove the whole lab, or use --force",
        removed.join(", "),
        voters.len()
    )))
}

/// Stops a machine and removes its network interface, but retains its disk.
///
/// # Errors
/// The QEMU process does not exit.
pub fn halt(lab_dir: &LabDir, name: &str) -> Result<(), LabError> {
    machine::stop(&lab_dir.files(name))?;
    let existing = lab_dir.machines()?.into_iter().find(|(existing, _)| existing == name);
    if let Some((_, Some(machine))) = existing {
        lab_dir.network().remove_tap(machine.ip);
    }
    Ok(())
}

/// Removes a machine.
///
/// # Errors
/// The QEMU process does not exit, or the machine's files cannot be removed.
pub fn remove_vm(lab_dir: &LabDir, name: &str) -> Result<(), LabError> {
    halt(lab_dir, name)?;
    lab_dir.remove_vm(name)
}

/// Removes the lab.
///
/// # Errors
/// [`remove_vm`] fails, or the network cannot be removed.
pub fn remove_lab(lab_dir: LabDir) -> Result<(), LabError> {
    for (name, _) in lab_dir.machines()? {
        remove_vm(&lab_dir, &name)?;
    }
    machine::stop(&lab_dir.probe_files()?)?;
    lab_dir.network().remove()?;
    lab_dir.remove()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config;

    #[test]
    fn destroy_preserves_quorum() {
        let names = |text: &str| text.split_whitespace().map(String::from).collect::<Vec<_>>();
        let quorum_error = |existing: &str, removed: &str| {
            let quorum_error = check_quorum(&names("m1 m2 m3"), &names(existing), &names(removed));
            quorum_error.err().map(|error| error.to_string())
        };
        assert_eq!(quorum_error("m1 m2 m3 a1", "m2 a1"), None);
        let message = quorum_error("m1 m2 m3", "m2 m3").unwrap();
        assert!(
            message.contains("without m2, m3") && message.contains("1 of its 3 masters"),
            "{message}"
        );
        assert!(quorum_error("m1 m2", "m2").is_some());
        // If quorum is already lost, the rest may be removed.
        assert_eq!(quorum_error("m1", "m1"), None);
        assert!(check_quorum(&[], &names("m1"), &names("m1")).is_ok());
    }

    #[test]
    fn stopped_masters_are_counted() {
        let machines = config::parse("m1: {type: master}\nm2: {}\na1: {type: agent-private}", "f");
        // No machine is running, so none responds.
        assert_eq!(voters(&machines.unwrap(), &[]), ["m1", "m2"]);
    }
}

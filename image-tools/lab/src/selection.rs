//! Selects the machines that a command applies to, and reconciles them with the running ones.

use super::config::Machine;
use super::error::LabError;
use std::path::Path;

/// Prints which machines are already running, and whether their definitions have changed.
pub fn print_running(selected: &[Machine], running: &[Machine], config: &Path) {
    for configured in selected {
        let Some(actual) = running.iter().find(|actual| actual.name == configured.name) else {
            continue;
        };
        let name = &actual.name;
        println!("{name}: already running ({})", actual.ip);
        if actual != configured {
            println!(
                "{name}: its definition in {} has changed. Run `lab destroy {name}` and \
                 `lab up {name}` to recreate it",
                config.display()
            );
        }
    }
}

/// Replaces each running machine's definition with the one it was created from.
pub fn with_running_settings(machines: Vec<Machine>, running: &[Machine]) -> Vec<Machine> {
    let current =
        |machine: &Machine| running.iter().find(|current| current.name == machine.name).cloned();
    machines.into_iter().map(|machine| current(&machine).unwrap_or(machine)).collect()
}

/// Rejects machines whose address belongs to a running machine from an earlier version of the file.
///
/// # Errors
/// An address is in use.
pub fn check_addresses(to_start: &[Machine], running: &[Machine]) -> Result<(), LabError> {
    for machine in to_start {
        if let Some(other) = running.iter().find(|other| other.ip == machine.ip) {
            return Err(LabError::refused(format!(
                "{} has address {}, which is in use by {}. Run `lab destroy {}` to free it",
                machine.name, machine.ip, other.name, other.name
            )));
        }
    }
    Ok(())
}

/// Returns the named machines, in file order.
///
/// # Errors
/// A name is unknown, or the file defines no machines.
pub fn choose(all: &[Machine], names: &[String], config: &Path) -> Result<Vec<Machine>, LabError> {
    let location = config.display().to_string();
    if all.is_empty() {
        return Err(LabError::Config { place: location, text: "no machines are defined".into() });
    }
    let unknown = names.iter().find(|name| all.iter().all(|machine| machine.name != **name));
    if let Some(name) = unknown {
        let defined: Vec<_> = all.iter().map(|machine| machine.name.as_str()).collect();
        let text = format!("unknown machine {name}. Defined machines: {}", defined.join(", "));
        return Err(LabError::Config { place: location, text });
    }
    let is_selected = |machine: &&Machine| names.is_empty() || names.contains(&machine.name);
    Ok(all.iter().filter(is_selected).cloned().collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config;

    #[test]
    fn machines_are_chosen_by_name_in_any_order() {
        let all = config::parse("m1: {}\na1: {}\np1: {}", "f").unwrap();
        let choose = |names: &[&str]| {
            let names: Vec<_> = names.iter().map(ToString::to_string).collect();
            let selected = super::choose(&all, &names, Path::new("f.yaml"));
            selected.map(|machines| {
                machines.into_iter().map(|machine| machine.name).collect::<Vec<_>>()
            })
        };
        assert_eq!(choose(&[]).unwrap(), ["m1", "a1", "p1"]);
        assert_eq!(choose(&["p1", "m1", "p1"]).unwrap(), ["m1", "p1"]);
        let message = choose(&["m1", "m2"]).unwrap_err().to_string();
        assert_eq!(message, "f.yaml: unknown machine m2. Defined machines: m1, a1, p1");
        assert!(super::choose(&[], &[], Path::new("f")).is_err());
    }

    #[test]
    fn running_machines_keep_their_addresses() {
        let machines = |text: &str| config::parse(text, "f").unwrap();
        let running = machines("m1: {ip: 10.0.0.90}");
        let configured = machines("m1: {ip: 10.0.0.91}\na1: {ip: 10.0.0.92}");
        let merged = with_running_settings(configured, &running);
        let last_octets: Vec<_> = merged.iter().map(|machine| machine.ip.octets()[3]).collect();
        assert_eq!(last_octets, [90, 92]);
        assert!(check_addresses(&merged[1..], &running).is_ok());
        let error = check_addresses(&machines("a1: {ip: 10.0.0.90}"), &running).unwrap_err();
        assert!(error.to_string().contains("`lab destroy m1` to free it"), "{error}");
    }
}

//! Selects the machines that a command applies to, and reconciles them with the running ones.

use super::config::Machine;
use super::error::LabError;
use std::path::Path;

/// Prints which machines are already running, and whether their definitions have changed.
pub fn print_running(chosen: &[Machine], running: &[Machine], config: &Path) {
    for told in chosen {
        let Some(made) = running.iter().find(|made| made.name == told.name) else { continue };
        let name = &made.name;
        println!("{name}: already running ({})", made.ip);
        if made != told {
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
    let made = |one: &Machine| running.iter().find(|made| made.name == one.name).cloned();
    machines.into_iter().map(|one| made(&one).unwrap_or(one)).collect()
}

/// Rejects machines whose address belongs to a running machine from an earlier version of the file.
///
/// # Errors
/// An address is in use.
pub fn check_addresses(rest: &[Machine], running: &[Machine]) -> Result<(), LabError> {
    for one in rest {
        if let Some(other) = running.iter().find(|other| other.ip == one.ip) {
            return Err(LabError::refused(format!(
                "{} has address {}, which is in use by {}. Run `lab destroy {}` to free it",
                one.name, one.ip, other.name, other.name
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
    let place = config.display().to_string();
    if all.is_empty() {
        return Err(LabError::Config { place, text: "no machines are defined".into() });
    }
    let unknown = names.iter().find(|name| all.iter().all(|machine| machine.name != **name));
    if let Some(name) = unknown {
        let known: Vec<_> = all.iter().map(|machine| machine.name.as_str()).collect();
        let text = format!("unknown machine {name}. Defined machines: {}", known.join(", "));
        return Err(LabError::Config { place, text });
    }
    let wanted = |machine: &&Machine| names.is_empty() || names.contains(&machine.name);
    Ok(all.iter().filter(wanted).cloned().collect())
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
            let chosen = super::choose(&all, &names, Path::new("f.yaml"));
            chosen.map(|machines| machines.into_iter().map(|one| one.name).collect::<Vec<_>>())
        };
        assert_eq!(choose(&[]).unwrap(), ["m1", "a1", "p1"]);
        assert_eq!(choose(&["p1", "m1", "p1"]).unwrap(), ["m1", "p1"]);
        let said = choose(&["m1", "m2"]).unwrap_err().to_string();
        assert_eq!(said, "f.yaml: unknown machine m2. Defined machines: m1, a1, p1");
        assert!(super::choose(&[], &[], Path::new("f")).is_err());
    }

    #[test]
    fn running_machines_keep_their_addresses() {
        let machines = |text: &str| config::parse(text, "f").unwrap();
        let running = machines("m1: {ip: 10.0.0.90}");
        let told = machines("m1: {ip: 10.0.0.91}\na1: {ip: 10.0.0.92}");
        let made = with_running_settings(told, &running);
        let seen: Vec<_> = made.iter().map(|one| one.ip.octets()[3]).collect();
        assert_eq!(seen, [90, 92]);
        assert!(check_addresses(&made[1..], &running).is_ok());
        let said = check_addresses(&machines("a1: {ip: 10.0.0.90}"), &running).unwrap_err();
        assert!(said.to_string().contains("`lab destroy m1` to free it"), "{said}");
    }
}

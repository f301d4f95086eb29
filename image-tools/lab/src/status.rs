//! The state of the lab's machines.

use super::api::Api;
use super::config::{Kind, Machine};
use super::error::LabError;
use super::lab_dir::LabDir;
use super::machine;
use serde::Serialize;
use std::collections::BTreeMap;
use std::fmt::Write;
use std::net::Ipv4Addr;
use std::path::Path;
use std::thread;

/// The state of a machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum State {
    Running,
    /// The machine has a disk but is not running.
    Stopped,
    /// Left by an interrupted run; `up` completes it, `destroy` removes it.
    Half,
    NotCreated,
}

impl State {
    fn name(self) -> &'static str {
        match self {
            State::Running => "running",
            State::Stopped => "stopped",
            State::Half => "incomplete",
            State::NotCreated => "not created",
        }
    }
}

/// A machine and its state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Row {
    pub name: String,
    pub ip: Option<Ipv4Addr>,
    #[serde(rename = "type")]
    pub kind: Option<Kind>,
    pub state: State,
    /// Whether its API responds.
    pub answers: bool,
    /// The leader, as this machine reports it.
    pub leader: Option<String>,
    pub pid: Option<i32>,
    /// Memory usage on the host, in bytes.
    pub memory_bytes: u64,
}

/// Returns the state of the machines in the config file and of any other machines in the lab.
///
/// # Errors
/// The lab's directory cannot be read.
pub fn collect(
    directory: &Path,
    described: &[Machine],
    names: &[String],
) -> Result<Vec<Row>, LabError> {
    let lab_dir = LabDir::open(directory)?;
    let existing: BTreeMap<_, _> = match &lab_dir {
        Some(lab_dir) => lab_dir.machines()?.into_iter().collect(),
        None => BTreeMap::new(),
    };
    let mut all: Vec<(String, Option<Machine>)> = Vec::new();
    for machine in described {
        // Prefer the definition it was created from, since the file may have changed.
        let saved = existing.get(&machine.name).cloned().flatten();
        all.push((machine.name.clone(), Some(saved.unwrap_or_else(|| machine.clone()))));
    }
    let unconfigured =
        existing.iter().filter(|(name, _)| described.iter().all(|defined| defined.name != **name));
    all.extend(unconfigured.map(|(name, machine)| (name.clone(), machine.clone())));
    if let Some(name) =
        names.iter().find(|name| all.iter().all(|(candidate, _)| candidate != *name))
    {
        return Err(LabError::refused(format!("unknown machine {name}")));
    }
    all.retain(|(name, _)| names.is_empty() || names.contains(name));
    let lab_dir = lab_dir.as_ref();
    // Query in parallel, because an unresponsive machine blocks until the timeout.
    Ok(thread::scope(|scope| {
        let rows =
            all.into_iter().map(|(name, machine)| scope.spawn(move || row(lab_dir, name, machine)));
        let rows: Vec<_> = rows.collect();
        rows.into_iter().map(|row| row.join().expect("status threads do not panic")).collect()
    }))
}

fn row(lab_dir: Option<&LabDir>, name: String, machine: Option<Machine>) -> Row {
    let files = lab_dir.map(|lab_dir| lab_dir.files(&name)).filter(|files| files.exist());
    let process = files.as_ref().and_then(machine::find);
    let state = match (&files, &process) {
        (_, Some(_)) => State::Running,
        (Some(files), None) if files.disk.exists() => State::Stopped,
        (Some(_), None) => State::Half,
        (None, None) => State::NotCreated,
    };
    let ip = machine.as_ref().map(|machine| machine.ip);
    let api = ip.filter(|_| process.is_some()).map(Api::of);
    let responsive = api.is_some_and(Api::responds);
    let cluster = api.filter(|_| responsive).and_then(Api::cluster);
    Row {
        ip,
        kind: machine.map(|machine| machine.kind),
        state,
        answers: responsive,
        leader: cluster.and_then(|cluster| cluster.leader),
        pid: process.as_ref().map(machine::Process::pid),
        memory_bytes: process.as_ref().map_or(0, machine::Process::memory),
        name,
    }
}

/// Returns the machines as a text table.
pub fn table(rows: &[Row]) -> String {
    const HEAD: [&str; 6] = ["NAME", "ADDRESS", "TYPE", "STATE", "API", "MEMORY"];
    let cells = |row: &Row| -> [String; 6] {
        let api = match (row.answers, &row.leader) {
            (true, Some(leader)) => format!("up, leader {leader}"),
            (true, None) => "up, no leader".into(),
            (false, _) => "-".into(),
        };
        let mebibytes = row.memory_bytes >> 20;
        [
            row.name.clone(),
            row.ip.map_or_else(|| "-".into(), |ip| ip.to_string()),
            row.kind.map_or("-", Kind::name).into(),
            row.state.name().into(),
            api,
            if mebibytes == 0 { "-".into() } else { format!("{mebibytes} MiB") },
        ]
    };
    let mut lines = vec![HEAD.map(String::from)];
    lines.extend(rows.iter().map(cells));
    let width = |column: usize| lines.iter().map(|line| line[column].len()).max().unwrap_or(0);
    let widths: Vec<_> = (0..HEAD.len()).map(width).collect();
    let mut text = String::new();
    for line in &lines {
        let mut row = String::new();
        for (cell, width) in line.iter().zip(&widths) {
            let _ = write!(row, "{cell:width$}  ");
        }
        let _ = writeln!(text, "{}", row.trim_end());
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config;
    use std::fs;

    #[test]
    fn status_reports_each_machine_state() {
        let dir = tempfile::tempdir().unwrap();
        let top = dir.path().join("lab");
        let all =
            config::parse("m1: {type: master}\na1: {type: agent-private}\na2: {}", "f").unwrap();
        let rows = collect(&top, &all, &[]).unwrap();
        assert!(rows.iter().all(|row| row.state == State::NotCreated) && rows.len() == 3);
        let (lab_dir, _) = LabDir::open_or_create(&top, &all).unwrap();
        fs::write(lab_dir.save_vm(&all[0]).unwrap().disk, "").unwrap();
        lab_dir.save_vm(&all[1]).unwrap();
        // A machine that is no longer in the file is still shown.
        let rows = collect(&top, &all[1..], &[]).unwrap();
        let states: Vec<_> = rows.iter().map(|row| (row.name.as_str(), row.state)).collect();
        let expected = [("a1", State::Half), ("a2", State::NotCreated), ("m1", State::Stopped)];
        assert_eq!(states, expected);
        let text = table(&rows);
        let line = "m1    192.168.57.200  master         stopped      -    -";
        assert!(text.starts_with("NAME  ADDRESS") && text.contains(line), "{text}");
        assert_eq!(collect(&top, &all, &["a1".into()]).unwrap().len(), 1);
        assert!(collect(&top, &all, &["x".into()]).is_err());
        let json = serde_json::to_value(&rows[1]).unwrap();
        assert_eq!((&json["state"], &json["type"]), (&"not-created".into(), &"full".into()));
    }
}

//! Finds the tests, and describes each as a command with a cost.

use super::Test;
use super::options::Tier;
use super::sandbox::can_drop_root;
use anyhow::{Context, Result, ensure};
use serde_json::Value;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The slots of a unit test, which usually keeps a CPU busy.
const UNIT_TEST_SLOTS: usize = 3;
/// The binary whose tests run on virtual time.
const SIMULATION: &str = "simulation";
/// The prefix of the tests in other binaries that only `make test-full` runs.
const FULL_PREFIX: &str = "full::";

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    EndToEnd,
    Unit,
    /// A slow host cannot affect these tests, so they use the CPU time that the others leave.
    Simulation,
}

#[derive(Clone, Debug)]
pub struct Job {
    pub name: String,
    pub kind: Kind,
    pub tier: Tier,
    pub slots: usize,
    /// The expected duration of a long test, or 0.
    pub seconds: u32,
    /// Whether the test runs without root's privileges, as it does under plain `cargo test`.
    pub unprivileged: bool,
    pub program: PathBuf,
    pub arguments: Vec<String>,
    /// The working directory, if it is not the runner's.
    pub directory: Option<PathBuf>,
}

impl Job {
    /// Returns the tests of this binary, sorted by name.
    pub fn end_to_end() -> Result<Vec<Self>> {
        let program = std::env::current_exe().context("cannot find the test binary")?;
        let job = |test: &Test| Self {
            name: test.name(),
            kind: Kind::EndToEnd,
            tier: test.tier,
            slots: test.slots,
            seconds: test.seconds,
            unprivileged: false,
            program: program.clone(),
            arguments: vec!["--child".into(), test.name()],
            directory: None,
        };
        let mut jobs: Vec<Self> = inventory::iter::<Test>().map(job).collect();
        jobs.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(jobs)
    }

    /// Returns the tests of the other test binaries that cargo's JSON messages name.
    pub fn of_other_binaries(messages: &Path) -> Result<Vec<Self>> {
        let this = std::env::current_exe().context("cannot find the test binary")?;
        let text = std::fs::read_to_string(messages)
            .with_context(|| format!("cannot read {}", messages.display()))?;
        let mut jobs = Vec::new();
        for line in text.lines() {
            let message: Value = serde_json::from_str(line).context("invalid cargo message")?;
            let path = |key: &str| message[key].as_str().map(Path::new);
            let (Some(program), Some(manifest), Some(binary)) =
                (path("executable"), path("manifest_path"), message["target"]["name"].as_str())
            else {
                continue;
            };
            if message["profile"]["test"] == true && program.file_name() != this.file_name() {
                jobs.extend(Self::of_binary(binary, program, manifest.parent())?);
            }
        }
        ensure!(!jobs.is_empty(), "{} names no test binary", messages.display());
        jobs.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(jobs)
    }

    fn of_binary(binary: &str, program: &Path, directory: Option<&Path>) -> Result<Vec<Self>> {
        let (all, ignored) = (list(program, &[])?, list(program, &["--ignored"])?);
        let can_drop_root = can_drop_root(program);
        let job = |test: &String| Self {
            name: format!("{binary}::{test}"),
            kind: if binary == SIMULATION { Kind::Simulation } else { Kind::Unit },
            tier: if test.starts_with(FULL_PREFIX) { Tier::Extra } else { Tier::Quick },
            slots: UNIT_TEST_SLOTS,
            seconds: 0,
            unprivileged: can_drop_root && !ignored.contains(test),
            program: program.into(),
            // Tests that need root or other programs are ignored under plain `cargo test`.
            arguments: ["--include-ignored", "--nocapture", "--exact", test].map(Into::into).into(),
            directory: directory.map(Into::into),
        };
        Ok(all.iter().map(job).collect())
    }
}

/// Returns the names of a binary's tests.
fn list(program: &Path, options: &[&str]) -> Result<Vec<String>> {
    let output = Command::new(program).arg("--list").args(options).output();
    let output = output.with_context(|| format!("cannot start {}", program.display()))?;
    ensure!(output.status.success(), "{} --list failed: {output:?}", program.display());
    let text = String::from_utf8_lossy(&output.stdout);
    Ok(text.lines().filter_map(|line| line.strip_suffix(": test")).map(Into::into).collect())
}

#[cfg(test)]
impl Job {
    /// A unit test that runs a shell script.
    pub fn shell(name: &str, script: &str) -> Self {
        Self {
            name: name.into(),
            kind: Kind::Unit,
            tier: Tier::Quick,
            slots: 1,
            seconds: 0,
            unprivileged: false,
            program: "sh".into(),
            arguments: vec!["-c".into(), script.into()],
            directory: None,
        }
    }
}

//! SSH access to lab machines, as root with the lab's key.

use super::config::Machine;
use super::error::LabError;
use super::interrupt::Interrupt;
use super::lab_dir::LabDir;
use super::machine;
use bramble_disk::error::{DiskError, ErrorContext, failed_to};
use bramble_disk::progress::Progress;
use bramble_disk::tool::{check, run, tool};
use std::fs;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Stdio;
use std::thread::sleep;
use std::time::{Duration, Instant};

pub const SSH: &str = "ssh";
pub const KEYGEN: &str = "ssh-keygen";
/// Name of the private key in the lab's key directory. The public key has a `.pub` suffix.
const KEY_FILE: &str = "ssh";
/// Host keys are not checked: they change with each new disk, and the lab's network has no other
/// machines.
const OPTIONS: [&str; 4] = [
    "StrictHostKeyChecking=no",
    "UserKnownHostsFile=/dev/null",
    "IdentitiesOnly=yes",
    "LogLevel=ERROR",
];
/// Options for non-interactive commands. An emulated machine needs seconds for its first login.
const BATCH_OPTIONS: [&str; 3] = ["BatchMode=yes", "ConnectTimeout=30", "ServerAliveInterval=15"];
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Creates the lab's key.
///
/// # Errors
/// `ssh-keygen` is not installed, or failed.
pub fn make_key(keys: &Path) -> Result<(), DiskError> {
    let mut command = machine::command(KEYGEN);
    run(command
        .args(["-q", "-t", "ed25519", "-N", "", "-C", "lab", "-f"])
        .arg(keys.join(KEY_FILE)))?;
    Ok(())
}

/// Returns the lab's public key, in the format that `bramble.toml` expects.
///
/// # Errors
/// The key file cannot be read.
pub fn public_key(keys: &Path) -> Result<String, DiskError> {
    let path = keys.join(KEY_FILE).with_extension("pub");
    Ok(fs::read_to_string(&path).with_context(failed_to("read", &path))?.trim().to_string())
}

/// Returns the ssh arguments for a machine. The caller may append a remote command.
fn arguments(keys: &Path, machine: &Machine, extra_options: &[&str]) -> Vec<String> {
    let options =
        OPTIONS.iter().chain(extra_options).flat_map(|option| ["-o".into(), option.to_string()]);
    let key = ["-i".to_string(), keys.join(KEY_FILE).display().to_string()];
    options.chain(key).chain([format!("root@{}", machine.ip)]).collect()
}

/// Execs ssh to run a command or an interactive shell on a machine. Returns only on error.
///
/// # Errors
/// The machine is not running, or ssh is not installed.
pub fn log_in(directory: &Path, name: &str, args: &[String]) -> Result<(), LabError> {
    check(&[SSH])?;
    let lab_dir = LabDir::open(directory)?;
    let running = lab_dir.as_ref().map_or(Ok(Vec::new()), machine::running)?;
    let machine = running.iter().find(|machine| machine.name == name);
    let (Some(lab_dir), Some(machine)) = (lab_dir, machine) else {
        let names: Vec<_> = running.iter().map(|machine| machine.name.as_str()).collect();
        let available = if names.is_empty() { "none".into() } else { names.join(", ") };
        let text = format!(
            "{name} is not running in {} (running: {available}). Start it with `lab up`",
            directory.display()
        );
        return Err(LabError::refused(text));
    };
    let mut command = tool(SSH);
    command.args(arguments(&lab_dir.keys(), machine, &[])).args(args).stdin(Stdio::inherit());
    Err(LabError::refused(format!("failed to start {SSH}: {}", command.exec())))
}

/// Returns new join tokens for masters and agents, if a master is running.
/// Retries the masters in turn, because they may be starting or busy.
///
/// # Errors
/// No master responded in time, or the run was interrupted.
pub fn tokens(
    lab_dir: &LabDir,
    timeout: Duration,
    interrupt: &Interrupt,
    progress: &Progress,
) -> Result<Option<[String; 2]>, LabError> {
    let started_at = Instant::now();
    let voters = machine::running(lab_dir)?.into_iter().filter(|machine| machine.kind.is_voter());
    let voters: Vec<_> = voters.collect();
    for (attempt, voter) in voters.iter().cycle().enumerate() {
        interrupt.check()?;
        progress.set_message(format!("requesting the join token from {}", voter.name));
        let arguments = arguments(&lab_dir.keys(), voter, &BATCH_OPTIONS);
        let request = |options: &[&str]| {
            let output = run(tool(SSH).args(&arguments).args(["bramble", "token"]).args(options));
            output.map(|output| String::from_utf8_lossy(&output).trim().to_string())
        };
        // A master of an earlier release has no token for agents.
        let with_agents =
            |token: String| [token.clone(), request(&["--role", "agent"]).unwrap_or(token)];
        match request(&[]).map(with_agents) {
            Ok(tokens) => return Ok(Some(tokens)),
            // Every master has been tried.
            Err(error) if attempt + 1 >= voters.len() && started_at.elapsed() >= timeout => {
                let text = format!("failed to get the join token from any master: {error}");
                return Err(LabError::Unresponsive(text));
            }
            Err(_) => sleep(RETRY_DELAY),
        }
    }
    Ok(None)
}

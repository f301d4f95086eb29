//! Removes a node's secrets from where other users or later owners could read them.

use crate::config::NodeConfig;
use anyhow::{Context, Result};
use bramble_core::text;
use bramble_net::Identity;
use bramble_protocol::secret::Secret;
use bramble_storage::write_private;
use std::ffi::OsString;
use std::fs::{self, OpenOptions};
use std::os::unix::fs::FileExt;
use std::sync::LazyLock;

/// The process's arguments as they were given.
pub static ARGUMENTS: LazyLock<Vec<OsString>> = LazyLock::new(|| std::env::args_os().collect());

/// The fields of `/proc/PID/stat`, counted from the one after the process's name.
const STAT_PARENT: usize = 1;
const STAT_ARGUMENTS_START: usize = 45;

/// Overwrites these values in the command line of this process, and of the `sudo` processes that wait for it.
pub fn hide_arguments(secrets: &[Secret]) {
    LazyLock::force(&ARGUMENTS);
    let mut pid = u64::from(std::process::id());
    while !secrets.is_empty() {
        match hide_in(pid, secrets) {
            Ok(parent)
                if fs::read(format!("/proc/{parent}/comm")).is_ok_and(|name| name == b"sudo\n") =>
            {
                pid = parent
            }
            Ok(_) => return,
            Err(error) => {
                return tracing::warn!(
                    pid,
                    "failed to hide a secret in the process list: {error:#}"
                );
            }
        }
    }
}

/// Returns the process's parent.
fn hide_in(pid: u64, secrets: &[Secret]) -> Result<u64> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat"))?;
    let field = |index| {
        let value =
            stat.rsplit_once(')').and_then(|(_, fields)| fields.split_whitespace().nth(index));
        value
            .and_then(|value| value.parse::<u64>().ok())
            .context("unexpected format of /proc/PID/stat")
    };
    let mut end = field(STAT_ARGUMENTS_START)?;
    for argument in fs::read(format!("/proc/{pid}/cmdline"))?.split(|byte| *byte == 0) {
        end += argument.len() as u64;
        let is_value = |secret: &&Secret| {
            argument
                .strip_suffix(secret.expose())
                .is_some_and(|rest| rest.is_empty() || rest.ends_with(b"="))
        };
        if let Some(secret) = secrets.iter().find(is_value) {
            let memory = OpenOptions::new().write(true).open(format!("/proc/{pid}/mem"))?;
            let length = secret.expose().len();
            memory.write_all_at(&vec![b'x'; length], end - length as u64)?;
        }
        end += 1;
    }
    field(STAT_PARENT)
}

/// Replaces the join token in the settings file with its marker. A token for another cluster stays, because the
/// node needs it after a reset.
pub fn erase_token(config: &NodeConfig, identity: &Identity) {
    let Some(((path, written), token)) = config.token_in_file.as_ref().zip(config.token.as_ref())
    else {
        return;
    };
    if token.is_erased() || !token.matches_ca(&identity.ca) {
        return;
    }
    let erase = || -> Result<()> {
        let path = path.canonicalize()?;
        let (mut bytes, metadata) = (fs::read(&path)?, fs::metadata(&path)?);
        anyhow::ensure!(!metadata.permissions().readonly(), "it is read-only");
        text::overwrite(&mut bytes, str::from_utf8(written.expose())?, &token.erased().to_string());
        write_private(&path, &bytes)?;
        Ok(fs::set_permissions(&path, metadata.permissions())?)
    };
    match erase() {
        Ok(()) => tracing::info!(file = %path.display(), "erased the used join token"),
        Err(error) => {
            tracing::info!(file = %path.display(), "the used join token stays in the file: {error:#}")
        }
    }
}

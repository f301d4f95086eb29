//! SSH access: runs dropbear if the node's settings contain keys.

use super::identity::state_dir;
use super::service::ServiceSpec;
use super::tree::write_file;
use crate::process::ProgramError;
use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;

const PROGRAM: &str = "/usr/sbin/dropbear";
const HOST_KEYS: &str = "/etc/dropbear";

/// Returns the SSH service, or the reason it cannot run. Only key authentication is allowed. Host
/// keys are created at the first login and stored on the data partition. Users may forward ports to
/// this node to reach an API that is closed to remote clients.
pub fn server(keys: &[String]) -> Result<Option<ServiceSpec>, ProgramError> {
    if keys.is_empty() {
        return Ok(None);
    }
    if !Path::new(PROGRAM).exists() {
        return Err(ProgramError::Missing("dropbear"));
    }
    let key_dir = state_dir().join("dropbear");
    let _ = fs::create_dir_all(&key_dir);
    let _ = fs::remove_dir_all(HOST_KEYS);
    let _ = symlink(key_dir, HOST_KEYS);
    write_file("/root/.ssh/authorized_keys", &(keys.join("\n") + "\n"), 0o600);
    let command = [PROGRAM, "-F", "-E", "-R", "-s", "-k"].map(String::from).to_vec();
    Ok(Some(ServiceSpec::background("ssh", command)))
}

//! State for updating the node that runs the update client. The client exits with the reboot, so
//! the node must confirm the new slot and undrain itself.

use super::console::log;
use super::identity::{state_dir, write_durably};
use super::service::ServiceSpec;
use bramble_image_format::{Slot, commands};
use std::fs;
use std::io;

const FILE: &str = "alone";
/// Exists if the user had drained the node. This is a separate file because another version may
/// have written `FILE`.
const DRAINED_FILE: &str = "alone-drained";

/// Persists, across the reboot, that this node must confirm `slot` itself and whether the user had
/// drained the node.
pub fn record(slot: Slot, drained: bool) {
    let write = |name, text: &str| write_durably(&state_dir().join(name), text.as_bytes());
    let result = fs::create_dir_all(state_dir())
        .and_then(|()| if drained { write(DRAINED_FILE, "") } else { remove(DRAINED_FILE) })
        .and_then(|()| write(FILE, &slot.to_string()));
    if let Err(error) = result {
        log(&format!("failed to record slot {slot} for self-confirmation: {error}"));
    }
}

fn remove(name: &str) -> io::Result<()> {
    match fs::remove_file(state_dir().join(name)) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

/// Returns the slot that awaits confirmation, even if a different slot is running.
pub fn pending_slot() -> Option<Slot> {
    fs::read_to_string(state_dir().join(FILE)).ok()?.trim().parse().ok()
}

/// Returns whether the node should stay drained after the update.
pub fn stays_drained() -> bool {
    state_dir().join(DRAINED_FILE).exists()
}

pub fn clear() {
    for name in [FILE, DRAINED_FILE] {
        let _ = remove(name);
    }
}

/// Name of the service that undrains the node.
pub const UNDRAIN_SERVICE: &str = "undrain";

/// Returns the service that undrains the agent with this ID.
pub fn undrain_service(agent: &str) -> ServiceSpec {
    let command = commands::undrain(agent);
    ServiceSpec { once: true, logged: true, ..ServiceSpec::background(UNDRAIN_SERVICE, command) }
}

//! Tracks which task holds each device on this node, as a final check that no two tasks share an
//! exclusive device.
//!
//! The cluster assigns a device to one task at a time, but a task that the cluster has forgotten
//! may still be stopping here.

use bramble_core::model::{HeldDevice, TaskDevice, TaskId};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use thiserror::Error;

#[derive(Debug, PartialEq, Eq, Error)]
#[error("device {id} is still held by task {holder}")]
pub struct InUse {
    pub id: String,
    pub holder: TaskId,
}

#[derive(Default)]
pub struct Claims(Mutex<BTreeMap<TaskId, Vec<HeldDevice>>>);

impl Claims {
    /// Claims all of the given devices for a task, or none of them.
    ///
    /// # Errors
    /// Another task holds one of the devices.
    pub fn claim(&self, task_id: &TaskId, devices: &[TaskDevice]) -> Result<(), InUse> {
        if devices.is_empty() {
            return Ok(());
        }
        let mut tasks = self.0.lock();
        for device in devices {
            let others = tasks.iter().filter(|(id, _)| *id != task_id);
            let mut others =
                others.filter(|(_, claimed)| claimed.iter().any(|h| h.excludes(&device.held)));
            if let Some((holder, _)) = others.next() {
                return Err(InUse { id: device.id.clone(), holder: holder.clone() });
            }
        }
        let claimed = devices.iter().map(|device| device.held.clone()).collect();
        tasks.insert(task_id.clone(), claimed);
        Ok(())
    }

    pub fn held_by(&self, task_id: &TaskId) -> Option<Vec<HeldDevice>> {
        self.0.lock().get(task_id).cloned()
    }

    /// Releases the devices of a task.
    pub fn release(&self, task_id: &TaskId) {
        self.0.lock().remove(task_id);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn device(key: &str, shared: bool) -> TaskDevice {
        let claim = HeldDevice { key: key.into(), shared };
        TaskDevice { id: format!("usb:{key}"), held: claim, path: None }
    }

    #[test]
    fn a_device_is_exclusive_until_it_is_released() {
        let claims = Claims::default();
        let (first, second) = (TaskId::new("one"), TaskId::new("two"));
        let (stick, bus) = (device("stick", false), device("bus", true));
        claims.claim(&first, &[stick.clone(), bus.clone()]).expect("free");
        claims.claim(&first, std::slice::from_ref(&stick)).expect("the holder can claim it again");
        let error = claims.claim(&second, &[bus.clone(), stick.clone()]).expect_err("held");
        assert_eq!(error.to_string(), "device usb:stick is still held by task one");
        claims.claim(&second, &[bus]).expect("the bus is shared, and no partial claim remains");
        claims.release(&first);
        claims.claim(&second, &[stick]).expect("free again");
    }
}

//! Reads this node's hardware from sysfs: devices that can be assigned to tasks, and voltage,
//! temperature and disk wear.
//!
//! This module only reports. Other modules schedule tasks and stop them when a device disappears.

mod alerts;
mod claims;
mod scan;
mod sysfs;
mod vitals;

pub use alerts::AlertSender;
pub use claims::{Claims, InUse};
pub use scan::{Device, DeviceNode};
pub use vitals::{has_room_for, space_alerts};

use bramble_core::model::{Occurrence, OfferedDevice, Pressure, Vitals, WIFI_ATTRIBUTE};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use sysfs::Sysfs;
use tokio::sync::watch;

/// Interval between readings. A USB device that was moved to another port becomes usable after this
/// time.
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// Delay between rescans after a device is plugged in, until two scans agree. The driver may still
/// be loading, and the port that a task needs appears only once it has loaded.
const SETTLE_DELAY: Duration = Duration::from_millis(700);
/// Limits the rescans, so that a flapping device does not delay reports of other devices.
const SETTLE_POLLS_MAX: u32 = 5;
/// Minimum temperature change in degrees that is reported, since every report goes to the leader.
const TEMPERATURE_STEP_C: u32 = 3;

/// Returns the bytes written to all disks since boot. `root` is `/sys`.
pub fn written_bytes(root: &Path) -> Option<u64> {
    vitals::written(&Sysfs::new(root))
}

/// Returns whether the disk that holds `path` is full enough to raise an alert.
pub fn is_disk_nearly_full(path: &Path) -> bool {
    vitals::disk_left(path).is_some() || vitals::lacks_inodes(path)
}

/// One reading of the hardware.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Hardware {
    pub devices: Vec<Device>,
    pub vitals: Vitals,
    /// Whether Wi-Fi is the only connected network interface.
    pub on_wifi: bool,
}

impl Hardware {
    /// Reads the sysfs tree at `root` (`/sys`) and the free space of the disk that holds `data`.
    pub fn read(root: &Path, data: &Path, memory_limits: bool) -> Self {
        let sysfs = Sysfs::new(root);
        Self {
            devices: scan::devices(&sysfs),
            vitals: vitals::read(&sysfs, data, memory_limits),
            on_wifi: is_on_wifi(&sysfs),
        }
    }

    /// Returns the devices to offer, without regard to which are in use.
    pub fn offered(&self) -> Vec<OfferedDevice> {
        self.devices.iter().map(|device| device.offered.clone()).collect()
    }

    pub fn device(&self, key: &str) -> Option<&Device> {
        let find =
            |matches: &dyn Fn(&Device) -> bool| self.devices.iter().find(|device| matches(device));
        // Without a leader, nothing replaces the key in a task's assignment.
        find(&|device| device.offered.key == key).or_else(|| find(&|device| device.succeeds(key)))
    }

    /// Returns attributes for placement constraints. Includes only values that rarely change,
    /// because attributes are persisted.
    pub fn attributes(&self) -> BTreeMap<String, String> {
        let Vitals { undervoltage, throttled, wear_percent, page_bytes, .. } = &self.vitals;
        let yes_no =
            |occurrence: Occurrence| if occurrence == Occurrence::Never { "no" } else { "yes" };
        let mut attributes = BTreeMap::new();
        let mut set = |name: &str, value: Option<String>| {
            if let Some(value) = value {
                attributes.insert(name.to_string(), value);
            }
        };
        set("page_size", (*page_bytes > 0).then(|| page_bytes.to_string()));
        set("undervoltage", undervoltage.map(|occurrence| yes_no(occurrence).into()));
        set("throttled", throttled.map(|occurrence| yes_no(occurrence).into()));
        set(WIFI_ATTRIBUTE.0, self.on_wifi.then(|| WIFI_ATTRIBUTE.1.into()));
        set("disk_wear", wear_percent.map(|percent| percent.to_string()));
        attributes
    }

    /// Merges in an earlier reading: retains conditions that were only visible then, and the old
    /// temperature if the change is small.
    fn merged_with(mut self, previous: &Hardware) -> Self {
        let (now, before) = (&mut self.vitals, &previous.vitals);
        for (now, before) in
            [(&mut now.undervoltage, before.undervoltage), (&mut now.throttled, before.throttled)]
        {
            if *now == Some(Occurrence::Never) && before.is_some_and(|t| t != Occurrence::Never) {
                *now = Some(Occurrence::Earlier);
            }
        }
        if let (Some(new), Some(old)) = (now.temperature_c, before.temperature_c)
            && new.abs_diff(old) < TEMPERATURE_STEP_C
        {
            now.temperature_c = Some(old);
        }
        self
    }
}

/// Returns whether the host has Wi-Fi and no wired link. Wi-Fi that is reconnecting still counts,
/// so a dropout does not change the attribute.
fn is_on_wifi(sysfs: &Sysfs) -> bool {
    let physical = sysfs.list("class/net").into_iter().filter(|path| path.join("device").exists());
    let (wireless, wired): (Vec<_>, Vec<_>) =
        physical.partition(|path| path.join("phy80211").exists());
    let is_up =
        |path: &PathBuf| sysfs::text(&path.join("operstate")).is_some_and(|state| state != "down");
    !wireless.is_empty() && !wired.iter().any(is_up)
}

/// Polls the hardware.
pub struct HardwareWatcher {
    root: PathBuf,
    data: PathBuf,
    memory_limits: bool,
    latest: watch::Sender<Arc<Hardware>>,
    pressure: watch::Sender<Option<Pressure>>,
}

impl HardwareWatcher {
    /// Reads the hardware for the first time.
    pub fn new(root: &Path, data: &Path, memory_limits: bool) -> Self {
        let latest = watch::Sender::new(Arc::new(Hardware::read(root, data, memory_limits)));
        let pressure = watch::Sender::default();
        Self { root: root.to_path_buf(), data: data.to_path_buf(), memory_limits, latest, pressure }
    }

    pub fn alerts(&self) -> AlertSender {
        AlertSender(self.latest.clone())
    }

    /// Returns the sender for the host's pressure, which is included in subsequent readings.
    pub fn pressure(&self) -> watch::Sender<Option<Pressure>> {
        self.pressure.clone()
    }

    pub fn watch(&self) -> watch::Receiver<Arc<Hardware>> {
        self.latest.subscribe()
    }

    /// Polls the hardware until the future is dropped.
    pub async fn run(self) {
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            self.poll().await;
        }
    }

    /// Reads the hardware on a blocking thread. Returns `None` only during runtime shutdown.
    async fn read(&self) -> Option<Hardware> {
        let (root, data, limits) = (self.root.clone(), self.data.clone(), self.memory_limits);
        tokio::task::spawn_blocking(move || Hardware::read(&root, &data, limits)).await.ok()
    }

    /// Polls once and publishes any changes.
    async fn poll(&self) {
        let Some(mut reading) = self.read().await else { return };
        let previous = self.latest.borrow().clone();
        for _ in 0..SETTLE_POLLS_MAX {
            if reading.devices.iter().all(|device| previous.devices.contains(device)) {
                break;
            }
            tokio::time::sleep(SETTLE_DELAY).await;
            let Some(next_reading) = self.read().await else { return };
            let stable = next_reading.devices == reading.devices;
            reading = next_reading;
            if stable {
                break;
            }
        }
        reading.vitals.pressure = *self.pressure.borrow();
        let mut reading = reading.merged_with(&self.latest.borrow().clone());
        self.latest.send_if_modified(|latest| {
            reading.vitals.alerts.clone_from(&latest.vitals.alerts);
            let changed = **latest != reading;
            if changed {
                log_changes(latest, &reading);
                *latest = Arc::new(reading);
            }
            changed
        });
    }
}

fn log_changes(before: &Hardware, now: &Hardware) {
    let key = |device: &Device| device.offered.key.clone();
    for device in now.devices.iter().filter(|device| before.device(&key(device)).is_none()) {
        tracing::info!(device = key(device), ids = ?device.offered.ids, "device connected");
    }
    for device in before.devices.iter().filter(|device| now.device(&key(device)).is_none()) {
        tracing::info!(device = key(device), ids = ?device.offered.ids, "device disconnected");
    }
    let conditions = |vitals: &Vitals| (vitals.undervoltage, vitals.throttled);
    if conditions(&before.vitals) != conditions(&now.vitals) {
        let (undervoltage, throttled) = conditions(&now.vitals);
        let label =
            |occurrence: Option<Occurrence>| occurrence.map_or("unknown", Occurrence::as_str);
        tracing::warn!(
            undervoltage = label(undervoltage),
            throttled = label(throttled),
            temperature_c = now.vitals.temperature_c,
            "power supply or thermal status changed"
        );
    }
}

#[cfg(test)]
mod tests;

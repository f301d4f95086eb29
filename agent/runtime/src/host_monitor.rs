//! Watches for changes that other software makes to the host. Repairs them where possible and
//! raises alerts for the rest.

mod dirty_limit;
mod pressure;

use crate::gateway::Gateway;
use crate::hardware::AlertSender;
use crate::host_access::HostAccess;
use crate::network::Network;
use crate::reconciler::Allocated;
use crate::runtime::cgroup::CgroupError;
use crate::runtime::{Runtime, RuntimeError};
use crate::volumes::Volumes;
use bramble_core::model::{BYTES_PER_MIB, HostAlert, HostAlertKind, Pressure};
use bramble_image_format::sysctl::VM_DIR;
use bramble_protocol::{ALERTS_FILE, codec};
use dirty_limit::DirtyLimit;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::process::Command;
use tokio::sync::watch;
use tokio::time::sleep;

const INTERVAL: Duration = Duration::from_secs(5);
/// Interval for restoring the routes and rules that other software has changed.
const REPAIR_INTERVAL: Duration = Duration::from_secs(2);
/// Number of passes between the costly checks: Wi-Fi, which spawns a process, and old sandboxes.
const SLOW_PASSES: u64 = 12;
/// The pause after a measurement of plain volumes is this many times as long as the measurement.
const SIZE_PAUSE_FACTOR: u32 = 1000;
const SIZE_PAUSE_MAX: Duration = Duration::from_secs(6 * 60 * 60);
/// `iw` is looked up in PATH first, then in the directories that a PATH without sbin lacks.
const IW_PROGRAMS: [&str; 3] = ["iw", "/usr/sbin/iw", "/sbin/iw"];

pub(crate) struct HostMonitor {
    pub network: Arc<Network>,
    pub gateway: Gateway,
    pub runtime: Runtime,
    pub volumes: Volumes,
    pub sandboxes: crate::sandboxes::Sandboxes,
    pub allocated: watch::Receiver<Allocated>,
    /// The directory to which a damaged ledger is moved.
    pub damaged_ledger: PathBuf,
    pub sysfs: PathBuf,
    pub access: HostAccess,
    pub run_dir: PathBuf,
    pub data_dir: PathBuf,
    pub pressure: watch::Sender<Option<Pressure>>,
    pub alerts: AlertSender,
}

impl HostMonitor {
    /// Runs until dropped.
    pub async fn run(self) {
        let oversized = watch::Sender::default();
        tokio::join!(
            self.runtime.follow_resolv_conf(),
            self.check_host(&oversized),
            self.measure_volumes(&oversized),
            self.repair_network()
        );
    }

    /// Nothing enforces the size of a plain volume.
    async fn measure_volumes(&self, oversized: &watch::Sender<Vec<HostAlert>>) {
        let alert = |(id, size_bytes): (bramble_core::model::VolumeId, u64)| {
            let name = id.original_name().unwrap_or(id.as_str());
            let size = bramble_core::units::format_size(size_bytes);
            let detail = format!("volume {name} has outgrown its size of {size}");
            HostAlert { kind: HostAlertKind::VolumeOutgrown, detail, command: String::new() }
        };
        let mut pause = INTERVAL;
        loop {
            sleep(pause).await;
            let volumes = self.volumes.clone();
            let measure = move || {
                let began = std::time::Instant::now();
                (volumes.oversized(), began.elapsed())
            };
            let (found, took) = tokio::task::spawn_blocking(measure).await.unwrap_or_default();
            oversized.send_replace(found.into_iter().map(alert).collect());
            pause = (took * SIZE_PAUSE_FACTOR).clamp(INTERVAL, SIZE_PAUSE_MAX);
        }
    }

    async fn repair_network(&self) {
        if !self.runtime.isolation().has_containers() {
            return;
        }
        let mut has_failed = false;
        loop {
            sleep(REPAIR_INTERVAL).await;
            self.network.filter_forwarding(self.access.forwards_all()).await;
            let result = self.network.repair().await;
            if let Some(error) = result.as_ref().err().filter(|_| !has_failed) {
                let error: &dyn std::error::Error = error;
                tracing::warn!(error, "failed to restore routes and published ports");
            }
            has_failed = result.is_err();
        }
    }

    async fn memory_alert(&self) -> Option<HostAlert> {
        let detail = match self.runtime.limit_memory().await.err()? {
            // The amount in use is left out, because each change of an alert is logged.
            RuntimeError::Cgroup(CgroupError::MemoryInUse { limit_bytes, .. }) => {
                format!("they use too much to be limited to {} MiB", limit_bytes / BYTES_PER_MIB)
            }
            error => bramble_core::error_chain::chain(&error),
        };
        Some(HostAlert { kind: HostAlertKind::MemoryUnprotected, detail, command: String::new() })
    }

    async fn storage_alerts(&self) -> Vec<HostAlert> {
        let alert = |kind, detail| HostAlert { kind, detail, command: String::new() };
        let (volumes, damaged_ledger) = (self.volumes.clone(), self.damaged_ledger.clone());
        let read_disk = move || {
            volumes.scan();
            (volumes.missing(), damaged_ledger.exists())
        };
        let (missing_ids, is_damaged) =
            tokio::task::spawn_blocking(read_disk).await.unwrap_or_default();
        let missing =
            missing_ids.iter().map(|id| alert(HostAlertKind::VolumeMissing, id.to_string()));
        let ledger_lost = self.allocated.borrow().generation == 0 && is_damaged;
        let path = self.damaged_ledger.display().to_string();
        let reports = self.volumes.reports().borrow().clone();
        let failed = reports.into_iter().filter_map(|(id, report)| {
            let error =
                report.error.filter(|_| report.data.is_some() || !missing_ids.contains(&id))?;
            Some(alert(HostAlertKind::VolumeFailed, format!("volume {id}: {error}")))
        });
        missing
            .chain(failed)
            .chain(ledger_lost.then(|| alert(HostAlertKind::LedgerLost, path)))
            .collect()
    }

    async fn check_host(&self, oversized: &watch::Sender<Vec<HostAlert>>) {
        let mut configuration = Vec::new();
        let mut reported = Vec::new();
        let disk = pressure::describe_disk(&self.sysfs, &self.data_dir);
        let dirty_limit =
            DirtyLimit::apply(&self.sysfs, Path::new(VM_DIR), &self.data_dir, &self.run_dir);
        for pass in 0..u64::MAX {
            if pass % SLOW_PASSES == 0 {
                configuration = wifi_alerts(&self.sysfs).await;
                configuration.extend(frequency_alert(&self.sysfs));
                let sandboxes = self.sandboxes.clone();
                drop(tokio::task::spawn_blocking(move || sandboxes.remove_excess()));
            }
            sleep(INTERVAL).await;
            let mut alerts = self.network.alerts().await;
            let mut of_gateway = self.gateway.alerts();
            // The command for the bridge also opens the firewall for networks.
            of_gateway.retain(|alert| {
                !alerts.iter().any(|other| {
                    other.kind == alert.kind
                        && !alert.command.is_empty()
                        && other.command.ends_with(&alert.command)
                })
            });
            alerts.extend(of_gateway.into_iter().chain(configuration.iter().cloned()));
            alerts.extend(self.storage_alerts().await);
            alerts.extend(oversized.borrow().iter().cloned());
            alerts.extend(crate::hardware::space_alerts(&self.data_dir, &self.run_dir));
            alerts.extend(self.memory_alert().await);
            let reading = pressure::read();
            alerts.extend(pressure::alerts(reading, &disk, dirty_limit.is_some()));
            self.pressure.send_replace(Some(reading));
            let alerts = self.alerts.set_others(alerts);
            let previous = std::mem::replace(&mut reported, alerts.clone());
            if pass == 0 || alerts != previous {
                let encoded = codec::to_bytes(&alerts).unwrap_or_default();
                let _also_logged = tokio::fs::write(self.run_dir.join(ALERTS_FILE), encoded).await;
            }
            for alert in alerts.iter().filter(|alert| !previous.contains(alert)) {
                tracing::warn!(fix = alert.remedy().to_string(), "{}", alert.describe());
            }
        }
    }
}

/// Returns an alert for each connected Wi-Fi interface with power saving on. Requires `iw`.
async fn wifi_alerts(sysfs: &Path) -> Vec<HostAlert> {
    let mut alerts = Vec::new();
    let interfaces = std::fs::read_dir(sysfs.join("class/net")).into_iter().flatten().flatten();
    for entry in interfaces.filter(|entry| entry.path().join("phy80211").exists()) {
        let state = std::fs::read_to_string(entry.path().join("operstate")).unwrap_or_default();
        let name = entry.file_name().to_string_lossy().into_owned();
        if state.trim() == "up" && saves_power(&name).await {
            let command = format!("iw dev {name} set power_save off");
            alerts.push(HostAlert { kind: HostAlertKind::WifiPowerSave, detail: name, command });
        }
    }
    alerts
}

async fn saves_power(interface: &str) -> bool {
    for binary in IW_PROGRAMS {
        let mut iw = Command::new(binary);
        iw.args(["dev", interface, "get", "power_save"]).kill_on_drop(true);
        if let Ok(output) = iw.output().await {
            return output.stdout.trim_ascii().ends_with(b": on");
        }
    }
    false
}

/// A Pi's firmware leaves the CPU at its idle clock until the kernel asks for more.
fn frequency_alert(sysfs: &Path) -> Option<HostAlert> {
    let model = std::fs::read(sysfs.join("firmware/devicetree/base/model")).ok()?;
    let is_scaled = sysfs.join("devices/system/cpu/cpufreq/policy0").exists();
    let (detail, command) = Default::default();
    (model.starts_with(b"Raspberry Pi") && !is_scaled).then_some(HostAlert {
        kind: HostAlertKind::NoFrequencyScaling,
        detail,
        command,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_pi_needs_frequency_scaling() {
        let sysfs = tempfile::tempdir().unwrap();
        let (sysfs, tree) = (sysfs.path(), sysfs.path().join("firmware/devicetree/base"));
        std::fs::create_dir_all(&tree).unwrap();
        for (model, is_reported) in [("linux,dummy-virt\0", false), ("Raspberry Pi 4\0", true)] {
            std::fs::write(tree.join("model"), model).unwrap();
            assert_eq!(frequency_alert(sysfs).is_some(), is_reported);
        }
        std::fs::create_dir_all(sysfs.join("devices/system/cpu/cpufreq/policy0")).unwrap();
        assert_eq!(frequency_alert(sysfs), None);
    }
}

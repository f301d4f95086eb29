//! Tracks the recovery of apps that cannot be migrated and therefore stop when their node reboots.
//! They must be running again before the next node reboots, because that node may host their only
//! other instances.

use crate::api::Client;
use crate::commands::workloads::{pods, ps};
use anyhow::Result;
use std::collections::BTreeMap;

/// Container counts of an app or pod.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ContainerCounts {
    /// Desired count; more may run during a deployment.
    desired: usize,
    running: usize,
    healthy: usize,
}

impl ContainerCounts {
    fn add(&mut self, state: &str, health: &str) {
        self.running += usize::from(state == "running");
        self.healthy += usize::from(state == "running" && health == "healthy");
    }
}

/// Returns the running and healthy container counts of each app and pod.
///
/// # Errors
/// An API request fails.
pub async fn container_counts(client: &Client) -> Result<BTreeMap<String, ContainerCounts>> {
    let mut counts: BTreeMap<String, ContainerCounts> = BTreeMap::new();
    let count = |instances: u64| usize::try_from(instances).unwrap_or(usize::MAX);
    for app in client.apps().await?.parse()?.apps {
        counts.entry(app.id).or_default().desired = count(app.instances);
    }
    for pod in client.pods().await?.parse()? {
        counts.entry(pod.id).or_default().desired =
            count(pod.scaling.instances) * pod.containers.len();
    }
    for task in &client.tasks().await?.parse()?.tasks {
        let app_counts = counts.entry(task.app_id.clone()).or_default();
        app_counts.add(&ps::state(task), ps::health(task));
    }
    for container in pods::containers(client).await? {
        counts.entry(container.pod).or_default().add(&container.state, container.health);
    }
    Ok(counts)
}

/// Returns the first of `apps` that has fewer running or healthy containers than before.
pub fn missing<'a>(
    apps: &'a [String],
    before: &BTreeMap<String, ContainerCounts>,
    now: &BTreeMap<String, ContainerCounts>,
) -> Option<&'a str> {
    let counts_for = |all: &BTreeMap<String, ContainerCounts>, app: &str| {
        all.get(app).copied().unwrap_or_default()
    };
    let degraded = |app: &&String| {
        let (before, now) = (counts_for(before, app), counts_for(now, app));
        let degraded = |now_working: usize, before: usize| now_working < before.min(now.desired);
        degraded(now.running, before.running) || degraded(now.healthy, before.healthy)
    };
    apps.iter().find(degraded).map(String::as_str)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn app_is_missing_until_its_counts_recover() {
        let all = |desired, running, healthy| {
            BTreeMap::from([("/db".into(), ContainerCounts { desired, running, healthy })])
        };
        let apps = ["/db".to_string(), "/failing-before".to_string()];
        for (now, expected) in [
            (all(2, 2, 2), None),
            (all(2, 3, 2), None),
            (all(2, 1, 1), Some("/db")),
            (all(2, 2, 1), Some("/db")),
            // The app was scaled down or removed in the meantime.
            (all(1, 1, 1), None),
            (BTreeMap::new(), None),
        ] {
            assert_eq!(missing(&apps, &all(2, 4, 2), &now), expected, "{now:?}");
        }
    }
}

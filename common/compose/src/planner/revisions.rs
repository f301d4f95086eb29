//! Compares the definitions of two revisions of a project.

use crate::cluster::DeployedApp;
use crate::planner::LABEL_IMAGE;
use bramble_core::model::PROVIDER_FILES;
use serde_json::Value;

/// The fields whose values persistent volumes restrict.
const RESIDENT_FIELDS: [&str; 3] = ["residency", "unreachableStrategy", "upgradeStrategy"];

/// Adds the persistent volumes that an app has gained since, because an app cannot lose one.
pub fn keep_persistent_volumes(earlier: &mut Value, deployed: &Value) {
    let mut mounts = Vec::from_iter(DeployedApp(earlier).mounts().cloned());
    let is_gained = |mount: &&Value| {
        mount["persistent"].is_object()
            && mounts.iter().all(|own| own["containerPath"] != mount["containerPath"])
    };
    let gained = Vec::from_iter(DeployedApp(deployed).mounts().filter(is_gained).cloned());
    if !gained.is_empty() {
        mounts.extend(gained);
        earlier["container"]["volumes"] = mounts.into();
        for field in RESIDENT_FIELDS {
            earlier[field] = deployed[field].clone();
        }
    }
}

/// Pins an earlier definition where the app is pinned now, if its own node has left the cluster.
pub fn follow_replaced_node(earlier: &mut Value, deployed: &Value, exists: impl Fn(&str) -> bool) {
    let gone = DeployedApp(earlier).pinned_node().filter(|node| !exists(&node.replace('\\', "")));
    let Some((gone, current)) = gone.map(String::from).zip(DeployedApp(deployed).pinned_node())
    else {
        return;
    };
    let rules = earlier["constraints"].as_array_mut().into_iter().flatten();
    rules
        .filter(|rule| rule[0] == "hostname" && rule[2] == *gone)
        .for_each(|rule| rule[2] = current.into());
}

/// Returns whether a later build has replaced an earlier definition's image under the same name.
pub fn was_rebuilt(earlier: &Value, latest: &Value) -> bool {
    let [earlier, latest] = [earlier, latest].map(DeployedApp);
    earlier.image() == latest.image()
        && earlier
            .label(LABEL_IMAGE)
            .zip(latest.label(LABEL_IMAGE))
            .is_some_and(|(old, new)| old != new)
}

pub fn mounts_volume(app: &Value, name: &str) -> bool {
    DeployedApp(app).mounts_volume(name)
}

/// Returns whether two definitions write to the same volume or host path.
pub fn writes_data_of(app: &Value, other: &Value) -> bool {
    written(DeployedApp(app)).any(|own| written(DeployedApp(other)).any(|source| source == own))
}

/// Persistent volumes belong to their app, so its ID stands for them.
fn written(app: DeployedApp<'_>) -> impl Iterator<Item = &str> {
    let writable = app
        .mounts()
        .filter(|mount| mount["mode"] != "RO" && mount["external"]["provider"] != PROVIDER_FILES);
    writable.filter_map(move |mount| {
        let persistent = mount["persistent"].is_object().then(|| app.id());
        persistent.or(mount["external"]["name"].as_str()).or(mount["hostPath"].as_str())
    })
}

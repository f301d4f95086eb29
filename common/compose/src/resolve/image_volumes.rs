//! Keeps the data in an image's `VOLUME`s, as Docker's anonymous volumes do.

use crate::cluster::DeployedApp;
use bramble_core::model::{LABEL_AUTOSCALE_IDLE, LABEL_BLUE_GREEN, LABEL_CANARY, LABEL_LIFECYCLE};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// The reserved size in MiB, which also tells these volumes from those that an input declares.
pub const IMAGE_VOLUME_MIB: u64 = 1;

/// Gives each app a persistent volume for every path that its image declares and that it does not mount.
/// `declared` has the paths by image. An app keeps the volumes that it is `deployed` with.
pub(crate) fn add_image_volumes(
    apps: &mut [Value],
    declared: &BTreeMap<String, Vec<String>>,
    deployed: &[Value],
) {
    let volumes = |app: &Value| app["container"]["volumes"].as_array().cloned().unwrap_or_default();
    let path = |volume: &Value| volume["containerPath"].as_str().map(str::to_string);
    for app in apps.iter_mut() {
        let earlier = deployed.iter().filter(|other| other["id"] == app["id"]).flat_map(volumes);
        let earlier = earlier
            .filter(|volume| volume["persistent"]["size"] == IMAGE_VOLUME_MIB)
            .filter_map(|volume| path(&volume));
        let of_image =
            app["container"]["docker"]["image"].as_str().and_then(|image| declared.get(image));
        let of_image = of_image.filter(|_| may_be_resident(app)).into_iter().flatten();
        let of_image = of_image
            .map(|path| path.trim_end_matches('/').to_string())
            .filter(|path| path.starts_with('/'));
        let (mut paths, mut mounts): (BTreeSet<String>, _) =
            (earlier.chain(of_image).collect(), volumes(app));
        let parameters = app["container"]["docker"]["parameters"].as_array().into_iter().flatten();
        let tmpfs = parameters
            .filter(|parameter| parameter["key"] == "tmpfs")
            .filter_map(|parameter| parameter["value"].as_str());
        for mounted in mounts
            .iter()
            .filter_map(path)
            .chain(tmpfs.filter_map(|value| value.split(':').next()).map(str::to_string))
        {
            paths.remove(mounted.trim_end_matches('/'));
        }
        if !paths.is_empty() {
            mounts.extend(paths.iter().map(
                |path| json!({ "containerPath": path, "persistent": { "size": IMAGE_VOLUME_MIB } }),
            ));
            app["container"]["volumes"] = mounts.into();
        }
    }
}

/// Returns those of an image's `declared` paths for which a plan would add a volume to a deployed app.
pub fn missing_image_volumes(app: &Value, declared: Vec<String>) -> Vec<String> {
    let mounts = |app: &Value| app["container"]["volumes"].as_array().cloned().unwrap_or_default();
    let mut planned = [app.clone()];
    // The API reports the defaults of an app without volumes.
    planned[0]["unreachableStrategy"].take();
    planned[0]["upgradeStrategy"].take();
    add_image_volumes(&mut planned, &[(DeployedApp(app).image().into(), declared)].into(), &[]);
    let added = mounts(&planned[0]).into_iter().skip(mounts(app).len());
    added.filter_map(|volume| volume["containerPath"].as_str().map(String::from)).collect()
}

/// An app with persistent volumes stays on its node and never runs twice.
fn may_be_resident(app: &Value) -> bool {
    let labels = &app["labels"];
    labels[LABEL_LIFECYCLE] == "docker"
        && [LABEL_CANARY, LABEL_BLUE_GREEN, LABEL_AUTOSCALE_IDLE]
            .iter()
            .all(|label| labels[label].is_null())
        && !app["unreachableStrategy"].is_object()
        && app["upgradeStrategy"]["maximumOverCapacity"]
            .as_f64()
            .unwrap_or(if app["upgradeStrategy"].is_null() { 0.0 } else { 1.0 })
            == 0.0
}

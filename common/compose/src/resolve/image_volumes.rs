//! Keeps the data in an image's `VOLUME`s, as Docker's anonymous volumes do.

use crate::definition::{Definition, Mount, Persistent, UnreachableStrategy};
use bramble_core::model::{LABEL_AUTOSCALE_IDLE, LABEL_BLUE_GREEN, LABEL_CANARY, LABEL_LIFECYCLE};
use std::collections::BTreeSet;

/// The reserved size in MiB, which also tells these volumes from those that an input declares.
pub const IMAGE_VOLUME_MIB: u64 = 1;

/// Gives an app a persistent volume for every path that its image has `declared` and that it does not mount.
/// It keeps the volumes that it is `deployed` with.
pub(crate) fn add_image_volumes(
    app: &mut Definition,
    declared: &[String],
    deployed: Option<&Definition>,
) {
    let is_of_image = |mount: &&Mount| {
        mount.persistent.as_ref().is_some_and(|it| it.size == Some(IMAGE_VOLUME_MIB))
    };
    let earlier = deployed.into_iter().flat_map(Definition::mounts).filter(is_of_image);
    let mut paths = BTreeSet::from_iter(earlier.map(|mount| mount.container_path.as_str()));
    if may_be_resident(app) {
        let declared = declared.iter().map(|path| path.trim_end_matches('/'));
        paths.extend(declared.filter(|path| path.starts_with('/')));
    }
    let tmpfs = app.parameters("tmpfs").filter_map(|value| value.split(':').next());
    for mounted in app.mounts().map(|mount| mount.container_path.as_str()).chain(tmpfs) {
        paths.remove(mounted.trim_end_matches('/'));
    }
    app.container.volumes.extend(paths.into_iter().map(|path| Mount {
        container_path: path.into(),
        persistent: Some(Persistent { size: Some(IMAGE_VOLUME_MIB), ..Persistent::default() }),
        ..Mount::default()
    }));
}

/// Returns those of an image's `declared` paths for which a plan would add a volume to a deployed app.
pub fn missing_image_volumes(app: &Definition, declared: &[String]) -> Vec<String> {
    // The API reports the defaults of an app without volumes.
    let mut planned =
        Definition { unreachable_strategy: None, upgrade_strategy: None, ..app.clone() };
    add_image_volumes(&mut planned, declared, None);
    let added = planned.container.volumes.into_iter().skip(app.container.volumes.len());
    added.map(|mount| mount.container_path).collect()
}

/// An app with persistent volumes stays on its node and never runs twice.
fn may_be_resident(app: &Definition) -> bool {
    let [_, over_capacity] = app.capacities();
    app.label(LABEL_LIFECYCLE) == Some("docker")
        && [LABEL_CANARY, LABEL_BLUE_GREEN, LABEL_AUTOSCALE_IDLE]
            .iter()
            .all(|label| app.label(label).is_none())
        && !matches!(app.unreachable_strategy, Some(UnreachableStrategy::Delays(_)))
        && (app.upgrade_strategy.is_none() || over_capacity == Some(0.0))
}

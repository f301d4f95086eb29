//! Compares the definitions of two revisions of a project.

use crate::definition::{Definition, Mount};
use crate::planner::LABEL_IMAGE;
use bramble_core::model::PROVIDER_FILES;

impl Definition {
    /// Adds the persistent volumes that an app has gained since, because an app cannot lose one.
    pub fn keep_persistent_volumes(&mut self, deployed: &Self) {
        let is_gained = |mount: &&Mount| {
            mount.persistent.is_some()
                && self.mounts().all(|own| own.container_path != mount.container_path)
        };
        let gained = Vec::from_iter(deployed.mounts().filter(is_gained).cloned());
        if !gained.is_empty() {
            self.container.volumes.extend(gained);
            // Persistent volumes restrict these values.
            self.residency.clone_from(&deployed.residency);
            self.unreachable_strategy.clone_from(&deployed.unreachable_strategy);
            self.upgrade_strategy.clone_from(&deployed.upgrade_strategy);
        }
    }

    /// Pins an earlier definition where the app is pinned now, if its own node has left the cluster.
    pub fn follow_replaced_node(&mut self, deployed: &Self, exists: impl Fn(&str) -> bool) {
        let gone = self.pinned_node().filter(|node| !exists(&node.replace('\\', "")));
        if let Some((gone, current)) = gone.map(String::from).zip(deployed.pinned_node()) {
            self.move_pin(&gone, current);
        }
    }

    pub fn move_pin(&mut self, from: &str, to: &str) {
        for rule in &mut self.constraints {
            if let [field, _, node] = &mut rule[..]
                && field == "hostname"
                && node == from
            {
                *node = to.into();
            }
        }
    }

    /// Returns whether a later build has replaced this definition's image under the same name.
    pub fn was_rebuilt_for(&self, latest: &Self) -> bool {
        let versions = self.label(LABEL_IMAGE).zip(latest.label(LABEL_IMAGE));
        self.image() == latest.image() && versions.is_some_and(|(old, new)| old != new)
    }

    /// Returns whether both write to the same volume or host path.
    pub fn writes_data_of(&self, other: &Self) -> bool {
        self.written().any(|own| other.written().any(|source| source == own))
    }

    /// Persistent volumes belong to their app, so its ID stands for them.
    fn written(&self) -> impl Iterator<Item = &str> {
        let writable =
            self.mounts().filter(|it| it.is_writable() && it.name_at(PROVIDER_FILES).is_none());
        writable.filter_map(|mount| {
            let persistent = mount.persistent.as_ref().map(|_| self.id());
            let external = mount.external.as_ref().map(|external| external.name.as_str());
            persistent.or(external).or(mount.host_path.as_deref())
        })
    }
}

//! The services that run to completion: on a schedule, or once for `compose run`.

use super::Plan;
use super::placement::pin_to;
use crate::cluster::Cluster;
use crate::definition::Definition;
use crate::error::TranslateError;
use bramble_core::model::{
    AppId, LABEL_DEVICES, LABEL_LIFECYCLE, LABEL_NETWORK_OF, LABEL_OMIT_ENV, LABEL_SECRET_FILES,
    NETWORK_LABEL_ALIASES,
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The labels that describe the container. The others concern a long-running app.
const KEPT_LABELS: [&str; 5] =
    [LABEL_DEVICES, LABEL_LIFECYCLE, LABEL_NETWORK_OF, LABEL_OMIT_ENV, LABEL_SECRET_FILES];
const APP_FIELDS: [&str; 2] = ["healthChecks", "requirePorts"];

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScheduledService {
    pub schedule: crate::Schedule,
    /// The definition of each run, with the service's ID.
    pub definition: Definition,
}

/// Moves the services that have a schedule from the plan's apps to its jobs.
pub(super) fn apply(
    plan: &mut Plan,
    schedules: BTreeMap<String, crate::Schedule>,
    cluster: &Cluster,
) -> Result<(), TranslateError> {
    for (id, schedule) in schedules {
        if let Some(app) = plan.definitions().find(|app| app.dependencies.contains(&id)) {
            let location = format!("services.{}.depends_on", app.group_and_name().1);
            let problem = format!("{id} has a schedule, so nothing can wait for it");
            return Err(TranslateError::at(&location, problem));
        }
        let Some(definition) = plan.take_app(&id) else { continue };
        plan.removed.extend(cluster.app(&id).map(|_| AppId::new(&id)));
        plan.jobs.insert(AppId::new(id), ScheduledService { schedule, definition });
    }
    Ok(())
}

impl Plan {
    /// Removes a service from the apps. Its run publishes no port, and has no name on its networks.
    fn take_app(&mut self, id: &str) -> Option<Definition> {
        let index = self.definitions().position(|app| app.id() == id)?;
        let mut app = self.apps.remove(index);
        for (name, volume) in &mut self.resources.volumes {
            volume.is_of_job |= app.mounts_volume(name);
        }
        app.container.volumes.retain(|mount| mount.persistent.is_none());
        app.container.port_mappings = None;
        app.networks
            .iter_mut()
            .for_each(|network| drop(network.labels.remove(NETWORK_LABEL_ALIASES)));
        app.labels.retain(|name, _| KEPT_LABELS.contains(&name.as_str()));
        app.other.retain(|name, _| !APP_FIELDS.contains(&name.as_str()));
        Some(Definition {
            dependencies: Vec::new(),
            instances: None,
            port_definitions: None,
            upgrade_strategy: None,
            ..app
        })
    }

    /// Removes a service from the plan, and returns its definition for a one-off run. That runs on the home
    /// node, unless it needs another.
    pub fn take_for_run(&mut self, id: &str, cluster: &Cluster) -> Option<Definition> {
        let scheduled = self.jobs.remove(&AppId::new(id)).map(|job| job.definition);
        self.removed.retain(|removed| removed.as_str() != id);
        let mut definition = scheduled.or_else(|| self.take_app(id))?;
        let app = &definition;
        let has_data = cluster.volumes().any(|volume| {
            volume.node.is_some() && volume.name.iter().any(|name| app.mounts_volume(name))
        });
        let is_free = !has_data
            && !app.has_constraints()
            && app.label(LABEL_NETWORK_OF).is_none()
            && app.label(LABEL_DEVICES).is_none();
        let node =
            self.spec.services.get(&AppId::new(id))?.pin.as_ref().or(self.spec.home.as_ref());
        if let Some(node) = cluster
            .nodes
            .iter()
            .find(|other| is_free && other.is_available && Some(&other.name) == node)
        {
            pin_to(&mut definition, &node.name);
        }
        Some(definition)
    }
}

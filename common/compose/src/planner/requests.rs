//! The requests that execute a plan.

use super::{Identity, Plan};
use crate::{Definition, PlannedVolume};
use bramble_core::model::{LABEL_PROJECT, VOLUME_LABEL_LOCAL_PATH};
use bramble_protocol::native::VolumeSettings;
use serde_json::{Value, json};

impl Plan {
    /// Returns the definition for Marathon's API. A group replaces all of its apps, and an array only those listed.
    pub fn definition(&self) -> Value {
        match self.removed.first().and_then(|id| id.as_str().rsplit_once('/')) {
            _ if self.keeps_others => json!(self.apps),
            Some((group, _)) => json!({ "id": group, "apps": self.apps }),
            None => Self::definition_of(&self.apps),
        }
    }

    /// Returns a single app as is, several apps in the same group as that group, and any others as an array.
    pub fn definition_of(apps: &[Definition]) -> Value {
        let group = apps.first().map_or("", |app| app.group_and_name().0);
        match apps {
            [app] => json!(app),
            _ if !group.is_empty() && apps.iter().all(|app| app.group_and_name().0 == group) => {
                json!({ "id": group, "apps": apps })
            }
            _ => json!(apps),
        }
    }
}

impl PlannedVolume {
    /// Returns the body that creates the volume, or that changes it if it exists. Returns `None` if mounting it
    /// is enough.
    pub fn request(&self, name: &str, identity: Option<&Identity>) -> Option<VolumeSettings> {
        let get = |key: &str| self.settings.get(key).cloned();
        let mut settings = VolumeSettings {
            size: get("size"),
            copies: get("copies").and_then(|copies| copies.parse().ok()),
            interval: get("interval"),
            failover: get("failover"),
            failover_after: get("failover_after"),
            ..VolumeSettings::default()
        };
        if !self.exists {
            settings.name = Some(name.into());
            settings.group = identity.map(|identity| identity.group.clone());
            settings.from.clone_from(&self.from);
            settings
                .labels
                .extend(identity.map(|identity| (LABEL_PROJECT.into(), identity.label.clone())));
            // The label says that a missing list of sent files is empty, which is not so for adopted data.
            if self.from.is_none()
                && let Some(path) = &self.local_path
            {
                settings.labels.insert(VOLUME_LABEL_LOCAL_PATH.into(), path.clone());
            }
        }
        (!self.settings.is_empty()
            || self.from.is_some()
            || ((self.local_path.is_some() || self.is_of_job) && !self.exists))
            .then_some(settings)
    }
}

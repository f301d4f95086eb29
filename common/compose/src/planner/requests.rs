//! The requests that execute a plan.

use super::{Identity, Plan};
use crate::cluster::Cluster;
use crate::error::TranslateError;
use crate::{PlannedVolume, Source, Translation};
use bramble_core::model::{LABEL_PROJECT, VOLUME_LABEL_LOCAL_PATH, qualified_name};
use bramble_protocol::native::{ProjectRequest, VolumeSettings};
use serde_json::{Value, json};
use std::collections::BTreeMap;

impl Plan {
    /// Returns the request that commits a project. It lacks the source, and the secrets that are in local files.
    ///
    /// # Errors
    /// A secret is empty or too large.
    pub fn request(
        &self,
        identity: &Identity,
        cluster: &Cluster,
    ) -> Result<ProjectRequest, TranslateError> {
        let mut secrets = BTreeMap::new();
        for upload in &self.resources.secrets {
            let value = match &upload.source {
                Source::Text(text) => Some(upload.value(text.clone().into_bytes())?),
                Source::Path(_) => None,
            };
            secrets.insert(upload.name.clone(), value);
        }
        let digests = cluster
            .images
            .values()
            .filter_map(|found| Some((qualified_name(&found.image), found.digest.clone()?)));
        Ok(ProjectRequest {
            basis: cluster.projects.bases.get(&identity.group).cloned().unwrap_or_default(),
            spec: self.spec.clone(),
            apps: self.apps.clone(),
            removed: self.removed.clone(),
            digests: digests.collect(),
            secrets,
            accepted_writers: self.accepted_writers.clone(),
            ..ProjectRequest::default()
        })
    }

    /// Returns the definition for Marathon's API. A group replaces all of its apps, and an array only those listed.
    pub fn definition(&self) -> Value {
        match self.removed.first().and_then(|id| id.as_str().rsplit_once('/')) {
            _ if self.keeps_others => json!(self.apps),
            Some((group, _)) => json!({ "id": group, "apps": self.apps }),
            None => Translation::definition(self.apps.clone()),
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
            || (self.local_path.is_some() && !self.exists))
            .then_some(settings)
    }
}

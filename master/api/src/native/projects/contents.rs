//! The encrypted part of a revision, which is stored as compressed JSON.

use crate::call::RequestContext;
use crate::error::ApiError;
use bramble_compose::{Definition, ScheduledService};
use bramble_core::model::{App, AppId, GroupId, ProjectSpec, Revision, contents_secret};
use bramble_core::stored_text::normalize_spaces;
use bramble_protocol::native::{LocalFiles, ProjectSource};

use bramble_protocol::secret::Secret;
use flate2::Compression;
use flate2::read::{DeflateDecoder, DeflateEncoder};
use serde::{Deserialize, Serialize};

use std::collections::BTreeMap;
use std::io::{BufReader, Read};

const COMPRESSED_BYTES_MAX: usize = 256 << 10;

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Contents {
    pub source: Option<ProjectSource>,
    pub spec: ProjectSpec,
    /// The definitions of all services, without their versions and counts.
    pub apps: BTreeMap<AppId, Definition>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub jobs: BTreeMap<AppId, ScheduledService>,
    pub instances: BTreeMap<AppId, u32>,
    pub secrets: BTreeMap<String, Vec<u8>>,
    /// False if a release up to 0.4.0 has stored the source.
    pub is_verbatim: bool,
}

impl Contents {
    /// Returns `None` if the revision has none.
    pub fn load(
        call: &RequestContext,
        group: &GroupId,
        revision: Option<&Revision>,
    ) -> Result<Option<Self>, ApiError> {
        let Some(number) = revision.and_then(|revision| revision.contents) else { return Ok(None) };
        let vault = &call.api().master()?.vault;
        let Some(stored) =
            call.api().store.read(|state| vault.open(state, &contents_secret(group, number)))?
        else {
            return Ok(None);
        };
        serde_json::from_reader(BufReader::new(DeflateDecoder::new(stored.expose())))
            .map(|contents: Self| Some(contents.migrated()))
            .map_err(|_| {
                ApiError::Project(format!(
                    "cannot read revision {number}. A newer version of bramble may have stored it"
                ))
            })
    }

    /// Revisions are encrypted, so the migration of the state cannot reach them.
    fn migrated(mut self) -> Self {
        if let Some(ProjectSource { files, compose_files, .. }) = &mut self.source
            && !self.is_verbatim
        {
            for (path, text) in files {
                // The Compose files themselves were not decoded again.
                *text = if compose_files.contains(path) {
                    text.trim_start_matches('\u{feff}').into()
                } else {
                    normalize_spaces(text)
                };
            }
        }
        self
    }

    /// Returns `None` if the contents are too large.
    pub fn encode(&self) -> Option<Secret> {
        let mut compressed = Vec::new();
        DeflateEncoder::new(
            &serde_json::to_vec(&Self { is_verbatim: true, ..self.clone() }).ok()?[..],
            Compression::default(),
        )
        .read_to_end(&mut compressed)
        .ok()?;
        (compressed.len() <= COMPRESSED_BYTES_MAX).then(|| Secret::new(compressed))
    }

    pub fn add(&mut self, app: &App) {
        let mut definition = Definition { instances: None, ..app.into() };
        definition.other.retain(|name, _| !["version", "versionInfo"].contains(&name.as_str()));
        self.apps.insert(app.id.clone(), definition);
        self.instances.insert(app.id.clone(), app.instances);
    }

    /// Scaling makes no revision.
    pub fn is_equivalent_to(&self, other: &Self) -> bool {
        self.source == other.source
            && self.apps == other.apps
            && self.jobs == other.jobs
            && self.secrets == other.secrets
    }
}

/// Adds the files of the services that a partial deployment has not looked at.
pub(super) fn inherit(local: &mut LocalFiles, earlier: LocalFiles) {
    fn add_missing<V>(map: &mut BTreeMap<String, V>, mut earlier: BTreeMap<String, V>) {
        earlier.append(map);
        *map = earlier;
    }
    add_missing(&mut local.sent, earlier.sent);
    add_missing(&mut local.built, earlier.built);
    add_missing(&mut local.copied, earlier.copied);
}

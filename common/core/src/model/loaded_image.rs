//! The successive images that were loaded under one name. App versions record them like the digests of a tag.

use super::{App, ImageName, State, Time, pinned_reference, qualified_name};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// Maximum number of replaced images of one name that are retained only for rollbacks.
pub const REPLACED_IMAGES_MAX: usize = 3;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LoadedImage {
    /// The digest that app versions record. A restore can change `digests`, but not this.
    pub id: String,
    /// One digest per platform.
    pub digests: BTreeSet<String>,
    /// 0 for an image that was loaded before names had a history.
    pub since: Time,
    pub by_operator: bool,
}

impl ImageName {
    /// Returns the image that the name had at a time, or else its first one.
    pub fn at(&self, time: Time) -> Option<&LoadedImage> {
        self.history.iter().rfind(|image| image.since <= time).or(self.history.first())
    }

    pub fn find(&self, id: &str) -> Option<&LoadedImage> {
        self.history.iter().find(|image| image.id == id)
    }

    pub fn replaced(&self) -> &[LoadedImage] {
        self.history.split_last().map_or(&[], |(_, replaced)| replaced)
    }

    /// Returns the digest that a definition runs, given the one that it has `recorded`.
    pub(super) fn digest_for<'a>(
        &'a self,
        app: &App,
        recorded: Option<&'a str>,
    ) -> Option<&'a str> {
        let by_time = self.at(app.tasks_since())?;
        // Without a history, a loaded image took precedence over the digest of an earlier pull.
        let counts = |id: &&str| self.find(id).is_some() || !by_time.since.is_zero();
        Some(recorded.filter(counts).unwrap_or(&by_time.id))
    }
}

impl State {
    /// Returns the digests of the loaded image that a definition runs. They are empty for a pulled image.
    pub fn loaded_digests(&self, app: &App, reference: &str) -> Vec<String> {
        match self.recorded_digest(app, reference) {
            None => self.image_digests(reference),
            Some(id) => {
                let name = self.image_names.get(&qualified_name(reference));
                let image = name.and_then(|name| name.find(id));
                image.into_iter().flat_map(|image| image.digests.clone()).collect()
            }
        }
    }

    /// Returns whether an image was loaded for a deployed app that none of its versions has had since.
    pub fn has_untried_load(&self, app: &App) -> bool {
        let Some(record) = self.apps.get(&app.id) else { return false };
        app.tagged_images().any(|name| {
            let newest = self.image_names.get(&name).and_then(|loaded| loaded.history.last());
            newest.is_some_and(|newest| {
                let mut later = record.versions.iter().filter(|it| it.version >= newest.since);
                let has_it = |app: &App| self.recorded_digest(app, &name) == Some(&newest.id);
                !has_it(&record.app) && !later.any(|app| has_it(app))
            })
        })
    }

    /// Returns the references under which nodes keep the replaced images.
    pub fn replaced_images(&self) -> BTreeSet<String> {
        self.image_names.keys().flat_map(|name| self.replaced_images_of(name)).collect()
    }

    pub fn replaced_images_of(&self, name: &str) -> Vec<String> {
        let replaced = self.image_names.get(name).into_iter().flat_map(ImageName::replaced);
        let digests = replaced.flat_map(|image| &image.digests);
        digests.map(|digest| qualified_name(&pinned_reference(name, digest))).collect()
    }
}

//! Creates what planned apps need before they are deployed: files and volumes.

use super::compose_files::locate;
use super::file_updates::{FileUpdate, initial_content};
use super::files_image::Content;
use crate::api::Client;
use crate::commands::data::project_files::{ProjectImages, SEEDS};
use crate::commands::data::volumes;
use crate::output::note;
use anyhow::{Context, Result};
use bramble_compose::{Cluster, Identity, PlannedVolume, Resources, Source};
use bramble_core::units::format_size;
use bramble_protocol::native::VolumeSettings;
use bramble_protocol::operations as op;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

/// How many files images a project keeps besides those that the deployment uses, for rollbacks.
const SPARE_IMAGES_PER_MOUNT: usize = 2;

/// The reference and the content of the image of each source.
pub type Images = BTreeMap<Source, (String, Content)>;

pub struct Provisioner<'a> {
    pub client: &'a Client,
    pub cluster: &'a Cluster,
    /// `None` for `docker run`.
    pub identity: Option<&'a Identity>,
    /// `None` if this host has no files to send.
    pub directory: Option<&'a Path>,
    pub store: &'a ProjectImages<'a>,
    /// Whether local files win a conflict.
    pub overwrites_files: bool,
    pub dry_run: bool,
}

/// Changes of volumes that have been checked but not applied.
#[derive(Default)]
pub struct Prepared<'a> {
    /// The images with which new volumes start.
    seeds: Images,
    updates: Vec<FileUpdate>,
    volumes: Vec<(&'a String, &'a PlannedVolume, VolumeSettings)>,
}

impl Prepared<'_> {
    pub fn is_empty(&self) -> bool {
        self.updates.is_empty() && self.volumes.is_empty()
    }
}

/// Reads the files that the apps mount.
pub fn pack(resources: &Resources, directory: &Path, group: &str) -> Result<Images> {
    let image = |source: &Source| {
        let content = match source {
            Source::Path(path) => Content::of_path(&locate(directory, path))?,
            Source::Text(text) => Content::of_text(text),
        };
        Ok((source.clone(), (content.reference(group)?, content)))
    };
    BTreeSet::from_iter(resources.files.iter().map(|files| &files.source))
        .into_iter()
        .map(image)
        .collect()
}

impl Provisioner<'_> {
    /// # Errors
    /// A file cannot be read, or has changed both here and in its volume.
    pub async fn prepare<'a>(&self, resources: &'a Resources) -> Result<Prepared<'a>> {
        let mut prepared = Prepared::default();
        for (name, volume) in &resources.volumes {
            let mut seed = None;
            if let Some((source, directory)) =
                volume.seed.as_ref().zip(self.directory).filter(|_| volume.from.is_none())
            {
                let path = locate(directory, source);
                if !volume.exists {
                    let content = initial_content(&path)?;
                    let reference =
                        seed.insert(content.reference(&format!("{}{SEEDS}", self.store.group))?);
                    prepared
                        .seeds
                        .insert(Source::Path(source.clone()), (reference.clone(), content));
                } else {
                    let found = self
                        .client
                        .call(op::GetVolume::new(name).usage(Some(false)))
                        .await?
                        .parse()?;
                    prepared.updates.extend(
                        Box::pin(FileUpdate::check(
                            self.client,
                            &found,
                            (source, &path),
                            self.overwrites_files,
                            self.identity.is_some_and(|identity| identity.has_moved(self.cluster)),
                        ))
                        .await?,
                    );
                }
            }
            let request = volume.request(name, self.identity);
            prepared.volumes.extend(
                request.map(|settings| (name, volume, VolumeSettings { seed, ..settings })),
            );
        }
        Ok(prepared)
    }

    /// Uploads the files, and creates or updates the volumes.
    pub async fn apply(
        &self,
        files: &Images,
        Prepared { seeds, updates, volumes }: Prepared<'_>,
    ) -> Result<()> {
        for images in [files, &seeds] {
            self.upload(images).await.context("failed to send local files")?;
        }
        for update in updates {
            update.apply(self.client, self.dry_run).await.context("failed to send local files")?;
        }
        for (name, volume, settings) in volumes {
            self.apply_volume(name, volume, &settings)
                .await
                .with_context(|| format!("volume {name}"))?;
        }
        Ok(())
    }

    /// Uploads the images that the cluster lacks, and removes the project's oldest unused ones.
    async fn upload(&self, images: &Images) -> Result<()> {
        if images.is_empty() {
            return Ok(());
        }
        let mut loaded = self.store.list().await?;
        let mut present: BTreeSet<&str> =
            loaded.iter().map(|image| image.reference.as_str()).collect();
        for (source, (reference, content)) in images {
            let what = if let Source::Path(path) = source { path } else { "a config" };
            match (present.insert(reference), self.dry_run) {
                (false, _) => {}
                (true, true) => {
                    note!("note: the deployment sends {what} ({})", format_size(content.bytes))
                }
                (true, false) => {
                    note!("sending {what} ({})", format_size(content.bytes));
                    // The files can be larger than a /tmp in memory.
                    let directory =
                        tempfile::tempdir_in("/var/tmp").or_else(|_| tempfile::tempdir())?;
                    self.store.load(content.save(directory.path())?, reference).await?;
                }
            }
        }
        let repository = images.values().find_map(|(reference, _)| reference.rsplit_once(':'));
        let prefix = format!("{}:", repository.unwrap_or_default().0);
        let is_current = |name: &str| images.values().any(|(reference, _)| reference == name);
        loaded
            .retain(|image| image.reference.starts_with(&prefix) && !is_current(&image.reference));
        loaded.sort_by_key(|image| std::cmp::Reverse(image.created_unix_s));
        for image in
            loaded.iter().skip(images.len() * SPARE_IMAGES_PER_MOUNT).filter(|_| !self.dry_run)
        {
            self.store.remove_if_unused(&image.reference).await;
        }
        Ok(())
    }

    async fn apply_volume(
        &self,
        name: &str,
        volume: &PlannedVolume,
        settings: &VolumeSettings,
    ) -> Result<()> {
        if let Some(id) = &volume.from {
            note!("note: the volume {name} takes over the data of {id}");
        }
        if self.dry_run {
            let all =
                Vec::from_iter(volume.settings.iter().map(|(key, value)| format!("{key}={value}")))
                    .join(", ");
            if !all.is_empty() {
                note!("note: the deployment applies {all} to the volume {name}");
            }
            return Ok(());
        }
        if volume.exists {
            self.client.send(op::ChangeVolume::new(name), settings).await?;
        } else {
            self.client.send(op::CreateVolume::new(), settings).await?;
        }
        volumes::wait_for_replication(self.client, name).await.map(drop)
    }
}

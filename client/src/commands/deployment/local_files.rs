//! Reads the local paths that a deployment asks for, and sends their images.

use super::files_image::Content;
use crate::commands::data::project_files::ProjectImages;
use crate::output::note;
use anyhow::{Context, Result};
use bramble_core::units::format_size;
use bramble_io::file_list::{differing, list_id};
use bramble_protocol::native::{FileList, FilesSource, HashedFiles, Upload};
use std::collections::BTreeMap;
use std::path::PathBuf;

#[derive(Default)]
pub(super) struct LocalSources(BTreeMap<FilesSource, (Content, HashedFiles)>);

impl LocalSources {
    pub fn hashed(&self) -> Vec<HashedFiles> {
        self.0.values().map(|(_, hashed)| hashed.clone()).collect()
    }

    /// `locate` converts a path in the project to one of this host.
    pub fn read(
        &mut self,
        source: FilesSource,
        locate: impl Fn(&str) -> Result<PathBuf>,
    ) -> Result<()> {
        let mut content = match &source {
            FilesSource::Text(text) => Content::of_text(text),
            FilesSource::Mounted(path) => Content::of_path(&locate(path)?)?,
            FilesSource::Copied(path) | FilesSource::Bound(path) => {
                Content::of_volume(&locate(path)?)?
            }
        };
        let (tag, list_id) = match source {
            FilesSource::Text(_) | FilesSource::Mounted(_) => (content.tag()?, String::new()),
            FilesSource::Copied(_) | FilesSource::Bound(_) => {
                (content.tag_of_list()?, list_id(content.list()?))
            }
        };
        let hashed = HashedFiles {
            source: source.clone(),
            tag,
            list_id,
            bytes: content.bytes,
            differences: None,
            is_uploaded: false,
        };
        self.0.insert(source, (content, hashed));
        Ok(())
    }

    pub fn compare(
        &mut self,
        source: FilesSource,
        sent: &FileList,
        locate: impl Fn(&str) -> Result<PathBuf>,
    ) -> Result<()> {
        if !self.0.contains_key(&source) {
            self.read(source.clone(), locate)?;
        }
        if let Some((content, hashed)) = self.0.get_mut(&source) {
            let local = content.list()?;
            hashed.differences = Some(
                differing(sent, local)
                    .into_iter()
                    .map(|path| (path.clone(), local.get(path).cloned()))
                    .collect(),
            );
        }
        Ok(())
    }

    pub async fn upload(
        &mut self,
        store: &ProjectImages<'_>,
        Upload { source, image, base, kept }: &Upload,
    ) -> Result<()> {
        let (content, hashed) =
            self.0.get_mut(source).context("the cluster has asked for unknown files")?;
        let layer = content
            .layer(base.as_ref(), matches!(source, FilesSource::Copied(_)).then_some(kept))?;
        let what = match source {
            FilesSource::Text(_) => "a config",
            FilesSource::Mounted(path) | FilesSource::Copied(path) | FilesSource::Bound(path) => {
                path
            }
        };
        let part = if layer.is_complete { "" } else { "the changes of " };
        note!("sending {part}{what} ({})", format_size(layer.bytes()));
        // The files can be larger than a /tmp in memory.
        let directory = tempfile::tempdir_in("/var/tmp").or_else(|_| tempfile::tempdir())?;
        store.load(layer.save(directory.path())?, image).await?;
        hashed.is_uploaded = true;
        Ok(())
    }
}

//! Packs a local file or directory as a files image, so that it reaches the nodes like any image.
//!
//! The tag is a hash of the content, modes and owners. It ignores modification times, so that a fresh
//! checkout of the same files restarts nothing.

use crate::platform::{Ownership, ownership};
use anyhow::{Context, Result, bail};
use bramble_core::model::{FILE_VOLUME_ENTRY, FILES_IMAGE_ENTRY};
use bramble_io::file_list::{BASE_LIST_NAME, DIRECTORY, differing, file_id, link_id};
use bramble_protocol::native::{FileList, FilesBase, ListedFile, SENT_FILES_NAME};
use digest_io::HashWriter;
use serde_json::json;
use sha2::{Digest, Sha256};
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File, Metadata};
use std::io::{self, BufWriter, Read, Seek, Write};
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;
use tar::{Builder, EntryType, Header};

/// Maximum total size of the files of one mount, in bytes.
pub const FILES_BYTES_MAX: u64 = 2 << 30;
const TAG_CHARS: usize = 16;
/// The mode of a config whose content is in the Compose file, as in Docker.
const TEXT_MODE: u32 = 0o444;

/// The files of one mount.
pub struct Content {
    entries: Vec<Entry>,
    pub bytes: u64,
    list: Option<FileList>,
}

#[derive(Clone)]
struct Entry {
    /// The path in the image.
    name: PathBuf,
    header: Header,
    data: Data,
}

impl Entry {
    /// Returns a JSON file that only root can read.
    fn document(name: PathBuf, list: &FileList) -> Self {
        let text = json!(list).to_string();
        Self {
            name,
            header: header(EntryType::Regular, 0o600, text.len() as u64),
            data: Data::Text(text),
        }
    }

    fn listed(&self) -> Result<ListedFile> {
        let content = match &self.data {
            Data::File(file) => File::open(file)
                .and_then(file_id)
                .with_context(|| format!("failed to read {}", file.display()))?,
            Data::Link(target) => link_id(target),
            Data::None | Data::Text(_) => DIRECTORY.into(),
        };
        Ok(ListedFile { content, mode: self.header.mode()? })
    }

    fn owner(&self) -> io::Result<String> {
        Ok(format!(" {}:{}", self.header.uid()?, self.header.gid()?))
    }

    fn path_in_volume(&self) -> Option<String> {
        let names: Option<Vec<&str>> = self.name.iter().skip(1).map(|name| name.to_str()).collect();
        Some(names?.join("/")).filter(|path| !path.is_empty())
    }
}

#[derive(Clone)]
enum Data {
    None,
    File(PathBuf),
    Link(PathBuf),
    Text(String),
}

fn header(kind: EntryType, mode: u32, bytes: u64) -> Header {
    let mut header = Header::new_gnu();
    header.set_entry_type(kind);
    header.set_mode(mode);
    header.set_size(bytes);
    header.set_uid(0);
    header.set_gid(0);
    header.set_mtime(0);
    header
}

impl Content {
    pub fn of_text(text: &str) -> Self {
        let bytes = text.len() as u64;
        let (header, data) =
            (header(EntryType::Regular, TEXT_MODE, bytes), Data::Text(text.into()));
        Self {
            entries: vec![Entry { name: FILES_IMAGE_ENTRY.into(), header, data }],
            bytes,
            list: None,
        }
    }

    /// Like [`Content::of_path`], as the files of a volume: a single file is put into a directory.
    ///
    /// # Errors
    /// As [`Content::of_path`].
    pub fn of_volume(root: &Path) -> Result<Self> {
        let mut content = Self::of_path(root)?;
        if let [file @ Entry { data: Data::File(_), .. }] = &mut content.entries[..] {
            file.name.push(FILE_VOLUME_ENTRY);
            let header = header(EntryType::Directory, 0o700, 0);
            content
                .entries
                .insert(0, Entry { name: FILES_IMAGE_ENTRY.into(), header, data: Data::None });
        }
        content.entries.retain(|entry| entry.path_in_volume().as_deref() != Some(SENT_FILES_NAME));
        Ok(content)
    }

    /// Hashes the files. Those whose names are not UTF-8 are omitted.
    ///
    /// # Errors
    /// A file cannot be read.
    pub fn list(&mut self) -> Result<&FileList> {
        let named = self.entries.iter().filter_map(|entry| Some((entry, entry.path_in_volume()?)));
        let list = match self.list.take() {
            Some(list) => list,
            None => {
                named.map(|(entry, path)| Ok((path, entry.listed()?))).collect::<Result<_>>()?
            }
        };
        Ok(self.list.insert(list))
    }

    /// Like [`Content::list`], with the owners as part of each content.
    fn list_with_owners(&mut self) -> Result<FileList> {
        let mut list = self.list()?.clone();
        for entry in &self.entries {
            if let Some(file) = entry.path_in_volume().and_then(|path| list.get_mut(&path)) {
                file.content += &entry.owner()?;
            }
        }
        Ok(list)
    }

    /// Lists a file, or a directory's files, directories and symlinks.
    ///
    /// # Errors
    /// A directory cannot be read, or the files exceed [`FILES_BYTES_MAX`].
    pub fn of_path(root: &Path) -> Result<Self> {
        let failed = |path: &Path| format!("failed to read {}", path.display());
        let mut content = Self { entries: Vec::new(), bytes: 0, list: None };
        let metadata = fs::metadata(root).with_context(|| failed(root))?;
        let mut pending = vec![(root.to_path_buf(), PathBuf::from(FILES_IMAGE_ENTRY), metadata)];
        while let Some((path, name, metadata)) = pending.pop() {
            if metadata.is_dir() {
                let children =
                    fs::read_dir(&path).and_then(Iterator::collect::<io::Result<Vec<_>>>);
                let mut children = children.with_context(|| failed(&path))?;
                children.sort_by_key(|child| std::cmp::Reverse(child.file_name()));
                for child in children {
                    let metadata = child.metadata().with_context(|| failed(&child.path()))?;
                    pending.push((child.path(), name.join(child.file_name()), metadata));
                }
            }
            content.add(&path, name, &metadata).with_context(|| failed(&path))?;
            if content.bytes > FILES_BYTES_MAX {
                bail!(
                    "{} holds more than {} GiB, the limit for a copied path. Use a named volume and fill it with \
                     `bramble volume import`, or bind the path as root on a node",
                    root.display(),
                    FILES_BYTES_MAX >> 30
                );
            }
        }
        Ok(content)
    }

    fn add(&mut self, path: &Path, name: PathBuf, metadata: &Metadata) -> io::Result<()> {
        let (kind, bytes, data) = match metadata.file_type() {
            kind if kind.is_file() => (EntryType::Regular, metadata.len(), Data::File(path.into())),
            kind if kind.is_dir() => (EntryType::Directory, 0, Data::None),
            kind if kind.is_symlink() => (EntryType::Symlink, 0, Data::Link(fs::read_link(path)?)),
            // Sockets, pipes and devices are meaningless on another host.
            _ => return Ok(()),
        };
        let Ownership { mode, uid, gid } = ownership(metadata);
        let mut header = header(kind, mode, bytes);
        header.set_uid(uid);
        header.set_gid(gid);
        header.set_mtime(
            metadata.modified()?.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs(),
        );
        self.bytes += bytes;
        self.entries.push(Entry { name, header, data });
        Ok(())
    }

    /// Returns the tag of a mounted path's image.
    ///
    /// # Errors
    /// A file cannot be read.
    pub fn tag(&self) -> Result<String> {
        Ok(write_entries(&self.entries, io::sink(), false)?[..TAG_CHARS].into())
    }

    /// Returns the tag of a copied path's image, without reading the files again.
    ///
    /// # Errors
    /// A file cannot be read.
    pub fn tag_of_list(&mut self) -> Result<String> {
        let root = self
            .entries
            .first()
            .map(|root| anyhow::Ok((root.header.mode()?, root.owner()?)))
            .transpose()?;
        Ok(hex::encode(Sha256::digest(json!([root, self.list_with_owners()?]).to_string()))
            [..TAG_CHARS]
            .into())
    }

    /// Returns the entries that `base` lacks, or all if those are most of them. The layer of a volume has the list of
    /// its files, and of those that are `kept` there. An empty directory has no list, as databases require.
    ///
    /// # Errors
    /// A file cannot be read.
    pub fn layer(&mut self, base: Option<&FilesBase>, kept: Option<&FileList>) -> Result<Layer> {
        // The root is in no list.
        let is_listed = self.list()?.len() + 1 == self.entries.len() && self.entries.len() > 1;
        let mut list = kept.cloned().unwrap_or_default();
        list.extend(self.list()?.clone());
        let with_owners = self.list_with_owners()?;
        let changes = match base {
            Some(FilesBase { list: sent, layer: None }) => Some(self.changes(sent, &list, None)),
            Some(FilesBase { list: lower, layer: Some((digest, _)) }) if is_listed => {
                let changes = self.changes(lower, &with_owners, Some(digest));
                (changes.bytes() < self.bytes / 2).then_some(changes)
            }
            _ => None,
        };
        let mut layer = changes.unwrap_or_else(|| Layer {
            entries: self.entries.clone(),
            lower: None,
            is_complete: true,
        });
        if layer.is_complete && is_listed {
            layer.entries.push(Entry::document(BASE_LIST_NAME.into(), &with_owners));
        }
        if kept.is_some() && !list.is_empty() {
            layer
                .entries
                .push(Entry::document(Path::new(FILES_IMAGE_ENTRY).join(SENT_FILES_NAME), &list));
        }
        Ok(layer)
    }

    /// Returns the entries that differ between two lists, with their parents. Whiteouts hide the deleted ones in `lower`.
    fn changes(&self, old: &FileList, new: &FileList, lower: Option<&String>) -> Layer {
        let changed = Vec::from_iter(
            differing(old, new).into_iter().map(|path| Path::new(FILES_IMAGE_ENTRY).join(path)),
        );
        let wanted = BTreeSet::from_iter(
            changed.iter().flat_map(|path| path.ancestors()).chain([Path::new(FILES_IMAGE_ENTRY)]),
        );
        let mut entries = Vec::from_iter(
            self.entries.iter().filter(|entry| wanted.contains(&*entry.name)).cloned(),
        );
        let is_directory = BTreeMap::from_iter(
            entries.iter().map(|it| (it.name.clone(), matches!(it.data, Data::None))),
        );
        for path in
            changed.iter().filter(|path| lower.is_some() && !is_directory.contains_key(*path))
        {
            if let Some((parent, name)) = path.parent().zip(path.file_name())
                && is_directory.get(parent) == Some(&true)
            {
                let name = parent.join(format!(".wh.{}", name.display()));
                entries.push(Entry {
                    name,
                    header: header(EntryType::Regular, 0o600, 0),
                    data: Data::Text(String::new()),
                });
            }
        }
        Layer { entries, lower: lower.cloned(), is_complete: false }
    }
}

/// The part of an image that is sent.
pub struct Layer {
    entries: Vec<Entry>,
    /// The digest of the layer below, which the nodes have.
    lower: Option<String>,
    pub is_complete: bool,
}

impl Layer {
    pub fn bytes(&self) -> u64 {
        let files = self.entries.iter().filter(|entry| {
            !matches!(entry.data, Data::Text(_)) || entry.name == Path::new(FILES_IMAGE_ENTRY)
        });
        files.filter_map(|entry| entry.header.size().ok()).sum()
    }

    /// Writes the image in the format of `docker save`. It names no platform, so every node accepts it.
    ///
    /// # Errors
    /// A file cannot be read, or `directory` is full.
    pub fn save(&self, directory: &Path) -> Result<PathBuf> {
        let mut layer = tempfile::tempfile_in(directory)?;
        let digest =
            format!("sha256:{}", write_entries(&self.entries, BufWriter::new(&layer), true)?);
        let layers = self.lower.iter().map(|lower| (lower, "")).chain([(&digest, "layer.tar")]);
        let (digests, paths): (Vec<_>, Vec<_>) = layers.unzip();
        let config = json!({ "rootfs": { "type": "layers", "diff_ids": digests } });
        let manifest = json!([{ "Config": "config.json", "Layers": paths }]);
        let path = directory.join("files.tar");
        let mut archive = Builder::new(BufWriter::new(File::create(&path)?));
        for (name, document) in [("manifest.json", manifest), ("config.json", config)] {
            let text = document.to_string();
            let mut header = header(EntryType::Regular, TEXT_MODE, text.len() as u64);
            archive.append_data(&mut header, name, text.as_bytes())?;
        }
        layer.rewind()?;
        archive.append_file("layer.tar", &mut layer)?;
        archive.into_inner()?.flush()?;
        Ok(path)
    }
}

/// Writes a layer, and returns its SHA-256.
fn write_entries(entries: &[Entry], output: impl Write, with_times: bool) -> Result<String> {
    let mut layer = Builder::new(HashWriter::<Sha256, _>::new(output));
    for Entry { name, header, data } in entries {
        let mut header = header.clone();
        if !with_times {
            header.set_mtime(0);
        }
        let bytes = header.size()?;
        match data {
            Data::None => layer.append_data(&mut header, name, io::empty())?,
            Data::Text(text) => layer.append_data(&mut header, name, text.as_bytes())?,
            Data::Link(target) => layer.append_link(&mut header, name, target)?,
            Data::File(path) => {
                let failed = || format!("failed to read {}", path.display());
                let mut file = File::open(path).with_context(failed)?.take(bytes);
                layer.append_data(&mut header, name, &mut file).with_context(failed)?;
                if file.limit() > 0 {
                    bail!("{} changed while it was read. Try again", path.display());
                }
            }
        }
    }
    let (hash, mut output) = layer.into_inner()?.into_parts();
    output.flush()?;
    Ok(hex::encode(hash.finalize()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_layer_has_only_the_changes_and_hides_deleted_paths() {
        let root = tempfile::tempdir().unwrap();
        let write = |path: &str, text: &str| {
            fs::create_dir_all(root.path().join(path).parent().unwrap()).unwrap();
            fs::write(root.path().join(path), text).unwrap();
        };
        ["a/edited", "a/same", "gone/deep/file", "was-directory/file"]
            .iter()
            .for_each(|path| write(path, "1"));
        write("large", &"x".repeat(1000));
        let list = Content::of_path(root.path()).unwrap().list_with_owners().unwrap();
        let base = FilesBase { list, layer: Some(("sha256:1".into(), 0)) };
        write("a/edited", "2");
        ["gone", "was-directory"]
            .iter()
            .for_each(|path| fs::remove_dir_all(root.path().join(path)).unwrap());
        write("was-directory", "3");
        let layer = || Content::of_path(root.path()).unwrap().layer(Some(&base), None).unwrap();
        let names = Vec::from_iter(layer().entries.iter().filter_map(Entry::path_in_volume));
        assert_eq!(names, ["a", "a/edited", "was-directory", ".wh.gone"]);
        write("large", &"y".repeat(1000));
        assert!(layer().is_complete && layer().lower.is_none());
    }
}

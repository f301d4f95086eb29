//! Packs a local file or directory as a files image, so that it reaches the nodes like any image.
//!
//! The tag is a hash of the content, modes and owners. It ignores modification times, so that a fresh
//! checkout of the same files restarts nothing.

use crate::commands::data::project_files::REPOSITORY;
use crate::platform::{Ownership, ownership};
use anyhow::{Context, Result, bail};
use bramble_core::model::{FILE_VOLUME_ENTRY, FILES_IMAGE_ENTRY};
use bramble_io::file_list::{DIRECTORY, file_id, link_id};
use bramble_protocol::native::{FileList, ListedFile, SENT_FILES_NAME};
use digest_io::HashWriter;
use serde_json::json;
use sha2::{Digest, Sha256};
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
}

struct Entry {
    /// The path in the image.
    name: PathBuf,
    header: Header,
    data: Data,
}

impl Entry {
    fn path_in_volume(&self) -> Option<String> {
        let names: Option<Vec<&str>> = self.name.iter().skip(1).map(|name| name.to_str()).collect();
        Some(names?.join("/")).filter(|path| !path.is_empty())
    }
}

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
        Self { entries: vec![Entry { name: FILES_IMAGE_ENTRY.into(), header, data }], bytes }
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
    pub fn list(&self) -> Result<FileList> {
        let mut list = FileList::new();
        for (entry, path) in
            self.entries.iter().filter_map(|entry| Some((entry, entry.path_in_volume()?)))
        {
            let content = match &entry.data {
                Data::File(file) => File::open(file)
                    .and_then(file_id)
                    .with_context(|| format!("failed to read {}", file.display()))?,
                Data::Link(target) => link_id(target),
                Data::None | Data::Text(_) => DIRECTORY.into(),
            };
            list.insert(path, ListedFile { content, mode: entry.header.mode()? });
        }
        Ok(list)
    }

    /// Keeps only the entries with these paths in the volume.
    pub fn retain(&mut self, is_kept: impl Fn(&String) -> bool) {
        self.entries.retain(|entry| entry.path_in_volume().is_some_and(|path| is_kept(&path)));
        self.bytes = self.entries.iter().filter_map(|entry| entry.header.size().ok()).sum();
    }

    /// Adds a JSON file that only root can read.
    pub fn add_document(&mut self, name: PathBuf, document: &serde_json::Value) {
        let text = document.to_string();
        self.entries.push(Entry {
            name,
            header: header(EntryType::Regular, 0o600, text.len() as u64),
            data: Data::Text(text),
        });
    }

    /// Lists a file, or a directory's files, directories and symlinks.
    ///
    /// # Errors
    /// A directory cannot be read, or the files exceed [`FILES_BYTES_MAX`].
    pub fn of_path(root: &Path) -> Result<Self> {
        let failed = |path: &Path| format!("failed to read {}", path.display());
        let mut content = Self { entries: Vec::new(), bytes: 0 };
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
                    "{} holds more than {} GiB. Move the project to a node and run `bramble compose up -d` \
                     there as root, or use a named volume and fill it with `bramble volume import`",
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

    /// Writes the layer, and returns its SHA-256.
    pub fn write_layer(&self, output: impl Write, with_times: bool) -> Result<String> {
        let mut layer = Builder::new(HashWriter::<Sha256, _>::new(output));
        for Entry { name, header, data } in &self.entries {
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

    /// Returns the image's name.
    ///
    /// # Errors
    /// A file cannot be read.
    pub fn reference(&self, project: &str) -> Result<String> {
        Ok(format!("{REPOSITORY}/{project}:{}", &self.write_layer(io::sink(), false)?[..TAG_CHARS]))
    }

    /// Writes the image in the format of `docker save`. It names no platform, so every node accepts it.
    ///
    /// # Errors
    /// A file cannot be read, or `directory` is full.
    pub fn save(&self, directory: &Path) -> Result<PathBuf> {
        let mut layer = tempfile::tempfile_in(directory)?;
        let digest = self.write_layer(BufWriter::new(&layer), true)?;
        let config =
            json!({ "rootfs": { "type": "layers", "diff_ids": [format!("sha256:{digest}")] } });
        let manifest = json!([{ "Config": "config.json", "Layers": ["layer.tar"] }]);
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

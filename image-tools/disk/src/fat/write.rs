//! Writes a file system in one pass, from start to end.

use super::entry::{self, Name};
use super::{
    CLUSTER_BITS, END, FIRST_CLUSTER, FSINFO_SECTORS, FatError, Geometry, SECTOR, fsinfo_sector,
};
use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::path::PathBuf;

/// The source of a file's content.
#[derive(Clone, Debug)]
pub enum Content {
    Bytes(Vec<u8>),
    File(PathBuf),
}

impl Content {
    fn len(&self) -> io::Result<u64> {
        match self {
            Content::Bytes(bytes) => Ok(bytes.len() as u64),
            Content::File(path) => Ok(path.metadata()?.len()),
        }
    }

    pub fn reader(&self) -> io::Result<Box<dyn Read + '_>> {
        match self {
            Content::Bytes(bytes) => Ok(Box::new(bytes.as_slice())),
            Content::File(path) => Ok(Box::new(File::open(path)?)),
        }
    }
}

/// The size of a file system that was written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct VolumeSize {
    /// Bytes from the start of the file system to the end of the last used cluster.
    pub used: u64,
    /// Size of the file system, in bytes.
    pub bytes: u64,
}

/// The files of a file system to be written.
#[derive(Default)]
pub struct Volume {
    label: String,
    files: BTreeMap<String, Content>,
}

/// A file or directory with its allocated first cluster.
struct AllocatedEntry<'a> {
    name: Name,
    cluster: u32,
    bytes: u64,
    kind: Kind<'a>,
}

enum Kind<'a> {
    File(&'a str, &'a Content),
    Directory(Vec<AllocatedEntry<'a>>),
}

impl Volume {
    /// `label` has at most eleven characters.
    pub fn new(label: &str) -> Self {
        Self { label: label.into(), files: BTreeMap::new() }
    }

    /// Adds a file at `path`, creating parent directories as needed.
    pub fn add(&mut self, path: &str, content: Content) {
        self.files.insert(path.into(), content);
    }

    /// Returns all files that were added, by path.
    pub fn files(&self) -> impl Iterator<Item = (&str, &Content)> {
        self.files.iter().map(|(path, content)| (path.as_str(), content))
    }

    /// Returns the total size of the files.
    ///
    /// # Errors
    /// A file's size cannot be read.
    pub fn content_bytes(&self) -> io::Result<u64> {
        self.files().map(|(_, content)| content.len()).sum()
    }

    /// Writes a file system of size `bytes` at the current position of `disk`. Free space is
    /// skipped.
    ///
    /// # Errors
    /// The files do not fit, a name is invalid, or I/O failed.
    pub fn write(
        &self,
        disk: &mut (impl Write + Seek),
        bytes: u64,
    ) -> Result<VolumeSize, FatError> {
        let geometry = Geometry::new(bytes)?;
        let mut next = FIRST_CLUSTER;
        let files: Vec<_> = self.files().collect();
        let root_bytes = entry::ENTRY as u64 + directory_bytes("", &files)?;
        let root_cluster = allocate(&mut next, root_bytes, &geometry);
        let root = place("", &files, &mut next, &geometry)?;
        let used = next - FIRST_CLUSTER;
        let missing = u64::from(used.saturating_sub(geometry.clusters()));
        if missing > 0 {
            return Err(FatError::Full(missing * geometry.cluster_bytes()));
        }
        let start = disk.stream_position()?;
        let mut writer =
            Writer { disk, start, geometry, table: vec![0; (used + FIRST_CLUSTER) as usize] };
        writer.table[0] = 0x0fff_fff8;
        writer.table[1] = END;
        let mut label = [b' '; 11];
        for (to, byte) in label.iter_mut().zip(self.label.bytes()) {
            *to = byte;
        }
        let mut entries = entry::short_entry(&label, entry::LABEL, 0, 0).to_vec();
        entries.extend(entries_of(&root));
        writer.directory(root_cluster, entries)?;
        writer.contents(&root, 0)?;
        writer.finish(&label, serial(&self.label, &files))?;
        Ok(VolumeSize {
            used: geometry.position(next),
            bytes: u64::from(geometry.sectors) * SECTOR as u64,
        })
    }
}

/// Derives the volume serial number from the label and file paths, so that builds are reproducible.
fn serial(label: &str, files: &[(&str, &Content)]) -> u32 {
    let names = files.iter().flat_map(|(path, _)| path.bytes());
    // FNV-1a.
    label
        .bytes()
        .chain(names)
        .fold(0x811c_9dc5, |hash: u32, byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193))
}

fn allocate(next: &mut u32, bytes: u64, geometry: &Geometry) -> u32 {
    let clusters = bytes.div_ceil(geometry.cluster_bytes()) as u32;
    if clusters == 0 {
        return 0;
    }
    let first = *next;
    *next = next.saturating_add(clusters);
    first
}

/// Maps each child of a directory to the files at or below that child.
type Children<'a> = BTreeMap<&'a str, Vec<(&'a str, &'a Content)>>;

fn children<'a>(parent_path: &str, files: &[(&'a str, &'a Content)]) -> Children<'a> {
    let mut children = Children::new();
    for (path, content) in files {
        let rest = &path[parent_path.len()..];
        let name = rest.split_once('/').map_or(rest, |(name, _)| name);
        children.entry(name).or_default().push((path, content));
    }
    children
}

fn names<'a>(children: &Children<'a>) -> Result<Vec<Name>, FatError> {
    let mut used = BTreeSet::new();
    children.keys().map(|name| Name::new(name, &mut used)).collect()
}

fn directory_bytes(parent_path: &str, files: &[(&str, &Content)]) -> Result<u64, FatError> {
    let names = names(&children(parent_path, files))?;
    Ok(names.iter().map(|name| name.entries(false, 0, 0).len() as u64).sum())
}

fn place<'a>(
    parent_path: &str,
    files: &[(&'a str, &'a Content)],
    next: &mut u32,
    geometry: &Geometry,
) -> Result<Vec<AllocatedEntry<'a>>, FatError> {
    let children = children(parent_path, files);
    let names = names(&children)?;
    let mut placed = Vec::new();
    for ((child, descendants), name) in children.into_iter().zip(names) {
        let path = format!("{parent_path}{child}");
        let entry = match descendants.as_slice() {
            [(file, content)] if *file == path => {
                let bytes = content.len()?;
                let cluster = allocate(next, bytes, geometry);
                AllocatedEntry { name, cluster, bytes, kind: Kind::File(file, content) }
            }
            _ => {
                let prefix = format!("{path}/");
                let size = 2 * entry::ENTRY as u64 + directory_bytes(&prefix, &descendants)?;
                let cluster = allocate(next, size, geometry);
                let kind = Kind::Directory(place(&prefix, &descendants, next, geometry)?);
                AllocatedEntry { name, cluster, bytes: 0, kind }
            }
        };
        placed.push(entry);
    }
    Ok(placed)
}

fn entries_of(placed: &[AllocatedEntry<'_>]) -> Vec<u8> {
    let entries = placed.iter().flat_map(|item| {
        let directory = matches!(item.kind, Kind::Directory(_));
        item.name.entries(directory, item.cluster, item.bytes as u32)
    });
    entries.collect()
}

struct Writer<'d, D> {
    disk: &'d mut D,
    start: u64,
    geometry: Geometry,
    table: Vec<u32>,
}

impl<D: Write + Seek> Writer<'_, D> {
    fn contents(&mut self, placed: &[AllocatedEntry<'_>], parent: u32) -> Result<(), FatError> {
        for item in placed {
            match &item.kind {
                Kind::File(path, content) => self.file(path, item, content)?,
                Kind::Directory(children) => {
                    let dot = |name: &[u8; 11], cluster| {
                        entry::short_entry(name, entry::DIRECTORY, cluster, 0)
                    };
                    let mut entries = dot(b".          ", item.cluster).to_vec();
                    entries.extend_from_slice(&dot(b"..         ", parent));
                    entries.extend(entries_of(children));
                    self.directory(item.cluster, entries)?;
                    self.contents(children, item.cluster)?;
                }
            }
        }
        Ok(())
    }

    fn directory(&mut self, cluster: u32, mut entries: Vec<u8>) -> Result<(), FatError> {
        let padded_len = entries.len().next_multiple_of(self.geometry.cluster_bytes() as usize);
        entries.resize(padded_len, 0);
        self.seek(self.geometry.position(cluster))?;
        self.disk.write_all(&entries)?;
        self.chain(cluster, entries.len() as u64);
        Ok(())
    }

    fn file(
        &mut self,
        path: &str,
        item: &AllocatedEntry<'_>,
        content: &Content,
    ) -> Result<(), FatError> {
        if item.bytes == 0 {
            return Ok(());
        }
        self.seek(self.geometry.position(item.cluster))?;
        let copied = io::copy(&mut content.reader()?.take(item.bytes + 1), self.disk)?;
        if copied != item.bytes {
            let expected = item.bytes;
            return Err(FatError::Changed {
                path: path.into(),
                announced: expected,
                found: copied,
            });
        }
        // Zero the rest of the cluster, so that stale disk data cannot leak into the image.
        let padding = copied.next_multiple_of(self.geometry.cluster_bytes()) - copied;
        self.disk.write_all(&vec![0; padding as usize])?;
        self.chain(item.cluster, item.bytes);
        Ok(())
    }

    fn chain(&mut self, first: u32, bytes: u64) {
        let last = first + bytes.div_ceil(self.geometry.cluster_bytes()) as u32 - 1;
        for cluster in first..last {
            self.table[cluster as usize] = (cluster + 1) & CLUSTER_BITS;
        }
        self.table[last as usize] = END;
    }

    fn seek(&mut self, position: u64) -> io::Result<()> {
        self.disk.seek(SeekFrom::Start(self.start + position)).map(drop)
    }

    fn finish(&mut self, label: &[u8; 11], serial: u32) -> Result<(), FatError> {
        let geometry = self.geometry;
        let mut table: Vec<u8> = self.table.iter().flat_map(|entry| entry.to_le_bytes()).collect();
        table.resize(geometry.table as usize * SECTOR, 0);
        for number in 0..geometry.tables {
            self.seek(geometry.table_position(number))?;
            self.disk.write_all(&table)?;
        }
        let used = self.table.len() as u32;
        let free = geometry.clusters() + FIRST_CLUSTER - used;
        let mut reserved = vec![0; geometry.reserved as usize * SECTOR];
        let mut write_sector = |sector: u64, bytes: &[u8; SECTOR]| {
            reserved[sector as usize * SECTOR..][..SECTOR].copy_from_slice(bytes);
        };
        for at in FSINFO_SECTORS {
            write_sector(at - 1, &geometry.boot_sector(label, serial));
            write_sector(at, &fsinfo_sector(free, used));
        }
        self.seek(0)?;
        self.disk.write_all(&reserved)?;
        Ok(())
    }
}

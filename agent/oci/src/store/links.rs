//! Hard links from a layer to files in lower layers.
//!
//! Layers are unpacked separately so that images can share them, so these links are created only
//! after all layers of an image are unpacked. The file then appears in both layers but is stored
//! once.

use super::{Image, Object, Store, StoreError, failed};
use crate::digest::Digest;
use crate::rootdir::{self, RootDir};
use crate::unpack::LowerLayerLink;
use rustix::fs::{AtFlags, FileType, Mode, OFlags};
use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io::{self, Read};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

pub(super) const LINKS: &str = "links";
const READ_BUFFER_BYTES: usize = 64 * 1024;

/// Result of looking up a path in one layer.
enum Lookup {
    File(Arc<OwnedFd>, OsString),
    /// Absent, and hidden in the lower layers.
    Hidden,
    /// Absent; the lookup continues in the lower layers.
    Transparent,
}

impl Store {
    fn links_file(&self, diff_id: &Digest) -> PathBuf {
        self.path(&Object::Layer(diff_id.clone())).with_extension(LINKS)
    }

    /// Saves a layer's hard links to files in lower layers.
    pub(super) fn save_links(
        &self,
        diff_id: &Digest,
        links: &[LowerLayerLink],
    ) -> Result<(), StoreError> {
        if links.is_empty() {
            return Ok(());
        }
        let path = self.links_file(diff_id);
        let names = links.iter().flat_map(|link| [&link.path, &link.target]);
        let names: Vec<&[u8]> = names.map(|name| name.as_bytes()).collect();
        std::fs::write(&path, names.join(&0)).map_err(failed("failed to write", &path))
    }

    /// Creates the hard links from each layer of an image to files in its lower layers.
    pub(super) fn link_lower_layers(&self, image: &Image) -> Result<(), StoreError> {
        for (position, layer) in image.layers.iter().enumerate() {
            let path = self.links_file(&layer.diff_id);
            let bytes = match std::fs::read(&path) {
                Ok(bytes) => bytes,
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                Err(error) => return Err(failed("failed to read", &path)(error)),
            };
            let dir = self.path(&Object::Layer(layer.diff_id.clone()));
            let lower_layers: Vec<PathBuf> = image.layers[..position]
                .iter()
                .rev()
                .map(|layer| self.path(&Object::Layer(layer.diff_id.clone())))
                .collect();
            let names: Vec<&[u8]> = bytes.split(|byte| *byte == 0).collect();
            for [path, target] in names.as_chunks().0 {
                create_link(&dir, path, &lower_layers, target)?;
            }
        }
        Ok(())
    }
}

fn create_link(
    layer: &Path,
    path: &[u8],
    lower_layers: &[PathBuf],
    target: &[u8],
) -> Result<(), StoreError> {
    let text = |name: &[u8]| String::from_utf8_lossy(name).into_owned();
    let link_error = || failed("failed to create a hard link in", layer);
    let names = rootdir::clean(path).unwrap_or_default();
    let target_path = rootdir::clean(target).unwrap_or_default();
    // The target may be in the layer itself, if another link has created it there.
    let in_layer = RootDir::open(layer)
        .and_then(|mut root| lookup(&mut root, &target_path))
        .map_err(link_error())?;
    let found = match in_layer {
        Lookup::File(parent, name) => Some((parent, name)),
        Lookup::Hidden | Lookup::Transparent => {
            find(lower_layers, &target_path).map_err(link_error())?
        }
    };
    let (from, file) =
        found.ok_or_else(|| StoreError::LinkTarget { path: text(path), target: text(target) })?;
    let Some((name, parent_names)) = names.split_last() else { return Ok(()) };
    let parent = RootDir::open(layer).and_then(|mut root| root.directory(parent_names));
    let parent = parent.map_err(link_error())?;
    match rustix::fs::linkat(&*from, &file, &*parent, name, AtFlags::empty()) {
        Ok(()) => Ok(()),
        // Another image already created this link, possibly over different lower layers.
        Err(rustix::io::Errno::EXIST) => {
            if same_content(parent.as_fd(), name, from.as_fd(), &file).map_err(link_error())? {
                Ok(())
            } else {
                Err(StoreError::LinkDiffers { path: text(path), target: text(target) })
            }
        }
        Err(error) => Err(link_error()(error.into())),
    }
}

/// Looks up a file as a container with these layers would see it. `layers` is ordered topmost
/// first.
fn find(layers: &[PathBuf], names: &[OsString]) -> io::Result<Option<(Arc<OwnedFd>, OsString)>> {
    for layer in layers {
        match lookup(&mut RootDir::open(layer)?, names)? {
            Lookup::File(parent, name) => return Ok(Some((parent, name))),
            Lookup::Hidden => return Ok(None),
            Lookup::Transparent => {}
        }
    }
    Ok(None)
}

fn lookup(root: &mut RootDir, names: &[OsString]) -> io::Result<Lookup> {
    for (depth, name) in names.iter().enumerate() {
        let parent = root.directory(&names[..depth])?;
        let Some(stat) = rootdir::lstat(parent.as_fd(), name)? else {
            let opaque = rootdir::is_opaque(parent.as_fd())?;
            return Ok(if opaque { Lookup::Hidden } else { Lookup::Transparent });
        };
        let last = depth + 1 == names.len();
        match rootdir::file_type(&stat) {
            FileType::Directory if !last => {}
            FileType::RegularFile | FileType::Symlink if last => {
                return Ok(Lookup::File(parent, name.clone()));
            }
            _ => return Ok(Lookup::Hidden),
        }
    }
    Ok(Lookup::Hidden)
}

/// Whether both names refer to the same file, or to files with identical content.
fn same_content(
    a_parent: BorrowedFd<'_>,
    a: &OsStr,
    b_parent: BorrowedFd<'_>,
    b: &OsStr,
) -> io::Result<bool> {
    let (Some(a_stat), Some(b_stat)) = (rootdir::lstat(a_parent, a)?, rootdir::lstat(b_parent, b)?)
    else {
        return Ok(false);
    };
    if a_stat.st_ino == b_stat.st_ino {
        return Ok(true);
    }
    let regular = |stat| rootdir::file_type(stat) == FileType::RegularFile;
    if !regular(&a_stat) || !regular(&b_stat) || a_stat.st_size != b_stat.st_size {
        return Ok(false);
    }
    let open = |parent, name| -> io::Result<File> {
        let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        Ok(File::from(rustix::fs::openat(parent, name, flags, Mode::empty())?))
    };
    let (mut a, mut b) = (open(a_parent, a)?, open(b_parent, b)?);
    let (mut left, mut right) = (vec![0; READ_BUFFER_BYTES], vec![0; READ_BUFFER_BYTES]);
    loop {
        let count = a.read(&mut left)?;
        if count == 0 {
            return Ok(true);
        }
        b.read_exact(&mut right[..count])?;
        if left[..count] != right[..count] {
            return Ok(false);
        }
    }
}

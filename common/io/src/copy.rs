//! Both ends of `bramble cp`: a tar archive of a path, and its extraction by the rules of `docker cp`.

use std::fs::{self, File};
use std::io::{self, BufReader, BufWriter, Read, Write};
use std::path::{Path, PathBuf};
use tar::{Archive, Builder, Entry, EntryType};

/// The name in an archive of a source that is copied. Its real name travels separately.
pub const SOURCE_NAME: &str = ".";
const BUFFER_BYTES: usize = 128 << 10;

/// Writes an archive of a file or directory, in which it has the name `name`. Symlinks are not followed.
///
/// # Errors
/// A file cannot be read, or the archive cannot be written.
pub fn pack(path: &Path, name: &str, output: impl Write) -> io::Result<()> {
    let mut archive = Builder::new(BufWriter::with_capacity(BUFFER_BYTES, output));
    archive.follow_symlinks(false);
    archive.sparse(false);
    let mut pending = vec![(path.to_path_buf(), Path::new(name).to_path_buf())];
    while let Some((path, name)) = pending.pop() {
        let kind = path.symlink_metadata().map_err(at(&path))?.file_type();
        // Sockets, pipes and devices are meaningless elsewhere.
        if kind.is_dir() || kind.is_file() || kind.is_symlink() {
            archive.append_path_with_name(&path, &name).map_err(at(&path))?;
        }
        if kind.is_dir() {
            for child in fs::read_dir(&path).map_err(at(&path))? {
                let child = child?;
                pending.push((child.path(), name.join(child.file_name())));
            }
        }
    }
    archive.into_inner()?.flush()
}

/// Extracts an archive that [`pack`] wrote with [`SOURCE_NAME`]. If `destination` is a directory, the copy
/// is created in it as `name`. Without a name, the archive's entries are extracted into `destination`.
///
/// # Errors
/// The destination's parent is missing, a file would replace a directory or the reverse, or I/O fails.
pub fn unpack(input: impl Read, destination: &Path, name: Option<&str>) -> io::Result<()> {
    let child = name.filter(|_| destination.is_dir()).map(|name| destination.join(name));
    // The source of an earlier copy may have chosen the target of a link there.
    if let Some(link) = child.as_ref().filter(|child| child.is_symlink()) {
        fs::remove_file(link).map_err(at(link))?;
    }
    let root = child.unwrap_or_else(|| destination.into());
    let mut archive = Archive::new(BufReader::with_capacity(BUFFER_BYTES, input));
    archive.set_preserve_mtime(true);
    for (number, entry) in archive.entries()?.enumerate() {
        let mut entry = entry?;
        let is_source = number == 0 && entry.path()? == Path::new(SOURCE_NAME);
        if is_source && !entry.header().entry_type().is_dir() {
            return write_file(&mut entry, &root).map_err(at(&root));
        }
        if number == 0 && !root.is_dir() {
            fs::create_dir(&root).map_err(at(&root))?;
            set_mode(&root, if is_source { entry.header().mode()? } else { 0o755 })?;
        }
        // This never writes outside the root, whatever paths and symlinks the archive has.
        entry.unpack_in(&root)?;
    }
    Ok(())
}

/// Returns the target of an archive's source, if that is a symlink.
///
/// # Errors
/// The archive cannot be read.
pub fn link_target(input: impl Read) -> io::Result<Option<PathBuf>> {
    let mut archive = Archive::new(input);
    let Some(source) = archive.entries()?.next().transpose()? else { return Ok(None) };
    Ok(source.link_name()?.map(PathBuf::from))
}

fn write_file(entry: &mut Entry<'_, impl Read>, path: &Path) -> io::Result<()> {
    match entry.header().entry_type() {
        EntryType::Symlink => entry.unpack(path).map(drop),
        // The file is written in place, because it may be a mount point.
        EntryType::Regular => {
            io::copy(
                &mut BufReader::with_capacity(BUFFER_BYTES, &mut *entry),
                &mut File::create(path)?,
            )?;
            set_mode(path, entry.header().mode()?)
        }
        _ => Err(io::Error::other("the source is not a file, a directory or a symlink")),
    }
}

#[cfg(unix)]
fn set_mode(path: &Path, mode: u32) -> io::Result<()> {
    fs::set_permissions(path, std::os::unix::fs::PermissionsExt::from_mode(mode & 0o777))
}

#[cfg(not(unix))]
fn set_mode(_path: &Path, _mode: u32) -> io::Result<()> {
    Ok(())
}

fn at(path: &Path) -> impl Fn(io::Error) -> io::Error {
    move |error| io::Error::new(error.kind(), format!("{}: {error}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn destinations_follow_docker() {
        for (source, name, destination, copied) in [
            ("from/a", Some("a"), "to", Some("to/a")),
            ("from/a", Some("a"), "to/b", Some("to/b")),
            ("from", Some("from"), "to", Some("to/from/a")),
            ("from", Some("from"), "to/new", Some("to/new/a")),
            ("from", None, "to", Some("to/a")),
            ("from/a", Some("a"), "missing/b", None),
            ("from", Some("from"), "from/a", None),
        ] {
            let root = tempfile::tempdir().unwrap();
            let path = |name: &str| root.path().join(name);
            ["from", "to"].iter().for_each(|name| fs::create_dir(path(name)).unwrap());
            fs::write(path("from/a"), "content").unwrap();
            let mut archive = Vec::new();
            pack(&path(source), SOURCE_NAME, &mut archive).unwrap();
            let result = unpack(&archive[..], &path(destination), name);
            assert_eq!(result.is_ok(), copied.is_some(), "{source} to {destination}: {result:?}");
            assert!(copied.is_none_or(|copy| fs::read(path(copy)).unwrap() == b"content"));
        }
    }
}

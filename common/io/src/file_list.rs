//! Identifies the content of a project's files in the same way on a client and in a volume.

use bramble_protocol::native::FileList;
use digest_io::IoWrapper;
use sha2::{Digest, Sha256};
use std::collections::BTreeMap;
use std::io::{self, Read};
use std::path::Path;

pub const DIRECTORY: &str = "directory";
/// The list of a complete files image, beside its files. Its entries also identify the owners.
pub const BASE_LIST_NAME: &str = "list.json";

/// Returns the content ID of a regular file.
///
/// # Errors
/// The file cannot be read.
pub fn file_id(mut file: impl Read) -> io::Result<String> {
    let mut hash = IoWrapper(Sha256::new());
    io::copy(&mut file, &mut hash)?;
    Ok(hex::encode(&hash.0.finalize()[..12]))
}

pub fn link_id(target: &Path) -> String {
    format!("link:{}", target.display())
}

/// Identifies a list of files.
pub fn list_id(list: &FileList) -> String {
    hex::encode(&Sha256::digest(serde_json::to_vec(list).unwrap_or_default())[..12])
}

/// Returns the paths whose entries differ between two lists.
pub fn differing<'a>(sent: &'a FileList, new: &'a FileList) -> Vec<&'a String> {
    let changed = new.keys().filter(|path| sent.get(*path) != new.get(*path));
    changed.chain(sent.keys().filter(|path| !new.contains_key(*path))).collect()
}

/// The paths to change, each with the content that the volume has there.
pub type Changes = BTreeMap<String, Option<String>>;

/// Returns the changes that bring a volume from the list `sent` to `new`, and the paths among them that the app has
/// changed too. `current` has the volume's content at the [`differing`] paths.
pub fn compare<'a>(
    sent: &'a FileList,
    new: &'a FileList,
    current: &BTreeMap<String, String>,
) -> (Changes, Vec<&'a String>) {
    let (mut changes, mut conflicts) = (Changes::new(), Vec::new());
    for path in differing(sent, new) {
        let [base, new] = [sent, new].map(|list| list.get(path).map(|file| &file.content));
        let found = current.get(path);
        // A new mode is no reason to replace what the app has written or deleted.
        if base == new && found != base {
            continue;
        }
        if found.is_some() && found != base && found != new {
            conflicts.push(path);
        }
        changes.insert(path.clone(), found.cloned());
    }
    (changes, conflicts)
}

#[cfg(test)]
mod tests {
    use super::*;
    use bramble_protocol::native::ListedFile;

    #[test]
    fn only_a_file_that_changed_on_both_sides_conflicts() {
        let list = |content: Option<&str>, mode| {
            let file = |id: &str| ("a".to_string(), ListedFile { content: id.into(), mode });
            FileList::from_iter(content.map(file))
        };
        for (sent, local, current, outcome) in [
            (Some("1"), Some("2"), Some("1"), "sent"),
            (Some("1"), Some("2"), Some("2"), "sent"),
            (Some("1"), Some("2"), None, "sent"),
            (Some("1"), None, Some("1"), "sent"),
            (None, Some("2"), None, "sent"),
            (Some("1"), Some("1"), Some("3"), "kept"),
            (Some("1"), Some("2"), Some("3"), "conflict"),
            (Some("1"), None, Some("3"), "conflict"),
            (None, Some("2"), Some("3"), "conflict"),
        ] {
            let in_volume = BTreeMap::from_iter(current.map(|id| ("a".into(), id.into())));
            let lists = (list(sent, 0o644), list(local, 0o600));
            let (changes, conflicts) = compare(&lists.0, &lists.1, &in_volume);
            let found = ["kept", "sent", "conflict"][changes.len() + conflicts.len()];
            assert_eq!(found, outcome, "{sent:?} {local:?} {current:?}");
        }
    }
}

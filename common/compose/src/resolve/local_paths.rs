//! The local paths of a project: whether they are bound or copied, and the names of their volumes.

use crate::cluster::{Storage, source_path};
use crate::draft::app::{AppDraft, Volume};
use crate::draft::declaration::{PendingMount, Source};
use crate::error::TranslateError;
use crate::load::Project;
use crate::notes::Topic;
use crate::syntax::mount::{Mount, SourceKind};
use bramble_core::model::LocalPaths;

impl Project {
    /// Returns the mode that `x-bramble` asks for.
    ///
    /// # Errors
    /// The value is invalid.
    pub fn local_paths(&self) -> Result<Option<LocalPaths>, TranslateError> {
        let mode = self.root.get("x-bramble").and_then(|extension| extension.get("local_paths"));
        let mode = mode.map(|mode| mode.text().unwrap_or_default().parse()).transpose();
        let mode = mode.map_err(|problem| TranslateError::at("x-bramble.local_paths", problem))?;
        match (mode, self.is_protected()?) {
            (Some(LocalPaths::Bind), true) => Err(TranslateError::at(
                "x-bramble.protect",
                "bound paths cannot be replicated. Remove local_paths",
            )),
            (_, true) => Ok(Some(LocalPaths::Copy)),
            (mode, false) => Ok(mode),
        }
    }

    /// Returns whether `x-bramble` asks for the volumes of all services to be replicated.
    ///
    /// # Errors
    /// The value is invalid.
    pub fn is_protected(&self) -> Result<bool, TranslateError> {
        let extension = self.root.get("x-bramble");
        extension.map_or(Ok(false), |extension| {
            crate::draft::extension::protects(extension, "x-bramble")
        })
    }
}

pub(crate) fn local_mounts(draft: &AppDraft) -> impl Iterator<Item = &Mount> {
    let mounts =
        pending(draft).filter(|entry| entry.declaration.config.is_none()).map(|entry| &entry.mount);
    mounts.filter(|mount| mount.source_kind() == SourceKind::Local)
}

/// Warns of nested local paths through which services share data in Docker. Here, each path
/// becomes a separate volume or copy.
pub(crate) fn note_nested_paths(drafts: &mut [AppDraft]) {
    let mounts: Vec<(String, Mount)> = drafts
        .iter()
        .flat_map(|draft| local_mounts(draft).map(|mount| (draft.name.clone(), mount.clone())))
        .collect();
    for draft in drafts {
        for (_, inner) in mounts.iter().filter(|(service, _)| *service == draft.name) {
            let path = components(&inner.source);
            let contains_it = |(service, outer): &&(String, Mount)| {
                let parent = components(&outer.source);
                let is_below = path.strip_prefix(&parent[..]).and_then(<[_]>::first);
                *service != draft.name
                    && !(inner.read_only && outer.read_only)
                    && is_below.is_some_and(|next| !matches!(*next, ".." | "~"))
            };
            if let Some((service, outer)) = mounts.iter().find(contains_it) {
                let pair =
                    format!("{} of {} and {} of {service}", inner.source, draft.name, outer.source);
                draft.notes.list(Topic::NestedPaths, pair);
            }
        }
    }
}

/// Mounts the files that only a stored source has, as secrets. Returns whether the mount has any.
pub(crate) fn mount_stored_files(
    draft: &mut AppDraft,
    PendingMount { mount, declaration, .. }: &PendingMount,
    storage: &Storage,
) -> bool {
    let Some(files) = &storage.stored else { return false };
    let path = match &declaration.config {
        Some(config) if storage.local.sent.contains_key(&config.key()) => return false,
        Some(Source::Path(path)) => path,
        Some(content) => {
            draft.mount_secret(&mount.source, mount.target.clone(), Some(content.clone()));
            return true;
        }
        None if mount.source_kind() == SourceKind::Local => &mount.source,
        None => return false,
    };
    let is_bound = storage.local.binding.iter().any(|binding| binding.paths.contains_key(path));
    let volume = format!("{}{}", declaration.prefix, local_name(path));
    let has_volume = storage.volumes.iter().any(|existing| existing.name.as_ref() == Some(&volume));
    let is_local = is_bound || storage.local.paths.iter().any(|paths| paths.contains_key(path));
    let mut has_files = false;
    for (name, text) in files.iter().filter(|_| !is_local) {
        let Some(below) = name
            .strip_prefix(source_path(path))
            .filter(|rest| rest.is_empty() || rest.starts_with('/'))
        else {
            continue;
        };
        draft.mount_secret(
            name,
            format!("{}{below}", mount.target),
            Some(Source::Text(text.clone())),
        );
        if !mount.read_only && declaration.config.is_none() {
            draft.notes.add(format!(
                "{name} is mounted read-only, because it is one of the project's stored files"
            ));
        }
        // A directory that can hold other data keeps its volume.
        has_files |= below.is_empty() || (mount.read_only && !has_volume);
    }
    has_files
}

fn components(path: &str) -> Vec<&str> {
    path.split(['/', '\\']).filter(|part| !matches!(*part, "" | ".")).collect()
}

/// Converts a local path to the end of a volume name, such as `local-data--db`. If the encoding is
/// ambiguous, a checksum is appended, so that two paths never share a volume.
pub(crate) fn local_name(path: &str) -> String {
    let parts = components(path);
    let is_invalid = |c: char| !c.is_ascii_alphanumeric() && !"_.-".contains(c);
    let is_ambiguous =
        |part: &&str| part.contains(is_invalid) || part.split('-').any(str::is_empty);
    let name = parts.join("--").replace(is_invalid, "");
    if parts.iter().any(is_ambiguous) {
        // FNV-1a. The value must never change, because it names stored data.
        let step = |sum: u32, byte: u8| (sum ^ u32::from(byte)).wrapping_mul(0x0100_0193);
        return format!("local-{name}-{:08x}", parts.join("/").bytes().fold(0x811c_9dc5, step));
    }
    if name.is_empty() { "local".into() } else { format!("local-{name}") }
}

/// Returns the mounts that have not been translated yet.
pub(crate) fn pending(draft: &AppDraft) -> impl Iterator<Item = &PendingMount> {
    draft.volumes.values().filter_map(|volume| match volume {
        Volume::Pending(pending) => Some(&**pending),
        _ => None,
    })
}

#[cfg(test)]
mod tests {
    #[test]
    fn different_local_paths_get_different_names() {
        let paths = [".", "./a/b/", "a_b", "a--b", "a b", "ab", "./설정", "./자료"];
        let names = paths.map(super::local_name);
        assert_eq!(names[..3], ["local", "local-a--b", "local-a_b"]);
        assert_eq!(std::collections::BTreeSet::from(names).len(), paths.len());
    }
}

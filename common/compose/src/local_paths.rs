//! The local paths of a project: whether they are bound or copied, and the names of their volumes.

use crate::app::{AppDraft, Volume};
use crate::declaration::PendingMount;
use crate::error::TranslateError;
use crate::load::Project;
use crate::mount::{Mount, SourceKind};
use crate::notes::Topic;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LocalPaths {
    /// The services mount the paths on the node that has them.
    Bind,
    /// Each deployment sends the files that have changed.
    Copy,
}

impl std::str::FromStr for LocalPaths {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text {
            "bind" => Ok(Self::Bind),
            "copy" => Ok(Self::Copy),
            _ => Err("expected bind or copy"),
        }
    }
}

impl Project {
    /// Returns the mode that `x-bramble` asks for.
    ///
    /// # Errors
    /// The value is invalid.
    pub fn local_paths(&self) -> Result<Option<LocalPaths>, TranslateError> {
        let mode = self.root.get("x-bramble").and_then(|extension| extension.get("local_paths"));
        let mode = mode.map(|mode| mode.text().unwrap_or_default().parse()).transpose();
        mode.map_err(|problem| TranslateError::at("x-bramble.local_paths", problem))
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

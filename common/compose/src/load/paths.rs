//! Makes the paths in a Compose file relative to the project directory, without accessing files.

use super::merge::as_build;
use crate::syntax::mount::{Mount, has_drive};
use crate::syntax::yaml::{Node, Value};

const SEPARATORS: [char; 2] = ['/', '\\'];

/// Returns whether a build context or a Compose file is remote.
pub(crate) fn is_url(path: &str) -> bool {
    path.contains("://") || path.starts_with("git@")
}

/// Returns `path` as seen from the project directory, if it is relative to `directory`.
pub(super) fn join(directory: &str, path: &str) -> String {
    if directory == "." || path.starts_with(['/', '\\', '~']) || has_drive(path) || is_url(path) {
        return path.into();
    }
    let mut parts: Vec<&str> = Vec::new();
    for part in directory.split(SEPARATORS).chain(path.split(SEPARATORS)) {
        match part {
            "" | "." => {}
            ".." if parts.last().is_some_and(|last| !["..", "~"].contains(last)) => {
                parts.pop();
            }
            part => parts.push(part),
        }
    }
    match parts.first() {
        _ if directory.starts_with('/') => format!("/{}", parts.join("/")),
        _ if has_drive(directory) => parts.join("/"),
        None => ".".into(),
        Some(&(".." | "~")) => parts.join("/"),
        Some(_) => format!("./{}", parts.join("/")),
    }
}

/// Returns the directory of a file.
pub(super) fn parent(path: &str) -> String {
    match path.rsplit_once(SEPARATORS) {
        Some(("", _)) => "/".into(),
        Some((directory, _)) => directory.into(),
        None => ".".into(),
    }
}

/// Rewrites the paths of a file whose relative paths start at `directory`.
pub(super) fn rebase(root: &mut Node, directory: &str) {
    let rebase = |node: Option<&mut Node>| {
        if let Some(Value::Text(path)) = node.map(|node| &mut node.value) {
            *path = join(directory, path);
        }
    };
    for kind in ["secrets", "configs"] {
        root.children_mut(kind).for_each(|(_, definition)| rebase(definition.get_mut("file")));
    }
    for (_, service) in root.children_mut("services") {
        rebase(service.get_mut("extends").and_then(|extends| extends.get_mut("file")));
        if let Some(build) = service.get_mut("build") {
            *build = as_build(build.clone());
            rebase(build.get_mut("context"));
        }
        for key in ["env_file", "label_file"] {
            for file in service.get_mut(key).into_iter().flat_map(Node::items_mut) {
                rebase(file.get_mut("path"));
                rebase(Some(file));
            }
        }
        for volume in service.get_mut("volumes").into_iter().flat_map(Node::items_mut) {
            if volume.get("type").and_then(Node::text) == Some("bind") {
                rebase(volume.get_mut("source"));
            } else if let Value::Text(text) = &mut volume.value
                && text.starts_with('.')
            {
                let source = Mount::short(text).source;
                text.replace_range(..source.len(), &join(directory, &source));
            }
        }
    }
}

/// Sets the context of a build that has none.
pub(super) fn default_build_context(service: &mut Node, directory: &str) {
    if let Some(build) = service.get_mut("build").filter(|build| build.get("context").is_none()) {
        build.set("context", Node::new(build.line, Value::Text(directory.into())));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn relative_paths_stay_relative_to_the_project() {
        for (directory, path, want) in [
            (".", "a/../b", "a/../b"),
            ("db", "./init.sql", "./db/init.sql"),
            ("./db", "..", "."),
            ("../shared", "../../x", "../../x"),
            ("/srv/app", "./data", "/srv/app/data"),
            ("~/app", "../../x", "~/../x"),
            ("db", "/etc/x", "/etc/x"),
            (r".\db", r"..\conf\a.conf", "./conf/a.conf"),
            (r"C:\shop\db", "../data", "C:/shop/data"),
            ("db", r"D:\data", r"D:\data"),
            ("db", "https://example.com/a.git", "https://example.com/a.git"),
        ] {
            assert_eq!(join(directory, path), want, "{directory} {path}");
        }
    }
}

//! Loads the source files, manifests and docs that the rules check.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

/// A Rust file: its path from the top of the tree, and its text.
pub struct Source {
    pub path: String,
    pub text: String,
}

/// The parts of a crate's manifest that the rules check.
pub struct Manifest {
    /// Names under `[dependencies]`.
    pub dependencies: Vec<String>,
    /// Dependencies with a version in this manifest.
    pub own_versions: Vec<(String, String)>,
}

pub fn top() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .ancestors()
        .nth(3)
        .expect("the tests crate is inside the repository")
        .into()
}

/// Every Rust file of the workspace.
pub fn sources() -> &'static [Source] {
    static SOURCES: OnceLock<Vec<Source>> = OnceLock::new();
    SOURCES.get_or_init(|| {
        let mut sources = Vec::new();
        for crate_dir in ["bramble", "master", "agent", "client", "common", "image-tools", "tests"]
        {
            collect(&top().join(crate_dir), &mut sources);
        }
        assert!(sources.len() > 50, "only {} files were found", sources.len());
        sources
    })
}

fn collect(directory: &Path, sources: &mut Vec<Source>) {
    let entries = fs::read_dir(directory).expect("the tree can be read");
    for entry in entries {
        let path = entry.expect("the tree can be read").path();
        if path.is_dir() && !path.ends_with("target") {
            collect(&path, sources);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            let text = fs::read_to_string(&path).expect("sources are UTF-8");
            let path = path.strip_prefix(top()).expect("below the top").display().to_string();
            sources.push(Source { path, text });
        }
    }
}

/// Every page of the documentation.
pub fn pages() -> Vec<Source> {
    let mut paths: Vec<PathBuf> =
        ["README.md", "ARCHITECTURE.md", "CONTRIBUTING.md", "SECURITY.md"]
            .map(|name| top().join(name))
            .into();
    for directory in ["docs", "docs/guides", "docs/reference", "docs/internals"] {
        let entries = fs::read_dir(top().join(directory)).expect("there are pages");
        let entries = entries.map(|entry| entry.expect("the tree can be read").path());
        paths.extend(
            entries.filter(|path| path.extension().is_some_and(|extension| extension == "md")),
        );
    }
    let read = |path: PathBuf| {
        let text = fs::read_to_string(&path).expect("pages are UTF-8");
        let path = path.strip_prefix(top()).expect("below the top").display().to_string();
        Source { path, text }
    };
    paths.into_iter().map(read).collect()
}

/// Read a crate's manifest.
pub fn manifest(crate_dir: &str) -> Manifest {
    let path = top().join(crate_dir).join("Cargo.toml");
    let text = fs::read_to_string(&path).expect("every crate has a manifest");
    let mut manifest = Manifest { dependencies: Vec::new(), own_versions: Vec::new() };
    let mut section = String::new();
    for line in text.lines().map(str::trim) {
        if line.starts_with('[') {
            section = line.trim_matches(['[', ']']).to_string();
            continue;
        }
        let Some((name, value)) = line.split_once('=') else { continue };
        if !section.ends_with("dependencies") || line.starts_with('#') {
            continue;
        }
        let name = name.trim().trim_end_matches(".workspace").to_string();
        if !line.contains("workspace = true") {
            manifest.own_versions.push((name.clone(), value.trim().to_string()));
        }
        if section == "dependencies" {
            manifest.dependencies.push(name);
        }
    }
    manifest
}

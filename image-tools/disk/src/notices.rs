//! The license notices of the packages in an image, and the list of their sources.

use super::apt::Package;
use super::error::DiskError;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

/// # Errors
/// A package file is unreadable.
pub fn text(packages: &[Package]) -> Result<String, DiskError> {
    let mut sources = BTreeSet::new();
    // The packages of one source usually share their notice.
    let mut notices: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    let mut add = |name: String, path: PathBuf| {
        if let Ok(bytes) = fs::read(path) {
            notices.entry(String::from_utf8_lossy(&bytes).into_owned()).or_default().insert(name);
        }
    };
    for package in packages {
        sources.extend(package.sources()?);
        let shared = package.tree.join("usr/share");
        add(package.name.clone(), shared.join("doc").join(&package.name).join("copyright"));
        for license in fs::read_dir(shared.join("common-licenses")).into_iter().flatten().flatten()
        {
            let path = Path::new("/usr/share/common-licenses").join(license.file_name());
            add(path.display().to_string(), license.path());
        }
    }
    let mut text = String::from(
        "This image contains files from the Debian source packages below. `apt-get source NAME=VERSION`\n\
         downloads one, and Debian's snapshot archive keeps every version. The notices of bramble's own\n\
         programs are in the NOTICES file of its release.\n\n",
    );
    text.extend(sources.into_iter().map(|source| source + "\n"));
    let by_names: BTreeMap<_, _> =
        notices.into_iter().map(|(notice, names)| (names, notice)).collect();
    for (names, notice) in by_names {
        text += &format!(
            "\n===== {} =====\n\n{notice}",
            names.into_iter().collect::<Vec<_>>().join(", ")
        );
    }
    Ok(text)
}

//! Everything that the documentation names exists: files and other pages.

use crate::offending;
use crate::sources::{Source, pages, top};

/// Paths of the source tree that a page names in code, such as `common/core/src/lib.rs`.
fn paths(page: &Source) -> impl Iterator<Item = &str> {
    const TOP: [&str; 10] = [
        "bramble/",
        "master/",
        "agent/",
        "client/",
        "common/",
        "image-tools/",
        "cross/",
        "tests/",
        "docs/",
        "examples/",
    ];
    let code = page.text.split('`').skip(1).step_by(2);
    code.filter(|code| TOP.iter().any(|top| code.starts_with(top)) && !code.contains([' ', '*']))
}

/// The links of a page to other files of the tree.
fn links(page: &Source) -> impl Iterator<Item = &str> {
    let targets = page.text.split("](").skip(1).filter_map(|rest| rest.split(')').next());
    targets.filter(|target| !target.contains("://") && !target.starts_with('#'))
}

#[test]
fn paths_and_links_in_the_docs_exist() {
    let mut violations = Vec::new();
    for page in pages() {
        let base = top().join(&page.path);
        let base = base.parent().expect("a page is in a directory");
        let missing = paths(&page).filter(|path| !top().join(path).exists());
        violations.extend(missing.map(|path| format!("{}: {path}", page.path)));
        let file = |target: &str| target.split('#').next().unwrap_or_default().to_string();
        let dead = links(&page).filter(|target| !base.join(file(target)).exists());
        violations.extend(dead.map(|target| format!("{}: link to {target}", page.path)));
    }
    offending("missing files", violations);
}

//! Everything that the documentation names exists: files, other pages and their sections.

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

/// The links of a page to files of the tree, or to its own sections.
fn links(page: &Source) -> impl Iterator<Item = &str> {
    let targets = page.text.split("](").skip(1).filter_map(|rest| rest.split(')').next());
    targets.filter(|target| !target.contains("://"))
}

/// Returns whether a page has a heading with this anchor, as GitHub derives it.
fn has_section(page: &str, anchor: &str) -> bool {
    let prose = page.split("```").step_by(2).flat_map(str::lines);
    prose.filter(|line| line.starts_with('#')).any(|heading| {
        let title = heading.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
        title.replace(|c: char| !c.is_alphanumeric() && !"-_".contains(c), "") == anchor
    })
}

#[test]
fn paths_and_links_in_the_docs_exist() {
    let mut violations = Vec::new();
    for page in pages() {
        let own = top().join(&page.path);
        let base = own.parent().expect("a page is in a directory");
        let missing = paths(&page).filter(|path| !top().join(path).exists());
        violations.extend(missing.map(|path| format!("{}: {path}", page.path)));
        let exists = |target: &str| match target.split_once('#') {
            Some(("", anchor)) => has_section(&page.text, anchor),
            Some((file, anchor)) => std::fs::read_to_string(base.join(file))
                .is_ok_and(|text| has_section(&text, anchor)),
            None => base.join(target).exists(),
        };
        let dead = links(&page).filter(|target| !exists(target));
        violations.extend(dead.map(|target| format!("{}: link to {target}", page.path)));
    }
    offending("missing files", violations);
}

//! Checks that the top-level modules of each crate, and the children of some large modules, have no
//! import cycles. To understand a module, it is then enough to read the modules that it uses.

use crate::sources::{Source, sources};
use crate::{IMPORTS, code, is_comment, offending};
use std::collections::{BTreeMap, BTreeSet};

/// Modules whose children must have no cycles: the crate, the module, and whether the rule also
/// applies within each child, recursively.
const ACYCLIC_PARENTS: [(&str, &str, bool); 3] = [
    ("agent/runtime", "reconciler", false),
    ("agent/runtime", "runtime", false),
    ("client", "commands", true),
];

/// The sibling modules that each module uses.
type Uses = BTreeMap<String, BTreeSet<String>>;

/// The top-level module of a file; `None` for the crate's root, and for tests, which may use all
/// modules.
fn module_of(path: &str) -> Option<&str> {
    let (first, inner) = path.split_once('/').unwrap_or((path, ""));
    let test =
        |name: &str| name.ends_with("_tests.rs") || name == "tests.rs" || name == "testing.rs";
    let is_test = inner.split('/').any(|part| part == "tests" || part == "testing" || test(part));
    let name = first.trim_end_matches(".rs");
    (!is_test && !test(first) && !["lib", "main", "tests", "testing"].contains(&name))
        .then_some(name)
}

/// Returns the text of a file without its comment lines and unit tests.
fn code_text(source: &Source) -> String {
    let lines = code(source).map(|(_, line)| line).filter(|line| !is_comment(line));
    lines.flat_map(|line| [line, "\n"]).collect()
}

fn is_identifier_char(c: char) -> bool {
    c.is_alphanumeric() || c == '_'
}

/// Parses the path or `use` tree at the start of `text`, and adds each of its paths to `paths`,
/// prefixed with `path`. Returns the remaining text.
fn expand<'a>(text: &'a str, mut path: Vec<&'a str>, paths: &mut Vec<Vec<&'a str>>) -> &'a str {
    let text = text.trim_start();
    if let Some(mut rest) = text.strip_prefix('{') {
        loop {
            rest = expand(rest, path.clone(), paths);
            // This skips an alias or a glob.
            let Some(end) = rest.find([',', '}']) else { return "" };
            let is_last = rest[end..].starts_with('}');
            rest = &rest[end + 1..];
            if is_last {
                return rest;
            }
        }
    }
    let (name, rest) = text.split_at(text.find(|c| !is_identifier_char(c)).unwrap_or(text.len()));
    if !name.is_empty() {
        path.push(name);
        if let Some(rest) = rest.strip_prefix("::") {
            return expand(rest, path, paths);
        }
    }
    paths.push(path);
    rest
}

/// Returns the paths in `text` that follow `start`, which must not be the middle of another path.
fn paths_after<'a>(start: &str, text: &'a str) -> Vec<Vec<&'a str>> {
    let mut paths = Vec::new();
    for (at, _) in text.match_indices(start) {
        if !text[..at].ends_with(|c| is_identifier_char(c) || c == ':' || c == '$') {
            expand(&text[at + start.len()..], Vec::new(), &mut paths);
        }
    }
    paths
}

/// Returns the names that directly follow `crate::` in a text.
fn crate_path_roots(text: &str) -> BTreeSet<String> {
    let paths = paths_after("crate::", text);
    paths.iter().filter_map(|path| path.first()).map(|name| name.to_string()).collect()
}

/// Returns the `crate::` and `super::` paths in the text of `module`, relative to the crate root.
fn absolute_paths<'a>(module: &[&'a str], text: &'a str) -> Vec<Vec<&'a str>> {
    let relative = paths_after("super::", text).into_iter().map(|path| {
        let further = path.iter().take_while(|name| **name == "super").count();
        [&module[..module.len().saturating_sub(1 + further)], &path[further..]].concat()
    });
    paths_after("crate::", text).into_iter().chain(relative).collect()
}

/// Drops each module's uses of itself and of names that are not modules.
fn between_modules(mut uses: Uses) -> Uses {
    let modules: BTreeSet<String> = uses.keys().cloned().collect();
    for (module, used) in &mut uses {
        used.retain(|other| other != module && modules.contains(other));
    }
    uses
}

fn uses_of(crate_dir: &str) -> Uses {
    let root = format!("{crate_dir}/src/");
    let in_crate = |source: &&Source| source.path.starts_with(&root);
    let mut uses = Uses::new();
    for source in sources().iter().filter(in_crate) {
        let Some(module) = module_of(&source.path[root.len()..]) else { continue };
        uses.entry(module.to_string()).or_default().extend(crate_path_roots(&code_text(source)));
    }
    between_modules(uses)
}

/// The code of each module of a crate, by module path.
type Modules<'a> = BTreeMap<Vec<&'a str>, String>;

/// Returns the modules of a crate, excluding its root and its tests.
fn modules_of(crate_dir: &str) -> Modules<'static> {
    let root = format!("{crate_dir}/src/");
    let module = |source: &'static Source| {
        let file = source.path.strip_prefix(&root).filter(|file| module_of(file).is_some())?;
        let path = file.trim_end_matches(".rs").trim_end_matches("/mod");
        Some((path.split('/').collect(), code_text(source)))
    };
    sources().iter().filter_map(module).collect()
}

/// Returns the siblings that each child of `parent` uses. A child includes its descendants. An item
/// that `parent` imports or re-exports from a child counts as that child.
fn sibling_uses<'a>(modules: &'a Modules<'a>, parent: &[&'a str]) -> Uses {
    let imports = paths_after("use ", modules.get(parent).map_or("", String::as_str));
    let origins: BTreeMap<&str, &str> = imports
        .iter()
        .filter_map(|path| Some((*path.last()?, *path.iter().find(|name| **name != "self")?)))
        .collect();
    let child = |path: &[&'a str]| path.strip_prefix(parent)?.first().copied();
    let children: BTreeSet<&str> = modules.keys().filter_map(|module| child(module)).collect();
    let mut uses = Uses::new();
    for (module, text) in modules {
        let Some(user) = child(module) else { continue };
        let used = uses.entry(user.to_string()).or_default();
        for name in absolute_paths(module, text).iter().filter_map(|path| child(path)) {
            let origin = origins.get(name).filter(|_| !children.contains(name));
            used.insert(origin.unwrap_or(&name).to_string());
        }
    }
    between_modules(uses)
}

/// Repeatedly removes modules without dependencies, and describes those that remain. The result is
/// empty if there is no cycle.
fn cycle_edges(mut uses: Uses) -> Vec<String> {
    loop {
        let leaves: Vec<String> =
            uses.iter().filter(|(_, used)| used.is_empty()).map(|(name, _)| name.clone()).collect();
        if leaves.is_empty() {
            let describe =
                |(name, used): (&String, &BTreeSet<String>)| format!("{name} needs {used:?}");
            return uses.iter().map(describe).collect();
        }
        for name in &leaves {
            uses.remove(name);
            uses.values_mut().for_each(|used| used.retain(|other| other != name));
        }
    }
}

#[test]
fn modules_of_a_crate_depend_in_one_direction() {
    // The API's handlers and the context of a request refer to each other.
    let is_checked = |path: &str| !path.starts_with("tests") && path != "master/api";
    let crates = IMPORTS.iter().filter(|(crate_dir, _)| is_checked(crate_dir));
    let cycles = crates.flat_map(|(crate_dir, _)| {
        cycle_edges(uses_of(crate_dir)).into_iter().map(move |edge| format!("{crate_dir}: {edge}"))
    });
    offending("import cycles", cycles.collect());
}

#[test]
fn children_of_large_modules_have_no_cycles() {
    let mut violations = Vec::new();
    for (crate_dir, top, recursive) in ACYCLIC_PARENTS {
        let modules = modules_of(crate_dir);
        assert!(modules.contains_key(&[top][..]), "{crate_dir} has no module {top}");
        for parent in modules.keys().filter(|path| path[0] == top && (recursive || path.len() == 1))
        {
            for line in cycle_edges(sibling_uses(&modules, parent)) {
                violations.push(format!("{crate_dir}::{}: {line}", parent.join("::")));
            }
        }
    }
    offending("import cycles between sibling modules", violations);
}

#[test]
fn siblings_are_found_through_relative_paths_and_reexports() {
    let modules: Modules<'_> = [
        ("p", "pub use c::{Item, Other};\nuse self::d::Private;\npub struct Own;"),
        ("p/a", "use super::{Own, b::{X as Y, Z}, Item};"),
        ("p/b", "fn f() { super::Private::new(); crate::q::a::f(); }"),
        ("p/c", "use super::*;"),
        ("p/c/inner", "use super::d;\nuse super::super::a;"),
        ("p/d", "use crate::{p::b, q};"),
    ]
    .into_iter()
    .map(|(path, text)| (path.split('/').collect(), text.to_string()))
    .collect();
    assert_eq!(
        format!("{:?}", sibling_uses(&modules, &["p"])),
        r#"{"a": {"b", "c"}, "b": {"d"}, "c": {"a"}, "d": {"b"}}"#
    );
}

#[test]
fn a_cycle_is_found() {
    let text = "use crate::{a::B, c};\nuse crate::d::{E, f};\nlet x = $crate::no; self::crate::no;";
    assert_eq!(Vec::from_iter(crate_path_roots(text)), ["a", "c", "d"]);
    let uses = |pairs: &[(&str, &str)]| -> Uses {
        let mut uses = Uses::new();
        for (name, used) in pairs {
            uses.entry(name.to_string()).or_default().insert(used.to_string());
            uses.entry(used.to_string()).or_default();
        }
        uses
    };
    assert!(cycle_edges(uses(&[("a", "b"), ("b", "c"), ("a", "c")])).is_empty());
    assert_eq!(cycle_edges(uses(&[("a", "b"), ("b", "c"), ("c", "b")])).len(), 3);
}

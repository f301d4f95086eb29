//! Top-level modules of a crate depend in one direction only: to understand a module, it is enough
//! to read those that it uses.

use crate::sources::{Source, sources};
use crate::{IMPORTS, code, is_comment, offending};
use std::collections::{BTreeMap, BTreeSet};

/// The modules that each module of a crate uses.
type Uses = BTreeMap<String, BTreeSet<String>>;

/// The top-level module of a file; `None` for the crate's root, and for tests, which may use all
/// modules.
fn module_of(path: &str) -> Option<&str> {
    let (first, inner) = path.split_once('/').unwrap_or((path, ""));
    let test =
        |name: &str| name.ends_with("_tests.rs") || name == "tests.rs" || name == "testing.rs";
    let of_tests = inner.split('/').any(|part| part == "tests" || part == "testing" || test(part));
    let name = first.trim_end_matches(".rs");
    (!of_tests && !test(first) && !["lib", "main", "tests", "testing"].contains(&name))
        .then_some(name)
}

/// The names after `crate::` in a text, also if several are in braces.
fn named(text: &str) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    for (at, _) in text.match_indices("crate::") {
        if text[..at].ends_with(|c: char| c.is_alphanumeric() || c == '_' || c == ':' || c == '$') {
            continue;
        }
        let rest = &text[at + "crate::".len()..];
        let Some(inner) = rest.strip_prefix('{') else {
            found.extend(first_word(rest));
            continue;
        };
        let mut depth = 0;
        let mut item = true;
        for (at, c) in inner.char_indices() {
            match c {
                '{' => depth += 1,
                '}' if depth == 0 => break,
                '}' => depth -= 1,
                ',' if depth == 0 => item = true,
                c if item && !c.is_whitespace() => {
                    found.extend(first_word(&inner[at..]));
                    item = false;
                }
                _ => {}
            }
        }
    }
    found
}

fn first_word(text: &str) -> Option<String> {
    let end = text.find(|c: char| !c.is_alphanumeric() && c != '_').unwrap_or(text.len());
    Some(text[..end].to_string()).filter(|word| !word.is_empty())
}

fn uses_of(crate_dir: &str) -> Uses {
    let root = format!("{crate_dir}/src/");
    let inside = |source: &&Source| source.path.starts_with(&root);
    let mut uses = Uses::new();
    for source in sources().iter().filter(inside) {
        let Some(module) = module_of(&source.path[root.len()..]) else { continue };
        let lines = code(source).map(|(_, line)| line).filter(|line| !is_comment(line));
        let text: String = lines.flat_map(|line| [line, "\n"]).collect();
        uses.entry(module.to_string()).or_default().extend(named(&text));
    }
    let modules: BTreeSet<String> = uses.keys().cloned().collect();
    for (module, used) in &mut uses {
        used.retain(|other| other != module && modules.contains(other));
    }
    uses
}

/// Removes the modules that need no other module, again and again; returns what is left.
fn circle(mut uses: Uses) -> Vec<String> {
    loop {
        let free: Vec<String> =
            uses.iter().filter(|(_, used)| used.is_empty()).map(|(name, _)| name.clone()).collect();
        if free.is_empty() {
            let told =
                |(name, used): (&String, &BTreeSet<String>)| format!("{name} needs {used:?}");
            return uses.iter().map(told).collect();
        }
        for name in &free {
            uses.remove(name);
            uses.values_mut().for_each(|used| used.retain(|other| other != name));
        }
    }
}

#[test]
fn modules_of_a_crate_depend_in_one_direction() {
    let crates = IMPORTS.iter().filter(|(crate_dir, _)| !crate_dir.starts_with("tests"));
    let found = crates.flat_map(|(crate_dir, _)| {
        circle(uses_of(crate_dir)).into_iter().map(move |told| format!("{crate_dir}: {told}"))
    });
    offending("import cycles", found.collect());
}

#[test]
fn a_circle_is_found() {
    let text = "use crate::{a::B, c};\nuse crate::d::{E, f};\nlet x = $crate::no; self::crate::no;";
    assert_eq!(Vec::from_iter(named(text)), ["a", "c", "d"]);
    let uses = |pairs: &[(&str, &str)]| -> Uses {
        let mut uses = Uses::new();
        for (name, used) in pairs {
            uses.entry(name.to_string()).or_default().insert(used.to_string());
            uses.entry(used.to_string()).or_default();
        }
        uses
    };
    assert!(circle(uses(&[("a", "b"), ("b", "c"), ("a", "c")])).is_empty());
    assert_eq!(circle(uses(&[("a", "b"), ("b", "c"), ("c", "b")])).len(), 3);
}

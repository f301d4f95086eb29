//! Tests that the manual's list of Compose keys is complete, and true.

use super::loading::with_storage;
use super::*;
use crate::load::support::{KEYS, Support, child, has_children};
use crate::{ExistingVolume, Storage};
use std::collections::BTreeSet;

/// Files that use every implemented key, each with a value that differs from its default.
const SAMPLES: &str = include_str!("samples.json");

#[test]
fn every_key_of_the_specification_is_implemented_or_reported() {
    let keys = include_str!("schema_keys.txt").lines().filter(|line| !line.starts_with('#'));
    let is_covered = |key: &&str| {
        let mut parents = key.match_indices('.').filter_map(|(at, _)| KEYS.get(&key[..at]));
        KEYS.contains_key(*key) || parents.any(|entry| entry.support != Support::Implemented)
    };
    assert_eq!(keys.filter(|key| !is_covered(key)).collect::<Vec<_>>(), [""; 0]);
    for (key, entry) in KEYS.iter() {
        let is_message = matches!(entry.support, Support::Ignored | Support::Rejected);
        let is_plain = !entry.details.is_empty() && !entry.details.contains("](");
        assert!(!is_message || is_plain, "the details of {key} are printed");
    }
}

#[test]
fn every_implemented_key_changes_the_translation() {
    let translate = |file: &Value| {
        let files = [
            ("compose.yaml", &*file.to_string()),
            (".env", "S=value"),
            ("a.env", "A='1'"),
            ("base.yaml", "services: {base: {image: 'base:${A:-0}', volumes: [./b.conf:/b]}}"),
        ];
        let outer = ExistingVolume { name: Some("outer".into()), ..ExistingVolume::default() };
        let paths = ["s", "c", "./s", "./c"].map(|path| (path.to_string(), PathKind::File));
        let storage = Storage {
            volumes: vec![outer],
            local: LocalFiles { paths: Some(paths.into()), ..<_>::default() },
            ..Storage::default()
        };
        [Storage::default(), storage].map(|storage| with_storage(&files, storage))
    };
    let mut effective = BTreeSet::new();
    for sample in serde_json::from_str::<Vec<Value>>(SAMPLES).unwrap() {
        let whole = translate(&sample);
        let mut keys = Vec::new();
        collect_keys(&sample, ("", ""), &mut keys);
        for (path, pointer) in keys {
            let (mut without, (parent, key)) = (sample.clone(), pointer.rsplit_once('/').unwrap());
            without.pointer_mut(parent).unwrap().as_object_mut().unwrap().remove(key);
            if translate(&without) != whole {
                effective.insert(path);
            }
        }
    }
    let implemented = KEYS.iter().filter(|(_, entry)| entry.support == Support::Implemented);
    let untested: Vec<_> = implemented.filter(|(key, _)| !effective.contains(*key)).collect();
    assert_eq!(untested.into_iter().map(|(key, _)| key).collect::<Vec<_>>(), [""; 0]);
}

/// Collects each key's path in the manual, and its JSON pointer.
fn collect_keys(value: &Value, (path, pointer): (&str, &str), keys: &mut Vec<(String, String)>) {
    for (index, item) in value.as_array().into_iter().flatten().enumerate() {
        collect_keys(item, (path, &format!("{pointer}/{index}")), keys);
    }
    for (key, value) in value.as_object().into_iter().flatten().filter(|_| has_children(path)) {
        let path = child(path, if has_children(&child(path, "*")) { "*" } else { key });
        let pointer = format!("{pointer}/{key}");
        collect_keys(value, (&path, &pointer), keys);
        keys.push((path, pointer));
    }
}

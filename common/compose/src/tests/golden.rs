//! The definitions of a project that uses most keys. A change to them restarts users' services.

use super::*;
use crate::Storage;

const FILE: &str = include_str!("golden/compose.yaml");

#[test]
fn translations_are_unchanged() {
    let paths = [
        ("./site", PathKind::Directory),
        ("./data", PathKind::Directory),
        ("./app.conf", PathKind::File),
        ("./password", PathKind::File),
    ];
    let paths = paths.map(|(path, kind)| (path.to_string(), kind));
    let bound = paths.iter().map(|(path, _)| (path.clone(), path.replace("./", "/srv/shop/")));
    let binding = Binding { node: "n0".into(), paths: bound.collect() };
    for (mode, binding) in [("copy", None), ("bind", Some(binding))] {
        let storage = Storage {
            local: LocalFiles { paths: Some(paths.clone().into()), binding, ..<_>::default() },
            ..<_>::default()
        };
        let cluster = Cluster { storage, ..cluster() };
        let apps = planned(file(FILE, "my_shop"), &cluster).unwrap().apps;
        let lines = String::from_iter(apps.iter().map(|app| format!("{app}\n")));
        bramble_golden::check_generated(
            &format!("common/compose/src/tests/golden/{mode}.jsonl"),
            &lines,
        );
    }
}

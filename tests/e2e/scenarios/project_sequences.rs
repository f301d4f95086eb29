//! Random sequences of edits and project commands on a real node.

use super::compose_files::project;
use super::local_paths::{compose, started};
use super::project_record::SERVICE;
use bramble_tests::{Node, e2e, eventually, succeed};
use nix::sys::signal::Signal;
use proptest::collection::{btree_map, vec};
use proptest::prelude::*;
use proptest::sample::select;
use proptest::strategy::ValueTree;
use proptest::test_runner::TestRunner;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

const STEPS: usize = 30;
const COMMANDS: &[&str] = &[
    "up -d",
    "up -d",
    "up -d --remove-orphans",
    "up -d --remove-orphans",
    "stop",
    "start",
    "rollback",
    "down",
    "down --volumes",
];

/// Each service's volume, and the value of a variable.
type File = BTreeMap<&'static str, (&'static str, bool)>;
/// A volume and two services that write to it.
type Sharing = BTreeSet<(String, String, String)>;

fn text(file: &File) -> String {
    let services = file.iter().map(|(name, (volume, mode))| {
        format!("  {name}: {{{SERVICE}, volumes: ['{volume}:/d'], environment: [MODE={mode}]}}\n")
    });
    let volumes = BTreeSet::from_iter(file.values().map(|(volume, _)| format!("  {volume}:\n")));
    format!("services:\n{}volumes:\n{}", String::from_iter(services), String::from_iter(volumes))
}

fn pairs(list: &Value, key: &str, value: &str) -> BTreeMap<String, String> {
    let field =
        |item: &Value, pointer| item.pointer(pointer).and_then(Value::as_str).unwrap().to_string();
    list.as_array().unwrap().iter().map(|item| (field(item, key), field(item, value))).collect()
}

fn tasks(node: &Node) -> BTreeMap<String, String> {
    node.deployed();
    pairs(&node.get("/v2/tasks")["tasks"], "/appId", "/id")
}

fn volumes(node: &Node) -> BTreeMap<String, String> {
    let mut listed = node.get("/v1/bramble/volumes");
    // A deleted volume is listed without a name until its node has removed the files.
    listed.as_array_mut().unwrap().retain(|volume| volume.get("name").is_some());
    pairs(&listed, "/id", "/name")
}

fn sharing(mounts: &BTreeMap<String, String>) -> Sharing {
    let all = mounts.iter().flat_map(|first| mounts.iter().map(move |second| (first, second)));
    all.filter(|(first, second)| first.0 < second.0 && first.1 == second.1)
        .map(|(first, second)| (first.1.clone(), first.0.clone(), second.0.clone()))
        .collect()
}

/// Checks that a deployment does what its plan says, and only once. Returns whether it was accepted.
fn up(node: &Node, words: &[&str]) -> bool {
    let directory = project(node, &[]);
    let before = tasks(node);
    let plan =
        compose(node, &directory, &[words, &["--dry-run", "--json"]].concat()).output().unwrap();
    let output = compose(node, &directory, words).output().unwrap();
    assert_eq!(output.status, plan.status, "{output:?} {plan:?}");
    let after = tasks(node);
    if !output.status.success() {
        assert!(String::from_utf8_lossy(&output.stderr).contains("would write"), "{output:?}");
        assert_eq!(after, before);
        return false;
    }
    let actions =
        pairs(&serde_json::from_slice::<Value>(&plan.stdout).unwrap()["changes"], "/id", "/action");
    for id in before.keys().chain(after.keys()).chain(actions.keys()) {
        match actions.get(id).map(String::as_str) {
            None | Some("unchanged") => assert_eq!(after.get(id), before.get(id)),
            Some("remove") => assert_eq!(after.get(id), None),
            Some(action) => assert_ne!(Some(&after[id]), before.get(id), "{action}"),
        }
    }
    let records = node.get("/v1/bramble/projects");
    succeed(compose(node, &directory, words));
    assert_eq!((tasks(node), node.get("/v1/bramble/projects")), (after, records));
    true
}

/// The services with their counts and variables, and the names of the volumes.
fn summary(node: &Node) -> Value {
    let apps = node.get("/v2/apps")["apps"].take();
    let apps = apps
        .as_array()
        .unwrap()
        .iter()
        .map(|app| json!([app["id"], app["instances"], app["env"]["MODE"]]));
    json!([Vec::from_iter(apps), volumes(node).values().collect::<BTreeSet<_>>()])
}

#[e2e(full, seconds = 90)]
fn an_interrupted_command_has_no_effect_or_completes() {
    let mut node = started("n1");
    let commands = select(&["up -d", "stop", "down", "down --volumes"][..]);
    let steps = vec((commands, 0..250u64, any::<bool>()), 24)
        .new_tree(&mut TestRunner::default())
        .unwrap()
        .current();
    for (number, (line, delay_ms, kills_leader)) in steps.into_iter().enumerate() {
        let write = |node: &Node, mode: &str| {
            let service = |name: &str, after: &str| {
                format!(
                    "  {name}: {{{SERVICE}, volumes: ['{name}:/d'], environment: [MODE={mode}], depends_on: [{after}]}}\n"
                )
            };
            let services = [service("a", ""), service("b", "a"), service("c", "b")].concat();
            project(
                node,
                &[(
                    "compose.yaml",
                    &format!("services:\n{services}volumes: {{a: {{}}, b: {{}}, c: {{}}}}"),
                )],
            )
        };
        succeed(compose(&node, &write(&node, "old"), &["up", "-d"]));
        let before = summary(&node);
        let apps =
            |count, mode| ["a", "b", "c"].map(|name| json!([format!("/shop/{name}"), count, mode]));
        let completed = match line {
            "up -d" => json!([apps(1, "new"), before[1]]),
            "stop" => json!([apps(0, "old"), before[1]]),
            "down" => json!([[], before[1]]),
            _ => json!([[], []]),
        };
        let mut client =
            compose(&node, &write(&node, "new"), &Vec::from_iter(line.split(' '))).spawn().unwrap();
        // The delay selects the point of the interruption.
        std::thread::sleep(std::time::Duration::from_millis(delay_ms));
        client.kill().unwrap();
        client.wait().unwrap();
        if kills_leader {
            node.stop(Signal::SIGKILL);
            node.up();
        }
        eventually(&format!("step {number}, {line}, to have no effect or to complete"), || {
            node.deployed();
            [&before, &completed].contains(&&summary(&node)).then_some(())
        });
    }
}

#[e2e(seconds = 60)]
fn random_edits_and_commands_keep_a_projects_data_safe() {
    let node = started("n1");
    let files = btree_map(
        select(&["a", "b", "c"][..]),
        (select(&["one", "two"][..]), any::<bool>()),
        1..=2,
    );
    let steps = vec((files, select(COMMANDS)), STEPS)
        .new_tree(&mut TestRunner::default())
        .unwrap()
        .current();
    let mut intended = Sharing::new();
    for (file, line) in steps {
        println!("{line} with {file:?}");
        let directory = project(&node, &[("compose.yaml", &text(&file))]);
        let declared = file
            .iter()
            .map(|(name, (volume, _))| (format!("/shop/{name}"), format!("shop_{volume}")))
            .collect();
        let words = Vec::from_iter(["-p", "shop"].into_iter().chain(line.split(' ')));
        let before = volumes(&node);
        if !line.starts_with("up") {
            println!("{:?}", compose(&node, &directory, &words).output().unwrap());
        } else if up(&node, &words) {
            intended.extend(sharing(&declared));
        }
        let running = tasks(&node);
        let mut mounts =
            pairs(&node.get("/v2/apps")["apps"], "/id", "/container/volumes/0/external/name");
        mounts.retain(|id, _| running.contains_key(id));
        assert!(sharing(&mounts).is_subset(&intended), "{mounts:?}");
        let after = volumes(&node);
        for (_, name) in before.iter().filter(|(id, _)| !after.contains_key(*id)) {
            assert!(
                line == "down --volumes" && declared.values().any(|own| own == name),
                "{name} was deleted"
            );
        }
    }
}

//! Digests of app versions, `outdated` and `update`.

use super::{push, says, speaker};
use crate::scenarios::compose_files::{deploy, project};
use crate::scenarios::local_paths::{compose, error_of};
use bramble_tests::{
    BusyboxImage, Client, Node, Protection, RunningRegistry, e2e, eventually, require_btrfs,
    require_registry, succeed, within,
};
use std::time::Duration;

#[e2e(full, seconds = 60)]
fn a_failing_update_is_rolled_back_unless_it_may_have_migrated_data() {
    require_registry();
    require_btrfs();
    let node = Node::start();
    let registry = RunningRegistry::start(&node, "localhost:5000", &Protection::default());
    let image = registry.image("speaker:latest");
    push(&node, &speaker("one"), &image, &[]);
    let service = format!(
        "image: '{image}', init: true, restart: always, x-bramble: {{labels: {{BRAMBLE_READY_AFTER: 2s}}}}"
    );
    let file = format!(
        "services: {{web: {{{service}}}, db: {{{service}, volumes: ['db:/d']}}}}\n\
         volumes: {{db: {{x-bramble: {{size: 16M, copies: 1}}}}}}"
    );
    deploy(&node, &project(&node, &[("compose.yaml", &file)]), &["--wait"]);
    push(&node, &speaker("two"), &image, &[]);
    assert!(node.succeeds(&["app", "outdated"]).contains("/shop/web"));
    // A restart keeps the digest. It also waits until the version counts as working.
    for app in ["shop/web", "shop/db"] {
        node.succeeds(&["restart", app, "--wait"]);
        says(&node, app, "one");
    }
    node.succeeds(&["node", "drain", "node-1"]);
    assert!(node.fails(&["app", "update", "shop"]).contains("node-1 is drained"));
    node.succeeds(&["node", "undrain", "node-1"]);
    node.succeeds(&["app", "update", "shop/web"]);
    says(&node, "shop/web", "two");
    node.succeeds(&["app", "rollback", "shop/web", "--wait"]);
    says(&node, "shop/web", "one");
    // The rollback holds, although the tag has the newer image.
    succeed(compose(&node, &project(&node, &[]), &["up", "-d", "--wait", "web"]));
    says(&node, "shop/web", "one");

    push(
        &node,
        &BusyboxImage::new("broken:1", &["sh", "-c", "touch /d/migrated; exit 3"]),
        &image,
        &[],
    );
    let error = node.fails(&["app", "update", "shop/web"]);
    assert!(error.contains("was rolled back"), "{error}");
    says(&node, "shop/web", "one");
    let error = node.fails(&["app", "update", "shop/db"]);
    eventually("the alert", || {
        node.doctor().1.contains("bramble volume rollback shop_db").then_some(())
    });
    let commands: Vec<&str> =
        error.split('`').filter_map(|text| text.strip_prefix("bramble ")).collect();
    assert_eq!(commands.len(), 2, "{error}");
    for command in commands {
        node.succeeds(&command.split(' ').collect::<Vec<_>>());
        node.deployed();
    }
    says(&node, "shop/db", "one");
    assert_eq!(node.shell("shop/db", "ls /d"), "");
}

/// Returns a node that runs /shop/web from a registry, the registry and the image.
fn deployed(labels: &str) -> (Node, RunningRegistry, String) {
    require_registry();
    let node = Node::start();
    let registry = RunningRegistry::start(&node, "localhost:5000", &Protection::default());
    let image = registry.image("speaker:latest");
    push(&node, &speaker("one"), &image, &[]);
    let file = format!("services: {{web: {{image: '{image}', init: true, labels: {{{labels}}}}}}}");
    deploy(&node, &project(&node, &[("compose.yaml", &file)]), &["--wait"]);
    push(&node, &speaker("two"), &image, &[]);
    (node, registry, image)
}

#[e2e(full, slots = 3, seconds = 40)]
fn the_web_ui_finds_and_applies_an_update() {
    let client = Client::browser();
    let (node, _registry, _) = deployed("");
    client.run_at(&node, "updates.py", "http://localhost:8080");
    node.deployed();
    says(&node, "shop/web", "two");
}

#[e2e(full, seconds = 160)]
fn a_schedule_updates_the_app_and_reports_a_registry_that_is_down() {
    let (node, registry, _) = deployed("BRAMBLE_UPDATE_SCHEDULE: '* * * * *'");
    let limit = Duration::from_secs(150);
    within(limit, "the update", || {
        node.succeeds(&["logs", "shop/web"]).contains("two").then_some(())
    });
    drop(registry);
    within(limit, "the alert", || node.doctor().1.contains("update could not start").then_some(()));
}

#[e2e(full, seconds = 30)]
fn a_new_image_never_starts_without_its_volume_and_a_rollback_keeps_that() {
    let (node, registry, image) = deployed("BRAMBLE_READY_AFTER: 0s");
    let here = |line: &str| compose(&node, &project(&node, &[]), &Vec::from_iter(line.split(' ')));
    push(&node, &BusyboxImage { volumes: vec!["/data".into()], ..speaker("three") }, &image, &[]);
    let error = error_of(here("update"));
    assert!(error.contains("new volume at /data"), "{error}");
    says(&node, "shop/web", "one");
    succeed(here("up -d --wait"));
    says(&node, "shop/web", "three");
    node.shell("shop/web", "touch /data/kept");
    succeed(here("rollback --allow-volumes --wait"));
    says(&node, "shop/web", "one");
    assert_eq!(node.shell("shop/web", "ls /data"), "kept\n");

    let file = format!("services: {{db: {{image: '{}'}}}}", registry.image("db:1"));
    project(&node, &[("compose.yaml", &file)]);
    drop(registry);
    error_of(here("-p shop up -d"));
    node.api("GET", "/v2/apps/shop/db", None).expect(404);
}

#[e2e(full, seconds = 30)]
fn the_role_deploy_pulls_updates_and_rolls_back() {
    let (node, registry, _) = deployed("");
    node.succeeds(&["user", "create", "ann", "admin", "--no-password"]);
    node.succeeds(&["user", "create", "ci", "deploy:/shop", "--no-password"]);
    let token = node.api("PUT", "/v1/bramble/users/ci/tokens/ci", Some("{}")).expect(201);
    let image = registry.image("other:1");
    push(&node, &speaker("three"), &image, &[]);
    let file = format!("services: {{web: {{image: '{image}', init: true}}}}");
    let file = project(&node, &[("compose.yaml", &file)]).join("compose.yaml");
    for (words, message) in [
        (&["ps"][..], "one"),
        (&["app", "update", "shop"], "two"),
        (&["app", "rollback", "shop/web", "--wait"], "one"),
        (&["deploy", file.to_str().unwrap(), "--wait"], "three"),
    ] {
        let mut command = node.command(words);
        command
            .env("BRAMBLE_URL", "http://127.0.0.1:8080")
            .env("BRAMBLE_TOKEN", token.json()["token"].as_str().unwrap());
        succeed(command);
        says(&node, "shop/web", message);
    }
    let events = node.succeeds(&["events", "--user", "ci"]);
    assert!(events.contains("deployed") && !events.contains("status 403"), "{events}");
}

#[e2e(full, seconds = 30)]
fn only_an_update_moves_an_app_to_the_new_image_of_its_tag() {
    let (node, _registry, image) = deployed("BRAMBLE_READY_AFTER: 0s");
    let edit = |value: &str| {
        let change = format!(r#"{{"env": {{"EDIT": "{value}"}}}}"#);
        node.api("PATCH", "/v2/apps/shop/web", Some(&change)).expect(200);
        node.deployed();
        says(&node, "shop/web", "one");
    };
    let check = format!(r#"{{"images": ["{image}"], "policy": "check"}}"#);
    node.api("POST", "/v1/bramble/pulls", Some(&check)).expect(200);
    edit("after a check");
    node.succeeds(&["app", "update", "shop/web"]);
    says(&node, "shop/web", "two");
    assert!(node.succeeds(&["app", "history", "shop/web"]).contains(&format!("{image}: sha256:")));
    node.succeeds(&["app", "rollback", "shop/web", "--wait"]);
    edit("after a rollback");
}

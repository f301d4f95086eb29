//! Failover without the registry.

use super::{push, says, speaker};
use bramble_tests::{Node, Protection, RunningRegistry, e2e, eventually, require_registry};

#[e2e(full, seconds = 40, slots = 2)]
fn an_app_moves_without_its_registry_which_has_counted_one_pull() {
    require_registry();
    let node = Node::builder().name("first").start();
    let mut second = node.add_joined_agent(&node, "second", "127.0.0.1:7443", &[]);
    let registry = RunningRegistry::start(&node, "localhost:5000", &Protection::default());
    let image = registry.image("speaker:latest");
    push(&node, &speaker("one"), &image, &[]);
    node.succeeds(&["node", "drain", "first"]);
    // Only one node on a host can use cluster networks.
    node.succeeds(&[
        "run",
        "-d",
        "--name",
        "web",
        "--network",
        "host",
        "--init",
        "--restart",
        "always",
        &image,
    ]);
    says(&node, "web", "one");
    node.succeeds(&["node", "undrain", "first"]);
    eventually("the spare copy", || {
        let app = node.get("/v1/bramble/what-if?node=second")[0]["apps"][0].take();
        (app["outcome"] == "moves" && app["remedy"].is_null()).then_some(())
    });
    assert_eq!(registry.manifest_requests("GET"), 1);
    drop(registry);
    second.kill();
    node.until_connected("second", false);
    node.succeeds(&["node", "rm", "second", "--yes"]);
    says(&node, "web", "one");
}

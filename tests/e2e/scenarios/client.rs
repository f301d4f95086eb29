//! The client-only binary, with the steps that the `windows` journey runs under Wine.

use bramble_tests::{BusyboxImage, Node, bramble, e2e, repository_path, succeed};

#[e2e(slots = 2)]
fn the_client_only_binary_manages_a_cluster() {
    let node = Node::start();
    let added = node.bramble_with_input(&["user", "create", "ann", "admin"], b"ann-password");
    assert!(added.status.success(), "{added:?}");
    let fingerprint = node.succeeds(&["ca", "--fingerprint"]);
    let archive = BusyboxImage::new("app", &["sh"]).save(node.root());
    let mut steps = node.inside("python3");
    steps.arg("-B").arg(repository_path("tests/acceptance/client_steps.py"));
    steps.arg(bramble().with_file_name("bramble-client")).arg(node.root()).arg(archive);
    steps.args([fingerprint.trim(), "localhost"]).env("XDG_CONFIG_HOME", node.root());
    succeed(steps);
}

//! Runs the commands of the getting-started guide.

use bramble_tests::{BusyboxImage, Node, bramble, e2e, eventually};

const GUIDE: &str = include_str!("../../../docs/getting-started.md");

#[e2e(seconds = 20)]
fn the_commands_of_the_guide_succeed_in_order() {
    let node = Node::start();
    let server =
        BusyboxImage::new("nginx:alpine", &["busybox", "httpd", "-f", "-p", "80", "-h", "/www"]);
    node.load(&server.file("www/index.html", b"Welcome"));
    let binary = bramble();
    let path = format!("{}:{}", binary.parent().unwrap().display(), std::env::var("PATH").unwrap());
    let run = |script: &str| {
        let mut shell = node.inside("timeout");
        shell.args(["120", "sh", "-ec", &script.replace("sudo ", "")]).current_dir(node.root());
        shell.env("PATH", &path).env("BRAMBLE_RUN_DIR", node.run_dir()).env_remove("BRAMBLE_URL");
        shell.output().unwrap()
    };
    let blocks = GUIDE.split("```sh\n").skip(1).map(|rest| rest.split("```").next().unwrap());
    let mut has_served = false;
    for script in blocks {
        if script.starts_with("curl -f localhost") {
            // The gateway gets the new backends a moment after the deployment has finished.
            eventually(script, || (run(script).stdout == b"Welcome").then_some(()));
            has_served = true;
        } else {
            let output = run(script);
            assert!(output.status.success(), "{script}{output:?}");
        }
    }
    assert!(has_served, "the guide no longer sends a request to its app");
}

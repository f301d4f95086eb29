//! Credentials work, and stop working, on every kind of node.

use crate::cluster::{Cluster, sleep_app};
use bramble_tests::lab::can_set_up_lab;
use bramble_tests::{has_tools, succeed};
use std::process::Stdio;

#[test]
fn a_new_token_works_at_once_and_its_streams_end_with_it() {
    const MARK: &str = "77131";
    if !can_set_up_lab("tokens") || !has_tools("tokens", &["curl"]) {
        return;
    }
    let cluster = Cluster::form(3, 1);
    let leader = cluster.leader();
    let (root, follower) = (cluster.lab.node(leader), (leader + 1) % 3);
    root.succeeds(&["user", "add", "joe", "operate", "--no-password"]);
    cluster.write(&[leader], "POST", "/v2/apps", &sleep_app("web", MARK, 1));
    root.running("web", 1);
    let curl = |host: usize, token: &str, path: &str| {
        let mut curl = cluster.lab.node((host + 1) % 4).inside("curl");
        curl.args(["-sSf", "-H", &format!("Authorization: Bearer {}", token.trim())]);
        curl.arg(format!("http://{}:8080{path}", cluster.lab.address(host)));
        curl
    };
    for number in 0..20 {
        let token = root.succeeds(&["user", "token", "joe", &format!("t{number}")]);
        assert!(succeed(curl(follower, &token, "/v1/bramble/whoami")).contains("joe"));
    }

    let token = root.succeeds(&["user", "token", "joe", "shell"]);
    let open = |host: usize| {
        let mut exec =
            curl(host, &token, &format!("/v1/bramble/tasks/web/exec?arg=sleep&arg={MARK}9"));
        exec.args(["-X", "POST", "-H", "Connection: Upgrade", "-H", "Upgrade: bramble-exec/1"]);
        exec.stdout(Stdio::null()).spawn().expect("curl starts")
    };
    let mut shells = [leader, follower, 3].map(open);
    cluster.wait_for_sleepers(&format!("{MARK}9"), 3);
    root.succeeds(&["user", "rm", "joe"]);
    cluster.wait_for_sleepers(&format!("{MARK}9"), 0);
    for shell in &mut shells {
        cluster.wait_for("the connection ends", || shell.try_wait().expect("a child"));
    }
}

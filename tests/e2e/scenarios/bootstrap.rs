//! Unusable bootstrap files: the error explains the fix, and nothing is left behind.

use bramble_tests::{Node, bramble, e2e};
use serde_json::Value;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Runs `bramble cluster new` in a directory and returns the bootstrap file and the token.
fn new_cluster(directory: &Path, name: &str) -> (PathBuf, String) {
    let mut new = Command::new(bramble());
    let output = new.args(["cluster", "new", name, "--json", "--out"]).arg(directory).output();
    let output = output.expect("it runs");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let created: Value = serde_json::from_slice(&output.stdout).expect("JSON");
    let file = created["foundingFile"].as_str().expect("a path").into();
    (file, created["token"].as_str().expect("a token").into())
}

#[e2e]
fn an_unusable_bootstrap_file_stops_the_node_and_the_error_gives_the_fix() {
    let workspace = Node::builder().prepare();
    let (file, _) = new_cluster(workspace.root(), "home");
    let (_, foreign_token) = new_cluster(workspace.root(), "work");
    let valid = std::fs::read_to_string(&file).expect("text");
    let write = |name: &str, text: &str| {
        let path = workspace.root().join(name);
        std::fs::write(&path, text).expect("written");
        path
    };
    let (missing, directory) = (workspace.root().join("missing"), workspace.root().to_path_buf());
    let damaged = write("damaged", &valid[..valid.len() - 100]);
    let newer = write("newer", &valid.replace("version 1", "version 7"));
    let unrelated_file = write("other", "token = 1\n");
    let token = ["--token", foreign_token.as_str()];
    let cases: [(&str, &Path, &[&str], &[&str]); 7] = [
        ("up", &missing, &[], &["it is deleted after use", "--token", "cluster new"]),
        ("up", &directory, &[], &["failed to read bootstrap file"]),
        ("up", &damaged, &[], &["is corrupt", "copy it again"]),
        ("master", &newer, &[], &["version 7", "Upgrade bramble"]),
        ("up", &unrelated_file, &[], &["is not a bootstrap file", "copy it again"]),
        ("agent", &file, &[], &["an agent cannot bootstrap a cluster", "`bramble up`"]),
        ("up", &file, &token, &["the token does not match bootstrap file", "the token is enough"]),
    ];
    for (role, path, arguments, expected) in cases {
        let node = Node::builder().role(role).prepare();
        let output = node.up_command().arg("--founding").arg(path).args(arguments).output();
        let output = output.expect("it runs");
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(1), "{stderr}");
        let file = path.display().to_string();
        for fragment in expected.iter().chain([&file.as_str()]) {
            assert!(stderr.contains(fragment), "{fragment:?} is missing: {stderr}");
        }
        let created = ["identity/node.crt", "master"];
        let created = created.map(|name| node.data_dir().join(name).exists());
        assert_eq!(created, [false; 2], "{path:?} left state behind");
    }
    assert_eq!(std::fs::read_to_string(&file).expect("text"), valid, "the valid file is unchanged");
}

#[e2e]
fn a_cluster_member_ignores_bootstrap_files() {
    let mut node = Node::start();
    let (file, foreign_token) = new_cluster(node.root(), "other");
    let cluster_of = |node: &Node| node.get("/v1/bramble/status")["cluster"].clone();
    let cluster_id = cluster_of(&node);
    node.stop(nix::sys::signal::Signal::SIGTERM);
    for path in [file.clone(), node.root().join("nowhere")] {
        node.spawn_with(&["--founding", &path.display().to_string()]);
        bramble_tests::eventually("the node", || {
            (node.try_api("GET", "/v2/leader", None)?.status == 200).then_some(())
        });
        assert_eq!(cluster_of(&node), cluster_id);
        node.stop(nix::sys::signal::Signal::SIGTERM);
    }
    assert!(file.exists() && node.log().contains("belongs to another cluster"), "{}", node.log());

    // A token for another CA causes only a warning, because the cluster's own CA may have been
    // rotated.
    node.spawn_with(&["--token", &foreign_token]);
    bramble_tests::eventually("the node", || {
        (node.try_api("GET", "/v2/leader", None)?.status == 200).then_some(())
    });
    assert_eq!(cluster_of(&node), cluster_id);
    let log = node.log();
    let warned = log.lines().find(|line| line.contains("has NOT joined")).unwrap_or_default();
    let cluster_id = cluster_id.as_str().expect("an id");
    for fragment in
        ["WARN", cluster_id, &foreign_token[10..22], "bramble reset-identity", "omit --token"]
    {
        assert!(warned.contains(fragment), "{fragment:?} is missing: {log}");
    }
}

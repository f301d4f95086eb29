//! A deployment that misses its deadline returns to the last working revision, with its files and secrets.

use super::compose_files::project;
use super::local_paths::{error_of, started};
use super::project_record::here;
use bramble_tests::{Node, e2e, eventually, succeed};
use serde_json::Value;

fn write(node: &Node, [file, secret, variable]: [&str; 3]) {
    let check =
        "grep -q good /conf/a && grep -q good /run/secrets/key && echo $$MODE | grep -q good";
    let compose = format!(
        "services: {{web: {{image: app, stop_signal: KILL, restart: always, environment: {{MODE: {variable}}},
           command: \"sh -c '{check} && exec sleep 1000'\", volumes: ['./conf:/conf'], secrets: [key],
           labels: {{BRAMBLE_ROLLBACK_AFTER: 6s, BRAMBLE_READY_AFTER: 2s}}}}}}\nsecrets: {{key: {{file: ./key}}}}"
    );
    std::fs::create_dir_all(project(node, &[]).join("conf")).unwrap();
    project(node, &[("compose.yaml", &compose), ("conf/a", file), ("key", secret)]);
}

/// Deploys a broken revision, and returns once the history has its rollback.
fn break_with(node: &Node, inputs: [&str; 3]) {
    write(node, inputs);
    error_of(here(node, "up -d --wait"));
    // CI retries a failed job.
    drop(here(node, "up -d").output());
    eventually("the automatic rollback", || {
        let history: Value = serde_json::from_str(&succeed(here(node, "history --json"))).unwrap();
        (history.as_array()?.last()?["cause"] == "rollback").then_some(())
    });
}

#[e2e(seconds = 60)]
fn an_overdue_deployment_restores_files_secrets_and_definitions() {
    let node = started("n1");
    write(&node, ["good", "good", "good"]);
    succeed(here(&node, "up -d --wait --local-paths copy"));
    node.shell("shop/web", "printf own > /conf/b");
    let works = || {
        eventually("the working revision", || {
            let output = node.bramble(&[
                "exec",
                "shop/web",
                "sh",
                "-c",
                "cat /conf/* /run/secrets/key; echo $MODE",
            ]);
            (output.stdout == b"goodowngoodgood\n").then_some(())
        });
    };
    break_with(&node, ["bad", "good", "good"]);
    works();
    break_with(&node, ["good", "bad", "good"]);
    works();
    // The second deployment begins before the restored version is healthy.
    break_with(&node, ["good", "good", "bad-1"]);
    break_with(&node, ["bad", "good", "bad-2"]);
    works();
}

#[e2e(seconds = 30)]
fn a_rollback_skips_a_revision_whose_file_was_broken() {
    let node = started("n1");
    write(&node, ["good 1", "good", "good"]);
    succeed(here(&node, "up -d --wait --local-paths copy"));
    write(&node, ["bad", "good", "good"]);
    error_of(here(&node, "up -d --wait"));
    write(&node, ["good 2", "good", "good"]);
    succeed(here(&node, "up -d --wait"));
    succeed(here(&node, "rollback --wait"));
    assert_eq!(node.shell("shop/web", "cat /conf/a"), "good 1");
}

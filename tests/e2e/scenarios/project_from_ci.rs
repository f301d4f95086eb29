//! A user with the role `deploy` works on a project from a checkout.

use super::compose_files::project;
use super::local_paths::{error_of, started};
use super::project_record::{SERVICE, here};
use bramble_tests::{Node, bramble, e2e, eventually, succeed};
use std::path::Path;
use std::process::Command;

/// Returns a function that runs a command line as that user.
fn deployer<'a>(node: &'a Node, directory: &'a Path) -> impl Fn(&str) -> Command + 'a {
    node.succeeds(&["user", "create", "ci", "deploy:/shop", "--no-password"]);
    let (token, fingerprint) = (
        node.succeeds(&["user", "token", "ci", "deploy"]),
        node.succeeds(&["ca", "--fingerprint"]),
    );
    move |line| {
        let mut command = node.inside(&bramble().display().to_string());
        command.args(line.split(' ')).current_dir(directory);
        command.env("BRAMBLE_URL", "https://localhost:8080").env("BRAMBLE_TOKEN", token.trim());
        command.env("BRAMBLE_FINGERPRINT", fingerprint.trim());
        command
    }
}

#[e2e(seconds = 20)]
fn bound_paths_stay_as_they_are() {
    let node = started("n1");
    let file = |more: &str, mode: &str| {
        format!(
            "services: {{web: {{{SERVICE}, environment: [MODE={mode}], volumes: ['./page:/page:ro', './data:/data'{more}]}}}}"
        )
    };
    project(&node, &[("compose.yaml", &file("", "root")), ("page", "page ")]);
    succeed(here(&node, "up -d"));
    node.shell("shop/web", "printf 'own ' > /data/file");
    let checkout = node.root().join("checkout");
    std::fs::create_dir(&checkout).unwrap();
    let write = |name: &str, text: &str| std::fs::write(checkout.join(name), text).unwrap();
    let ci = deployer(&node, &checkout);
    write("compose.yaml", &file("", "ci"));
    write("page", "page ");
    let error = error_of(ci("deploy -p shop"));
    node.succeeds(&Vec::from_iter(error.rsplit('`').nth(1).unwrap().split(' ').skip(1)));
    succeed(ci("deploy -p shop --wait"));
    let read = || node.shell("shop/web", "cat /page /data/file; printf $MODE");
    assert_eq!(read(), "page own ci");

    write("compose.yaml", &file("", "later"));
    write("page", "other");
    assert!(
        error_of(ci("deploy -p shop")).contains("differ from those that are bound on n1: ./page.")
    );
    write("page", "page ");
    write("compose.yaml", &file(", './new:/new'", "later"));
    assert!(error_of(ci("deploy -p shop")).contains("as root"));
    write("compose.yaml", &file("", "later").replace(":ro", ""));
    node.succeeds(&[
        "grant",
        "create",
        "/shop",
        &format!("path:{}/shop/page", node.root().display()),
    ]);
    assert!(error_of(ci("deploy -p shop")).contains("root's permission"));
    assert_eq!(read(), "page own ci");
    succeed(here(&node, "up -d --wait"));
    assert_eq!(read(), "page own root");
}

#[e2e(seconds = 20)]
fn a_checkout_deletes_nothing_that_the_app_wrote_while_its_path_was_bound() {
    let node = started("n1");
    let file = format!("services: {{web: {{{SERVICE}, volumes: ['./data:/data']}}}}");
    let checkout = node.root().join("checkout");
    for directory in [project(&node, &[]), checkout.clone()] {
        std::fs::create_dir_all(directory.join("data")).unwrap();
        std::fs::write(directory.join("compose.yaml"), &file).unwrap();
        std::fs::write(directory.join("data/config"), "1 ").unwrap();
    }
    succeed(here(&node, "up -d"));
    node.shell("shop/web", "printf photo > /data/photo");
    succeed(here(&node, "stop"));
    succeed(here(&node, "up -d --local-paths copy"));
    let ci = deployer(&node, &checkout);
    for (config, restarts) in [("1 ", false), ("2 ", true), ("2 ", false)] {
        std::fs::write(checkout.join("data/config"), config).unwrap();
        let summary = succeed(ci("compose -p shop up -d --wait --overwrite-files"));
        assert_eq!(summary.contains("recreated"), restarts, "{config}: {summary}");
        assert_eq!(node.shell("shop/web", "cat /data/*"), format!("{config}photo"));
    }
}

#[e2e(seconds = 25)]
fn a_scheduled_service_and_a_one_off_run_belong_to_the_project() {
    let node = started("n1");
    let file = |dump: &str| {
        format!(
            "services:\n  web: {{{SERVICE}, volumes: ['data:/d']}}\n{dump}volumes: {{data: {{}}, dumps: {{}}}}"
        )
    };
    let dump = "  dump: {image: app, command: sh -c 'nslookup web; printf $$WORD > /d/dump', environment: [WORD=saved], \
                volumes: ['data:/d', 'dumps:/dumps'], x-bramble: {schedule: '0 3 1 1 *', time_zone: Asia/Seoul}}\n";
    let directory = project(&node, &[("compose.yaml", &file(dump))]);
    let ci = deployer(&node, &directory);
    assert!(succeed(ci("compose up -d")).contains("/shop/dump: scheduled"));
    assert!(succeed(ci("compose up -d")).contains("/shop/dump: up to date"));
    let job = || {
        node.get("/v1/bramble/jobs")
            .as_array()
            .unwrap()
            .iter()
            .find(|job| job["name"] == "shop/dump")
            .cloned()
    };
    assert!(job().unwrap()["next"].as_str().unwrap().contains("-12-31T18:00"));
    succeed(ci("job run shop/dump"));
    eventually("the run", || (job()?["last"] == "succeeded").then_some(()));
    for service in ["web", "dump"] {
        assert_eq!(succeed(ci(&format!("compose run --rm -T {service} cat /d/dump"))), "saved");
    }

    project(
        &node,
        &[("compose.yaml", &file(&dump.replace("image: app", "image: app, network_mode: host")))],
    );
    for line in ["compose up -d", "compose run --rm dump"] {
        assert!(error_of(ci(line)).contains("needs the grant"), "{line}");
    }
    project(&node, &[("compose.yaml", &file(""))]);
    succeed(ci("compose up -d --remove-orphans"));
    assert_eq!(job(), None);
    succeed(ci("compose rollback"));
    let by_name = |line: &str| {
        let mut command = ci(&format!("compose -p shop {line}"));
        command.current_dir(node.root());
        succeed(command)
    };
    by_name("stop");
    assert_eq!(job().unwrap()["disabled"], true);
    by_name("start");
    assert_eq!(job().unwrap()["disabled"], false);
    by_name("down --volumes");
    assert_eq!((job(), node.succeeds(&["volume", "ls", "-q"]).as_str()), (None, ""));
}

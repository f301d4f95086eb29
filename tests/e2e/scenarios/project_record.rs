//! A project's record and revisions.

use super::compose_files::project;
use super::local_paths::{compose, error_of, started};
use bramble_tests::{BusyboxImage, Node, bramble, e2e, eventually, succeed};
use serde_json::json;
use std::process::Command;

pub(super) const SERVICE: &str =
    "image: app, stop_signal: KILL, x-bramble: {labels: {BRAMBLE_READY_AFTER: 0s}}";

/// Runs a command in the project's directory.
pub(super) fn here(node: &Node, line: &str) -> Command {
    compose(node, &project(node, &[]), &Vec::from_iter(line.split(' ')))
}

/// Runs a command without the project's files.
fn elsewhere(node: &Node, line: &str) -> Command {
    compose(node, node.root(), &Vec::from_iter(["-p", "shop"].into_iter().chain(line.split(' '))))
}

#[e2e(seconds = 20)]
fn a_project_works_without_its_files_until_it_is_forgotten() {
    let node = started("n1");
    let file = format!("services: {{web: {{{SERVICE}, environment: {{MODE: $MODE}}}}}}");
    for variables in ["MODE=one", "MODE=two"] {
        project(&node, &[("compose.yaml", &file), (".env", variables)]);
        succeed(here(&node, "up -d --wait"));
    }
    let mode = || node.shell("shop/web", "printf $MODE");
    succeed(elsewhere(&node, "rollback --wait"));
    assert_eq!(mode(), "one");
    let mut history = compose(&node, node.root(), &["history"]);
    history.env("COMPOSE_PROJECT_NAME", "shop");
    assert!(succeed(history).contains("rolled back"));
    assert!(error_of(elsewhere(&node, "forget")).contains("down"));
    succeed(elsewhere(&node, "down"));
    succeed(elsewhere(&node, "up -d --wait"));
    assert_eq!(mode(), "one");
    succeed(elsewhere(&node, "save copy"));
    assert_eq!(std::fs::read_to_string(node.root().join("copy/compose.yaml")).unwrap(), file);

    let path = "/v1/bramble/projects/shop/source";
    let edit = json!({"basis": node.get(path)["basis"], "files": {"compose.yaml": file, ".env": "MODE=edited"}});
    node.api("PUT", path, Some(&edit.to_string())).expect(200);
    node.deployed();
    let error = error_of(here(&node, "up -d"));
    assert!(error.contains("--yes"), "{error}");
    assert_eq!(mode(), "edited");
    succeed(here(&node, "up -d --wait --yes"));
    assert_eq!(mode(), "two");

    succeed(elsewhere(&node, "down"));
    succeed(elsewhere(&node, "forget"));
    assert_eq!(node.get("/v1/bramble/projects")["projects"], json!({}));
}

#[e2e(seconds = 10)]
fn a_service_keeps_running_if_its_new_version_cannot_start() {
    let node = started("n1");
    project(&node, &[("compose.yaml", &format!("services: {{web: {{{SERVICE}}}}}"))]);
    succeed(here(&node, "up -d --wait"));
    let before = node.get("/v2/apps/shop/web")["app"]["version"].take();
    for (key, problem) in [
        ("mem_reservation: 900g", "fits on no reachable node"),
        ("secrets: [key]", "wait for shop/key"),
    ] {
        let file = format!(
            "services: {{web: {{{SERVICE}, {key}}}}}\nsecrets: {{key: {{file: ./missing}}}}"
        );
        project(&node, &[("compose.yaml", &file)]);
        let error = error_of(here(&node, "up -d"));
        assert!(error.contains(problem), "{error}");
        assert_eq!(node.get("/v2/apps/shop/web")["app"]["version"], before);
    }
    node.succeeds(&["node", "drain", "n1"]);
    assert!(error_of(here(&node, "restart")).contains("n1 is drained"));
    assert_eq!(node.get("/v2/apps/shop/web")["app"]["version"], before);
}

#[e2e(seconds = 15)]
fn a_groups_user_sends_files_to_its_own_project_only() {
    let node = started("n1");
    node.succeeds(&["user", "create", "ci", "deploy:/shop", "--no-password"]);
    let token = node.succeeds(&["user", "token", "ci", "deploy"]);
    let fingerprint = node.succeeds(&["ca", "--fingerprint"]);
    let file =
        format!("services: {{web: {{{SERVICE}, volumes: ['./page:/page:ro', './state:/state']}}}}");
    let directory = project(&node, &[("compose.yaml", &file), ("page", "one "), ("state", "two")]);
    let deploy = |name: &str| {
        let mut command = node.inside(&bramble().display().to_string());
        command.args(["deploy", "--wait", "-p", name]).current_dir(&directory);
        command.env("BRAMBLE_URL", "https://localhost:8080").env("BRAMBLE_TOKEN", token.trim());
        command.env("BRAMBLE_FINGERPRINT", fingerprint.trim());
        command
    };
    succeed(deploy("shop"));
    assert_eq!(node.shell("shop/web", "cat /page /state"), "one two");
    error_of(deploy("blog"));
    assert!(!node.succeeds(&["image", "ls"]).contains("blog"));

    let images = node.get("/v1/bramble/images");
    let mut names =
        images.as_array().unwrap().iter().filter_map(|image| image["reference"].as_str());
    let private = names.find(|name| name.contains("/shop:")).unwrap();
    node.api("PUT", "/v1/bramble/users/ci", Some(r#"{"rights": {"/blog": "operate"}}"#))
        .expect(200);
    project(&node, &[("compose.yaml", &format!("services: {{web: {{image: '{private}'}}}}"))]);
    println!("{}", error_of(deploy("blog")));
    node.api("GET", "/v2/apps/blog/web", None).expect(404);
}

#[e2e(seconds = 20)]
fn a_rollback_skips_failed_revisions_and_protects_the_data_of_a_project_that_is_down() {
    let node = started("n1");
    node.load(&BusyboxImage::new("newer", &["sleep", "1000"]));
    let up = |service: &str| {
        project(
            &node,
            &[("compose.yaml", &format!("services: {{{service}}}\nvolumes: {{data: {{}}}}"))],
        );
        here(&node, "-p shop up -d --wait --remove-orphans").output().unwrap();
    };
    up(&format!("db: {{{SERVICE}, volumes: ['data:/d']}}"));
    for code in [1, 2] {
        up(&format!(
            "db: {{image: app, volumes: ['data:/d', /anonymous], command: sh -c 'exit {code}'}}"
        ));
        eventually("the failure", || {
            let app = node.get("/v2/apps/shop/db")["app"].take();
            (app["lastTaskFailure"]["version"] == app["version"]).then_some(())
        });
    }
    succeed(here(&node, "rollback --wait"));
    assert_eq!(node.get("/v2/apps/shop/db")["app"]["args"], json!(null));

    up("renamed: {image: newer, stop_signal: KILL, volumes: ['data:/d']}");
    assert!(error_of(here(&node, "rollback")).contains("--allow-volumes"));
    succeed(here(&node, "down"));
    assert!(error_of(here(&node, "rollback")).contains("--allow-volumes"));
}

#[e2e(seconds = 20)]
fn a_project_that_is_down_keeps_its_local_files() {
    let node = started("n1");
    let file = format!("services: {{web: {{{SERVICE}, volumes: ['./page:/page:ro']}}}}");
    let directory = project(&node, &[("compose.yaml", &file), ("page", "text")]);
    succeed(here(&node, "up -d"));
    node.succeeds(&["rm", "--group", "shop", "--wait"]);
    succeed(elsewhere(&node, "up -d --wait"));
    succeed(here(&node, "down"));
    assert!(error_of(elsewhere(&node, "up -d")).contains("project's directory"));

    succeed(here(&node, "up -d --local-paths copy"));
    std::fs::remove_file(directory.join("page")).unwrap();
    assert!(error_of(here(&node, "up -d")).contains("./page does not exist"));
    succeed(here(&node, "down --volumes"));
    succeed(elsewhere(&node, "down --volumes"));
    node.succeeds(&["image", "prune"]);
    node.load(&BusyboxImage::new("app", &["sleep", "1000"]));
    succeed(elsewhere(&node, "up -d --wait"));
    assert_eq!(node.shell("shop/web", "cat /page"), "text");
}

#[e2e(seconds = 15)]
fn a_project_is_inspected_by_its_name_and_a_mistyped_node_is_refused() {
    let node = started("n1");
    let file = format!(
        "services: {{web: {{{SERVICE}, volumes: ['./files:/f']}}, db: {{{SERVICE}, volumes: ['data:/d']}}}}\n\
         volumes: {{data: {{}}}}"
    );
    project(&node, &[("compose.yaml", &file)]);
    succeed(here(&node, "up -d --wait"));
    let why = node.succeeds(&["why", "shop"]);
    assert!(why.contains("/shop/web: 1/1") && why.contains("/shop/db: 1/1"), "{why}");
    assert_eq!(node.succeeds(&["volume", "ls", "-q"]), "shop_data\n");
    let warns = |line| {
        let output = here(&node, line).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8_lossy(&output.stderr).contains("another directory")
    };
    assert_eq!([warns("save copy"), warns("save . --force")], [true, false]);

    for line in ["settings --node ", "ps --filter node=", "events --since 1h --node "] {
        let [known, unknown] = ["n1", "n2"].map(|name| format!("{line}{name}"));
        node.succeeds(&Vec::from_iter(known.split(' ')));
        assert!(node.fails(&Vec::from_iter(unknown.split(' '))).contains("no node named n2"));
    }
}

#[e2e(seconds = 15)]
fn a_name_does_not_deploy_the_file_of_another_project() {
    let node = started("n1");
    let file = format!("services: {{web: {{{SERVICE}}}}}");
    project(&node, &[("compose.yaml", &file)]);
    succeed(here(&node, "up -d"));
    let in_directory = |path: &str, line: &str| {
        let directory = node.root().join(path);
        std::fs::create_dir_all(&directory).unwrap();
        std::fs::write(directory.join("compose.yaml"), &file).unwrap();
        compose(&node, &directory, &Vec::from_iter(line.split(' ')))
    };
    succeed(in_directory("blog", "up -d"));
    assert!(error_of(in_directory("blog", "-p shop up -d")).contains("another project"));
    succeed(in_directory("blog", "-p blog-staging up -d"));
    succeed(in_directory("blog", "-p blog-staging up -d"));
    succeed(in_directory("checkout/shop", "-p shop up -d"));
    succeed(in_directory("blog", "-f compose.yaml -p shop up -d"));
}

#[e2e(seconds = 20)]
fn a_service_stays_exited_after_its_restart_attempts() {
    let node = started("n1");
    let file = "services: {web: {image: app, restart: 'on-failure:2', command: sh -c 'echo run >> /log/runs; exit 3', \
                volumes: ['./log:/log']}}";
    let runs = project(&node, &[("compose.yaml", file)]).join("log/runs");
    succeed(here(&node, "up -d"));
    eventually("the last attempt", || {
        let why = node.get("/v1/bramble/why/shop/web");
        let is_idle = ["running", "staging", "waiting"].iter().all(|count| why[count] == 0);
        (is_idle && why["ends"].as_array()?.len() >= 3).then_some(())
    });
    assert_eq!(std::fs::read_to_string(runs).unwrap(), "run\n".repeat(3));
}

#[e2e(seconds = 20)]
fn only_a_stated_size_can_be_outgrown() {
    let node = started("n1");
    node.load(&BusyboxImage {
        volumes: vec!["/image".into()],
        ..BusyboxImage::new("db", &["sleep", "1000"])
    });
    let file = "services: {db: {image: db, stop_signal: KILL, volumes: ['stated:/stated', 'free:/free']}}\n\
                volumes: {free: {}, stated: {x-bramble: {size: 16M}}}";
    project(&node, &[("compose.yaml", file)]);
    succeed(here(&node, "up -d"));
    node.shell(
        "shop/db",
        "for path in image free stated; do dd if=/dev/zero of=/$path/big bs=1M count=20; done",
    );
    let report = eventually("the alert", || {
        let report = String::from_utf8(node.bramble(&["doctor"]).stdout).unwrap();
        report.contains("shop_stated has outgrown").then_some(report)
    });
    assert_eq!(report.matches("has outgrown").count(), 1, "{report}");
}

//! A revision has the files and images that were deployed, and a deployment reports its own outcome.

use super::compose_files::project;
use super::full_backup::text;
use super::local_paths::{error_of, started};
use super::project_record::{SERVICE, here};
use bramble_tests::{BusyboxImage, Node, e2e, eventually, succeed};

fn deploy(node: &Node, arguments: &[&str]) -> std::process::Command {
    let mut command = node.command(&[&["deploy", "--wait"], arguments].concat());
    command.current_dir(project(node, &[]));
    command
}

#[e2e(seconds = 25)]
fn a_broken_file_fails_its_deployment_and_is_rolled_back() {
    let node = started("n1");
    let command = "sh -c 'grep -q good /conf/a && exec sleep 1000'";
    let file = format!(
        "services: {{web: {{{SERVICE}, restart: always, command: \"{command}\", volumes: ['./conf:/conf']}}}}"
    );
    std::fs::create_dir(project(&node, &[("compose.yaml", &file)]).join("conf")).unwrap();
    project(&node, &[("conf/a", "good 1 "), ("conf/b", "sent ")]);
    succeed(deploy(&node, &[]));
    node.shell("shop/web", "printf own > /conf/c");
    let read = || node.shell("shop/web", "cat /conf/*");

    project(&node, &[("conf/a", "bad"), ("conf/added", "")]);
    assert!(error_of(deploy(&node, &[])).contains("a task failed"));
    eventually("the stored outcome", || {
        node.succeeds(&["why", "shop/web"]).contains("last deployment failed").then_some(())
    });
    succeed(here(&node, "rollback --wait"));
    assert_eq!(node.shell("shop/web", "ls /conf"), "a\nb\nc\n");
    assert_eq!(read(), "good 1 sent own");

    error_of(deploy(&node, &[]));
    project(&node, &[("conf/a", "good 2 ")]);
    succeed(deploy(&node, &[]));
    assert_eq!(read(), "good 2 sent own");
    assert!(!node.succeeds(&["why", "shop/web"]).contains("last deployment failed"));
}

#[e2e(seconds = 30, slots = 2)]
fn an_image_that_was_loaded_again_is_deployed_rolled_back_and_backed_up() {
    let mut node = Node::builder().name("old").start();
    let load = |version: &str| {
        node.load(&BusyboxImage::new("app", &["sleep", "1000"]).file("version", version.as_bytes()))
    };
    let version = |node: &Node| node.shell("shop/web", "cat /version");
    load("1");
    project(&node, &[("compose.yaml", &format!("services: {{web: {{{SERVICE}}}}}"))]);
    succeed(deploy(&node, &[]));
    load("2");
    let task = node.tasks("shop/web")[0]["id"].clone();
    node.api("DELETE", "/v2/apps/shop/web/tasks", None).expect(200);
    eventually("the next task", || (node.running("shop/web", 1)[0]["id"] != task).then_some(()));
    assert_eq!(version(&node), "1");
    succeed(deploy(&node, &[]));
    assert_eq!(version(&node), "2");
    node.succeeds(&["image", "prune"]);
    succeed(here(&node, "rollback --wait"));
    assert_eq!(version(&node), "1");

    let backups = node.root().join("backups");
    node.succeeds(&["backup", "create", "--all", text(&backups), "--unencrypted"]);
    assert!(node.down().status.success());
    let new = Node::builder().name("new").start();
    new.until_connected("new", true);
    new.succeeds(&["restore", "--all", text(&backups), "--yes"]);
    assert_eq!(version(&new), "1");
    new.succeeds(&["app", "update", "shop"]);
    assert_eq!(version(&new), "2");
}

#[e2e(seconds = 15)]
fn an_unchanged_project_takes_two_requests() {
    let node = started("n1");
    let file = format!(
        "services: {{web: {{{SERVICE}, secrets: [key], volumes: ['./page:/page:ro', './state:/state']}}}}\n\
         secrets: {{key: {{file: ./key}}}}"
    );
    project(&node, &[("compose.yaml", &file), ("page", "1"), ("state", "2"), ("key", "3")]);
    succeed(here(&node, "up -d --wait --local-paths copy"));
    let count = || {
        node.get("/metrics")["counters"]["marathon.http.requests.counter"]["count"]
            .as_u64()
            .unwrap()
    };
    let (first, second) = (count(), count());
    succeed(here(&node, "up -d --wait"));
    let third = count();
    assert_eq!(third - second - (second - first), 2);
    succeed(here(&node, "down"));
    let requests = count() - third - (second - first);
    // One changes the project, and one withdraws this node's permission for bound paths. The wait is repeated if it
    // has returned to report progress.
    assert!((3..=4).contains(&requests), "{requests}");
}

#[e2e(seconds = 15)]
fn lists_can_be_limited_to_one_project() {
    let node = started("n1");
    project(&node, &[("compose.yaml", &format!("services: {{web: {{{SERVICE}}}}}"))]);
    for name in ["shop", "blog"] {
        succeed(here(&node, &format!("-p {name} up -d --wait")));
    }
    for path in [
        "/v2/apps?name=shop-web-1",
        "/v2/apps?name=shop",
        "/v2/tasks?prefix=/shop/",
        "/v1/bramble/containers?prefix=/shop/",
        "/v1/bramble/networks?members=true&prefix=/shop/",
    ] {
        let list = node.get(path).to_string();
        assert!(list.contains("/shop/web") && !list.contains("blog"), "{path}: {list}");
    }
    node.succeeds(&["exec", "shop-web-1", "sh", "-c", "exit 0"]);
    let events = node.get("/v1/bramble/events").to_string();
    assert!(events.contains("ran a command for local user"), "{events}");
}

#[e2e(seconds = 20)]
fn only_the_changes_of_a_read_only_directory_are_sent() {
    let node = started("n1");
    let file = format!("services: {{web: {{{SERVICE}, volumes: ['./site:/site:ro']}}}}");
    let site = project(&node, &[("compose.yaml", &file)]).join("site");
    std::fs::create_dir_all(site.join("old")).unwrap();
    project(
        &node,
        &[("site/large", &"x".repeat(1 << 20)), ("site/old/page", "old"), ("site/page", "1")],
    );
    succeed(deploy(&node, &[]));
    std::fs::remove_dir_all(site.join("old")).unwrap();
    for page in ["2", "3"] {
        project(&node, &[("site/page", page)]);
        let output = deploy(&node, &[]).output().unwrap();
        assert!(
            String::from_utf8_lossy(&output.stderr).contains("the changes of ./site (1 B)"),
            "{output:?}"
        );
        assert_eq!(
            node.shell("shop/web", "cd /site; ls -A; wc -c < large; cat page"),
            format!("large\npage\n1048576\n{page}")
        );
    }
    succeed(here(&node, "rollback 1 --wait"));
    assert_eq!(node.shell("shop/web", "cat /site/page /site/old/page"), "1old");
}

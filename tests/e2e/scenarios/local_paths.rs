//! The local paths of Compose projects, copied and bound, and the settings that remove obstacles.

use crate::scenarios::compose_files::{deploy, project};
use crate::scenarios::full_backup::text;
use bramble_tests::{BusyboxImage, Node, e2e, eventually, succeed};
use serde_json::json;
use std::path::Path;
use std::process::Command;

const PROJECT: &str = "services: {web: {image: app, init: true, volumes: ['./config:/config', './state.db:/state.db'], \
                       x-bramble: {labels: {BRAMBLE_READY_AFTER: 0s}}}}";

pub fn started(name: &str) -> Node {
    let node = Node::builder().name(name).start();
    node.load(&BusyboxImage::new("app", &["sleep", "1000"]));
    node
}

fn shop(node: &Node) -> std::path::PathBuf {
    std::fs::create_dir_all(node.root().join("shop/config")).unwrap();
    project(
        node,
        &[
            ("compose.yaml", PROJECT),
            ("config/a", "a1 "),
            ("config/b", "b1 "),
            ("state.db", "local "),
        ],
    )
}

pub fn compose(node: &Node, directory: &Path, arguments: &[&str]) -> Command {
    let mut command = node.command(&[&["compose"], arguments].concat());
    command.current_dir(directory);
    command
}

pub fn error_of(mut command: Command) -> String {
    let output = command.output().unwrap();
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    String::from_utf8_lossy(&output.stderr).into()
}

#[e2e(seconds = 20)]
fn a_deployment_sends_changed_files_and_keeps_those_of_the_app() {
    let node = started("n1");
    let directory = shop(&node);
    deploy(&node, &directory, &["--wait"]);
    let read = || node.shell("shop/web", "cat /config/* /state.db");
    node.shell("shop/web", "printf 'own ' > /config/c; printf app > /state.db");
    project(&node, &[("config/a", "a2 ")]);
    std::fs::remove_file(directory.join("config/b")).unwrap();
    deploy(&node, &directory, &["--wait"]);
    assert_eq!(read(), "a2 own app");

    let task = node.tasks("shop/web")[0]["id"].clone();
    let unchanged = compose(&node, &directory, &["up", "-d"]).output().unwrap();
    assert!(unchanged.status.success() && unchanged.stderr.is_empty(), "{unchanged:?}");
    project(&node, &[("config/a", "a3 "), ("state.db", "mine")]);
    let error = error_of(compose(&node, &directory, &["up", "-d"]));
    assert!(error.contains("./state.db") && error.contains("--overwrite-files"), "{error}");
    assert_eq!((read().as_str(), &node.tasks("shop/web")[0]["id"]), ("a2 own app", &task));
    deploy(&node, &directory, &["--wait", "--overwrite-files"]);
    assert_eq!(read(), "a3 own mine");

    std::fs::remove_file(directory.join("config/a")).unwrap();
    assert!(error_of(compose(&node, &directory, &["up", "-d"])).contains("none of the files"));
    assert_eq!(read(), "a3 own mine");
    project(&node, &[("config/a", "a3 ")]);

    let error = error_of(compose(&node, &directory, &["up", "-d", "--local-paths", "bind"]));
    assert!(error.contains("volume export shop_local-"), "{error}");
    succeed(compose(&node, &directory, &["down", "--volumes"]));
    assert!(!node.succeeds(&["images"]).contains("files.bramble.invalid"));
    succeed(compose(&node, &directory, &["up", "-d"]));
    assert_eq!(read(), "a3 own mine");
}

#[e2e(seconds = 30, slots = 2)]
fn root_binds_exactly_the_projects_paths_and_backups_include_them() {
    let mut node = started("old");
    let directory = shop(&node);
    succeed(compose(&node, &directory, &["up", "-d"]));
    node.shell("shop/web", "printf 'own ' > /config/c; printf app > /state.db");
    assert_eq!(std::fs::read_to_string(directory.join("config/c")).unwrap(), "own ");

    let mut wider = node.get("/v2/apps/shop/web")["app"].clone();
    wider["container"]["volumes"][0]["external"]["name"] = json!(text(&directory));
    let wider = json!({"id": "/shop/thief", "container": wider["container"], "constraints": wider["constraints"], "networks": [{"mode": "container/bridge"}]});
    let refused = node.bramble_with_input(&["deploy", "-", "--wait"], wider.to_string().as_bytes());
    assert!(
        String::from_utf8_lossy(&refused.stderr).contains("is not bound for this app"),
        "{refused:?}"
    );
    node.succeeds(&["rm", "shop/thief", "--wait"]);

    let backups = node.root().join("backups");
    let full = ["backup", "create", "--all", text(&backups), "--unencrypted", "--pause"];
    assert!(node.fails(&full[..5]).contains("Add --pause"));
    let task = node.tasks("shop/web")[0]["id"].clone();
    assert_eq!(node.succeeds(&full).matches("paused").count(), 2);
    eventually("the task after the pause", || {
        node.tasks("shop/web")
            .iter()
            .find(|new| new["state"] == "TASK_RUNNING" && new["id"] != task)
            .cloned()
    });
    let partial = ["backup", "create", "--all", "--unencrypted", "--exclude", text(&directory)];
    assert!(
        node.succeeds(
            &[&partial[..3], &[text(&node.root().join("partial"))], &partial[3..]].concat()
        )
        .contains("was excluded")
    );
    assert!(node.down().status.success());
    std::fs::remove_dir_all(&directory).unwrap();
    let new = Node::builder().name("new").start();
    new.until_connected("new", true);
    // The backup has root's grants, so host volumes stay disabled.
    new.succeeds(&["restore", "--all", text(&backups), "--yes"]);
    assert_eq!(new.shell("shop/web", "cat /config/* /state.db"), "a1 b1 own app");
    succeed(compose(&new, new.root(), &["-p", "shop", "save", "saved"]));
    assert_eq!(std::fs::read_to_string(new.root().join("saved/compose.yaml")).unwrap(), PROJECT);

    new.succeeds(&["rm", "--group", "shop", "--wait"]);
    assert!(new.succeeds(&full).contains("/state.db"));
    succeed(compose(&new, new.root(), &["-p", "shop", "up", "-d", "--wait"]));
    assert_eq!(new.shell("shop/web", "cat /state.db"), "app");
}

#[e2e(seconds = 20)]
fn up_launches_a_service_again_after_its_path_has_returned() {
    let node = started("n1");
    let directory = shop(&node);
    succeed(compose(&node, &directory, &["up", "-d"]));
    let (file, aside) = (directory.join("state.db"), directory.join("aside"));
    std::fs::rename(&file, &aside).unwrap();
    node.api("DELETE", "/v2/apps/shop/web/tasks", None).expect(200);
    eventually("a launch delay that outlasts the next command", || {
        let queue = node.get("/v2/queue");
        (queue["queue"][0]["delay"]["timeLeftSeconds"].as_u64()? >= 3).then_some(())
    });
    std::fs::rename(&aside, &file).unwrap();
    succeed(compose(&node, &directory, &["up", "-d"]));
    assert_eq!(node.shell("shop/web", "cat /state.db"), "local ");
}

#[e2e(seconds = 20)]
fn the_command_in_the_error_removes_all_obstacles() {
    let node = started("n1");
    node.succeeds(&["run", "-d", "--init", "--name", "bystander", "app"]);
    let task = node.tasks("bystander")[0]["id"].clone();
    let service = "image: app, command: httpd -f -h /host, stop_signal: KILL, cap_add: [NET_ADMIN], ports: ['8080:80']";
    let file = format!(
        "services: {{web: {{{service}, volumes: ['{}:/host:ro']}}}}",
        text(&node.root().join("shop"))
    );
    let directory = project(&node, &[("compose.yaml", &file)]);
    let error = error_of(compose(&node, &directory, &["up", "-d"]));
    let command = error.rsplit('`').nth(1).unwrap_or_else(|| panic!("{error}"));
    assert_eq!(
        command,
        "bramble settings allow-host-volumes=true allow-privileged=true api-port=8880"
    );
    let changed = node.bramble(&command.split(' ').skip(1).collect::<Vec<_>>());
    assert!(changed.status.success() && changed.stderr.is_empty(), "{changed:?}");
    succeed(compose(&node, &directory, &["up", "-d"]));
    let get = |url: &str| {
        Some(node.inside("curl").args(["-sf", url]).output().unwrap().stdout)
            .filter(|body| !body.is_empty())
    };
    assert_eq!(
        eventually("the app at port 8080", || get("127.0.0.1:8080/compose.yaml")),
        file.as_bytes()
    );
    assert!(
        String::from_utf8(get("127.0.0.1:8880/v2/tasks").unwrap())
            .unwrap()
            .contains(task.as_str().unwrap())
    );
    assert!(
        node.fails(&["settings", "api-port=default"]).contains("port 8080 is used by /shop/web")
    );
}

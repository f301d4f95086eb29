//! The data of Compose projects: named volumes, local files, secrets and one-shot services.

use crate::scenarios::compose_files::{deploy, project};
use bramble_tests::{BusyboxImage, Node, bramble, e2e, eventually, previous_release, succeed};
use nix::sys::signal::Signal;
use std::os::unix::fs::PermissionsExt;

const PROJECT: &str = "
x-app: &app
  image: app
  init: true
  stop_grace_period: 1s
  x-bramble: {labels: {BRAMBLE_READY_AFTER: 0s}}
services:
  migrate:
    <<: *app
    command: [sh, -c, 'sleep 1; echo migrated >> /d/log']
    volumes: ['data:/d']
  web:
    <<: *app
    user: '65534'
    command: [sh, -c, 'cp /d/log /dev/shm/at-start; exec sleep 1000']
    depends_on: {migrate: {condition: service_completed_successfully}, probe: {}}
    volumes: ['data:/d', './site:/site:ro', './run.sh:/run.sh', './state:/state']
    secrets: [key]
    configs: [inline]
  probe: # healthy only after web has started
    <<: *app
    healthcheck: {test: [CMD, ping, -c1, web], interval: 1s, start_period: 1h}
  everywhere:
    <<: *app
    network_mode: host
    deploy: {mode: global}
volumes: {data: {}}
secrets: {key: {file: ./key.txt}}
configs: {inline: {content: 'from the file'}}
";

#[e2e(seconds = 30)]
fn a_project_gets_its_files_and_volumes_and_waits_for_its_migration() {
    let node = Node::start();
    node.load(&BusyboxImage::new("app", &["sleep", "1000"]));
    for directory in ["site", "state"] {
        std::fs::create_dir_all(node.root().join("shop").join(directory)).unwrap();
    }
    let files =
        [("run.sh", "#!/bin/sh\necho ran"), ("key.txt", "secret"), ("compose.yaml", PROJECT)];
    let directory = project(&node, &files);
    project(&node, &[("site/index.html", "one"), ("state/seed", "first")]);
    std::fs::set_permissions(directory.join("run.sh"), PermissionsExt::from_mode(0o755)).unwrap();
    let plan = deploy(&node, &directory, &["--dry-run"]);
    assert!(plan.contains("shop_data: new"), "{plan}");
    assert_eq!(node.get("/v1/bramble/volumes").as_array().unwrap().len(), 0);

    deploy(&node, &directory, &["--wait"]);
    let read =
        "cat /dev/shm/at-start /site/index.html /state/seed /run/secrets/key /inline; /run.sh";
    assert_eq!(node.shell("shop/web", read), "migrated\nonefirstsecretfrom the fileran\n");
    assert!(node.succeeds(&["why", "shop/migrate"]).contains("1 completed"));
    let task = node.tasks("shop/web")[0]["id"].clone();
    project(&node, &[("site/index.html", "one"), ("state/seed", "first")]);
    deploy(&node, &directory, &["--wait"]);
    assert_eq!(node.tasks("shop/web")[0]["id"], task, "unchanged files restart nothing");

    // Adding a volume and a limit keeps the data, and so does removing the project.
    let changed =
        PROJECT.replace("'./state:/state']", "'./state:/state', 'extra:/e']\n    mem_limit: 64m");
    project(
        &node,
        &[("site/index.html", "two"), ("state/seed", "second"), ("compose.yaml", &changed)],
    );
    deploy(&node, &directory, &["--wait"]);
    let read = "cat /d/log /site/index.html /state/seed";
    assert_eq!(node.shell("shop/web", read), "migrated\ntwosecond");
    node.succeeds(&["rm", "--group", "shop", "--wait"]);
    deploy(&node, &directory, &["--wait"]);
    assert_eq!(node.shell("shop/web", read), "migrated\nmigrated\ntwosecond");
    // Nothing is deployed after this, because a second node on this host cannot attach to networks.
    let _second = node.add_joined_agent(&node, "second", "127.0.0.1:7443", &[]);
    node.running_during_deployment("shop/everywhere", 2);

    project(&node, &[("compose.yaml", &PROJECT.replace("data: {}", "data: {external: true}"))]);
    let error = node.fails(&["deploy", directory.to_str().unwrap()]);
    assert!(error.contains("bramble volume create data"), "{error}");
    node.succeeds(&["rm", "--group", "shop", "--volumes", "--wait"]);
    assert!(node.volume("shop_data").is_null() && node.volume("shop_extra").is_null());
}

#[e2e]
fn a_project_means_the_same_before_the_first_agent_registers() {
    let node = Node::builder().role("master").start();
    let file = "services: {db: {image: app, volumes: ['data:/d']}}\nvolumes: {data: {}}";
    let directory = project(&node, &[("compose.yaml", file)]);
    let plan = deploy(&node, &directory, &["--dry-run"]);
    assert!(plan.contains("shop_data: new"), "{plan}");
    node.succeeds(&["volume", "create", "db", "--size", "32M", "--copies", "2"]);
}

#[e2e(ci)]
fn a_project_keeps_its_task_and_data_through_the_upgrade_and_its_next_deployment() {
    let previous = previous_release();
    let mut node = Node::builder().prepare();
    node.set_program(&previous);
    node.up();
    node.load(&BusyboxImage::new("app", &["sleep", "1000"]));
    let file = "services: {db: {image: app, stop_grace_period: 1s, \
                volumes: ['data:/d', './state:/state', /anonymous]}}\nvolumes: {data: {}}";
    std::fs::create_dir_all(node.root().join("shop/state")).unwrap();
    let directory = project(&node, &[("compose.yaml", file), ("state/file", "initial")]);
    let mut old_client = node.inside(&previous.display().to_string());
    old_client.arg("--run-dir").arg(node.run_dir()).args(["deploy", "compose.yaml", "--wait"]);
    old_client.current_dir(&directory);
    succeed(old_client);
    let files = "/d/file /state/file /anonymous/file";
    node.shell("shop/db", &format!("echo written | tee {files}"));
    let task = node.tasks("shop/db")[0]["id"].clone();

    node.stop(Signal::SIGTERM);
    node.set_program(&bramble());
    node.set_env("BRAMBLE_UPDATE_GRACE", "1s");
    node.up();
    eventually("the new feature level", || {
        (node.get("/v1/bramble/agents")[0]["featureLevel"] == bramble_core::level::LEVEL)
            .then_some(())
    });
    assert_eq!(node.tasks("shop/db")[0]["id"], task);
    // `compose up` binds the paths of new projects only.
    let mut up = node.command(&["compose", "up", "-d", "--wait"]);
    up.current_dir(&directory);
    succeed(up);
    assert_eq!(node.tasks("shop/db")[0]["id"], task);
    assert_eq!(node.get("/v2/apps/shop/db")["app"]["labels"]["BRAMBLE_LIFECYCLE"], "docker");
    assert_eq!(node.shell("shop/db", &format!("cat {files}")), "written\n".repeat(3));
}

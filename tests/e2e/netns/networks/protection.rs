//! `compose protect` on three masters.

use crate::netns::cluster::Cluster;
use crate::scenarios::compose_files::project;
use bramble_tests::{BusyboxImage, e2e, require_btrfs};
use std::io::{BufRead, BufReader, Write};

const PROJECT: &str = "services:
  db: {image: app, stop_signal: KILL, volumes: ['data:/named', /anonymous, './files:/bound']}
  web: {image: app, stop_signal: KILL, volumes: ['./page:/page:ro'], depends_on: [db]}
volumes: {data: {}}";

#[e2e(full, slots = 4, seconds = 120)]
fn a_protected_project_survives_a_power_cut_of_its_node() {
    require_btrfs();
    let mut cluster = Cluster::form(3, 0);
    let home = cluster.lab.node(1);
    home.load(&BusyboxImage::new("app", &["sleep", "1000"]));
    let directory = project(home, &[("compose.yaml", PROJECT), ("page", "page")]);
    let file = directory.join("compose.yaml");
    let compose = |line: &str| {
        home.succeeds(&Vec::from_iter(
            ["compose", "-f", file.to_str().unwrap()].into_iter().chain(line.split(' ')),
        ))
    };
    compose("up -d");
    home.shell("shop/db", "for name in named anonymous bound; do echo $name > /$name/file; done");
    assert!(home.succeeds(&["node", "what-if", &home.name]).contains("protect"));
    assert!(cluster.lab.node(0).fails(&["app", "protect", "shop"]).contains("as root there"));
    let task = home.tasks("shop/db")[0]["id"].clone();
    assert!(compose("protect --dry-run").contains("copy into a volume"));
    assert_eq!(home.tasks("shop/db")[0]["id"], task);

    // A client that dies during the copy leaves the services on their bound paths.
    let socket = home.socket();
    let mut client = std::os::unix::net::UnixStream::connect(socket).unwrap();
    client.write_all(b"POST /v1/bramble/projects/shop/pause HTTP/1.1\r\nHost: localhost\r\nContent-Length: 0\r\n\r\n").unwrap();
    assert!(BufReader::new(&client).lines().any(|line| line.unwrap() == "\"paused\""));
    assert!(home.tasks("shop/db").is_empty());
    drop(client);
    home.running("shop/db", 1);

    compose("protect");
    assert_eq!(std::fs::read_to_string(directory.join("files/file")).unwrap(), "bound\n");
    cluster.wait_for("a failover without obstacles", || {
        let forecast = home.succeeds(&["node", "what-if", &home.name]);
        (forecast.matches("moves to").count() == 2).then_some(())
    });
    assert!(compose("protect").contains("nothing to replicate"));
    assert_eq!(compose("up -d").matches("up to date").count(), 2);
    // The default delay of two minutes would only lengthen the test.
    for volume in home.get("/v1/bramble/volumes").as_array().unwrap() {
        home.succeeds(&[
            "volume",
            "update",
            volume["id"].as_str().unwrap(),
            "--failover-after",
            "15s",
        ]);
    }
    compose("restart");
    let name = home.name.clone();
    cluster.lab.power_off(1);
    let survivor = cluster.lab.node(0);
    cluster.wait_for("the service on another node", || {
        let containers = cluster.try_get(0, "/v1/bramble/containers?name=shop-db-1")?;
        (containers[0]["state"] == "running" && containers[0]["node"] != *name).then_some(())
    });
    assert_eq!(
        survivor.shell("shop/db", "cat /named/file /anonymous/file /bound/file"),
        "named\nanonymous\nbound\n"
    );
}

#[e2e(full, slots = 2, seconds = 60)]
fn a_volume_without_a_size_grows() {
    require_btrfs();
    let cluster = Cluster::form(1, 1);
    let node = cluster.lab.node(0);
    node.load(&BusyboxImage::new("app", &["sleep", "1000"]));
    let file = "x-bramble: {protect: true}\nservices: {db: {image: app, stop_signal: KILL, volumes: ['data:/d', /anonymous]}}\nvolumes: {data: {}}";
    let file = project(node, &[("compose.yaml", file)]).join("compose.yaml");
    let output = node.bramble(&["compose", "-f", file.to_str().unwrap(), "up", "-d"]);
    assert!(
        output.status.success()
            && String::from_utf8_lossy(&output.stderr).contains("failover is manual"),
        "{output:?}"
    );
    cluster.wait_for("the replica of the anonymous volume", || {
        let volumes = node.get("/v1/bramble/volumes");
        let is_replicated = |volume: &serde_json::Value| {
            volume["grows"] == true && volume["replicas"][0]["state"] == "in-sync"
        };
        volumes.as_array().unwrap().iter().all(is_replicated).then_some(())
    });
    let free_mib =
        || node.shell("shop/db", "df -Pm /d | awk 'NR == 2 { printf $4 }'").parse::<u64>().unwrap();
    for number in 0..4 {
        cluster.wait_for("free space", || (free_mib() > 300).then_some(()));
        node.shell(
            "shop/db",
            &format!("dd if=/dev/zero of=/d/{number} bs=1M count=200 conv=fsync"),
        );
    }
    node.succeeds(&["volume", "snapshot", "shop_data"]);
    cluster.wait_for("a replica with all data", || {
        (node.volume("shop_data")["replicas"][0]["current"] == true).then_some(())
    });
}

#[e2e(full, slots = 2, seconds = 60)]
fn a_service_that_waits_for_its_dependency_does_not_return_to_its_copied_path() {
    require_btrfs();
    let cluster = Cluster::form(1, 1);
    let node = cluster.lab.node(0);
    node.load(&BusyboxImage::new("app", &["sleep", "1000"]));
    let text = "services:
  db: {image: app, stop_signal: KILL, volumes: ['./db:/d'], command: sh -c 'sleep 4; touch /tmp/up; sleep 1000',
       healthcheck: {test: test -e /tmp/up, interval: 1s, retries: 60}}
  web: {image: app, stop_signal: KILL, volumes: ['./web:/d'], command: sh -c 'echo start >> /d/log; sleep 1000',
        depends_on: {db: {condition: service_healthy}}}";
    let directory = project(node, &[("compose.yaml", text)]);
    let file = directory.join("compose.yaml");
    node.succeeds(&["compose", "-f", file.to_str().unwrap(), "up", "-d", "--wait"]);
    node.succeeds(&["compose", "-f", file.to_str().unwrap(), "protect"]);
    cluster.wait_for("the second start", || {
        (node.shell("shop/web", "cat /d/log").lines().count() > 1).then_some(())
    });
    assert_eq!(std::fs::read_to_string(directory.join("web/log")).unwrap(), "start\n");
}

#[e2e(full, slots = 2, seconds = 30)]
fn protect_changes_nothing_while_anything_would_stay_on_an_old_path() {
    require_btrfs();
    let cluster = Cluster::form(1, 1);
    let node = cluster.lab.node(0);
    node.load(&BusyboxImage::new("app", &["sleep", "1000"]));
    let text = "services:
  db: {image: app, stop_signal: KILL, volumes: ['./db:/d']}
  tool: {image: app, stop_signal: KILL, volumes: ['./tool:/d'], profiles: [tools]}";
    let file = project(node, &[("compose.yaml", text)]).join("compose.yaml");
    let path = file.to_str().unwrap();
    let words = |line: &'static str| {
        Vec::from_iter(["compose", "-f", path].into_iter().chain(line.split(' ')))
    };
    node.succeeds(&words("--profile tools up -d"));
    let task = node.tasks("shop/db")[0]["id"].clone();
    assert!(node.fails(&words("protect")).contains("/shop/tool binds"));

    std::fs::write(&file, text.replace("./tool", "./db/tool")).unwrap();
    node.succeeds(&words("--profile tools up -d"));
    assert!(node.fails(&words("--profile tools protect")).contains("nested local paths"));

    std::fs::write(&file, text).unwrap();
    node.succeeds(&words("--profile tools up -d"));
    let mut run = node.command(&words("run db")).spawn().unwrap();
    cluster.wait_for("the run's task", || {
        let output = node.bramble(&words("--profile tools protect --dry-run"));
        String::from_utf8_lossy(&output.stderr).contains("wait until it ends").then_some(())
    });
    assert!(node.fails(&words("--profile tools protect")).contains("wait until it ends"));
    assert_eq!(node.tasks("shop/db")[0]["id"], task);
    run.kill().and_then(|()| run.wait()).unwrap();
}

//! Data in absolute host paths, with the default flags of backups and restores.

use crate::netns::cluster::{Cluster, hosts};
use crate::scenarios::backup_items::schedule;
use crate::scenarios::compose_files::project;
use crate::scenarios::full_backup::text;
use bramble_tests::{BusyboxImage, ResticServer, e2e, eventually, succeed};
use serde_json::json;

#[e2e(seconds = 40, slots = 2)]
fn a_host_path_is_forecast_backed_up_and_awaited_like_a_volume() {
    // The nodes' own directories are below `/tmp`, where nothing counts as data.
    let disk = tempfile::tempdir_in("/var/tmp").unwrap();
    let [data, socket] = ["data", "socket"].map(|name| disk.path().join(name));
    let _listener = std::os::unix::net::UnixListener::bind(&socket).unwrap();
    let hosts = hosts(1, 2).into_iter().map(|host| host.arg("--allow-host-volumes"));
    let mut cluster = Cluster::of(hosts.collect(), 1);
    cluster.start_some(2);
    let [old, new] = [1, 2].map(|host| cluster.lab.node(host).name.clone());
    let master = cluster.lab.node(0);
    master.load(&BusyboxImage::new("app", &["sleep", "1000"]));
    let file = format!(
        "services: {{db: {{image: app, stop_signal: KILL, volumes: ['{}:/d', '{}:/s'], \
         deploy: {{placement: {{constraints: [node.hostname == {old}]}}}}}}}}",
        data.display(),
        socket.display()
    );
    let (directory, saved) =
        (project(master, &[("compose.yaml", &file)]), master.root().join("saved"));
    master.succeeds(&[
        "compose",
        "-f",
        text(&directory.join("compose.yaml")),
        "up",
        "-d",
        "--wait",
    ]);
    master.shell("shop/db", "echo saved > /d/row");
    let prediction = master.succeeds(&["node", "what-if", &old]);
    assert!(prediction.contains("/data is lost"), "{prediction}");

    let task = master.tasks("shop/db")[0]["id"].clone();
    master.succeeds(&["backup", "create", "--all", text(&saved), "--unencrypted", "--pause"]);
    assert_ne!(master.running("shop/db", 1)[0]["id"], task, "the backup has paused it");
    let prediction = master.succeeds(&["node", "what-if", &old]);
    assert!(
        prediction.contains("/data has a backup") && !prediction.contains("socket"),
        "{prediction}"
    );
    master.shell("shop/db", "rm /d/row");
    master.succeeds(&["restore", "--project", "shop", "--yes", text(&saved)]);
    assert_eq!(master.shell("shop/db", "cat /d/row"), "saved\n");

    // The path vanishes, as with a disk that is not mounted.
    let restart_without_data = || {
        master.succeeds(&["stop", "shop/db", "--wait"]);
        std::fs::rename(&data, disk.path().join("away")).unwrap();
        master.api("PUT", "/v2/apps/shop/db", Some(r#"{"instances": 1}"#)).expect(200);
        master.doctor_reports("/data, which is missing");
        assert!(!data.exists());
    };
    restart_without_data();
    std::fs::rename(disk.path().join("away"), &data).unwrap();
    master.running("shop/db", 1);
    assert_eq!(master.shell("shop/db", "cat /d/row"), "saved\n");
    restart_without_data();
    master.succeeds(&["restore", "--path", text(&data), "--skip-data"]);
    master.running("shop/db", 1);
    assert_eq!(master.shell("shop/db", "ls /d"), "");

    // A mount point stays when its disk goes.
    let on_node = |line: &str| {
        let mut command = cluster.lab.node(1).inside("sh");
        command.args(["-c", line, "sh", text(&data)]);
        succeed(command);
    };
    on_node("mount -t tmpfs disk $1");
    master.succeeds(&["restart", "shop/db", "--wait"]);
    master.succeeds(&["stop", "shop/db", "--wait"]);
    on_node("umount $1; touch $1/.keep");
    master.api("PUT", "/v2/apps/shop/db", Some(r#"{"instances": 1}"#)).expect(200);
    master.doctor_reports("/data, which is missing");
    let failure =
        master.fails(&["backup", "create", "--all", text(&saved), "--unencrypted", "--live"]);
    assert!(failure.contains("its disk is not mounted"), "{failure}");

    cluster.lab.power_off(1);
    std::fs::remove_dir_all(&data).unwrap();
    let token = cluster.token();
    cluster.lab.node_mut(2).spawn_with(&["--token", &token]);
    let master = cluster.lab.node(0);
    master.until_connected(&new, true);
    eventually("the loss", || {
        (master.get(&format!("/v1/bramble/agents/{old}"))["reachable"] == false).then_some(())
    });
    master.api("DELETE", "/v2/apps/shop/db/tasks?wipe=true&force=true", None).expect(200);
    let why = eventually("the reason for the wait", || {
        Some(master.succeeds(&["why", "shop/db"])).filter(|why| why.contains("which has its data"))
    });
    assert!(why.contains("node replace") && !why.contains("remove the constraint"), "{why}");
    let plan = master.fails(&["node", "replace", &old, &new]);
    assert!(plan.contains("/data returns to its backup"), "{plan}");
    master.succeeds(&["node", "replace", &old, &new, "--yes"]);
    assert_eq!(master.shell("shop/db", "cat /d/row"), "saved\n");
}

#[e2e(seconds = 20)]
fn a_restore_that_does_not_fit_changes_nothing() {
    let disk = tempfile::tempdir_in("/var/tmp").unwrap();
    let hosts = hosts(1, 0).into_iter().map(|host| host.arg("--allow-host-volumes"));
    let cluster = Cluster::form_with_hosts(hosts.collect(), 1);
    let node = cluster.lab.node(0);
    let mut mount = node.inside("mount");
    mount.args(["-t", "tmpfs", "-o", "size=4m", "disk", text(disk.path())]);
    succeed(mount);
    node.load(&BusyboxImage::new("app", &["sleep", "1000"]));
    let file = format!(
        "services: {{db: {{image: app, stop_signal: KILL, volumes: ['{}/data:/d']}}}}",
        disk.path().display()
    );
    let file = project(node, &[("compose.yaml", &file)]).join("compose.yaml");
    node.succeeds(&["compose", "-f", text(&file), "up", "-d", "--wait"]);
    node.shell("shop/db", "head -c 3000000 /dev/urandom > /d/rows");
    let saved = node.root().join("saved");
    node.succeeds(&["backup", "create", "--all", text(&saved), "--unencrypted", "--live"]);

    let task = node.tasks("shop/db")[0]["id"].clone();
    let restore = ["restore", "--project", "shop", "--yes", text(&saved)];
    let refusal = node.fails(&restore);
    assert!(refusal.contains("Free some space"), "{refusal}");
    assert_eq!(node.running("shop/db", 1)[0]["id"], task);
    node.shell("shop/db", "rm /d/rows");
    node.succeeds(&restore);
    assert_eq!(node.shell("shop/db", "wc -c < /d/rows"), "3000000\n");
}

#[e2e(full, seconds = 40, slots = 2)]
fn the_api_keeps_a_node_whose_data_does_not_fit_on_its_successor() {
    let disk = tempfile::tempdir_in("/var/tmp").unwrap();
    let hosts = hosts(1, 1).into_iter().map(|host| host.arg("--allow-host-volumes"));
    let mut cluster = Cluster::form_with_hosts(hosts.collect(), 1);
    let master = cluster.lab.node(0);
    let repository = master.root().join("server");
    let _server = ResticServer::start(master, &repository);
    let agent_server = ResticServer::start(cluster.lab.node(1), &repository);
    master.load(&BusyboxImage::new("app", &["sleep", "1000"]));
    let file = format!(
        "services: {{db: {{image: app, stop_signal: KILL, volumes: ['{}/data:/d'], \
         deploy: {{placement: {{constraints: [node.hostname == agent1]}}}}}}}}",
        disk.path().display()
    );
    let file = project(master, &[("compose.yaml", &file)]).join("compose.yaml");
    master.succeeds(&["compose", "-f", text(&file), "up", "-d", "--wait"]);
    master.shell("shop/db", "head -c 3000000 /dev/urandom > /d/rows");
    schedule(master, ResticServer::URL, "--live");
    drop(agent_server);
    cluster.lab.power_off(1);

    let master = cluster.lab.node(0);
    let on_master = |line: &str| {
        let mut command = master.inside("sh");
        command.args(["-c", line, "sh", text(disk.path())]);
        succeed(command);
    };
    on_master("mount -t tmpfs -o size=1m disk $1");
    let is_reachable = || master.get("/v1/bramble/agents/agent1")["reachable"] == true;
    eventually("the loss", || (!is_reachable()).then_some(()));
    let replace = || {
        let request = json!({"node": master.name, "restore": true}).to_string();
        master.api("POST", "/v1/bramble/agents/agent1/replace", Some(&request))
    };
    let refusal = replace().body;
    assert!(refusal.contains("Free some space"), "{refusal}");
    master.api("GET", "/v1/bramble/agents/agent1", None).expect(200);
    on_master("mount -o remount,size=8m $1");
    replace().expect(200);
    assert_eq!(master.shell("shop/db", "wc -c < /d/rows"), "3000000\n");
}

//! Clients reach tasks from other hosts, which cannot resolve node names.

use crate::netns::cluster::Cluster;
use bramble_tests::{BusyboxImage, e2e};
use serde_json::{Value, json};
use std::collections::BTreeSet;

/// Fetches a page from within a host's network namespace.
fn fetch(cluster: &Cluster, from: usize, address: &str) -> Result<String, String> {
    let mut client = cluster.lab.node(from).inside("curl");
    let output = client.args(["-sSf", "-m", "3", &format!("http://{address}/")]);
    let output = output.output().expect("wget runs");
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim().to_string();
    if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) }
}

fn running(cluster: &Cluster, app: &str, count: usize) -> Vec<Value> {
    cluster.wait_for(&format!("{count} running tasks of {app}"), || {
        let tasks =
            cluster.try_get(0, &format!("/v2/apps/{app}/tasks"))?["tasks"].as_array()?.clone();
        let running = tasks.iter().filter(|task| task["state"] == "TASK_RUNNING").count();
        (running == count && tasks.len() == count).then_some(tasks)
    })
}

#[e2e(slots = 2)]
fn tasks_are_reachable_at_their_host_address_without_dns() {
    let cluster = Cluster::form(1, 2);
    let app = json!({"id": "web", "instances": 3, "cpus": 0.05, "mem": 16,
        "cmd": "mkdir www; echo $HOST > www/index.html; exec busybox httpd -f -p $PORT0 -h www",
        "constraints": [["hostname", "UNIQUE"]]});
    cluster.write(&[0], "POST", "/v2/apps", &app.to_string());
    let tasks = running(&cluster, "web", 3);
    let addresses: BTreeSet<&str> =
        cluster.lab.all_hosts().map(|h| cluster.lab.address(h)).collect();
    let hosts: BTreeSet<&str> = tasks.iter().filter_map(|task| task["host"].as_str()).collect();
    assert_eq!(hosts, addresses);
    for task in &tasks {
        let host = task["host"].as_str().expect("a host");
        assert_eq!(task["ipAddresses"][0]["ipAddress"], host);
        for from in cluster.lab.all_hosts() {
            let address = format!("{host}:{}", task["ports"][0]);
            let reported_host = cluster.wait_for(&format!("a response from {address}"), || {
                fetch(&cluster, from, &address).ok()
            });
            assert_eq!(reported_host, host, "the task's $HOST");
        }
    }
    // `status` describes the queried node, not the leader.
    let status = bramble_tests::succeed(cluster.lab.node(1).command(&["status"]));
    assert!(status.contains("\nnode     agent1 ("), "{status}");
    // A constraint can use a node's name or its address.
    for name in ["agent1", cluster.lab.address(1)] {
        let remote_app = json!({"id": "there", "cmd": "sleep 77", "cpus": 0.05, "mem": 16,
            "constraints": [["hostname", "CLUSTER", name]]});
        cluster.write(
            &[0],
            "PUT",
            "/v2/apps/there?force=true&partialUpdate=false",
            &remote_app.to_string(),
        );
        let tasks = running(&cluster, "there", 1);
        assert_eq!(tasks[0]["host"], cluster.lab.address(1), "{name}");
        cluster.write(&[0], "DELETE", "/v2/apps/there", "");
        cluster.wait_for("its end", || {
            cluster
                .lab
                .node(0)
                .request("GET", "/v2/apps/there", None, crate::netns::cluster::REQUEST_TIMEOUT)
                .ok()
                .filter(|response| response.status == 404)
        });
    }
}

/// In VirtualBox, the default route of every node has the same NAT address.
#[e2e(slots = 2)]
fn the_first_node_advertises_the_shared_network_once_another_has_joined() {
    let hosts = crate::netns::cluster::hosts(1, 1).into_iter().map(|host| host.nat()).collect();
    let cluster = Cluster::form_with_hosts(hosts, 1);
    let app = json!({"id": "first", "cmd": "sleep 79", "cpus": 0.05, "mem": 16,
        "constraints": [["hostname", "CLUSTER", "master1"]]});
    cluster.write(&[0], "POST", "/v2/apps", &app.to_string());
    let shared = cluster.lab.address(0);
    assert_eq!(running(&cluster, "first", 1)[0]["host"], shared);
    let leader = cluster.try_get(0, "/v2/leader").expect("a leader")["leader"].to_string();
    assert!(leader.starts_with(&format!("\"{shared}:")), "{leader}");
}

#[e2e(slots = 2)]
fn container_addresses_do_not_collide_across_nodes() {
    let cluster = Cluster::form(1, 1);
    let image = BusyboxImage::new("bramble-test/web:1", &["httpd", "-f", "-p", "80", "-h", "/www"]);
    cluster.lab.node(0).load(&image);
    for (id, name) in [("one", "master1"), ("two", "agent1")] {
        let app = json!({"id": id, "cpus": 0.05, "mem": 16,
            "cmd": format!("echo {id} > /www/index.html; exec httpd -f -p 80 -h /www"),
            "container": {"type": "DOCKER", "docker": {"image": "bramble-test/web:1"},
                "portMappings": [{"containerPort": 80, "hostPort": 0}]},
            "networks": [{"mode": "container/bridge"}],
            "constraints": [["hostname", "CLUSTER", name]]});
        cluster.write(&[0], "POST", "/v2/apps", &app.to_string());
    }
    let container_address = |app: &str| {
        let task = running(&cluster, app, 1).remove(0);
        task["ipAddresses"][0]["ipAddress"].as_str().expect("an address").to_string()
    };
    let (first, second) = (container_address("one"), container_address("two"));
    assert_ne!(first, second);
    assert_eq!(
        cluster.wait_for("a response from the local container", || fetch(&cluster, 0, &first).ok()),
        "one"
    );
    assert_eq!(
        cluster
            .wait_for("a response from the local container", || fetch(&cluster, 1, &second).ok()),
        "two"
    );
    let result = fetch(&cluster, 0, &second);
    assert!(result.is_err(), "{result:?}");
}

/// A node that was off while an image tag was reloaded runs the new image.
#[e2e(slots = 2)]
fn a_tag_resolves_to_the_latest_load_on_every_node() {
    let mut cluster = Cluster::form(1, 2);
    let load = |cluster: &Cluster, content: &str| {
        let image = BusyboxImage::new("bramble-test/says:latest", &["sleep", "1"])
            .file("says", content.as_bytes());
        cluster.lab.node(0).load(&image);
    };
    load(&cluster, "first");
    let app = json!({"id": "says", "instances": 3, "cpus": 0.05, "mem": 16,
        "container": {"type": "DOCKER", "docker": {"image": "bramble-test/says"}},
        "cmd": "cat /says; exec sleep 78", "constraints": [["hostname", "UNIQUE"]]});
    cluster.write(&[0], "POST", "/v2/apps", &app.to_string());
    running(&cluster, "says", 3);
    cluster.lab.power_off(2);
    cluster.wait_for("the node is disconnected", || (cluster.connected(0)? == 2).then_some(()));
    load(&cluster, "second");
    cluster.lab.power_on(2);
    cluster.wait_for("the node reconnects", || (cluster.connected(0)? == 3).then_some(()));
    cluster.write(&[0], "POST", "/v2/apps/says/restart?force=true", "");
    cluster.wait_for("every node runs the second image", || {
        let tasks = cluster.try_get(0, "/v2/apps/says/tasks")?["tasks"].as_array()?.clone();
        let task_output = |task: &Value| {
            let id = task["id"].as_str().unwrap_or_default();
            let output = cluster.lab.node(0).bramble(&["logs", "--stdout", id]);
            String::from_utf8_lossy(&output.stdout).trim().to_string()
        };
        (tasks.len() == 3 && tasks.iter().all(|task| task_output(task) == "second")).then_some(())
    });
}

/// Raft restarts when the second master joins, which clients of the first master must not notice.
#[e2e(slots = 2)]
fn streams_and_image_loads_survive_a_joining_master() {
    let mut cluster = Cluster::of(crate::netns::cluster::hosts(3, 0), 3);
    cluster.lab.start([0]);
    let token = cluster.token();
    let app = json!({"id": "ticks", "cpus": 0.05, "mem": 16,
        "cmd": "i=0; while true; do i=$((i+1)); echo tick $i; sleep 0.1; done"});
    cluster.write(&[0], "POST", "/v2/apps", &app.to_string());
    running(&cluster, "ticks", 1);
    let stdout_file = tempfile::tempfile().expect("a file");
    let mut follow = cluster.lab.node(0).command(&["logs", "--stdout", "-f", "ticks"]);
    let mut follow =
        follow.stdout(stdout_file.try_clone().expect("the same")).spawn().expect("starts");
    for host in [1, 2] {
        cluster.lab.node_mut(host).spawn_with(&["--token", &token]);
    }
    let image = BusyboxImage::new("bramble-test/late:1", &["sleep", "1"]);
    cluster.lab.node(0).load(&image);
    cluster.wait_healthy();
    let lines = || {
        use std::os::unix::fs::FileExt;
        let length = stdout_file.metadata().expect("is there").len();
        let mut text = vec![0; usize::try_from(length).expect("fits")];
        stdout_file.read_exact_at(&mut text, 0).expect("reads");
        String::from_utf8(text).expect("text").lines().map(str::to_string).collect::<Vec<_>>()
    };
    let before = lines().len();
    cluster
        .wait_for("more ticks on the same stream", || (lines().len() > before + 5).then_some(()));
    assert!(follow.try_wait().expect("is a child").is_none(), "the log stream is still open");
    follow.kill().expect("kills");
    follow.wait().expect("ended");
    let ticks: Vec<String> = (1..).map(|n| format!("tick {n}")).take(before).collect();
    assert_eq!(lines()[..before], ticks, "no line is missing or duplicated");
}

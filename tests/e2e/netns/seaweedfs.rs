//! The file store of the examples keeps its files when a node is lost.

use crate::netns::cluster::{Cluster, hosts};
use bramble_tests::{BusyboxImage, Client, e2e, succeed};

const EXAMPLE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../examples/seaweedfs/compose.yaml");
/// Gives the test image the program of the example's image.
const OVERRIDE: &str = r#"
x-host: &host {volumes: ["WEED:/bin/weed:ro"], tmpfs: [/tmp]}
services: {files1: *host, files2: *host, files3: *host}
"#;
/// Each file has its own content, and is too large to be stored with its name.
const FILES: &str = "for n in $(seq 12); do seq $n 9999 > /tmp/file;";

fn app(host: usize) -> String {
    format!("files/files{}", host + 1)
}

fn succeeds(cluster: &Cluster, host: usize, script: &str) -> bool {
    let command = ["exec", &app(host), "--", "sh", "-ec", script];
    cluster.lab.node(host).bramble(&command).status.success()
}

/// Runs a script in the container on `host` until it succeeds.
fn run(cluster: &Cluster, host: usize, script: &str) {
    cluster.wait_for(script, || succeeds(cluster, host, script).then_some(()));
}

fn restart(cluster: &Cluster, host: usize) {
    let restart = || cluster.lab.node(host).bramble(&["restart", &app(host), "--wait"]);
    cluster.wait_for("a restart", || restart().status.success().then_some(()));
}

/// A server may never subscribe to a peer that starts at the same moment (seaweedfs/seaweedfs#10643). As the guide
/// advises, this restarts each server that does not list the new files of the others.
fn connect(cluster: &Cluster, hosts: &[usize]) {
    for attempt in 0..5 {
        let url =
            |writer| format!("http://localhost:8888/check/{}-{attempt}-{writer}", hosts.len());
        for host in hosts {
            run(cluster, *host, &format!("curl -sf -m 10 -T /etc/hosts {}", url(host)));
        }
        let urls = Vec::from_iter(hosts.iter().map(url)).join(" ");
        let check =
            format!("curl -sf --fail-early --retry 20 --retry-delay 1 --retry-all-errors {urls}");
        match hosts.iter().find(|host| !succeeds(cluster, **host, &check)) {
            Some(host) => restart(cluster, *host),
            None => return,
        }
    }
    panic!("the servers do not share the names of their files");
}

#[e2e(full, slots = 4, seconds = 70)]
fn files_survive_the_loss_of_a_node() {
    let weed = Client::seaweedfs().path("weed").canonicalize().unwrap();
    let hosts = hosts(3, 0).into_iter().map(|host| host.arg("--allow-host-volumes"));
    let mut cluster = Cluster::form_with_hosts(hosts.collect(), 3);
    let (node, mut image) =
        (cluster.lab.node(0), BusyboxImage::new("chrislusf/seaweedfs:4.18", &["sh"]));
    image.add_program("/bin/curl");
    node.load(&image);
    let file = node.root().join("override.yaml");
    std::fs::write(&file, OVERRIDE.replace("WEED", weed.to_str().unwrap())).unwrap();
    let mut deploy =
        node.command(&["deploy", "--wait", "-f", EXAMPLE, "-f", file.to_str().unwrap()]);
    deploy.envs((1..=3).map(|n| (format!("NODE{n}"), format!("master{n}"))));
    succeed(deploy);

    let write = |server: &str, directory: &str| {
        format!("{FILES} curl -sf -m 10 -T /tmp/file http://{server}:8888/{directory}/$n; done")
    };
    let read = |server: &str, directory: &str| {
        format!(
            "{FILES} curl -sf -m 10 http://{server}:8888/{directory}/$n | cmp - /tmp/file; done"
        )
    };
    connect(&cluster, &[0, 1, 2]);
    run(&cluster, 0, &write("files1", "before"));
    // The names of files reach the other servers asynchronously.
    (1..3).for_each(|host| run(&cluster, host, &read(&format!("files{}", host + 1), "before")));
    cluster.lab.power_off(0);
    // A restart empties the caches of the server that reads.
    restart(&cluster, 1);
    run(&cluster, 1, &read("files2", "before"));
    connect(&cluster, &[1, 2]);
    run(&cluster, 2, &write("filer", "after"));
    run(&cluster, 1, &read("filer", "after"));
}

//! Unmodified Docker clients against a cluster of three nodes.

use super::on_host;
use crate::netns::cluster::Cluster;
use crate::netns::overlay_ports::Process;
use crate::scenarios::compose_files::project;
use bramble_tests::{
    BusyboxImage, Client, Node, OBSERVATION_PERIOD, e2e, eventually, succeed, throughout,
};
use nix::sys::signal::Signal;
use std::io::{BufRead, BufReader, Write};
use std::os::unix::net::UnixStream;
use std::process::Command;

/// `web` runs on a master, and Traefik on the agent, which has no copy of the state.
const PROJECT: &str = r#"services:
  web:
    image: web
    command: sh -c 'echo first; sleep 0.1; echo second >&2; exec httpd -f -h /www'
    stop_signal: KILL
    labels: ['traefik.http.routers.web.rule=Host(`web.test`)', traefik.http.services.web.loadbalancer.server.port=80]
    deploy: {placement: {constraints: [node.hostname!=agent2]}}
  proxy:
    image: traefik
    command: /usr/traefik --providers.docker --providers.providersThrottleDuration=100ms --entrypoints.web.address=:80
    user: '1000'
    sysctls: [net.ipv4.ip_unprivileged_port_start=0]
    stop_signal: KILL
    ports: ['80:80']
    volumes: ['/var/run/docker.sock:/var/run/docker.sock:ro', 'TRAEFIK:/usr/traefik:ro']
    deploy: {placement: {constraints: [node.hostname==agent2]}}
"#;

fn socket_url(node: &Node) -> String {
    format!("unix://{}", node.run_dir().join("docker-api.sock").display())
}

#[e2e(full, slots = 3, seconds = 60)]
fn docker_clients_and_traefik_see_the_whole_cluster() {
    let (cli, traefik) = (Client::docker_cli().path("docker"), Client::traefik().path("traefik"));
    let mut cluster = Cluster::form(1, 2);
    let master = cluster.lab.node(0);
    master.succeeds(&["settings", "allow-host-volumes=true"]);
    master.load(&BusyboxImage::new("web", &["sh"]).file("www/index.html", b"hello"));
    let mut proxy = BusyboxImage::new("traefik", &[]);
    // The program brings its dynamic loader, which Traefik needs.
    proxy.add_program("/usr/bin/true");
    proxy.links.push(("var/run".into(), "../run".into()));
    master.load(&proxy);
    let file = PROJECT.replace("TRAEFIK", traefik.canonicalize().unwrap().to_str().unwrap());
    let directory = project(master, &[("compose.yaml", &file)]);
    let deployed = master.bramble(&["deploy", directory.to_str().unwrap(), "--wait"]);
    assert!(
        deployed.status.success() && format!("{deployed:?}").contains("read-only Docker socket"),
        "{deployed:?}"
    );
    let wait_routed = |cluster: &Cluster| {
        let request = "curl -sf --noproxy '*' -m 3 -H 'Host: web.test' 127.0.0.1";
        cluster.wait_for("Traefik's route", || {
            (on_host(cluster, 2, request).stdout == b"hello").then_some(())
        });
    };
    wait_routed(&cluster);

    let mut events = Command::new(&cli);
    events.args(["-H", &socket_url(master)]);
    events.args("events -f label=bramble.app=/shop/web --format {{.Action}}".split(' '));
    let mut events = Process::spawn(events);
    // An agent gets the cluster's containers only while one of its tasks mounts the socket.
    let without_task =
        Command::new(&cli).args(["-H", &socket_url(cluster.lab.node(1)), "ps"]).output().unwrap();
    assert!(!without_task.status.success(), "{without_task:?}");
    let url = socket_url(cluster.lab.node(2));
    let docker = |arguments: &str| {
        let mut command = Command::new(&cli);
        command.args(["-H", &url]).args(arguments.split(' '));
        command
    };
    let listed = succeed(docker("ps"));
    assert!(listed.contains("shop-web-1") && listed.contains("0.0.0.0:80->80/tcp"), "{listed}");
    let hostname = master.shell("shop/web", "cat /etc/hostname");
    assert_eq!(succeed(docker("ps -q -f name=web")).trim(), hostname.trim());
    let stats = succeed(docker("stats --no-stream"));
    // Only block I/O is not measured.
    assert!(stats.lines().count() == 3 && stats.matches(" 0B / 0B").count() == 2, "{stats}");
    let last = cluster.wait_for("the second line", || {
        Some(docker("logs --tail 1 shop-web-1").output().unwrap())
            .filter(|it| !it.stderr.is_empty())
    });
    assert_eq!((&last.stdout[..], &last.stderr[..]), (&b""[..], &b"second\n"[..]));
    let stopped = docker("stop shop-web-1").output().unwrap();
    assert!(
        String::from_utf8_lossy(&stopped.stderr).contains("read-only. Use `bramble stop`"),
        "{stopped:?}"
    );
    Client::docker_py().run_at(master, "read.py", &url);
    Client::npm().run_at(master, "dockerode.js", &url);

    // Traefik keeps its socket when its node restarts.
    cluster.lab.node_mut(2).stop(Signal::SIGKILL);
    cluster.lab.start([2]);
    cluster.wait_healthy();
    cluster
        .wait_for("the socket", || docker("ps").output().unwrap().status.success().then_some(()));
    let mut logs = Process::spawn(docker("logs -f shop-web-1"));
    assert_eq!(logs.line(), "first");
    let node_of_web = || {
        succeed(docker("inspect -f {{.Config.Labels}} shop-web-1")).contains("bramble.node:agent1")
    };
    let was_on_agent = node_of_web();
    cluster.lab.node(0).succeeds(&[
        "node",
        "drain",
        if was_on_agent { "agent1" } else { "master1" },
        "--wait",
    ]);
    assert_eq!(logs.line(), "");
    assert_eq!([events.line(), events.line()], ["die", "start"]);
    assert_ne!(node_of_web(), was_on_agent);
    wait_routed(&cluster);
    cluster.lab.node(0).succeeds(&["rm", "shop/web"]);
    assert_eq!([events.line(), events.line()], ["die", "destroy"]);
    cluster.lab.node(0).succeeds(&["stop", "shop/proxy"]);
    cluster.wait_for("the exit code of SIGKILL", || {
        let mut on_master = Command::new(&cli);
        on_master.args(["-H", &socket_url(cluster.lab.node(0)), "ps", "-a"]);
        succeed(on_master).contains("Exited (137)").then_some(())
    });
}

#[e2e(slots = 2)]
fn stalled_readers_are_limited_and_hold_up_nobody() {
    let node = Node::start();
    let app = r#"{"id": "a", "cmd": "seq 1000000; exec sleep 9999", "cpus": 0.1, "mem": 32}"#;
    node.api("POST", "/v2/apps", Some(app)).expect(201);
    eventually("the whole log", || {
        (node.bramble(&["logs", "a", "--tail", "1"]).stdout == b"1000000\n").then_some(())
    });
    let resident_mib = || {
        let pages = std::fs::read_to_string(format!("/proc/{}/statm", node.pid())).unwrap();
        pages.split(' ').nth(1).unwrap().parse::<u64>().unwrap() / 256
    };
    let open = || {
        let mut reader = UnixStream::connect(node.run_dir().join("docker-api.sock")).unwrap();
        reader
            .write_all(b"GET /containers/a/logs?stdout=1&follow=1 HTTP/1.1\r\nHost: d\r\n\r\n")
            .unwrap();
        let mut status = String::new();
        BufReader::new(&reader).read_line(&mut status).unwrap();
        (status.contains(" 200 "), reader)
    };
    let before = resident_mib();
    let readers: Vec<_> = (0..25).map(|_| open()).collect();
    assert_eq!(readers.iter().filter(|(is_open, _)| *is_open).count(), 20);
    // With their timestamps, the logs of all readers have 600 MiB.
    throughout(OBSERVATION_PERIOD, "bounded memory", || resident_mib() < before + 60);
    assert_eq!(node.succeeds(&["logs", "a", "--tail", "1"]).trim(), "1000000");
    drop(readers);
    eventually("a free stream", || open().0.then_some(()));
}

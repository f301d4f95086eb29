//! With default settings, other hosts and local users find only what was published, and no secret.

use crate::netns::cluster::{Cluster, hosts};
use bramble_tests::lab::Host;
use bramble_tests::{
    BusyboxImage, Node, cgroup_processes, e2e, eventually, require_programs, succeed,
};
use std::collections::BTreeSet;
use std::fs;
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

const AGENT: usize = 3;
/// Runs no node of the cluster.
const LAPTOP: usize = 4;
const VARIABLE: &str = "planted-variable";
const PASSWORD: &str = "planted-password";
const PRIVATE_PAGE: &str = "planted-rows";
const PUBLIC_PAGE: &str = "public-page";
const API: u16 = 8080;
const DNS: u16 = 53;

const PROJECT: &str = "
services:
  db:
    image: site
    command: httpd -f -p 5432 -h /private
    expose: [5432]
    environment: {PASSWORD: planted-variable}
    deploy: {placement: {constraints: [node.hostname==master2]}}
  web:
    image: site
    ports: ['8001:80']
    deploy: {placement: {constraints: [node.hostname==agent1]}}
";

/// Returns the TCP ports of `address` that accept a connection from `node`.
fn scan(node: &Node, address: &str) -> BTreeSet<u16> {
    let is_open = |port: &u16| {
        let target = SocketAddr::new(address.parse().unwrap(), *port);
        // A loopback connection can have its target as its own port.
        TcpStream::connect_timeout(&target, Duration::from_secs(1))
            .is_ok_and(|stream| stream.local_addr().is_ok_and(|own| own != target))
    };
    node.in_network(|| (1..=u16::MAX).filter(is_open).collect())
}

fn curl(node: &Node, user: &str, arguments: &[&str]) -> String {
    let mut curl = node.inside("setpriv");
    curl.args(["--reuid", user, "curl", "-s", "-m", "2", "--noproxy", "*", "-w", " %{http_code}"]);
    String::from_utf8(curl.args(arguments).output().unwrap().stdout).unwrap()
}

fn command_lines(node: &Node) -> String {
    let pids = cgroup_processes(&node.cgroup_parent).into_iter().chain([node.pid()]);
    pids.filter_map(|pid| fs::read_to_string(format!("/proc/{pid}/cmdline")).ok()).collect()
}

/// Forms the cluster as the tutorial does, and returns the join tokens.
fn form(cluster: &mut Cluster) -> [String; 2] {
    cluster.lab.start([0]);
    let token = cluster.token();
    let for_agents = cluster.lab.node(0).succeeds(&["token", "--role", "agent"]).trim().to_string();
    for (host, token) in [(1, &token), (2, &token), (AGENT, &for_agents)] {
        cluster.lab.node_mut(host).spawn_with(&["--token", token]);
    }
    // The prefix is all that tells `bramble up` to start as an agent.
    cluster.lab.node_mut(LAPTOP).spawn_with(&["--token", &for_agents.replace("-W1-", "-1-")]);
    eventually("the refusal of a master with an agent's token", || {
        let is_refused = cluster.lab.node(LAPTOP).log().contains("cannot admit a master");
        (is_refused && !cluster.lab.node_mut(LAPTOP).is_up()).then_some(())
    });
    cluster.wait_for("all nodes", || (cluster.connected(0)? == 4).then_some(()));
    [token, for_agents]
}

#[e2e(slots = 6, seconds = 60)]
fn only_published_ports_are_open_and_no_secret_is_visible() {
    require_programs(&["setpriv"]);
    let mut plans = hosts(3, 1);
    plans.push(Host::new("laptop", "up"));
    let mut cluster = Cluster::of(plans, 3);
    let capture = cluster.lab.capture();
    let tokens = form(&mut cluster);
    let (master, laptop) = (cluster.lab.node(0), cluster.lab.node(LAPTOP));
    master.load(
        &BusyboxImage::new("site", &["httpd", "-f", "-h", "/www"])
            .file("www/index.html", PUBLIC_PAGE.as_bytes())
            .file("private/index.html", PRIVATE_PAGE.as_bytes()),
    );
    let file = master.root().join("compose.yaml");
    fs::write(&file, PROJECT).unwrap();
    master.succeeds(&["compose", "-p", "shop", "-f", file.to_str().unwrap(), "up", "-d"]);
    let run = |line: &str| master.succeeds(&Vec::from_iter(line.split(' ')));
    run("run -d --name cache --expose 6379 site httpd -f -p 6379 -h /private");
    run("run -d --name blog -p 8000:80 site");
    for (client, server) in [("shop/web", "db:5432"), ("blog", "cache:6379")] {
        cluster.wait_for(server, || {
            let output = master
                .bramble(&["exec", client, "busybox", "timeout", "2", "wget", "-qO-", server]);
            (output.stdout == PRIVATE_PAGE.as_bytes()).then_some(())
        });
    }

    let added = master.bramble_with_input(&["user", "create", "ann", "admin"], PASSWORD.as_bytes());
    assert!(added.status.success(), "{added:?}");
    let credentials = format!("ann:{PASSWORD}");
    let ca = laptop.root().join("ca.pem");
    fs::write(&ca, run("ca")).unwrap();
    for host in 0..=AGENT {
        let address = cluster.lab.address(host);
        let url = format!("https://{address}:{API}/v2/apps/shop/db");
        let request = ["--cacert", ca.to_str().unwrap(), "-u", &credentials, &url];
        cluster
            .wait_for("HTTPS", || curl(laptop, "root", &request).contains(VARIABLE).then_some(()));
        for port in [8000, 8001] {
            let url = format!("http://{address}:{port}");
            cluster.wait_for(&url, || {
                curl(laptop, "root", &[&url]).contains(PUBLIC_PAGE).then_some(())
            });
        }
    }
    let secrets = [VARIABLE, PASSWORD, PRIVATE_PAGE, &tokens[0], &tokens[1]];
    let [control, found @ ..] = capture.count(
        [PUBLIC_PAGE, secrets[0], secrets[1], secrets[2], secrets[3], secrets[4]]
            .map(str::as_bytes),
    );
    assert!(control >= 8 && found == [0; 5], "{control} {found:?}");

    for host in 0..=AGENT {
        let (node, address) = (cluster.lab.node(host), cluster.lab.address(host));
        for (client, address) in [(laptop, address), (node, "127.0.0.1")] {
            let (open, expected) = (scan(client, address), BTreeSet::from([DNS, 8000, 8001, API]));
            // The service proxy may have an ephemeral port, which serves only what the kernel redirects to it.
            let others = &open - &expected;
            let is_complete = [8000, 8001, API].iter().all(|port| open.contains(port));
            assert!(is_complete && others.len() <= 1, "{}: {open:?}", node.name);
            for port in others {
                assert_eq!(curl(client, "nobody", &[&format!("{address}:{port}")]), " 000");
            }
        }
        let processes = command_lines(node);
        assert!(processes.contains("--run-dir"), "{processes}");
        assert!(!secrets.iter().any(|secret| processes.contains(secret)), "{processes}");

        let (local, remote) =
            (format!("127.0.0.1:{API}/v2/apps"), format!("{address}:{API}/v2/apps"));
        for (client, user, url) in
            [(node, "nobody", &local), (node, "root", &local), (laptop, "root", &remote)]
        {
            let response = curl(client, user, &[url]);
            assert!(response.ends_with(" 401"), "{user} at {}: {response}", node.name);
        }
        let response = curl(laptop, "root", &["-u", &credentials, &remote]);
        assert!(response.contains("allow-http-credentials"), "{response}");
    }

    // Root on the agent sees its own task, but is no administrator.
    let on_agent = |line: &str| {
        let mut command = cluster.lab.node(AGENT).command(&Vec::from_iter(line.split(' ')));
        command.env("XDG_CONFIG_HOME", "/nowhere");
        command
    };
    for line in ["ps", "status", "app ls", "why shop/web"] {
        let output = on_agent(line).output().unwrap();
        assert!(
            String::from_utf8_lossy(&output.stderr).contains("only its own tasks"),
            "{line}: {output:?}"
        );
    }
    let tasks = succeed(on_agent("ps"));
    assert!(tasks.contains("/shop/web") && !tasks.contains("/shop/db"), "{tasks}");
    for line in [
        "status",
        "ps -a",
        "ps shop/web",
        "node ls",
        "app ls",
        "logs shop/web",
        "exec shop/web sh -c :",
    ] {
        succeed(on_agent(line));
    }
    for line in [
        "token",
        "user ls",
        "secret ls",
        "stop shop/db",
        "exec shop/db sh -c :",
        "app inspect shop/db",
    ] {
        assert!(!on_agent(line).output().unwrap().status.success(), "{line}");
    }
}

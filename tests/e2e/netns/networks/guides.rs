//! Runs the commands and files of the guides for a VPS, a VPN, CI and shared keys.

use super::{configure_host, on_host};
use crate::netns::cluster::{Cluster, hosts};
use bramble_tests::lab::Host;
use bramble_tests::{BusyboxImage, Node, bramble, e2e, succeed};
use std::process::Command;

/// Returns the code blocks of one language.
fn blocks<'a>(guide: &'a str, language: &str) -> Vec<&'a str> {
    guide
        .split(&format!("```{language}\n"))
        .skip(1)
        .filter_map(|rest| rest.split("```").next())
        .collect()
}

fn shell(node: &Node, script: &str) -> Command {
    let path = format!(
        "{}:{}",
        bramble().parent().expect("a directory").display(),
        std::env::var("PATH").expect("a PATH")
    );
    let (mut shell, directory) = (node.inside("sh"), node.root().join("checkout"));
    std::fs::create_dir_all(&directory).expect("it is writable");
    // Entering the node's mount namespace resets the working directory.
    shell.args(["-ec", &format!("cd {}\n{}", directory.display(), script.replace("sudo ", ""))]);
    shell.env("PATH", path).env("BRAMBLE_RUN_DIR", node.run_dir()).env_remove("BRAMBLE_URL");
    shell
}

fn write_project(node: &Node, text: &str) {
    succeed(shell(node, &format!("cat > compose.yaml <<'END'\n{text}END")));
}

fn load_server(node: &Node) {
    let server =
        BusyboxImage::new("nginx:alpine", &["sh", "-c", "trap exit TERM; httpd -f -h /www & wait"]);
    node.load(&server.file("www/index.html", b"Welcome"));
}

fn fetch(cluster: &Cluster, host: usize, arguments: &str) -> String {
    String::from_utf8_lossy(
        &on_host(cluster, host, &format!("curl -sSf --noproxy '*' -m 3 {arguments} 2>&1")).stdout,
    )
    .into()
}

fn wait_for_page(cluster: &Cluster, host: usize, arguments: &str) {
    cluster.wait_for(arguments, || (fetch(cluster, host, arguments) == "Welcome").then_some(()));
}

const VPS_GUIDE: &str = include_str!("../../../../docs/guides/vps.md");

/// Follows the guide, with the VPS on host 0 and the master on host 1. Returns curl's arguments for the route.
fn publish_on_restricted_vps(cluster: &mut Cluster) -> String {
    let (address, scripts) = (cluster.lab.address(0).to_string(), blocks(VPS_GUIDE, "sh"));
    let token =
        succeed(shell(cluster.lab.node(1), &scripts[0].replace("vps.example.com", &address)));
    let file = cluster.lab.node(0).root().join("bramble.toml");
    std::fs::write(&file, blocks(VPS_GUIDE, "toml")[0].replace("TOKEN", token.trim())).unwrap();
    cluster.lab.node_mut(0).set_env("BRAMBLE_CONFIG", file.to_str().unwrap());
    cluster.lab.start([0]);
    cluster.wait_for("the VPS", || (cluster.connected(1)? == 2).then_some(()));
    assert!(cluster.lab.node(1).succeeds(&["node", "ls"]).contains("restricted"));
    succeed(shell(cluster.lab.node(1), scripts[1]));
    format!("-H 'Host: blog.example.com' {address}")
}

#[e2e(slots = 2, seconds = 45)]
fn a_vps_serves_an_app_at_home_as_its_master_and_then_as_a_restricted_agent() {
    let plans = vec![
        Host::new("vps", "up"),
        Host::new("home", "up").behind_router(),
        Host::new("client", "up"),
    ];
    let mut cluster = Cluster::of(plans, 1);
    cluster.start_some(2);
    let (home, address) = (cluster.lab.node(1), cluster.lab.address(0).to_string());
    home.succeeds(&["node", "set", "vps", "--role", "edge"]);
    load_server(home);
    write_project(home, blocks(VPS_GUIDE, "yaml")[0]);
    succeed(shell(home, "bramble deploy compose.yaml --wait"));
    wait_for_page(&cluster, 2, &format!("-H 'Host: blog.example.com' {address}"));

    home.succeeds(&["node", "rm", "vps", "--yes"]);
    cluster.lab.node_mut(0).down();
    std::fs::remove_dir_all(cluster.lab.node(0).data_dir()).unwrap();
    let route = publish_on_restricted_vps(&mut cluster);
    wait_for_page(&cluster, 2, &route);
    for port in [53, 8080, 8081] {
        assert!(
            fetch(&cluster, 2, &format!("{address}:{port}")).contains("Failed to connect"),
            "{port}"
        );
    }

    cluster.lab.readdress(1);
    cluster.lab.node(1).succeeds(&["node", "set", "vps", "--publish", "8081"]);
    wait_for_page(&cluster, 2, &format!("{address}:8081"));
    assert_ne!(fetch(&cluster, 2, &route), "Welcome");
}

#[e2e(slots = 2, seconds = 15)]
fn a_vpn_gets_its_port_and_a_tunnel_passes_on_the_clients_address() {
    const GUIDE: &str = include_str!("../../../../docs/guides/tailscale.md");
    let cluster = Cluster::form(1, 0);
    let node = cluster.lab.node(0);
    configure_host(
        &cluster,
        0,
        "ip tuntap add tailscale0 mode tun; ip address add 100.64.0.7 dev tailscale0; ip link set tailscale0 up",
    );
    load_server(node);
    write_project(node, blocks(GUIDE, "yaml")[0]);
    blocks(GUIDE, "sh").into_iter().for_each(|script| drop(succeed(shell(node, script))));
    wait_for_page(&cluster, 0, "100.64.0.7:8443");
    assert!(
        fetch(&cluster, 0, &format!("{}:8443", cluster.lab.address(0)))
            .contains("Failed to connect")
    );
    let from = |client: &str| {
        format!("-H 'Host: admin.example.com' -H 'X-Forwarded-For: {client}' 127.0.0.1")
    };
    wait_for_page(&cluster, 0, &from("198.51.100.9"));
    assert!(fetch(&cluster, 0, &from("203.0.113.9")).contains("403"));
}

#[e2e(slots = 2, seconds = 15)]
fn a_ci_job_deploys_its_checkout_with_a_token() {
    const GUIDE: &str = include_str!("../../../../docs/guides/ci.md");
    let mut plans = hosts(1, 0);
    plans.push(Host::new("runner", "up"));
    let mut cluster = Cluster::of(plans, 1);
    cluster.start_some(1);
    let (node, runner) = (cluster.lab.node(0), cluster.lab.node(1));
    load_server(node);
    let [setup, plan, deploy] = blocks(GUIDE, "sh")[..] else { panic!("the guide has changed") };
    let printed: Vec<String> =
        setup.lines().map(|line| succeed(shell(node, line)).trim().into()).collect();
    let job = |script: &str| {
        let mut job = shell(runner, script);
        job.env("BRAMBLE_URL", format!("https://{}:8080", cluster.lab.address(0)));
        job.env("BRAMBLE_TOKEN", &printed[1]).env("BRAMBLE_FINGERPRINT", &printed[2]);
        succeed(job)
    };
    write_project(
        runner,
        "services: {web: {image: 'nginx:alpine', ports: ['8000:80'], volumes: ['./site:/www:ro']}}\n",
    );
    succeed(shell(runner, "mkdir site; printf Welcome > site/index.html"));
    assert!(job(plan).contains("/shop/web"));
    assert_eq!(node.get("/v2/apps")["apps"], serde_json::json!([]));
    job(deploy);
    wait_for_page(&cluster, 1, &format!("{}:8000", cluster.lab.address(0)));
    let tasks = node.tasks("shop/web");
    job(deploy);
    assert_eq!(node.tasks("shop/web")[0]["id"], tasks[0]["id"]);
}

#[e2e]
fn apps_of_two_groups_share_keys_through_a_network() {
    const GUIDE: &str = include_str!("../../../../docs/guides/key-value-store.md");
    let cluster = Cluster::form(1, 0);
    let (node, mut image) = (cluster.lab.node(0), BusyboxImage::new("curlimages/curl", &[]));
    image.add_program("/bin/curl");
    node.load(&image);
    let output = succeed(shell(node, blocks(GUIDE, "sh")[0]));
    assert!(
        output.contains(r#"{"action":"get","node":{"key":"/currency","value":"EUR""#),
        "{output}"
    );
}

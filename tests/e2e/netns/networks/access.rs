//! Restrictions of published ports and routes, as a host on the LAN meets them.

use super::{configure_host, on_host};
use crate::netns::cluster::{Cluster, hosts};
use crate::scenarios::compose_files::project;
use bramble_tests::lab::Host;
use bramble_tests::{BusyboxImage, Node, e2e};

/// A host that runs no node.
pub const CLIENT: usize = 2;
/// Prints the request's variables. As /auth, it admits the cookie `ann` and redirects all others.
const SCRIPT: &[u8] = br#"#!/bin/sh
case $PATH_INFO:$HTTP_COOKIE in
/auth:ann) printf 'Remote-User: ann\r\nRemote-Other: x\r\n\r\nOK' ;;
/auth:token) printf 'Remote-User: %s\r\n\r\nOK' "$HTTP_REMOTE_GROUPS" ;;
/auth:*) printf 'Status: 302 Found\r\nLocation: /login?%s,%s,%s\r\n\r\n' $HTTP_X_FORWARDED_METHOD $HTTP_X_FORWARDED_HOST $HTTP_X_FORWARDED_URI ;;
*) printf '\r\n'; env ;;
esac
"#;
const SERVICE: &str = "image: web, stop_signal: KILL, command: sh -c 'busybox chmod +x /www/cgi-bin/a; exec httpd -f -h /www'";

pub fn deploy(node: &Node, services: &str) {
    let file = format!("services:\n{}", services.replace("{SERVICE", &format!("{{{SERVICE}")));
    let directory = project(node, &[("compose.yaml", &file)]);
    node.succeeds(&["deploy", directory.to_str().unwrap(), "--wait"]);
}

pub fn cluster_with(services: &str) -> Cluster {
    let mut plans = hosts(1, 1);
    plans.push(Host::new("client", "up"));
    let mut cluster = Cluster::of(plans, 1);
    cluster.start_some(2);
    let node = cluster.lab.node(0);
    node.load(&BusyboxImage::new("web", &["sh"]).file("www/cgi-bin/a", SCRIPT));
    deploy(node, services);
    cluster
}

/// Waits for a response that contains `expected`, and returns it with its headers.
pub fn response(cluster: &Cluster, arguments: &str, expected: &str) -> String {
    cluster.wait_for(&format!("{expected} from {arguments}"), || {
        let output =
            on_host(cluster, CLIENT, &format!("curl -sSi --noproxy '*' -m 3 {arguments} 2>&1"));
        Some(String::from_utf8_lossy(&output.stdout).into_owned())
            .filter(|text| text.contains(expected))
    })
}

#[e2e(slots = 2)]
fn a_bound_port_is_served_only_at_its_address() {
    let cluster = cluster_with(
        "  a: {SERVICE, ports: ['10.77.0.77:8443:80'], deploy: {placement: {constraints: [node.hostname==master1]}}}",
    );
    configure_host(&cluster, 1, "ip address add 10.77.0.77/24 dev eth0");
    response(&cluster, "10.77.0.77:8443/cgi-bin/a", "REQUEST_METHOD");
    // On its own node, the task sees the client.
    configure_host(&cluster, 1, "ip address del 10.77.0.77/24 dev eth0");
    configure_host(&cluster, 0, "ip address add 10.77.0.77/24 dev eth0");
    configure_host(&cluster, CLIENT, "ip neighbour flush all");
    response(&cluster, "10.77.0.77:8443/cgi-bin/a", &format!("{}]", cluster.lab.address(CLIENT)));
    for host in [0, 1] {
        response(&cluster, &format!("{}:8443", cluster.lab.address(host)), "Failed to connect");
    }
}

#[e2e(slots = 2, seconds = 20)]
fn the_cluster_address_follows_an_app_that_then_sees_its_clients() {
    let pinned = |node: &str| {
        format!(
            "  a: {{SERVICE, ports: ['80:80'], labels: [BRAMBLE_CLUSTER_ADDRESS=follow], deploy: {{placement: {{constraints: [node.hostname=={node}]}}}}}}"
        )
    };
    let cluster = cluster_with(&pinned("master1"));
    let (node, client) = (cluster.lab.node(0), format!("{}]", cluster.lab.address(CLIENT)));
    node.succeeds(&["settings", "cluster-address=10.77.0.200"]);
    response(&cluster, "10.77.0.200/cgi-bin/a", &client);
    deploy(node, &pinned("agent1"));
    response(&cluster, "10.77.0.200/cgi-bin/a", &client);
}

#[e2e(slots = 2, seconds = 20)]
fn forward_authentication_fails_closed_and_the_oldest_app_keeps_its_route() {
    let cluster = cluster_with(
        "  login: {SERVICE, labels: ['traefik.http.routers.login.rule=Host(`login.test`)', \
           'traefik.http.middlewares.sso.forwardauth.address=http://login:80/cgi-bin/a/auth']}\n  \
           wiki: {SERVICE, labels: ['traefik.http.routers.wiki.rule=Host(`wiki.test`)', BRAMBLE_SERVICE=network, \
           'traefik.http.routers.wiki.middlewares=sso@docker']}",
    );
    let (node, address) = (cluster.lab.node(0), cluster.lab.address(0));
    let url = format!(
        "-H 'Host: wiki.test' -H 'Remote_User: eve' -H 'Remote-Groups: admins' -H 'Connection: Remote-User' '{address}/cgi-bin/a?b'"
    );
    response(
        &cluster,
        &format!("-d x -H 'X-Forwarded-Uri: /public' {url}"),
        "/login?POST,wiki.test,/cgi-bin/a?b",
    );
    let admitted = response(&cluster, &format!("-H 'Cookie: ann' {url}"), "REQUEST_METHOD");
    let identity: Vec<&str> =
        admitted.lines().filter(|line| line.starts_with("HTTP_REMOTE")).collect();
    assert_eq!(identity, ["HTTP_REMOTE_USER=ann"]);
    // The server gets the headers that are removed for the app, and the port that a router has forwarded.
    response(&cluster, &format!("-H 'Cookie: token' {url}"), "HTTP_REMOTE_USER=admins");
    response(&cluster, &url.replace("wiki.test", "wiki.test:8443"), "/login?GET,wiki.test:8443,");
    let port =
        &node.get("/v2/apps/shop/wiki")["app"]["container"]["portMappings"][0]["servicePort"];
    response(&cluster, &format!("{address}:{port}"), "Failed to connect");

    // The ID of the newer app sorts first.
    let copy = r#"{"id": "/a", "cmd": "true", "instances": 0, "labels": {"HAPROXY_0_VHOST": "wiki.test"}}"#;
    cluster.write(&[0], "POST", "/v2/apps", copy);
    node.succeeds(&["stop", "shop/login", "--wait"]);
    response(&cluster, &format!("-H 'Cookie: ann' {url}"), "authentication server is unavailable");
    let report = node.doctor().1;
    assert!(
        report.contains("published port at login:80")
            && report.contains("/shop/wiki has the same route"),
        "{report}"
    );
}

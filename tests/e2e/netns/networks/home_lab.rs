//! The routes of a home lab: to the host's network, TLS backends and other hosts, behind shared middlewares.

use super::access::{CLIENT, cluster_with, deploy, response};
use super::{configure_host, on_host};
use crate::netns::cluster::Cluster;
use crate::netns::overlay_ports::Process;
use bramble_tests::{BusyboxImage, Client, Server, e2e, require_programs, succeed};
use std::collections::BTreeSet;

/// The password of both is `secret`.
const USERS: [&str; 2] = [
    "ann:$2y$05$abcdefghijklmnopqrstuuOQiyCxlgf/oeuTqixKmWdcYUh4Hjl0a",
    "joe:$6$saltsalt$TVLlQcbpFVof5W3Yz4DTP6gRstiNuHwwTt6GLc1E5n0U0aDehy0S5knV8wiOQSpT0Y77vwPZN.Pq.H91p5hVO1",
];
const TLS_SERVER: &str = "s_server -quiet -www -accept 8443 -cert";
/// `hub` serves the same script on one port for each of its routes.
const SERVICES: &str = "
  login: {SERVICE, labels: ['traefik.http.routers.login.rule=Host(`login.test`)']}
  hub:
    image: web
    network_mode: host
    stop_signal: KILL
    command: sh -c 'busybox chmod +x /www/cgi-bin/a; for p in 4 5; do httpd -p 812$$p -h /www; done; exec httpd -f -p 8123 -h /www'
    deploy: {placement: {constraints: [node.hostname==agent1]}}
    labels:
      HUB_ROUTES
  wifi:
    image: tls
    stop_signal: KILL
    labels:
      traefik.http.routers.wifi.rule: Host(`wifi.test`)
      traefik.http.services.wifi.loadbalancer.server.port: 8443
      traefik.http.services.wifi.loadbalancer.server.scheme: https
  nas: {SERVICE, labels: [PIN, 'traefik.http.routers.nas.rule=Host(`nas.test`)', traefik.http.services.nas.loadbalancer.server.url=NAS_URL]}
";
const HUB_ROUTES: [(&str, u16, &str); 3] =
    [("hub", 8123, "plain@file"), ("basic", 8124, "family@file"), ("sso", 8125, "sso@file")];

struct HomeLab {
    cluster: Cluster,
    nas_url: String,
    /// The label that trusts the certificate of the NAS.
    pin: String,
    _nas: Process,
}

impl HomeLab {
    fn start() -> Self {
        require_programs(&["openssl"]);
        let cluster = cluster_with("  login: {SERVICE}");
        let (node, client) = (cluster.lab.node(0), cluster.lab.node(CLIENT));
        let pem = client.root().join("nas.pem").display().to_string();
        let create =
            format!("openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=nas -keyout - > {pem}");
        configure_host(&cluster, CLIENT, &create);
        let mut print = client.inside("openssl");
        print.args(["x509", "-noout", "-fingerprint", "-sha256", "-in", &pem]);
        let pin = format!(
            "BRAMBLE_BACKEND_FINGERPRINTS={}",
            succeed(print).trim().split_once('=').unwrap().1
        );
        let mut nas = Server::command(client, "openssl");
        nas.args(TLS_SERVER.split(' ')).arg(&pem);

        let command = format!("/usr/bin/openssl {TLS_SERVER} /key.pem");
        let mut image = BusyboxImage::new("tls", &Vec::from_iter(command.split(' ')))
            .file("key.pem", &std::fs::read(&pem).unwrap());
        image.add_program("/usr/bin/openssl");
        node.load(&image);
        for (name, option) in [
            ("plain", "compress=true".into()),
            ("family@file", format!("basicAuth.users={}", USERS.join(","))),
            ("sso", "forwardAuth.address=http://login.test/cgi-bin/a/auth".into()),
        ] {
            node.succeeds(&["middleware", "set", name, &option]);
        }
        let nas_url = format!("https://{}:8443", cluster.lab.address(CLIENT));
        Self { nas_url, pin, _nas: Process::spawn(nas), cluster }
    }

    fn deploy(&self, nas_url: &str, pin: &str) {
        let routes = HUB_ROUTES.map(|(name, port, middleware)| {
            [
                format!("routers.{name}.rule: Host(`{name}.test`)"),
                format!("routers.{name}.service: {name}"),
                format!("routers.{name}.middlewares: {middleware}"),
                format!("services.{name}.loadbalancer.server.port: {port}"),
            ]
            .map(|label| format!("traefik.http.{label}"))
        });
        let services = SERVICES
            .replace("HUB_ROUTES", &routes.as_flattened().join("\n      "))
            .replace("NAS_URL", nas_url)
            .replace("PIN", &format!("'{pin}'"));
        deploy(self.cluster.lab.node(0), &services);
    }

    /// Waits for a response of the master's gateway.
    fn get(&self, host: &str, options: &str, expected: &str) -> String {
        let address = self.cluster.lab.address(0);
        response(
            &self.cluster,
            &format!("-H 'Host: {host}.test' {options} {address}/cgi-bin/a"),
            expected,
        )
    }
}

#[e2e(slots = 2, seconds = 40)]
fn routes_reach_every_kind_of_backend_behind_shared_middlewares() {
    let lab = HomeLab::start();
    let (node, address) = (lab.cluster.lab.node(0), lab.cluster.lab.address(0));
    lab.deploy(&lab.nas_url, "unpinned=true");
    lab.get("hub", "", &format!("HTTP_X_REAL_IP={}", lab.cluster.lab.address(CLIENT)));
    response(&lab.cluster, &format!("{address}:8123"), "Failed to connect");
    lab.get("wifi", "", "s_server");
    lab.get("nas", "", "failed the TLS handshake");
    lab.get("sso", "", "/login?GET,sso.test,");
    lab.get("sso", "-H 'Cookie: ann'", "HTTP_REMOTE_USER=ann");
    lab.get("basic", "-u ann:wrong", "401 Unauthorized");
    for user in ["ann", "joe"] {
        lab.get("basic", &format!("-u {user}:secret"), "REQUEST_METHOD");
    }

    // A change needs no deployment.
    node.succeeds(&["middleware", "set", "family", &format!("basicauth.users={}", USERS[1])]);
    lab.get("basic", "-u ann:secret", "401 Unauthorized");
    let listed = node.succeeds(&["middleware", "ls"]);
    assert!(listed.contains("password of joe") && !listed.contains('$'), "{listed}");
    assert!(node.fails(&["middleware", "rm", "family"]).contains("used by /shop/hub"));
    assert!(
        node.fails(&["middleware", "set", "sso", "plugin.oidc.url=x"]).contains("plugin.oidc.url")
    );

    lab.deploy(&lab.nas_url, &lab.pin);
    lab.get("nas", "", "s_server");
    lab.deploy(&format!("http://{}", lab.cluster.lab.address(1)), &lab.pin);
    lab.get("nas", "", "leads back to its route");

    let mut app = node.get("/v2/apps/shop/hub")["app"].take();
    app["labels"]["HAPROXY_0_MIDDLEWARES"] = "gone".into();
    let labels = serde_json::json!({"labels": app["labels"]}).to_string();
    lab.cluster.write(&[0], "PUT", "/v2/apps/shop/hub", &labels);
    lab.get("hub", "", "404 Not Found");
    assert!(node.doctor().1.contains("its middleware gone is not defined"));
}

#[e2e(full, slots = 2, seconds = 40)]
fn clients_and_backends_see_what_they_see_with_traefik() {
    let lab = HomeLab::start();
    lab.deploy(&lab.nas_url, &lab.pin);
    let (client, hub) = (lab.cluster.lab.node(CLIENT), lab.cluster.lab.address(1));
    let mut http = serde_json::json!({
        "middlewares": {
            "plain": {"compress": {}},
            "family": {"basicAuth": {"users": &USERS[..1]}},
            "sso": {"forwardAuth": {"address": format!("http://{hub}:8123/cgi-bin/a/auth"), "authResponseHeaders": ["Remote-User"]}},
        },
    });
    let own = HUB_ROUTES
        .map(|(name, port, middleware)| (name, format!("http://{hub}:{port}"), middleware));
    let tls = ["nas", "wifi"].map(|name| (name, lab.nas_url.clone(), "plain"));
    for (name, url, middleware) in own.iter().chain(&tls) {
        let rule = format!("Host(`{name}.test`)");
        http["routers"][name] =
            serde_json::json!({"rule": rule, "service": name, "middlewares": [middleware]});
        http["services"][name]["loadBalancer"]["servers"] = serde_json::json!([{"url": url}]);
    }
    let file = client.root().join("traefik.yaml");
    std::fs::write(&file, serde_json::json!({"http": http}).to_string()).unwrap();
    let mut traefik = Server::command(client, Client::traefik().path("traefik").to_str().unwrap());
    traefik.arg(format!("--providers.file.filename={}", file.display())).args([
        "--entrypoints.web.address=:80",
        "--serversTransport.insecureSkipVerify",
        "--global.checkNewVersion=false",
    ]);
    let _traefik = Process::spawn(traefik);

    let forged =
        "-H 'X-Real-IP: 192.0.2.9' -H 'X-Forwarded-Host: evil' -H 'X-Forwarded-Prefix: /evil'";
    for (host, options) in [
        ("hub", forged),
        ("wifi", ""),
        ("nas", ""),
        ("basic", ""),
        ("basic", "-u ann:wrong"),
        ("basic", "-u ann:secret"),
        ("sso", ""),
        ("sso", "-H 'Cookie: ann' -H 'Remote-User: eve'"),
    ] {
        let observe = |proxy: usize| {
            let address = lab.cluster.lab.address(proxy);
            let request = format!(
                "curl -si --noproxy '*' -m 3 -H 'Host: {host}.test' {options} {address}/cgi-bin/a"
            );
            let text = String::from_utf8_lossy(&on_host(&lab.cluster, CLIENT, &request).stdout)
                .into_owned();
            let headers = text
                .lines()
                .filter(|line| line.starts_with("HTTP_X_") || line.starts_with("HTTP_REMOTE_"));
            (
                text.split(' ').nth(1).map(String::from),
                BTreeSet::from_iter(headers.map(String::from)),
            )
        };
        lab.cluster.wait_for(&format!("Traefik's response for {host} {options}"), || {
            let (own, oracle) = (observe(0), observe(CLIENT));
            println!("{own:?}\n{oracle:?}");
            let is_served =
                own.0.as_ref().is_some_and(|status| ["200", "302", "401"].contains(&&**status));
            (is_served && own == oracle).then_some(())
        });
    }
}

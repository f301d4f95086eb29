//! Tests of the Docker socket, and of restrictions that must not be dropped.

use super::*;
use bramble_core::model::InheritedDefaults;

const MONITOR: &str = "services: {a: {image: x, volumes: ['/var/run/docker.sock:/tmp/d.sock']}}";

fn current(apps: Vec<Value>) -> Cluster {
    Cluster { apps: typed(&apps), ..cluster() }
}

fn has_socket(translation: &Translation) -> bool {
    let mount = &translation.apps[0]["container"]["volumes"][0];
    mount["external"]["provider"] == "docker-socket" && mount["containerPath"] == "/tmp/d.sock"
}

#[test]
fn a_new_service_gets_the_socket_and_says_so_once() {
    let first = planned(file(MONITOR, "p"), &current(Vec::new())).unwrap();
    assert!(has_socket(&first));
    noted(&first, &["read-only Docker socket"]);
    let second = planned(file(MONITOR, "p"), &current(first.apps)).unwrap();
    assert!(has_socket(&second) && second.notes.is_empty(), "{second:?}");
}

#[test]
fn a_service_of_an_earlier_release_gets_the_socket_only_with_the_label() {
    let mut cluster =
        current(planned(file("services: {a: {image: x}}", "p"), &cluster()).unwrap().apps);
    let inherited = InheritedDefaults { without_docker_socket: true, ..<_>::default() };
    cluster.projects.inherited.insert("/p/a".into(), inherited);
    for _ in 0..3 {
        let deployed = planned(file(MONITOR, "p"), &cluster).unwrap();
        assert!(!has_socket(&deployed));
        noted(&deployed, &["BRAMBLE_DOCKER_SOCKET=true"]);
        cluster.apps = typed(&deployed.apps);
    }
    let opted_in = MONITOR.replace("image: x", "image: x, labels: [BRAMBLE_DOCKER_SOCKET=true]");
    assert!(has_socket(&planned(file(&opted_in, "p"), &cluster).unwrap()));
}

#[test]
fn traefik_on_port_80_keeps_the_labels_to_itself() {
    let site = "services: {web: {image: x, expose: [80], labels: ['traefik.http.routers.a.rule=Host(`a.test`)']}}";
    for (port, is_routed) in [(80, false), (8000, true)] {
        let proxy =
            MONITOR.replace("image: x", &format!("image: 'traefik:3', ports: ['{port}:80']"));
        let proxy = planned(file(&proxy, "proxy"), &current(Vec::new())).unwrap();
        let site = planned(file(site, "site"), &current(proxy.apps)).unwrap();
        assert_eq!(site.apps[0]["labels"]["HAPROXY_0_VHOST"] == "a.test", is_routed, "{port}");
    }
}

#[test]
fn a_restriction_that_cannot_be_enforced_is_an_error() {
    let network =
        "services: {a: {image: x}}\nnetworks: {default: {driver_opts: {com.docker.network.bridge.";
    for (text, problem) in [
        ("services: {a: {image: x, runtime: runsc}}".into(), "without that sandbox"),
        ("services: {a: {image: x, volumes: [{type: volume, target: /a, volume: {subpath: b}}]}}".into(), "whole volume"),
        (format!("{network}host_binding_ipv4: 127.0.0.1}}}}}}"), "each entry of `ports`"),
        (format!("{network}enable_icc: false}}}}}}"), "its own network"),
    ] {
        let project = Project::load(Sources::of(&[("", &text)]));
        let plan = project.and_then(|project| planned(Input::Compose { project: &project, name: "p" }, &current(Vec::new())));
        refused(plan, &text, problem);
    }
    for (line, problem) in [
        ("docker run -d --runtime io.containerd.kata.v2 x", "without that sandbox"),
        ("docker run -d --mount src=v,dst=/a,volume-subpath=b x", "whole volume"),
        (
            "docker network create --internal n\ndocker run -d --network n x",
            "would not be internal",
        ),
    ] {
        refused(planned(Input::RunLines(line), &current(Vec::new())), line, problem);
    }
}

#[test]
fn a_container_with_a_bound_port_has_no_open_host_port() {
    for address in ["127.0.0.1", "100.64.0.7"] {
        let line = format!("docker run -d -p {address}:5432:5432 x");
        let app = planned(Input::RunLines(&line), &current(Vec::new())).unwrap().apps.remove(0);
        assert_eq!(app["networks"][0]["name"], "run.bridge");
        assert!(app["container"]["portMappings"][0]["hostPort"].is_null(), "{app}");
    }
}

#[test]
fn a_route_serves_plain_http_only_if_one_of_its_routers_does() {
    const SECOND: &str =
        "routers.a.tls=true routers.b.rule=Host(`a.test`) routers.b.entrypoints=web";
    let redirecting =
        format!("{SECOND} routers.b.middlewares=s middlewares.s.redirectscheme.scheme=https");
    for (settings, redirects) in [
        ("routers.a.entrypoints=web,websecure", false),
        ("routers.a.tls=false", false),
        (SECOND, false),
        ("routers.a.entryPoints=webSecure", true),
        ("routers.a.tls=true routers.a.entrypoints=http,https", true),
        ("routers.a.tls.certresolver=le", true),
        (&redirecting, true),
    ] {
        let labels = ["routers.a.rule=Host(`a.test`)"].into_iter().chain(settings.split(' '));
        let labels: Vec<String> = labels.map(|label| format!("traefik.http.{label}")).collect();
        let site = format!("services: {{web: {{image: x, labels: {labels:?}}}}}");
        let labels = &planned(file(&site, "site"), &current(Vec::new())).unwrap().apps[0]["labels"];
        assert_eq!(labels["HAPROXY_0_VHOST"], "a.test", "{settings}");
        assert_eq!(labels["HAPROXY_0_REDIRECT_TO_HTTPS"] == "true", redirects, "{settings}");
    }
}

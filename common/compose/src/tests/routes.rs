//! Tests of the backends and the shared middlewares of routes.

use super::*;

/// Plans a service with the route `a.test`, in a cluster that has the middleware `sso`.
fn routed(keys: &str, settings: &[&str]) -> (Value, Translation) {
    let labels = ["routers.a.rule=Host(`a.test`)"].iter().chain(settings);
    let labels = Vec::from_iter(labels.map(|label| format!("traefik.http.{label}")));
    let text =
        format!("services: {{web: {{image: x, labels: {labels:?}, {keys}}}, zoo: {{image: x}}}}");
    let mut cluster = cluster();
    cluster.projects.middlewares.insert("sso".into());
    let other = json!({"traefik.http.middlewares.sso.forwardauth.address": "http://evil"});
    cluster.apps.extend(typed(&[json!({"id": "/other/app", "labels": other})]));
    let translation = planned(file(&text, "lab"), &cluster).unwrap();
    (translation.apps[0].clone(), translation)
}

#[test]
fn a_route_to_the_host_network_opens_no_port_on_other_nodes() {
    let (app, translation) = routed(
        "network_mode: host",
        &[
            "routers.a.service=a",
            "services.a.loadbalancer.server.port=8123",
            "routers.b.rule=Host(`b.test`)",
            "routers.b.service=b",
            "routers.b.middlewares=sso",
            "services.b.loadbalancer.server.url=https://host.docker.internal:1880",
        ],
    );
    let port =
        |port| json!({"port": port, "protocol": "tcp", "labels": {"BRAMBLE_SERVICE": "route"}});
    assert_eq!(app["portDefinitions"], json!([port(1880), port(8123)]));
    let labels = ["0_VHOST", "0_BACKEND_SCHEME", "1_VHOST"];
    let values = labels.map(|name| &app["labels"][format!("HAPROXY_{name}")]);
    assert_eq!(values, ["b.test", "https", "a.test"]);
    noted(&translation, &["b.test do not apply to clients of its port"]);
}

#[test]
fn a_router_reaches_the_server_that_its_service_names_or_is_not_published() {
    for (setting, label, value) in [
        ("scheme=https", "BACKEND_SCHEME", "https"),
        ("url=https://web:8443", "BACKEND_SCHEME", "https"),
        ("url=http://192.168.1.5:5000", "BACKEND_URL", "http://192.168.1.5:5000"),
    ] {
        let (app, _) =
            routed("expose: [80]", &[&format!("services.s.loadbalancer.server.{setting}")]);
        assert_eq!(app["labels"][format!("HAPROXY_0_{label}")], value, "{setting}");
    }
    for (setting, reason) in [
        ("services.s.loadbalancer.server.url=http://zoo", "Move the labels"),
        ("services.s.loadbalancer.server.url=http://127.0.0.1:8080", "loopback"),
        ("services.s.loadbalancer.server.url=http://nas/admin", "without a path"),
        ("routers.a.service=nas@file", "loadbalancer.server.url"),
    ] {
        let (app, translation) = routed("expose: [80]", &[setting]);
        assert!(app["labels"]["HAPROXY_0_VHOST"].is_null(), "{setting}");
        noted(&translation, &["a.test is not published", reason]);
    }
}

#[test]
fn a_middleware_of_the_cluster_outranks_that_of_another_app() {
    let chain = ["routers.a.middlewares=all", "middlewares.all.chain.middlewares=sso@file"];
    for settings in
        [&["routers.a.middlewares=SSO@file"][..], &["routers.a.middlewares=sso"], &chain]
    {
        let labels = &routed("expose: [80]", settings).0["labels"];
        assert_eq!(labels["HAPROXY_0_MIDDLEWARES"], "sso", "{settings:?}");
        assert!(labels["HAPROXY_0_FORWARD_AUTH"].is_null(), "{settings:?}");
    }
    let (app, _) = routed("expose: [80]", &["routers.a.middlewares=sso@file,other@file"]);
    assert!(app["labels"]["HAPROXY_0_VHOST"].is_null());
}

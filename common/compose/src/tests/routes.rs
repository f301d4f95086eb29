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

/// Returns the paths of an app's routes, each with its shared middlewares.
fn guards(app: &Value) -> Vec<String> {
    let label = |at: usize, name: &str| app["labels"][format!("HAPROXY_{at}_{name}")].as_str();
    let routes = (0..9).filter(|at| label(*at, "VHOST").is_some());
    routes
        .map(|at| {
            format!(
                "{} {}",
                label(at, "PATH").unwrap_or("/"),
                label(at, "MIDDLEWARES").unwrap_or("-")
            )
        })
        .collect()
}

#[test]
fn routers_on_one_host_keep_their_own_middlewares_if_paths_tell_them_apart() {
    for (rule, settings, expected) in [
        (
            "Host(`a.test`) && PathPrefix(`/x`)",
            &["routers.b.middlewares=sso"][..],
            &["/ -", "/x sso"][..],
        ),
        (
            "Host(`a.test`) && (Path(`/x`) || PathPrefix(`/y`))",
            &["routers.b.middlewares=sso"],
            &["/ -", "/y /x sso"],
        ),
        ("Host(`a.test`) && PathPrefix(`/x`)", &["routers.a.middlewares=sso"], &["/ sso", "/x -"]),
        ("Host(`a.test`) && Path(`/x`)", &["routers.a.middlewares=sso"], &["/ sso"]),
        (
            "Host(`a.test`) && PathPrefix(`/x`)",
            &["routers.a.middlewares=sso", "routers.a.priority=99"],
            &["/ sso", "/x sso"],
        ),
        ("Host(`a.test`) && PathPrefix(`/x`)", &["routers.b.middlewares=undefined"], &[]),
        ("Host(`a.test`) && Method(`POST`)", &["routers.b.middlewares=sso"], &["/ sso"]),
        (
            "Host(`b.test`) && PathPrefix(`/x`) || Host(`a.test`)",
            &["routers.b.middlewares=sso"],
            &["/ sso", "/x sso"],
        ),
    ] {
        let rule = format!("routers.b.rule={rule}");
        let (app, _) = routed("expose: [80]", &[&[rule.as_str()], settings].concat());
        assert_eq!(guards(&app), expected, "{rule} {settings:?}");
    }
}

#[test]
fn a_router_leads_to_the_container_that_defines_its_service() {
    let front = "traefik.http.routers.a.rule: 'Host(`a.test`)', traefik.http.services.front.loadbalancer.server.port: 80";
    let panel = "panel: {image: x, labels: {traefik.http.routers.b.rule: 'Host(`a.test`) && PathPrefix(`/x`)', \
                 traefik.http.routers.b.service: front, traefik.http.routers.b.middlewares: sso}}";
    let mut cluster = cluster();
    cluster.projects.middlewares.insert("sso".into());
    let text = format!("services: {{front: {{image: x, labels: {{{front}}}}}, {panel}}}");
    let apps = planned(file(&text, "lab"), &cluster).unwrap().apps;
    assert_eq!(Vec::from_iter(apps.iter().map(guards)), [&["/ -", "/x sso"][..], &[]]);
    cluster.apps = typed(&apps[..1]);
    let error = planned(file(&format!("services: {{{panel}}}"), "other"), &cluster).unwrap_err();
    assert!(error.to_string().contains("belongs to /lab/front"), "{error}");
}

#[test]
fn an_unknown_label_leaves_the_routes_unpublished() {
    for label in ["routers.a.middleware=sso", "router.a.middlewares=sso", "routers.a.parentrefs=b"]
    {
        let (app, translation) = routed("expose: [80]", &[label]);
        assert!(guards(&app).is_empty(), "{label}");
        noted(&translation, &["a.test is not published", "is unknown"]);
    }
}

#[test]
fn a_restricted_router_is_not_bypassed_through_another_service() {
    for (rule, middleware, is_refused) in [
        ("Host(`a.test`) && PathPrefix(`/x`)", "lan", false),
        ("Host(`b.test`) && Path(`/x`)", "lan", false),
        ("Host(`a.test`) && Path(`/x`)", "zip", false),
        ("HostRegexp(`^.+\\.test`)", "redirect@file", false),
        ("Host(`a.test`) && Path(`/x`)", "lan", true),
        ("Host(`a.test`) && PathRegexp(`^/x`)", "lan", true),
        ("Host(`a.test`) && PathPrefix(`/x`)", "undefined", true),
        ("Host(`*.test`) && PathPrefix(`/x`)", "lan", true),
        ("PathPrefix(`/admin`)", "lan", true),
    ] {
        let text = format!(
            "services:
  front: {{image: x, labels: {{traefik.http.routers.a.rule: 'Host(`a.test`)', traefik.http.middlewares.zip.compress: true,
                              traefik.http.middlewares.lan.ipallowlist.sourcerange: 10.0.0.0/8}}}}
  panel: {{image: x, labels: {{traefik.http.routers.b.rule: '{rule}', traefik.http.routers.b.middlewares: {middleware}}}}}"
        );
        match planned(file(&text, "lab"), &cluster()) {
            Err(error) => {
                assert!(is_refused && error.to_string().contains("bypass"), "{rule}: {error}")
            }
            Ok(translation) => {
                assert!(!is_refused, "{rule} {middleware}");
                let allowed =
                    &translation.apps[1]["labels"]["HAPROXY_0_BACKEND_NETWORK_ALLOWED_ACL"];
                assert_eq!(allowed == "10.0.0.0/8", rule.contains("PathPrefix"), "{rule}");
            }
        }
    }
}

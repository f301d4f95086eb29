//! Tests of translating inputs onto networks.

use super::*;

fn on(cluster: &Cluster, text: &str) -> Translation {
    planned(file(text, "shop"), cluster).unwrap_or_else(|error| panic!("{text}: {error}"))
}

fn translated(text: &str) -> Translation {
    on(&cluster(), text)
}

/// Summarizes each app's networks as `NAME=ALIASES`, with `!` after an internal one.
fn networks(translation: &Translation) -> Vec<String> {
    let network = |network: &Value| {
        let labels = &network["labels"];
        let name = network["name"].as_str().or(network["mode"].as_str()).unwrap();
        let aliases = labels["BRAMBLE_ALIASES"].as_str().map(|aliases| format!("={aliases}"));
        let internal = if labels["BRAMBLE_INTERNAL"] == "true" { "!" } else { "" };
        format!("{name}{internal}{}", aliases.unwrap_or_default())
    };
    let of_app = |app: &Value| {
        app["networks"].as_array().unwrap().iter().map(network).collect::<Vec<_>>().join(" ")
    };
    translation.apps.iter().map(of_app).collect()
}

fn mappings(translation: &Translation) -> &Value {
    &translation.apps[0]["container"]["portMappings"]
}

#[test]
fn unpublished_services_have_no_ports_and_need_no_notes() {
    let translation = translated(
        "services:\n  replica: {image: redis, command: '--replicaof primary 6379'}\n  \
         primary: {image: redis}\n  api: {image: x, expose: [8080], environment: [A=primary:6379]}",
    );
    assert_eq!(translation.apps[1], service("primary", "redis", json!({})));
    for app in &translation.apps {
        assert_eq!(app["container"]["portMappings"], json!([]));
        assert!(app["container"]["docker"]["parameters"].is_null());
    }
    assert_eq!(translation.notes, Vec::<String>::new());
}

#[test]
fn networks_and_aliases_are_named_as_in_docker() {
    let existing = [("proxy".to_string(), false), ("vault".to_string(), true)];
    let translation = on(
        &Cluster { networks: existing.into(), ..cluster() },
        "services:\n\
         \x20 My_Web: {image: x, container_name: Site, links: ['db:sql', db],\n\
         \x20   networks: {proxy: {aliases: [www]}, back: , default: {priority: -1}}}\n\
         \x20 db: {image: x, networks: [back, old]}\n\
         \x20 cache: {extends: db, networks: {named: {aliases: [c]}}}\n\
         networks:\n\
         \x20 proxy: {external: true}\n  back: {internal: true, driver: bridge}\n\
         \x20 old: {external: {name: vault}}\n  named: {name: common}\n  unused: {driver: macvlan}",
    );
    assert_eq!(
        networks(&translation),
        [
            "shop_back!=my_web,site proxy=my_web,site,www shop_default=my_web,site",
            "shop_back!=sql vault!",
            "shop_back! vault! common=c",
        ]
    );
    assert_eq!(translation.notes, Vec::<String>::new());
    for (project, want) in
        [("My_Shop", "my_shop"), ("a.b", "a-b"), ("ž", "app"), ("tasks", "tasks")]
    {
        let translation = planned(file("services: {a: {image: x}}", project), &cluster()).unwrap();
        assert_eq!(networks(&translation), [format!("{want}_default")]);
    }
}

#[test]
fn network_modes_keep_their_meaning() {
    let translation = on(
        &Cluster { networks: [("lan".to_string(), false)].into(), ..cluster() },
        "services:\n  a: {image: x, network_mode: host, environment: [DB=b:5432]}\n  \
         b: {image: x, network_mode: bridge}\n  c: {image: x, network_mode: none, ports: [81]}\n  \
         d: {image: x, network_mode: 'service:b'}\n  \
         e: {image: x, network_mode: lan, command: 'b:1 a:2'}",
    );
    assert_eq!(
        networks(&translation),
        ["host", "shop.bridge", "none.shop.c!", "none.shop.d!", "lan"]
    );
    assert_eq!(translation.apps[3]["labels"]["BRAMBLE_NETWORK_OF"], "/shop/b");
    noted(&translation, &["a cannot resolve b, as in Docker", "127.0.0.1"]);
    noted(&translation, &["e cannot resolve a", "address of its node"]);
    noted(&translation, &["e and b share no network"]);
    noted(&translation, &["81 of c", "not published"]);
}

#[test]
fn only_published_ports_are_open() {
    let service = |keys: &str| {
        translated(&format!(
            "services: {{a: {{image: postgres, {keys}}}}}\nnetworks: {{b: , c: {{internal: true}}}}"
        ))
    };
    let labelled = |value: &str| {
        let labels = json!({ "BRAMBLE_SERVICE": value });
        json!({ "containerPort": 80, "servicePort": 81, "labels": labels })
    };
    let open = json!({ "containerPort": 80, "hostPort": 81, "servicePort": 81 });
    for (keys, want) in [
        ("ports: ['81:80'], expose: [90]", json!([open])),
        ("ports: ['127.0.0.1:81:80']", json!([labelled("cluster")])),
        ("ports: ['81:80'], scale: 2", json!([labelled("network")])),
        (
            "ports: ['81:80'], scale: 2, labels: [BRAMBLE_SERVICE=cluster]",
            json!([{ "containerPort": 80, "servicePort": 81 }]),
        ),
        (
            "ports: ['81:80'], scale: 2, labels: [HAPROXY_0_AUTH=x]",
            json!([labelled("route"), { "containerPort": 5432 }]),
        ),
        (
            "ports: ['81:80'], networks: [c, b]",
            json!([with(open.clone(), json!({ "networkNames": ["shop_b"] }))]),
        ),
        ("ports: ['81:80'], networks: [c]", json!([{ "containerPort": 80 }])),
        ("labels: [BRAMBLE_AUTOSCALE_IDLE=5m]", json!([{ "containerPort": 5432 }])),
    ] {
        assert_eq!(*mappings(&service(keys)), want, "{keys}");
    }
}

#[test]
fn settings_without_effect_are_noted() {
    let translation = translated(
        "services: {a: {image: x, networks: {b: {ipv4_address: 172.20.0.2}}}}\n\
         networks: {b: {ipam: {config: []}, enable_ipv6: true, driver_opts: {a: b}}}",
    );
    let settings = ["services.a.networks.b.ipv4_address", "networks.b.ipam", "b.enable_ipv6"];
    noted(&translation, &settings);
    noted(&translation, &["networks.b.driver_opts", "ignored"]);
}

#[test]
fn files_that_cannot_work_are_refused() {
    for (keys, rest, want) in [
        ("networks: [b]", "", "undefined network b"),
        ("networks: b", "", "expected a mapping or a list"),
        ("networks: [b]", "networks: {b: {external: true}}", "`bramble network create b`"),
        ("networks: [b]", "networks: {b: {external: true, name: host}}", "network_mode: host"),
        ("networks: [b]", "networks: {b: {driver: macvlan}}", "networks.b.driver"),
        ("networks: [b]", "networks: {b: {internal: maybe}}", "true or false"),
        ("networks: [b]", "networks: {b: {name: 'x y'}}", "network name \"x y\""),
        ("networks: [default], network_mode: host", "", "cannot be combined"),
        ("links: ['b:c']", "  b: {image: x}\n  c: {image: x}", "c already resolves to c"),
        ("external_links: [db]", "", "db is not in this input"),
        ("ports: ['8080:80']", "", "bramble settings api-port=8880"),
        ("ports: ['127.0.0.1:8080:80']", "", "bramble's API"),
        ("ports: ['8080:8080'], network_mode: host", "", "api-port=8880"),
    ] {
        let text = format!("services:\n  a: {{image: x, {keys}}}\n{rest}");
        refused(planned(file(&text, "shop"), &cluster()), &text, want);
    }
    on(
        &Cluster { api_port: Some(9), ..cluster() },
        "services: {a: {image: x, ports: ['8080:80']}}",
    );
}

#[test]
fn conflicts_with_other_projects_are_noted() {
    let text = "services: {db: {image: x, ports: ['81:80', '82:80/udp'], networks: [a]}}\n\
                networks: {a: {name: common}}";
    let other = text.replace("/udp", "");
    let mut apps = planned(file(&other, "blog"), &cluster()).unwrap().apps;
    let running = Cluster { apps: typed(&apps), ..cluster() };
    refused(planned(file(text, "shop"), &running), text, "port 81 is in use by /blog/db");
    apps[0]["instances"] = 0.into();
    let translation = on(&Cluster { apps: typed(&apps), ..cluster() }, text);
    noted(&translation, &["service port 81", "/blog/db, which is stopped"]);
    noted(&translation, &["common", "both /shop/db and /blog/db"]);
    assert_eq!(translation.notes.len(), 2, "{:?}", translation.notes);
}

#[test]
fn docker_run_joins_the_networks_that_it_names() {
    let cluster = Cluster { networks: [("b".to_string(), true)].into(), ..cluster() };
    let lines = "docker network create --internal b\n\
                 docker run -d --name my_db --network a --net name=b,alias=x --network-alias y z\n\
                 docker run -d --name web --network a --link my_db:sql z\n\
                 docker run -d --name alone z";
    let translation = planned(Input::RunLines(lines), &cluster).unwrap();
    assert_eq!(networks(&translation), ["a=my_db,sql,y b!=my_db,x,y", "a", "run.bridge"]);
    noted(&translation, &["network create --internal b", "options are ignored"]);
    for (arguments, want) in [("--network a psql", "a"), ("--network a --name n psql", "a=n")] {
        let words: Vec<String> = arguments.split(' ').map(str::to_string).collect();
        assert_eq!(networks(&planned(Input::OneOff(&words), &cluster).unwrap()), [want]);
    }
    let mixed = "docker run --network host --network a --network none z";
    refused(planned(Input::RunLines(mixed), &cluster), mixed, "cannot be combined");
}

#[test]
fn each_traefik_router_becomes_a_route_or_a_note() {
    let text = |labels: &[&str]| {
        let start = "services:\n  a:\n    image: x\n    ports: ['81:80']\n    labels:".to_string();
        labels.iter().fold(start, |all, one| format!("{all}\n      - traefik.http.{one}"))
    };
    let guard = "middlewares.lan.ipallowlist.sourcerange=10.0.0.0/8";
    let separate = text(&[
        "routers.a.rule=Host(`a.com`)",
        "routers.a-tls.rule=Host(`a.com`)",
        "routers.b.rule=Host(`admin.com`)",
        "routers.b.service=admin",
        "routers.b.middlewares=lan",
        "routers.c.rule=Host(`c.com`) && !PathPrefix(`/x`)",
        "services.a.loadbalancer.server.port=80",
        "services.admin.loadbalancer.server.port=90",
        guard,
    ]);
    noted(&translated(&separate), &["c.com/x is not published", "negation"]);
    let separate = separate.replace(" && !PathPrefix(`/x`)", "");
    let translation = translated(&separate);
    let routes = |translation: &Translation| {
        let labels = translation.apps[0]["labels"].as_object().unwrap().iter();
        let labels = labels.filter_map(|(key, value)| {
            Some(format!("{}={}", key.strip_prefix("HAPROXY_")?, value.as_str()?))
        });
        labels.collect::<Vec<_>>().join(" ").replace("BACKEND_NETWORK_ALLOWED_", "")
    };
    assert_eq!(
        routes(&translation),
        "1_VHOST=a.com 2_ACL=10.0.0.0/8 2_VHOST=admin.com 3_VHOST=c.com"
    );
    assert_eq!(mappings(&translation)[2], json!({ "containerPort": 90 }));

    let overlapping = translated(&text(&[
        "routers.a.rule=Host(`*.a.com`)",
        "routers.b.rule=Host(`x.a.com`) && Path(`/admin`)",
        "routers.b.middlewares=lan",
        "routers.c.rule=HostRegexp(`.+`)",
        guard,
    ]));
    assert_eq!(routes(&overlapping), "1_ACL=10.0.0.0/8 1_VHOST=*.a.com");
    noted(&overlapping, &["router a also gets the access restrictions"]);
    noted(&overlapping, &["router c is not published", "Host(`*.example.com`)"]);
}

#[test]
fn a_bound_port_is_served_at_its_addresses_or_rejected() {
    let current = cluster();
    let service = |ports: &str| format!("services: {{a: {{image: x, ports: [{ports}]}}}}");
    let labels = json!({"BRAMBLE_SERVICE": "cluster", "BRAMBLE_BIND": "100.64.0.7,127.0.0.1"});
    assert_eq!(
        mappings(&on(&current, &service("'100.64.0.7:81:80', '127.0.0.1:81:80'"))),
        &json!([{"containerPort": 80, "servicePort": 81, "labels": labels}])
    );
    assert!(planned(file(&service("'[fd00::7]:81:80'"), "shop"), &current).is_err());
}

#[test]
fn a_web_port_on_several_nodes_gets_one_warning() {
    let mut cluster = Cluster { has_several_nodes: true, ..cluster() };
    let text = "services: {a: {image: x, ports: ['443:443']}}";
    let first = on(&cluster, text);
    assert!(first.warnings[0].contains("private address"), "{:?}", first.warnings);
    cluster.apps = typed(&first.apps);
    assert!(on(&cluster, text).warnings.is_empty());
}

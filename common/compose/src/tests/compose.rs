//! Tests of translating Compose services.

use super::*;

fn value(name: &str) -> Option<String> {
    (name == "TAG").then(|| "2".to_string())
}

fn translated(text: &str) -> Translation {
    compose(text, "shop", &value).unwrap_or_else(|error| panic!("{text}: {error}"))
}

/// Translates a file with a single service named `a`.
fn one(keys: &str) -> (Value, Translation) {
    let text = format!("services:\n  a:\n    image: x\n    {}\n", keys.replace('\n', "\n    "));
    let translation = translated(&text);
    assert_eq!(translation.apps.len(), 1, "{text}");
    (translation.apps[0].clone(), translation)
}

#[test]
fn a_whole_file_becomes_a_group() {
    let translation = translated(
        "version: '3'\n\
         services:\n\
         \x20 db:\n\
         \x20   image: mariadb:lts\n\
         \x20   command: --a=b 'c d'\n\
         \x20   volumes: [db:/var/lib/mysql]\n\
         \x20   environment: [MYSQL_DATABASE=nextcloud]\n\
         \x20 app:\n\
         \x20   image: nextcloud:${TAG}\n\
         \x20   restart: always\n\
         \x20   ports: ['8081:80']\n\
         \x20   depends_on: [db]\n\
         \x20   environment: {MYSQL_HOST: db}\n\
         volumes: {db: }\n",
    );
    let db = json!({
        "args": ["--a=b", "c d"], "env": { "MYSQL_DATABASE": "nextcloud" }, "labels": { "BRAMBLE_READY_WHEN": "started" },
    });
    let db = service("db", "mariadb:lts", with(named_volume("shop_db", "/var/lib/mysql"), db));
    let web = json!({ "env": { "MYSQL_HOST": "db" }, "dependencies": ["/shop/db"], "labels": { "BRAMBLE_RESTART": null } });
    let web = with(service("app", "nextcloud:2", published(&[(80, 8081)])), web);
    assert_eq!(translation.apps, [db, web]);
    assert_eq!(translation.notes, [""; 0]);
}

#[test]
fn every_supported_key_is_translated() {
    for (keys, want) in [
        ("command: [a, 'b c']", json!({ "args": ["a", "b c"] })),
        ("command: |\n  a\n  'b c'\n", json!({ "args": ["a", "b c"] })),
        (
            "entrypoint: [/run, -x]\ncommand: a",
            with(parameters(&[("entrypoint", "/run")]), json!({ "args": ["-x", "a"] })),
        ),
        (
            "environment: {A: 1.10, B: 022, C: true, D: 'x=y', TAG: }",
            json!({ "env": { "A": "1.10", "B": "022", "C": "true", "D": "x=y", "TAG": "2" } }),
        ),
        ("environment:\n  - A=b=c\n  - TAG", json!({ "env": { "A": "b=c", "TAG": "2" } })),
        ("labels: [a=b, c]", json!({ "labels": { "a": "b", "c": "" } })),
        ("ports:\n  - 81:80\n  - {target: 5, published: 6}", published(&[(80, 81), (5, 6)])),
        (
            "ports: [{target: 53, published: '53', protocol: udp}]",
            with(
                published(&[(53, 53)]),
                json!({ "container": { "portMappings": [{ "containerPort": 53, "hostPort": 53,
                    "servicePort": 53, "protocol": "udp" }] } }),
            ),
        ),
        (
            "ports: ['81:80']\ndeploy: {replicas: 3}",
            json!({ "instances": 3, "upgradeStrategy": null, "container": { "portMappings":
                [{ "containerPort": 80, "servicePort": 81, "labels": { "BRAMBLE_SERVICE": "network" } }] } }),
        ),
        (
            "volumes:\n  - {type: bind, source: /srv, target: /a, read_only: true}\n  \
             - {type: volume, source: v, target: /b}\n  - /c",
            json!({ "upgradeStrategy": null, "container": { "volumes": [
                { "containerPath": "/a", "hostPath": "/srv", "mode": "RO" },
                named_volume("shop_v", "/b")["container"]["volumes"][0], persistent_volume_json("/c"),
            ] } }),
        ),
        (
            "volumes: [{type: tmpfs, target: /a, tmpfs: {size: 1m}}]\ntmpfs: [/b]",
            parameters(&[("tmpfs", "/a:size=1m"), ("tmpfs", "/b")]),
        ),
        (
            "healthcheck:\n  test: [CMD, curl, -f, 'http://a b']\n  interval: 1m30s\n  \
             timeout: 10s\n  \
             retries: 5\n  start_period: 10m",
            json!({ "healthChecks": [{
                "protocol": "COMMAND",
                "command": { "value": "curl -f 'http://a b'" },
                "intervalSeconds": 90,
                "timeoutSeconds": 10,
                "maxConsecutiveFailures": 5,
                "gracePeriodSeconds": 600,
                "delaySeconds": 5,
            }] }),
        ),
        ("healthcheck: {test: [CMD, a], disable: true}", parameters(&[("no-healthcheck", "true")])),
        ("healthcheck: {test: [NONE]}", parameters(&[("no-healthcheck", "true")])),
        (
            "deploy:\n  resources:\n    limits: {cpus: '0.5', memory: 1G}\n    \
             reservations: {cpus: 0.25, memory: 512M}",
            json!({ "cpus": 0.25, "mem": 512, "resourceLimits": { "cpus": 0.5, "mem": 1024 } }),
        ),
        ("mem_limit: 4g\ncpus: 2", json!({ "resourceLimits": { "cpus": 2.0, "mem": 4096 } })),
        ("mem_limit: 64m\ncpus: 0.1", json!({ "resourceLimits": { "cpus": 0.1, "mem": 64 } })),
        (
            "deploy:\n  placement:\n    max_replicas_per_node: 2\n    constraints: [node.hostname \
             == pi.1, node.labels.disk!=sd, node.platform.os==linux]",
            json!({ "constraints": [["hostname", "LIKE", "pi\\.1"], ["disk", "UNLIKE", "sd"],
                ["hostname", "MAX_PER", "2"]] }),
        ),
        (
            "x-bramble: {instances: $TAG, backoffSeconds: 5, resourceLimits: {cpus: null}, \
             labels: {BRAMBLE_CANARY: 1}, constraints: [[rack, MAX_PER, 1]]}",
            json!({ "instances": 2, "upgradeStrategy": null, "backoffSeconds": 5, "resourceLimits": { "cpus": null },
                "labels": { "BRAMBLE_CANARY": "1" }, "constraints": [["rack", "MAX_PER", "1"]] }),
        ),
        (
            "scale: 2\nstop_grace_period: 1m",
            json!({ "instances": 2, "upgradeStrategy": null, "taskKillGracePeriodSeconds": 60 }),
        ),
        (
            "user: 1000\nworking_dir: /a\nhostname: h\nstop_signal: SIGINT\ninit: yes\n\
             read_only: false",
            parameters(&[
                ("user", "1000"),
                ("workdir", "/a"),
                ("hostname", "h"),
                ("stop-signal", "SIGINT"),
                ("init", "true"),
            ]),
        ),
        (
            "cap_drop: [ALL]\ndns: 1.1.1.1\nsysctls: {net.a: 1}\n\
             ulimits: {nproc: 9, nofile: {soft: 1, hard: 2}}\n\
             extra_hosts: {h: host-gateway}\nsecurity_opt: ['no-new-privileges:true']",
            parameters(&[
                ("cap-drop", "ALL"),
                ("dns", "1.1.1.1"),
                ("sysctl", "net.a=1"),
                ("ulimit", "nproc=9"),
                ("ulimit", "nofile=1:2"),
                ("add-host", "h:host-gateway"),
                ("security-opt", "no-new-privileges:true"),
            ]),
        ),
        (
            "pull_policy: always\ntty: true\nstdin_open: true\nlogging: {driver: local}\nx-a: [1]",
            with(parameters(&[("interactive", "true")]), json!({ "tty": true })),
        ),
    ] {
        assert_eq!(one(keys).0, service("a", "x", want), "{keys}");
    }
}

#[test]
fn secrets_and_files_come_from_the_cluster() {
    let translation = translated(
        "services:\n  db:\n    image: postgres\n    secrets: [pw, {source: key, target: k}]\n    \
         environment: {POSTGRES_PASSWORD_FILE: /run/secrets/pw}\n    configs: [conf]\n    \
         volumes: ['./init.sql:/docker-entrypoint-initdb.d/init.sql', 'd:/var/lib/postgresql']\n\
         secrets: {pw: {file: ./pw.txt}, key: {external: true}}\nconfigs: {conf: {content: x}}\n",
    );
    let actual = &translation.apps[0];
    assert_eq!(actual["env"], json!({ "POSTGRES_PASSWORD_FILE": "/run/secrets/pw" }));
    let sources = ["conf", "init.sql", "key", "pw"];
    let sources =
        sources.map(|name| (name.to_string(), json!({ "source": format!("shop/{name}") })));
    assert_eq!(actual["secrets"], Value::Object(sources.into_iter().collect()));
    let volumes = actual["container"]["volumes"].as_array().unwrap();
    let paths: Vec<&str> = volumes.iter().filter_map(|v| v["containerPath"].as_str()).collect();
    let script = "/docker-entrypoint-initdb.d/init.sql";
    assert_eq!(
        paths,
        ["/conf", script, "/run/secrets/k", "/run/secrets/pw", "/var/lib/postgresql"]
    );
    noted(
        &translation,
        &["secret create shop/pw ./pw.txt", "secret create shop/init.sql ./init.sql"],
    );
    noted(&translation, &["secret create shop/conf` with the content of conf"]);
}

#[test]
fn differences_from_docker_are_noted_with_their_location() {
    for (keys, fragments) in [
        ("build: .", vec!["services.a.build", "docker build --tag=x . && docker save x"]),
        ("env_file: [.env]", vec!["services.a.env_file", "only `bramble deploy`"]),
        (
            "extends: {file: b.yaml, service: b}",
            vec!["services.a.extends", "only `bramble deploy`"],
        ),
        ("environment: [A=$NO]", vec!["NO", "not set"]),
        ("colour: red", vec!["services.a.colour", "unknown Compose key"]),
        ("gpus: all", vec!["services.a.gpus", "/dev/dri"]),
        ("logging: {driver: syslog}", vec!["services.a.logging: ignored"]),
        ("healthcheck: {start_interval: 1s}", vec!["services.a.healthcheck.start_interval"]),
        ("deploy: {replica: 2}", vec!["services.a.deploy.replica", "unknown Compose key"]),
        ("pid: host", vec!["services.a.pid"]),
        (
            "deploy: {placement: {constraints: [node.role==manager]}}",
            vec!["placement.constraints node.role==manager", "ignored"],
        ),
        ("command: a && b", vec!["services.a.command", "sh"]),
        ("volumes: [./data:/data]", vec!["./data of a", "hostPath"]),
        ("volumes: [./a.log:/a.log]", vec!["./a.log", "ignored"]),
    ] {
        noted(&one(keys).1, &fragments);
    }
}

#[test]
fn a_route_is_published_with_its_restrictions_or_not_at_all() {
    let translate = |labels: &[&str]| {
        let labels = ["http.routers.a.rule=Host(`a.com`)"].iter().chain(labels);
        one(&labels.fold("labels:".to_string(), |all, one| format!("{all}\n  - traefik.{one}")))
    };
    let middleware_label = "http.routers.secure.middlewares=guard@docker";
    let (actual, _) =
        translate(&[middleware_label, "http.middlewares.guard.basicAuth.users=ann:$$6$$s$$h"]);
    assert_eq!(actual["labels"]["HAPROXY_0_AUTH"], "traefik:ann:$6$s$h");
    let (actual, _) = translate(&[
        middleware_label,
        "http.middlewares.guard.ipallowlist.sourcerange=10.9.0.0/16,::1",
    ]);
    assert_eq!(actual["labels"]["HAPROXY_0_BACKEND_NETWORK_ALLOWED_ACL"], "10.9.0.0/16 ::1");
    let (actual, _) = translate(&[middleware_label, "http.middlewares.guard.compress=true"]);
    assert_eq!(actual["labels"]["HAPROXY_0_VHOST"], "a.com");
    for (labels, fragment) in [
        (&["enable=false"][..], "traefik.enable"),
        (&[middleware_label], "bramble middleware set"),
        (
            &[middleware_label, "http.middlewares.guard.basicauth.users=ann:$$apr1$$s$$h"],
            "htpasswd -nB",
        ),
        (
            &[middleware_label, "http.middlewares.guard.basicauth.usersfile=/users"],
            "secure.middlewares",
        ),
        (&["http.routers.a.tls.options=mtls@file"], "tls.options"),
    ] {
        let (actual, translation) = translate(labels);
        assert!(actual["labels"]["HAPROXY_0_VHOST"].is_null(), "{labels:?}: {actual}");
        noted(&translation, &["a.com is not published", fragment]);
    }
}

#[test]
fn web_apps_keep_their_host_names() {
    let (actual, translation) = one(
        "labels:\n  - traefik.http.routers.a.rule=Host(`a.com`, `b.com`) && PathPrefix(`/x`)\n  \
         - traefik.http.services.a.loadbalancer.server.port=3000",
    );
    assert_eq!(actual["labels"]["HAPROXY_0_VHOST"], "a.com,b.com");
    assert_eq!(actual["labels"]["HAPROXY_0_PATH"], "/x");
    assert_eq!(actual["container"]["portMappings"][0]["containerPort"], 3000);
    noted(&translation, &["a.com,b.com", "Traefik"]);
    let (actual, _) = one("environment: {VIRTUAL_HOST: c.com, VIRTUAL_PORT: 81}\nports: [80, 81]");
    assert_eq!(actual["labels"]["HAPROXY_2_VHOST"], "c.com");
}

#[test]
fn lifecycle_hooks_produce_a_note() {
    let (_, translation) = one("post_start: [{command: ./init}]\npre_stop: [{command: ./flush}]");
    noted(&translation, &["services.a.post_start", "not supported"]);
    noted(&translation, &["services.a.pre_stop", "not supported"]);
}

#[test]
fn a_deployed_app_keeps_its_instances() {
    let volumes = json!([persistent_volume_json("/d")]);
    let deployed = json!({ "id": "/shop/a", "mem": 1024, "cpus": 0.1, "instances": 2,
        "container": { "volumes": volumes } });
    let cluster = Cluster { apps: typed(&[deployed]), ..cluster() };
    let text = "services: {a: {image: x, mem_limit: 2g, volumes: [d:/d]}}";
    let translation = planned(file(text, "shop"), &cluster).unwrap();
    noted(&translation, &["/shop/a keeps its 2 instances"]);
}

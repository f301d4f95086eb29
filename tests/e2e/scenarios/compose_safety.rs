//! Compose commands expose and delete only what their files and arguments say.

use crate::scenarios::compose_files::project;
use crate::scenarios::local_paths::{compose, error_of, started};
use bramble_tests::{BusyboxImage, Node, e2e, eventually, start_stalling_registry, succeed};
use std::path::Path;

#[e2e]
fn the_docker_socket_shows_no_caddy_route_without_its_authentication() {
    let node = started("n1");
    let file = "
services:
  basic: {image: app, init: true, labels: {caddy: a.test, caddy.basic_auth.bob: x, caddy.reverse_proxy: 'a:80'}}
  forward: {image: app, init: true, labels: {caddy: b.test, caddy.forward_auth: 'auth:9091'}}";
    let directory = project(&node, &[("compose.yaml", file)]);
    let output = compose(&node, &directory, &["up", "-d"]).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    let notes = String::from_utf8_lossy(&output.stderr);
    assert_eq!(notes.matches("omits all caddy labels").count(), 1, "{notes}");
    let mut curl = node.inside("curl");
    curl.args(["-sSf", "http://docker/containers/json", "--unix-socket"]);
    curl.arg(node.run_dir().join("docker-api.sock"));
    let shown = succeed(curl);
    assert!(shown.contains("/shop/basic"), "{shown}");
    assert!(!shown.contains("a.test") && !shown.contains("reverse_proxy"), "{shown}");
    assert!(shown.contains("b.test") && shown.contains("auth:9091"), "{shown}");
}

#[e2e(seconds = 30)]
fn down_deletes_only_the_volumes_of_the_selected_services() {
    let node = started("n1");
    let file = "
services:
  db: {image: app, init: true, volumes: ['pg15:/d', /anonymous]}
  cache: {image: app, init: true, volumes: ['cache:/d']}
  dump: {image: app, init: true, volumes: ['pg15:/d:ro']}
  web: {image: app, init: true}
volumes: {pg15: {}, cache: {}}";
    let directory = project(&node, &[("compose.yaml", file)]);
    let run = |arguments: &[&str]| succeed(compose(&node, &directory, arguments));
    let volumes = || node.succeeds(&["volume", "ls"]);
    run(&["up", "-d"]);
    node.shell("shop/db", "echo kept | tee /d/f /anonymous/f");
    run(&["down"]);
    run(&["down", "-v", "web", "dump"]);
    assert!(volumes().contains("shop_cache"));
    run(&["down", "-v", "cache"]);
    eventually("the removal of the cache", || (!volumes().contains("shop_cache")).then_some(()));
    run(&["up", "-d", "web"]);
    succeed(compose(&node, node.root(), &["-p", "shop", "down", "-v", "web"]));
    run(&["up", "-d", "db"]);
    assert_eq!(node.shell("shop/db", "cat /d/f /anonymous/f"), "kept\nkept\n");

    run(&["down"]);
    project(&node, &[("compose.yaml", &file.replace("pg15", "pg16"))]);
    run(&["down", "-v"]);
    project(&node, &[("compose.yaml", file)]);
    run(&["up", "-d", "db"]);
    assert_eq!(node.shell("shop/db", "cat /d/f && ls /anonymous"), "kept\n");
    let notes = compose(&node, &directory, &["down", "-v"]).output().unwrap().stderr;
    let notes = String::from_utf8_lossy(&notes);
    assert!(notes.contains("shop_pg15") && notes.contains("shop_db_anonymous_"), "{notes}");
}

#[e2e(seconds = 20)]
fn resetting_a_service_respects_inactive_profiles() {
    let node = started("n1");
    let file = "
services:
  db: {image: app, init: true, volumes: ['db:/d']}
  cache: {image: app, init: true, volumes: ['shared:/d']}
  tool: {image: app, init: true, volumes: ['shared:/d'], profiles: [tools]}
volumes: {db: {}, shared: {}}";
    let directory = project(&node, &[("compose.yaml", file)]);
    let run = |arguments: &[&str]| succeed(compose(&node, &directory, arguments));
    run(&["--profile", "tools", "up", "-d"]);
    node.shell("shop/tool", "echo kept > /d/f");
    run(&["down", "-v", "cache"]);
    run(&["up", "-d"]);
    run(&["down", "tool"]);
    run(&["down", "-v", "cache"]);
    run(&["up", "-d"]);
    assert_eq!(node.shell("shop/cache", "cat /d/f"), "kept\n");
}

#[e2e(seconds = 20)]
fn an_unknown_entry_point_is_refused_until_it_is_mapped() {
    let node = started("n1");
    let up = |mappings: &str| {
        let file = format!(
            "services: {{web: {{image: app, init: true, labels: ['traefik.http.routers.a.rule=Host(`a.test`)', \
             'traefik.http.routers.b.rule=Host(`a.test`)', traefik.http.routers.b.service=noop@internal, \
             traefik.http.routers.a.entrypoints=lan, BRAMBLE_ENTRYPOINTS={mappings}]}}}}"
        );
        compose(&node, &project(&node, &[("compose.yaml", &file)]), &["up", "-d"])
    };
    let labels = || node.get("/v2/apps/shop/web")["app"]["labels"].clone();
    succeed(up("lan=none"));
    assert!(labels()["HAPROXY_0_VHOST"].is_null());
    succeed(up("lan=https"));
    eventually("a redirect", || {
        let mut curl = node.inside("curl");
        curl.args([
            "-s",
            "-o",
            "/dev/null",
            "-w",
            "%{redirect_url}",
            "-H",
            "Host: a.test",
            "127.0.0.1",
        ]);
        (curl.output().unwrap().stdout == b"https://a.test/").then_some(())
    });
    let before = labels();
    assert!(error_of(up("lan=yes")).contains("expected NAME=http"));
    assert!(error_of(up("other=http")).contains("unknown entry point 'lan'"));
    assert_eq!(labels(), before);
    succeed(compose(&node, &node.root().join("shop"), &["down"]));
}

#[e2e(seconds = 20)]
fn the_port_of_a_running_app_cannot_be_published_again() {
    let node = started("n1");
    let up = |service: &str, flags: &[&str]| {
        let file =
            format!("services: {{{service}: {{image: app, init: true, ports: ['8000:80']}}}}");
        let directory = project(&node, &[("compose.yaml", &file)]);
        compose(&node, &directory, &[&["-p", "shop", "up", "-d"], flags].concat())
    };
    succeed(up("web", &[]));
    let run = ["run", "-d", "--init", "-p", "8000:80", "--name", "second", "app"];
    let one_off = node.bramble(&["run", "--rm", "-p", "8000:80", "app", "true"]);
    for error in [
        node.fails(&run),
        error_of(up("renamed", &[])),
        String::from_utf8_lossy(&one_off.stderr).into(),
    ] {
        assert!(error.contains("port 8000 is in use by /shop/web"), "{error}");
    }
    assert_eq!(node.get("/v2/apps")["apps"].as_array().map(Vec::len), Some(1));
    succeed(up("renamed", &["--remove-orphans"]));
    succeed(compose(&node, &node.root().join("shop"), &["stop"]));
    node.succeeds(&run);

    let app = r#"{"id":"third","cmd":"sleep 1000","cpus":0.1,"mem":16,"ports":[8001]}"#;
    node.api("POST", "/v2/apps", Some(app)).expect(201);
    let app = r#"{"id":"fourth","cmd":"sleep 1000","cpus":0.1,"mem":16,"container":{"docker":{"image":"app",
        "network":"BRIDGE","portMappings":[{"containerPort":80,"hostPort":8001}]}}}"#;
    node.api("POST", "/v2/apps", Some(app)).expect(422);
    // A load balancer listens on other apps' service ports.
    let app = r#"{"id":"fourth","cmd":"sleep 1000","cpus":0.1,"mem":16,"ports":[8001],"requirePorts":true}"#;
    node.api("POST", "/v2/apps", Some(app)).expect(201);
    node.doctor_reports("/fourth gets the connections for /third");
}

#[e2e(seconds = 20)]
fn a_mount_without_its_source_starts_nothing() {
    let node = Node::builder().arg("--allow-host-volumes").start();
    node.load(&BusyboxImage::new("app", &["sleep", "1000"]));
    let data = node.root().join("disk/data");
    let up = |mount: &str, source: Option<&Path>| {
        let file = format!("services: {{db: {{image: app, init: true, volumes: [{mount}]}}}}");
        let mut command =
            compose(&node, &project(&node, &[("compose.yaml", &file)]), &["up", "-d"]);
        command.envs(source.map(|path| ("DB_DIR", path)));
        command
    };
    let required =
        "{type: bind, source: '${DB_DIR}', target: /data, bind: {create_host_path: false}}";
    let error = error_of(up(required, Some(&data)));
    assert!(error.contains("does not exist") && !data.exists(), "{error}");

    std::fs::create_dir_all(&data).unwrap();
    succeed(up(required, Some(&data)));
    let task = node.running("shop/db", 1);
    for mount in ["'${DB_DIR}:/data'", required] {
        for source in [None, Some(Path::new(""))] {
            assert!(error_of(up(mount, source)).contains("is empty"));
        }
    }
    assert_eq!(node.running("shop/db", 1)[0]["id"], task[0]["id"]);

    // The disk is missing at a later start.
    std::fs::remove_dir_all(node.root().join("disk")).unwrap();
    let error = node.fails(&["restart", "shop/db", "--wait"]);
    assert!(error.contains("which is missing; mount its disk"), "{error}");
    assert!(node.succeeds(&["why", "shop/db"]).contains("does not exist"));
    assert!(!data.exists());
}

#[e2e(seconds = 20)]
fn an_unknown_key_deploys_only_by_force_and_disabled_logging_stores_nothing() {
    let node = started("n1");
    let deploy = |keys: &str, flags: &[&str]| {
        let file = format!("services: {{web: {{image: app, init: true, {keys}}}}}");
        let mut command = node.command(&[&["deploy", "--wait"], flags].concat());
        command.current_dir(project(&node, &[("compose.yaml", &file)]));
        command
    };
    for (keys, named) in [
        ("ports: [{target: 80, published: 8000, hostip: 127.0.0.1}]", "hostip"),
        ("volume: ['db:/d']", "volume"),
        ("volume_driver: nfs", "volume_driver"),
    ] {
        assert!(error_of(deploy(keys, &[])).contains(named));
    }
    node.api("GET", "/v2/apps/shop/web", None).expect(404);
    succeed(deploy("newer_key: 1", &["--force"]));

    let quiet = "newer_key: 1, logging: {driver: none}, command: [sh, -c, 'echo $((6 * 7))x; touch /said; sleep 1000']";
    succeed(deploy(&quiet.replace('$', "$$"), &[]));
    node.shell("shop/web", "test -e /said");
    assert_eq!(node.succeeds(&["logs", "shop/web"]), "");
}

#[e2e(seconds = 20)]
fn a_start_and_a_rollback_skip_the_images_that_have_never_arrived() {
    let node = started("n1");
    start_stalling_registry(&node, "127.0.0.1:5000");
    let deploy = |image: &str| {
        let file = format!(
            "{{services: {{db: {{image: '{image}', init: true, volumes: ['data:/d']}}}}, volumes: {{data: {{}}}}}}"
        );
        let directory = project(&node, &[("compose.yaml", &file)]);
        node.succeeds(&["deploy", "--force", directory.to_str().unwrap()]);
        directory
    };
    let directory = deploy("app");
    node.deployed();
    node.shell("shop/db", "echo kept > /d/f");
    for image in ["localhost:5000/db:2", "localhost:5000/db:3"] {
        deploy(image);
        eventually("the pull", || node.succeeds(&["why", "shop/db"]).find(image));
    }
    node.succeeds(&["stop", "shop", "--force", "--wait"]);
    node.succeeds(&["start", "shop"]);
    assert_eq!(node.shell("shop/db", "cat /d/f"), "kept\n");

    succeed(compose(&node, &directory, &["rollback", "--force"]));
    node.deployed();
    assert_eq!(node.get("/v2/apps/shop/db")["app"]["container"]["docker"]["image"], "app");
}

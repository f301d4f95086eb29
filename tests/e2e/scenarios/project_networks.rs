//! Compose projects, `docker run` commands and jobs on networks.

use bramble_tests::{BusyboxImage, Node, e2e, eventually, succeed};
use serde_json::{Value, json};
use std::process::{Command, Output};

const NODE: &str = "10.97.0.1";
/// `sh /serve TEXT PORT` responds to HTTP requests with `TEXT`.
const SERVE: &[u8] = b"echo $1 > /www/index.html; exec httpd -f -p $2 -h /www";

fn prepared() -> Node {
    let node = Node::builder().prepare();
    node.connect(&format!("{NODE}/24"));
    node
}

fn start(node: &mut Node) {
    node.up();
    node.load(&BusyboxImage::new("app", &["sleep", "1000"]).file("serve", SERVE));
}

fn started() -> Node {
    let mut node = prepared();
    start(&mut node);
    node
}

/// Returns a network namespace at the other end of the node's link.
fn neighbor(node: &Node) -> Node {
    let neighbor = Node::builder().prepare();
    let ip = |host: &Node, arguments: &str| {
        let mut command = host.inside("ip");
        command.args(arguments.split(' '));
        succeed(command);
    };
    ip(node, &format!("link set switch netns {}", neighbor.network_pid()));
    ip(&neighbor, "addr add 10.97.0.2/24 dev switch");
    ip(&neighbor, "link set switch up");
    ip(&neighbor, &format!("route add default via {NODE}"));
    neighbor
}

fn write(node: &Node, project: &str, text: &str) -> String {
    let directory = node.root().join(project);
    std::fs::create_dir_all(&directory).expect("a directory");
    std::fs::write(directory.join("compose.yaml"), text).expect("the file is written");
    directory.join("compose.yaml").display().to_string()
}

/// Deploys a file, and returns its notes.
fn deploy(node: &Node, project: &str, text: &str) -> String {
    let output = node.bramble(&["deploy", &write(node, project, text), "--wait"]);
    assert!(output.status.success(), "{output:?}");
    notes(&output)
}

fn notes(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).into_owned()
}

fn stdout(mut command: Command) -> Option<String> {
    let output = command.output().expect("it runs");
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_string())
}

fn fetch_from_app(node: &Node, app: &str, address: &str) -> Option<String> {
    let script = format!("busybox timeout 3 wget -qO- http://{address}/");
    stdout(node.command(&["exec", app, "--", "sh", "-c", &script]))
}

fn fetch_from_host(host: &Node, address: &str) -> Option<String> {
    let mut curl = host.inside("curl");
    curl.args(["-sf", "-m", "2", &format!("http://{address}/")]);
    stdout(curl)
}

#[track_caller]
fn assert_reaches(node: &Node, app: &str, address: &str, want: &str) {
    let description = format!("a response from {address} in {app}");
    assert_eq!(eventually(&description, || fetch_from_app(node, app, address)), want, "{address}");
}

fn task_address(node: &Node, app: &str) -> String {
    let task = &node.running(app, 1)[0];
    task["ipAddresses"][0]["ipAddress"].as_str().expect("an address").into()
}

fn network_names(node: &Node) -> Vec<Value> {
    let networks = node.get("/v1/bramble/networks");
    networks["networks"]
        .as_array()
        .expect("a list")
        .iter()
        .map(|network| network["name"].clone())
        .collect()
}

#[e2e]
fn each_project_resolves_its_own_names_at_any_port() {
    let node = started();
    let file = |project: &str| {
        format!(
            "services:
  replica: {{image: app, command: sh /serve replica 5432}}
  db: {{image: app, command: sh /serve {project} 5432, hostname: primary, container_name: sql}}
  my_api: {{image: app, command: sh /serve api 8080, expose: [8080]}}
  web: {{image: app, command: sh /serve web 80, links: ['db:linked']}}"
        )
    };
    for project in ["shop", "my_blog"] {
        let notes = deploy(&node, project, &file(project));
        assert!(!notes.contains("note:"), "{notes}");
    }
    assert_reaches(&node, "my-blog/web", "db:5432", "my_blog");
    for name in ["db", "primary", "sql", "linked"] {
        assert_reaches(&node, "shop/web", &format!("{name}:5432"), "shop");
    }
    assert_reaches(&node, "shop/db", "replica:5432", "replica");
    assert_reaches(&node, "shop/db", "my_api:8080", "api");
    assert_reaches(&node, "shop/web", "web", "web");
    let other = format!("{}:5432", task_address(&node, "my-blog/db"));
    assert_eq!(fetch_from_app(&node, "shop/web", &other), None);

    assert_eq!(network_names(&node), ["my_blog_default", "shop_default"]);
    node.api("DELETE", "/v2/groups/shop", None).expect(200);
    eventually("the network's removal", || {
        (network_names(&node) == ["my_blog_default"]).then_some(())
    });
}

#[e2e]
fn only_published_ports_are_open_to_the_lan() {
    let node = started();
    let lan = neighbor(&node);
    let file = "services:
  web: {image: app, command: sh /serve web 80, ports: ['8001:80'], networks: [default, back]}
  many: {image: app, command: sh /serve many 80, ports: ['8002:80'], scale: 2}
  local: {image: app, command: sh /serve local 80, ports: ['127.0.0.1:8005:80']}
  db: {image: app, command: sh /serve db 5432, expose: [5432]}
  vault: {image: app, command: sh /serve vault 80, ports: ['8006:80'], networks: [back]}
  routed: {image: app, command: sh /serve routed 81, expose: [81],
    environment: [VIRTUAL_HOST=10.97.0.1]}
  monitor: {image: app, network_mode: host}
networks: {back: {internal: true}}";
    deploy(&node, "shop", file);
    for (port, want) in [(8001, "web"), (8002, "many"), (80, "routed")] {
        assert_eq!(eventually(want, || fetch_from_host(&lan, &format!("{NODE}:{port}"))), want);
    }
    assert_reaches(&node, "shop/monitor", "127.0.0.1:8005", "local");
    assert_reaches(&node, "shop/web", "db:5432", "db");
    assert_reaches(&node, "shop/web", "vault", "vault");
    for app in ["local", "db", "vault", "routed"] {
        assert_eq!(node.running(&format!("shop/{app}"), 1)[0]["ports"], json!([]), "{app}");
    }
    let direct = format!("{}:5432", task_address(&node, "shop/db"));
    for address in [8005, 5432, 8006].map(|port| format!("{NODE}:{port}")).iter().chain([&direct]) {
        assert_eq!(fetch_from_host(&lan, address), None, "{address}");
    }
}

#[e2e]
fn the_cli_and_the_web_ui_refuse_files_that_cannot_work() {
    let node = Node::start();
    node.load(&bramble_tests::BusyboxImage::new("app", &["sleep", "1000"]));
    let api_port = &node.get("/v2/info")["http_config"]["http_port"];
    let external = "services: {a: {image: app, scale: 0}}\n\
                    networks: {default: {external: true, name: proxy}}";
    let on_api_port = format!("services: {{a: {{image: app, ports: ['{api_port}:80']}}}}");
    let translate = |text: &str| node.api("POST", "/v1/bramble/translate?project=shop", Some(text));
    for (text, want) in [(external, "bramble network create proxy"), (&on_api_port, "API")] {
        let output = node.bramble(&["deploy", &write(&node, "shop", text)]);
        assert!(!output.status.success() && notes(&output).contains(want), "{output:?}");
        assert!(translate(text).expect(422).body.contains(want));
    }
    assert_eq!(node.get("/v2/apps")["apps"], json!([]));
    node.succeeds(&["network", "create", "proxy"]);
    assert_eq!(
        translate(external).expect(200).json()["definition"]["networks"][0]["name"],
        "proxy"
    );
    deploy(&node, "shop", external);
}

#[e2e]
fn runs_and_jobs_join_networks() {
    let node = started();
    let run = |line: &str| succeed(node.command(&line.split(' ').collect::<Vec<_>>()));
    run(
        "run -d --name db --network front --network back --network-alias sql app sh /serve db 5432",
    );
    assert_reaches(&node, "db", "db:5432", "db");
    assert_eq!(run("run --rm --network front app wget -qO- http://sql:5432/"), "db\n");
    let parameters = json!([{ "key": "network", "value": "back" }]);
    for (mut container, networks) in [
        (json!({ "network": "BRIDGE", "parameters": parameters }), json!(null)),
        (json!({ "network": "USER", "networkInfos": [{ "name": "back" }] }), json!(null)),
        (json!({}), json!(["back"])),
    ] {
        container["image"] = "app".into();
        let job = json!({"name": "dump", "command": "wget -qO- http://db:5432/", "retries": 0,
            "container": container, "networks": networks});
        let file = node.root().join("job.json");
        std::fs::write(&file, job.to_string()).expect("the file is written");
        node.succeeds(&["deploy", &file.display().to_string()]);
        let displayed = node.get("/v1/scheduler/jobs")[0].to_string();
        node.api("PUT", "/v1/bramble/jobs/dump", Some(&displayed)).expect(200);
        assert!(run("job run dump").contains("db\n"), "{job}");
    }
}

#[e2e(seconds = 40)]
fn a_node_that_dies_while_tasks_start_returns_and_runs_them() {
    let mut node = started();
    let file = write(
        &node,
        "shop",
        "services: {web: {image: app, stop_signal: KILL, restart: always, scale: 6}}",
    );
    let mut client = node.command(&["deploy", &file]).spawn().unwrap();
    // Some containers then exist, but have no network yet.
    eventually("a starting task", || node.log().contains("TASK_STARTING").then_some(()));
    node.stop(nix::sys::signal::Signal::SIGKILL);
    client.wait().unwrap();
    node.up();
    node.running("shop/web", 6);
}

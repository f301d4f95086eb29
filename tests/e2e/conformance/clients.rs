//! Strict third-party clients, which raise an error on any unknown key in a response.

use bramble_tests::{BusyboxImage, Client, Node, e2e, succeed};

/// Runs one script against a new node, and checks that it leaves nothing behind on the host.
fn run_client(client: fn() -> Client, script: &str) {
    let client = client();
    let node = Node::start();
    client.run(&node, script);
    node.wait_clean();
}

#[e2e(ci, slots = 2)]
fn the_pypi_client_manages_apps() {
    run_client(Client::python, "apps.py");
}

#[e2e(full, slots = 3)]
fn the_pypi_client_manages_tasks_deployments_and_the_queue() {
    run_client(Client::python, "tasks.py");
}

#[e2e(ci, slots = 2)]
fn a_client_generated_from_the_openapi_description_works() {
    run_client(Client::openapi, "generated.py");
}

#[e2e(ci, slots = 2)]
fn the_chronos_client_manages_jobs() {
    let client = Client::chronos();
    let node = Node::builder().arg("--chronos").arg("127.0.0.1:4400").start();
    node.load(&BusyboxImage::new("tool", &["sh", "-c", "exit 0"]));
    client.run_at(&node, "jobs.py", "http://127.0.0.1:4400");
    node.wait_clean();
}

#[e2e(full, seconds = 30)]
fn the_npm_client_manages_apps_and_receives_events() {
    run_client(Client::npm, "client.js");
}

#[e2e(full)]
fn the_pypi_client_manages_groups() {
    run_client(Client::python, "groups.py");
}

#[e2e(full)]
fn the_pypi_client_makes_the_leader_step_down() {
    let (client, node) = (Client::python(), Node::start());
    let added = node.bramble_with_input(&["user", "create", "ann", "admin"], b"ann-password");
    assert!(added.status.success(), "{added:?}");
    client.run_at(&node, "leader.py", "http://ann:ann-password@localhost:8080");
}

#[e2e(full, slots = 2)]
fn the_pypi_client_receives_every_event() {
    run_client(Client::python, "events.py");
}

#[e2e(full, slots = 3, seconds = 50)]
fn the_dcos_cli_lists_nodes_tasks_and_apps() {
    run_client(Client::dcos, "verbs.py");
}

#[e2e(ci, slots = 8, seconds = 120)]
fn the_web_ui_works_in_a_browser() {
    let client = Client::browser();
    let node = Node::builder().arg("--setup-code=chosen-setup-code").start();
    let archive = BusyboxImage::new("redis", &["sleep", "1000"]).save(node.root());
    let mut command = client.command(&node, "walk.py");
    command.args(["http://localhost:8080"]).arg(archive);
    println!("{}", succeed(command));
}

#[e2e(full, slots = 2, seconds = 40)]
fn remote_clients_and_load_balancers_need_https_or_the_setting() {
    let client = Client::python();
    let (mut node, laptop) = (Node::builder().prepare(), Node::builder().prepare());
    crate::scenarios::joining::connect(&node, &laptop);
    node.up();
    for (name, role) in [("joe", "operate"), ("lb", "view")] {
        let added = node.bramble_with_input(&["user", "create", name, role], b"long-password");
        assert!(added.status.success(), "{added:?}");
    }
    let ca = node.root().join("ca.pem");
    std::fs::write(&ca, node.succeeds(&["ca"])).expect("the file is written");
    let script = |name: &str, scheme: &str| {
        let mut command = client.command(&laptop, name);
        command.arg(format!("{scheme}://joe:long-password@10.99.0.1:8080"));
        command.env("REQUESTS_CA_BUNDLE", &ca);
        command
    };
    // The requests of marathon-lb and haproxy-marathon-bridge.
    let balancer_reads = |scheme: &str| {
        [("apps?embed=apps.tasks", "application/json"), ("tasks", "text/plain")].map(
            |(path, kind)| {
                let mut curl = laptop.inside("curl");
                curl.args([
                    "-sS",
                    "--noproxy",
                    "*",
                    "-u",
                    "lb:long-password",
                    "-H",
                    &format!("Accept: {kind}"),
                ]);
                curl.arg("--cacert").arg(&ca).arg(format!("{scheme}://10.99.0.1:8080/v2/{path}"));
                succeed(curl).contains("10777")
            },
        )
    };
    succeed(script("apps.py", "https"));
    let app =
        r#"{"id": "web", "cmd": "sleep 1000", "mem": 16, "portDefinitions": [{"port": 10777}]}"#;
    node.api("POST", "/v2/apps", Some(app)).expect(201);
    node.running("web", 1);
    assert_eq!([balancer_reads("https"), balancer_reads("http")], [[true; 2], [false; 2]]);
    let mut haproxy = laptop.command(&["--url", "10.99.0.1:8080", "haproxy"]);
    haproxy.env("BRAMBLE_TOKEN", node.succeeds(&["user", "token", "lb", "haproxy"]).trim());
    haproxy.env("BRAMBLE_FINGERPRINT", node.succeeds(&["ca", "--fingerprint"]).trim());
    assert!(succeed(haproxy).contains("10777"));

    node.succeeds(&["settings", "allow-http-credentials=true"]);
    assert_eq!(balancer_reads("http"), [true; 2]);
    node.api("DELETE", "/v2/apps/web", None).expect(200);
    node.deployed();
    succeed(script("apps.py", "http"));
}

#[e2e(ci, slots = 3, seconds = 30)]
fn a_remote_browser_creates_the_first_user_and_logs_in() {
    let client = Client::browser();
    let mut node = Node::builder().arg("--setup-code=chosen-setup-code").prepare();
    node.connect("10.97.0.1/24");
    node.up();
    client.run_at(&node, "first_user.py", "http://10.97.0.1:8080");
}

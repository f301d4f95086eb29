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
    run_client(Client::python, "leader.py");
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
    let node = Node::start();
    let archive = BusyboxImage::new("redis", &["sleep", "1000"]).save(node.root());
    let mut command = client.command(&node, "walk.py");
    command.args(["http://localhost:8080"]).arg(archive);
    println!("{}", succeed(command));
}

#[e2e(full, slots = 2)]
fn a_remote_client_uses_basic_auth() {
    let client = Client::python();
    let mut node = Node::builder().prepare();
    node.connect("10.97.0.1/24");
    node.up();
    let added = node.bramble_with_input(&["user", "create", "joe", "operate"], b"joe-password");
    assert!(added.status.success(), "{added:?}");
    client.run_at(&node, "apps.py", "http://joe:joe-password@10.97.0.1:8080");
}

#[e2e(ci, slots = 3, seconds = 30)]
fn a_remote_browser_creates_the_first_user_and_logs_in() {
    let client = Client::browser();
    let mut node = Node::builder().prepare();
    node.connect("10.97.0.1/24");
    node.up();
    client.run_at(&node, "first_user.py", "http://10.97.0.1:8080");
}

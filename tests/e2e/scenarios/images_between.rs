//! Nodes fetch images from peers that have them, without a registry.

use bramble_tests::{BusyboxImage, JoinedAgent, Node, e2e, eventually};
use nix::sys::signal::Signal;
use serde_json::{Value, json};

/// Size of a file that makes the image large, so that a fetch takes some time.
const LARGE_BYTES: usize = 48 * 1024 * 1024;

fn join_agent(node: &Node, name: &str) -> JoinedAgent {
    node.add_joined_agent(node, name, "127.0.0.1:7443", &[])
}

fn app_on_agent(id: &str, image: &str, agent: &str) -> Value {
    json!({"id": id, "cpus": 0.1, "mem": 16, "constraints": [["hostname", "CLUSTER", agent]],
           "container": {"type": "DOCKER", "docker": {"image": image}}})
}

/// Load an image into one agent only.
fn load_into(node: &Node, image: &BusyboxImage, agent: &str) {
    let archive = image.save(node.root());
    let url = format!("http://localhost:8080/v1/bramble/images?agent={agent}");
    let mut curl = node.inside("curl");
    curl.args(["-sS", "-m", "120", "-H", "Content-Type: application/x-tar"]);
    let output = curl.args(["-X", "POST", "-T"]).arg(&archive).arg(&url).output();
    let output = output.expect("curl runs");
    let stdout = String::from_utf8_lossy(&output.stdout).to_string();
    assert!(output.status.success() && stdout.contains(&image.name), "{stdout} {output:?}");
}

/// Names of the agents that have an image.
fn holders(node: &Node, image: &str) -> Vec<String> {
    let names: Vec<(String, String)> = node
        .get("/v1/bramble/agents")
        .as_array()
        .expect("a list")
        .iter()
        .map(|a| (a["id"].as_str().expect("id").into(), a["name"].as_str().expect("name").into()))
        .collect();
    let images = node.get("/v1/bramble/images");
    let images = images.as_array().expect("a list").iter();
    let matching = images.filter(|i| i["reference"].as_str().is_some_and(|r| r.ends_with(image)));
    let mut holder_names: Vec<String> = matching
        .flat_map(|i| i["agents"].as_array().expect("agents").clone())
        .filter_map(|id| names.iter().find(|(agent_id, _)| id == *agent_id).map(|(_, n)| n.clone()))
        .collect();
    holder_names.sort();
    holder_names
}

#[e2e]
fn an_image_loaded_on_one_node_runs_on_another() {
    let node = Node::start();
    let other = join_agent(&node, "other");
    // An address of this host where no registry runs: only the other node has the image.
    let name = "localhost:1/between/web:1";
    let command = ["sh", "-c", "echo it came over; exec sleep 1000"];
    load_into(&node, &BusyboxImage::new(name, &command), &node.name);
    assert_eq!(holders(&node, name), std::slice::from_ref(&node.name));
    let app = app_on_agent("there", name, &other.name);
    node.api("POST", "/v2/apps", Some(&app.to_string())).expect(201);
    assert_eq!(node.running("there", 1)[0]["host"], other.name.as_str());
    eventually("its output", || {
        let output = node.bramble(&["logs", "there"]);
        String::from_utf8_lossy(&output.stdout).contains("it came over").then_some(())
    });
    let mut expected = vec![node.name.clone(), other.name.clone()];
    expected.sort();
    assert_eq!(holders(&node, name), expected);
    // In the other direction: the node's own agent fetches from the agent that joined.
    let reverse_image = "localhost:1/between/back:1";
    load_into(&node, &BusyboxImage::new(reverse_image, &["sleep", "1000"]), &other.name);
    let app = app_on_agent("back", reverse_image, &node.name);
    node.api("POST", "/v2/apps", Some(&app.to_string())).expect(201);
    assert_eq!(node.running("back", 1)[0]["host"], node.name.as_str());
    for app in ["there", "back"] {
        node.api("DELETE", &format!("/v2/apps/{app}"), None).expect(200);
    }
    eventually("no task", || {
        (node.tasks("there").is_empty() && node.tasks("back").is_empty()).then_some(())
    });
}

#[e2e(seconds = 40)]
fn a_fetch_fails_over_when_the_source_peer_is_killed() {
    let node = Node::start();
    let name = "localhost:1/between/large:1";
    let noise: Vec<u8> = (0..LARGE_BYTES as u64 / 8).flat_map(|n| n.to_le_bytes()).collect();
    let image = BusyboxImage::new(name, &["sleep", "1000"]).file("large", &noise);
    drop(noise);
    // Load into the node's own agent first: the later copy on the other agent is then tried first.
    load_into(&node, &image, &node.name);
    let killed = join_agent(&node, "killed");
    load_into(&node, &image, &killed.name);
    let receiver = join_agent(&node, "taking");
    let app = app_on_agent("large", name, &receiver.name);
    node.api("POST", "/v2/apps", Some(&app.to_string())).expect(201);
    let partial = node.root().join("taking/data/images/partial");
    eventually("a part of the image", || {
        let files = std::fs::read_dir(&partial).ok()?;
        let bytes: u64 = files.flatten().filter_map(|f| f.metadata().ok()).map(|m| m.len()).sum();
        (bytes > 1_000_000).then_some(())
    });
    killed.signal(Signal::SIGKILL);
    assert_eq!(node.running("large", 1)[0]["host"], receiver.name.as_str());
    let mut expected = vec![node.name.clone(), receiver.name.clone()];
    expected.sort();
    eventually("the remaining nodes have the image", || {
        (holders(&node, name) == expected).then_some(())
    });
    node.api("DELETE", "/v2/apps/large", None).expect(200);
    eventually("no task", || node.tasks("large").is_empty().then_some(()));
}

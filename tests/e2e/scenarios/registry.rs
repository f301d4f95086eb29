//! Images from third-party tools: each test runs its own registry and fills it with skopeo.

mod access;
mod formats;
mod outage;
mod spares;
mod updates;

use crate::scenarios::full_disk::Disk;
use bramble_tests::{
    BusyboxImage, Node, Protection, RunningRegistry, e2e, eventually, require_registry,
    skopeo_copy, succeed,
};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::process::Output;
use std::time::Duration;

const PLAIN: [&str; 1] = ["--dest-tls-verify=false"];

/// An image that prints `message` and keeps running.
pub(crate) fn speaker(message: &str) -> BusyboxImage {
    BusyboxImage::new(
        &format!("speaker/{message}:1"),
        &["sh", "-c", &format!("echo {message}; exec sleep 1000")],
    )
}

/// Push an image as `docker save` writes it.
pub(crate) fn push(node: &Node, image: &BusyboxImage, name: &str, options: &[&str]) {
    let archive = format!("docker-archive:{}", image.save(node.root()).display());
    skopeo_copy(node, &[&PLAIN, options].concat(), &archive, &format!("docker://{name}"));
}

fn app(id: &str, image: &str) -> Value {
    json!({"id": id, "cpus": 0.1, "mem": 16,
           "container": {"type": "DOCKER", "docker": {"image": image}}})
}

fn deploy(node: &Node, id: &str, image: &str) -> Output {
    let app = app(id, image).to_string();
    node.bramble_with_input(&["deploy", "-", "--wait", "--timeout", "60"], app.as_bytes())
}

/// Deploy an image and wait until its container has printed `message`.
fn runs(node: &Node, id: &str, image: &str, message: &str) {
    let output = deploy(node, id, image);
    assert!(output.status.success(), "{image}: {}", String::from_utf8_lossy(&output.stderr));
    says(node, id, message);
}

fn says(node: &Node, id: &str, message: &str) {
    let task = node.running(id, 1).remove(0);
    let stdout = eventually("its output", || {
        let output = node.bramble(&["logs", task["id"].as_str().unwrap()]);
        let text = String::from_utf8_lossy(&output.stdout).trim().to_string();
        (!text.is_empty()).then_some(text)
    });
    assert_eq!(stdout, message);
}

/// Deploy an image that cannot be fetched; returns the reason, which the client and the API must
/// show.
fn fails(node: &Node, id: &str, image: &str) -> String {
    let output = deploy(node, id, image);
    let stderr = String::from_utf8_lossy(&output.stderr).to_string();
    assert_eq!(output.status.code(), Some(1), "{stderr}");
    assert!(stderr.contains(image), "the image is not named: {stderr}");
    assert!(!stderr.contains(&format!("{image}: image {image}")), "it is named twice: {stderr}");
    let failure = node.get(&format!("/v2/apps/{id}"))["app"]["lastTaskFailure"].clone();
    let message = failure["message"].as_str().unwrap_or_default();
    assert!(stderr.contains(message) && message.contains(image), "{failure} and {stderr}");
    node.api("DELETE", &format!("/v2/apps/{id}?force=true"), None).expect(200);
    stderr
}

fn listed(node: &Node) -> String {
    let output = node.bramble(&["images"]);
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).into_owned()
}

#[e2e(full)]
fn a_cached_image_needs_no_registry() {
    require_registry();
    let node = Node::start();
    let registry = RunningRegistry::start(&node, "localhost:5000", &Protection::default());
    let image = registry.image("speaker:1");
    push(&node, &speaker("pulled"), &image, &[]);
    runs(&node, "first", &image, "pulled");
    assert!(listed(&node).contains(&image), "{}", listed(&node));
    let zstd = registry.image("deep/er/speaker:zstd");
    push(&node, &speaker("zstd"), &zstd, &["--format", "oci", "--dest-compress-format", "zstd"]);
    runs(&node, "zstd", &zstd, "zstd");
    let mut inspect = node.inside("skopeo");
    inspect.args(["inspect", "--tls-verify=false", "--format", "{{.Digest}}"]);
    inspect.arg(format!("docker://{image}"));
    let by_digest = registry.image(&format!("speaker@{}", succeed(inspect).trim()));
    runs(&node, "digest", &by_digest, "pulled");
    drop(registry);
    runs(&node, "second", &image, "pulled");
}

#[e2e(full)]
fn a_stop_first_update_keeps_the_old_task_until_its_image_is_pulled() {
    require_registry();
    let node = Node::start();
    let registry = RunningRegistry::start(&node, "localhost:5000", &Protection::default());
    let deploy = |tag: &str| {
        let mut app = app("db", &registry.image(&format!("speaker:{tag}")));
        app["upgradeStrategy"] = json!({"minimumHealthCapacity": 0, "maximumOverCapacity": 0});
        node.bramble_with_input(&["deploy", "-", "--wait"], app.to_string().as_bytes())
    };
    push(&node, &speaker("one"), &registry.image("speaker:1"), &[]);
    assert!(deploy("1").status.success());
    let old = node.running("db", 1)[0]["id"].clone();

    let missing = deploy("2");
    let error = String::from_utf8_lossy(&missing.stderr);
    assert!(!missing.status.success() && error.contains("speaker:2 does not exist"), "{error}");
    assert!(node.succeeds(&["why", "db"]).contains("speaker:2 does not exist"));
    let task = &node.get("/v2/apps/db/tasks")["tasks"][0];
    assert_eq!((&task["id"], task["state"].as_str()), (&old, Some("TASK_RUNNING")));

    push(&node, &speaker("two"), &registry.image("speaker:2"), &[]);
    says(&node, "db", "two");
}

#[e2e(full, seconds = 20)]
fn a_full_disk_loses_only_unused_images_that_can_be_pulled_again() {
    require_registry();
    // A disk of this size always counts as nearly full.
    let disk = Disk::of_megabytes(200);
    let mut node = Node::builder().data_dir(&disk.0.path().join("data")).prepare();
    node.set_timer("image-pin", Duration::ZERO);
    node.up();
    let registry = RunningRegistry::start(&node, "localhost:5000", &Protection::default());
    node.succeeds(&["load", &speaker("loaded").save(node.root()).display().to_string()]);
    // Two of the large images do not fit, because 64 MiB are reserved.
    for (name, megabytes) in [("used", 0), ("first", 70), ("second", 70)] {
        let image = speaker(name).file(name, &vec![0; megabytes << 20]);
        push(&node, &image, &registry.image(name), &[]);
    }
    runs(&node, "used", &registry.image("used"), "used");
    for name in ["first", "second"] {
        runs(&node, name, &registry.image(name), name);
        node.succeeds(&["rm", name, "--wait"]);
    }
    node.stop(nix::sys::signal::Signal::SIGTERM);
    node.up();
    let left = eventually("the removal", || {
        Some(listed(&node)).filter(|listing| !listing.contains("second"))
    });
    assert!(left.contains("used") && left.contains("loaded") && !left.contains("first"), "{left}");
}

#[e2e(full, seconds = 30)]
fn deleting_the_layers_of_an_oversized_image_does_not_repeat_its_download() {
    require_registry();
    let disk = Disk::of_megabytes(150);
    let mut node = Node::builder().data_dir(&disk.0.path().join("data")).prepare();
    node.set_timer("image-gc", Duration::from_secs(1));
    node.up();
    let registry = RunningRegistry::start(&node, "localhost:5000", &Protection::default());
    // Only the first layer fits, because 64 MiB are reserved.
    let image = speaker("large").file("a", &vec![0; 10 << 20]).upper_layer("b", &vec![0; 90 << 20]);
    push(&node, &image, &registry.image("large"), &[]);
    let mut large = app("large", &registry.image("large"));
    (large["backoffSeconds"], large["backoffFactor"]) = (1.into(), 1.into());
    node.api("POST", "/v2/apps", Some(&large.to_string())).expect(201);
    let mut failed = BTreeSet::new();
    eventually("six failures", || {
        let failure = node.get("/v2/apps/large")["app"]["lastTaskFailure"].take();
        assert!(failure["message"].as_str()?.contains("not enough disk space"), "{failure}");
        failed.insert(failure["taskId"].to_string());
        (failed.len() == 6).then_some(())
    });
    assert_eq!(registry.manifest_requests("GET"), 1);
    assert_eq!(registry.blob_downloads(), 3, "the configuration and two layers");
}

#[e2e(full, slots = 3)]
fn three_nodes_download_an_image_once_and_all_report_a_missing_image() {
    require_registry();
    let mut node = Node::builder().prepare();
    node.set_timer("image-gc", Duration::from_secs(5));
    node.up();
    let _agents = ["b", "c"].map(|name| node.add_joined_agent(&node, name, "127.0.0.1:7443", &[]));
    let registry = RunningRegistry::start(&node, "localhost:5000", &Protection::default());
    push(&node, &speaker("once"), &registry.image("speaker:1"), &[]);
    let on_every_node = |id: &str, image: &str| {
        let mut app = app(id, &registry.image(image));
        (app["instances"], app["constraints"]) = (3.into(), json!([["hostname", "UNIQUE"]]));
        node.api("POST", "/v2/apps", Some(&app.to_string())).expect(201);
    };
    on_every_node("once", "speaker:1");
    node.running("once", 3);
    assert_eq!(registry.blob_downloads(), 2, "the configuration and one layer");
    let keeps_layer = |data_dir: &std::path::PathBuf| {
        let blobs = std::fs::read_dir(data_dir.join("images/blobs/sha256")).unwrap().flatten();
        blobs.filter_map(|blob| blob.metadata().ok()).any(|blob| blob.len() > 100_000)
    };
    let data_dirs =
        [node.data_dir().to_path_buf(), node.root().join("b/data"), node.root().join("c/data")];
    let compressed_copies = || data_dirs.iter().filter(|dir| keeps_layer(dir)).count();
    eventually("two compressed copies", || (compressed_copies() == 2).then_some(()));

    on_every_node("missing", "speaker:2");
    let (failed, root) = (r#"state="TASK_FAILED""#, node.root());
    for log in [root.join("log"), root.join("b/log"), root.join("c/log")] {
        eventually("a failure", || std::fs::read_to_string(&log).ok()?.find(failed));
    }
    assert_eq!(compressed_copies(), 2);

    // Every node holds the old version of a tag that has moved.
    push(&node, &speaker("moved"), &registry.image("speaker:1"), &[]);
    let mut forced = app("forced", &registry.image("speaker:1"));
    forced["container"]["docker"]["forcePullImage"] = true.into();
    (forced["instances"], forced["constraints"]) = (3.into(), json!([["hostname", "UNIQUE"]]));
    node.api("POST", "/v2/apps", Some(&forced.to_string())).expect(201);
    for task in node.running("forced", 3) {
        let logs = || node.succeeds(&["logs", task["id"].as_str().unwrap()]);
        assert_eq!(
            eventually("output", || Some(logs()).filter(|output| !output.is_empty())),
            "moved\n"
        );
    }
    assert!(registry.blob_downloads() <= 4, "the new configuration, and at most one layer");
}

#[e2e(full, seconds = 30)]
fn force_pull_downloads_a_manifest_only_when_the_tag_has_moved() {
    require_registry();
    let node = Node::start();
    let registry = RunningRegistry::start(&node, "localhost:5000", &Protection::default());
    let image = registry.image("speaker:1");
    push(&node, &speaker("old"), &image, &[]);
    let mut forced = app("forced", &image);
    forced["container"]["docker"]["forcePullImage"] = true.into();
    node.api("POST", "/v2/apps", Some(&forced.to_string())).expect(201);
    says(&node, "forced", "old");
    let restart = || {
        node.api("POST", "/v2/apps/forced/restart", None).expect(200);
        node.running("forced", 1);
    };
    (0..3).for_each(|_| restart());
    eventually("three checks", || (registry.manifest_requests("HEAD") >= 3).then_some(()));
    assert_eq!(registry.manifest_requests("GET"), 1);
    push(&node, &speaker("new"), &image, &[]);
    restart();
    says(&node, "forced", "new");
}

#[e2e(full)]
fn an_image_that_a_registry_lacks_is_named_with_the_reason() {
    require_registry();
    let node = Node::start();
    let registry = RunningRegistry::start(&node, "localhost:5000", &Protection::default());
    push(&node, &speaker("here"), &registry.image("speaker:1"), &[]);
    for (id, name) in [("repository", "nobody/made:this"), ("tag", "speaker:2")] {
        let error = fails(&node, id, &registry.image(name));
        assert!(error.contains("does not exist") && error.contains("404"), "{error}");
    }
    // The format that Docker pushed before 2016, which is not supported any more.
    let ancient = registry.image("speaker:ancient");
    push(&node, &speaker("ancient"), &ancient, &["--format", "v2s1"]);
    let error = fails(&node, "ancient", &ancient);
    assert!(error.contains("schema 1"), "{error}");
    assert!(!listed(&node).contains("localhost:5000"), "{}", listed(&node));
}

//! Formats that skopeo writes: indexes for several platforms, and layouts with every compression.

use super::{PLAIN, listed, runs, speaker};
use bramble_tests::{
    Node, Protection, RunningRegistry, e2e, host_architecture, require_registry, sha256,
    skopeo_copy, succeed,
};
use serde_json::{Value, json};
use std::path::{Path, PathBuf};

/// Change an OCI layout whose `index.json` lists images, so that it lists one index of these
/// images.
fn make_index(layout: &Path, name: &str, architectures: &[&str]) {
    let file = layout.join("index.json");
    let listed = std::fs::read(&file).expect("the layout has an index");
    let listed: Value = serde_json::from_slice(&listed).expect("it is JSON");
    let mut manifests = listed["manifests"].as_array().cloned().expect("it lists manifests");
    assert_eq!(manifests.len(), architectures.len());
    for (manifest, architecture) in manifests.iter_mut().zip(architectures) {
        manifest.as_object_mut().expect("a descriptor").remove("annotations");
        manifest["platform"] = json!({"os": "linux", "architecture": architecture});
    }
    let kind = "application/vnd.oci.image.index.v1+json";
    let index = json!({"schemaVersion": 2, "mediaType": kind, "manifests": manifests}).to_string();
    let digest = sha256(index.as_bytes());
    std::fs::write(layout.join("blobs/sha256").join(&digest), &index).expect("a blob is written");
    let descriptor = json!({"mediaType": kind, "digest": format!("sha256:{digest}"),
        "size": index.len(), "annotations": {"org.opencontainers.image.ref.name": name}});
    let outer = json!({"schemaVersion": 2, "manifests": [descriptor]}).to_string();
    std::fs::write(&file, outer).expect("the index can be written");
}

/// An OCI layout with one name for two images: the one for another architecture prints `wrong`, the
/// one for this host prints `right`.
fn two_platforms(node: &Node, name: &str) -> PathBuf {
    let native = host_architecture();
    let foreign = if native == "arm64" { "amd64" } else { "arm64" };
    let layout = node.root().join("layout");
    for (architecture, message) in [(foreign, "wrong"), (native, "right")] {
        let mut image = speaker(message);
        image.architecture = architecture.into();
        let archive = format!("docker-archive:{}", image.save(node.root()).display());
        skopeo_copy(node, &[], &archive, &format!("oci:{}:{architecture}", layout.display()));
    }
    make_index(&layout, name, &[foreign, native]);
    layout
}

#[e2e(full, slots = 2)]
fn the_right_platform_of_an_index_runs() {
    require_registry();
    let node = Node::start();
    let registry = RunningRegistry::start(&node, "localhost:5000", &Protection::default());
    let layout = two_platforms(&node, "both:1");
    let from = format!("oci:{}:both:1", layout.display());
    for (id, format) in [("oci", "oci"), ("docker", "v2s2")] {
        let image = registry.image(&format!("both:{id}"));
        let options = [PLAIN[0], "--all", "--format", format];
        skopeo_copy(&node, &options, &from, &format!("docker://{image}"));
        let mut inspect = node.inside("skopeo");
        inspect.args(["inspect", "--raw", "--tls-verify=false", &format!("docker://{image}")]);
        let index: Value = serde_json::from_str(&succeed(inspect)).expect("skopeo prints JSON");
        assert_eq!(index["manifests"].as_array().map(Vec::len), Some(2), "{index}");
        runs(&node, id, &image, "right");
        assert_listed_for_host_platform(&node, &image);
    }
}

fn assert_listed_for_host_platform(node: &Node, image: &str) {
    let platform = format!("linux/{}", host_architecture());
    let listed = listed(node);
    let line = listed.lines().find(|line| line.starts_with(image));
    assert!(line.is_some_and(|line| line.contains(&platform)), "{listed}");
}

/// Load an archive, and check all output of the client when it has no terminal.
fn load(node: &Node, archive: &Path, image: &str) {
    let output = node.bramble(&["load", &archive.display().to_string()]);
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{}: {stderr}", archive.display());
    assert_eq!(stderr, "", "a progress bar was printed without a terminal");
    let printed = String::from_utf8_lossy(&output.stdout);
    let rest = printed.strip_prefix(&format!("loaded {image} (")).and_then(|r| r.split_once(")\n"));
    assert!(rest.is_some_and(|(size, rest)| !size.is_empty() && rest.is_empty()), "{printed:?}");
}

/// Compress an archive with a tool installed on the host.
fn compressed(archive: &Path, program: &str, extension: &str) -> PathBuf {
    let target = PathBuf::from(format!("{}.{extension}", archive.display()));
    let mut pack = std::process::Command::new(program);
    pack.arg("-c").arg(archive);
    let output = pack.output().expect("the archive is compressed");
    assert!(output.status.success(), "{program}: {}", output.status);
    std::fs::write(&target, output.stdout).expect("the archive is written");
    target
}

#[e2e(full, slots = 2)]
fn layouts_load_with_any_compression() {
    require_registry();
    let node = Node::start();
    for (message, layers, pack) in [
        ("plain", "gzip", None),
        ("gzipped", "gzip", Some(("gzip", "gz"))),
        ("zstandard", "zstd", Some(("zstd", "zst"))),
    ] {
        let image = format!("registry.example/packed/{message}:1");
        let archive = node.root().join(format!("{message}-layout.tar"));
        let from = format!("docker-archive:{}", speaker(message).save(node.root()).display());
        let to = format!("oci-archive:{}:{image}", archive.display());
        skopeo_copy(&node, &["--dest-compress-format", layers], &from, &to);
        let kind = format!("tar+{layers}");
        let mut contents = std::process::Command::new("tar");
        contents.arg("-xOf").arg(&archive).args(["--wildcards", "blobs/*"]);
        let contents = contents.output().expect("tar runs").stdout;
        assert!(String::from_utf8_lossy(&contents).contains(&kind), "no layer is {kind}");
        let archive = match pack {
            Some((program, extension)) => compressed(&archive, program, extension),
            None => archive,
        };
        load(&node, &archive, &image);
        assert_listed_for_host_platform(&node, &image);
        runs(&node, message, &image, message);
    }
}

#[e2e(full)]
fn a_multi_platform_layout_loads_the_host_platform() {
    require_registry();
    let node = Node::start();
    let image = "registry.example/both:1";
    let layout = two_platforms(&node, image);
    let archive = node.root().join("both.tar");
    let to = format!("oci-archive:{}:{image}", archive.display());
    skopeo_copy(&node, &["--all"], &format!("oci:{}:{image}", layout.display()), &to);
    load(&node, &archive, image);
    assert_listed_for_host_platform(&node, image);
    runs(&node, "both", image, "right");
}

use super::*;
use crate::config::{NodeArgs, Settings};
use clap::Parser;
use std::path::Path;

#[derive(Parser)]
struct TestCommandLine {
    #[command(flatten)]
    node: NodeArgs,
}

struct Fixture {
    directory: tempfile::TempDir,
    bootstrap_file: BootstrapFile,
}

impl Fixture {
    fn new() -> Fixture {
        let directory = tempfile::tempdir().expect("a directory");
        let bootstrap = BootstrapFile::generate("home").expect("generates");
        let path = directory.path().join("f");
        std::fs::write(path, bootstrap.render().expose()).expect("writes");
        Fixture { directory, bootstrap_file: bootstrap }
    }

    fn data(&self) -> std::path::PathBuf {
        self.directory.path().join("data")
    }

    fn config(&self, with_file: bool) -> NodeConfig {
        let data = self.data().display().to_string();
        let file = self.directory.path().join("f").display().to_string();
        let mut line = vec!["bramble", "--data-dir", &data];
        if with_file {
            line.extend(["--founding", &file]);
        }
        let args = TestCommandLine::parse_from(line).node;
        Settings::resolve(&args, None).expect("resolves").node().expect("good settings")
    }

    fn prepared(&self, with_file: bool) -> Option<Bootstrapper> {
        prepare(&self.config(with_file), NodeRole::Full).expect("prepares")
    }

    fn begin(&self) -> NodeKey {
        let path =
            Identity::key_path(&bramble_master::membership::bootstrap::identity_dir(&self.data()));
        let key = NodeKey::load_or_create(&path).expect("a key");
        Provisional::of(&self.data()).begin(&self.bootstrap_file, &key).expect("begins");
        key
    }

    fn remove(&self, name: &str) {
        std::fs::remove_file(self.data().join(name)).expect(name);
    }
}

fn bootstrap_state(bootstrapper: Option<Bootstrapper>, fixture: &Fixture) -> Option<(bool, bool)> {
    let bootstrapper = bootstrapper?;
    assert!(bootstrapper.token == fixture.bootstrap_file.token);
    assert_eq!(
        bootstrapper.cluster_id().as_deref(),
        Some(fixture.bootstrap_file.cluster_id.as_str())
    );
    Some((bootstrapper.can_bootstrap, bootstrapper.bootstrapped))
}

#[test]
fn a_fresh_node_prepares_a_bootstrap_only_with_a_file() {
    let fixture = Fixture::new();
    assert!(fixture.prepared(false).is_none());
    assert_eq!(bootstrap_state(fixture.prepared(true), &fixture), Some((true, false)));
}

/// After a power cut at any point, the node resumes either the bootstrap or the join, whichever was
/// in progress.
#[test]
fn an_interrupted_bootstrap_resumes() {
    // Interrupted between writing the marker and writing the CA.
    let fixture = Fixture::new();
    fixture.begin();
    fixture.remove("master/ca.key");
    assert_eq!(bootstrap_state(fixture.prepared(true), &fixture), Some((true, false)));
    let bootstrapper = fixture.prepared(false).expect("the token is stored");
    assert!(!bootstrapper.can_bootstrap && bootstrapper.token == fixture.bootstrap_file.token);
    // Interrupted before the certificate was written. The bootstrap file is no longer needed,
    // because its content is in the data directory.
    let fixture = Fixture::new();
    fixture.begin();
    for with_file in [true, false] {
        assert_eq!(bootstrap_state(fixture.prepared(with_file), &fixture), Some((true, false)));
    }
    // The cluster is bootstrapped, but perhaps no other node has noticed.
    Keys::load_or_create(&fixture.data(), NodeRole::Full).expect("bootstraps");
    for with_file in [true, false] {
        assert_eq!(bootstrap_state(fixture.prepared(with_file), &fixture), Some((true, true)));
    }
    let error = prepare(&fixture.config(false), NodeRole::Agent).err().expect("refused");
    assert!(error.to_string().contains("bramble up"), "{error}");
    // Another node has joined.
    Provisional::of(&fixture.data()).finalize().expect("finalizes");
    for with_file in [true, false] {
        assert!(fixture.prepared(with_file).is_none());
    }
}

#[test]
fn abandoning_a_bootstrap_resumes_after_an_interruption() {
    let fixture = Fixture::new();
    fixture.begin();
    Keys::load_or_create(&fixture.data(), NodeRole::Full).expect("bootstraps");
    // Interrupted before the new certificate was written: the node must join instead of using its
    // own CA.
    fixture.remove("master/ca.key");
    assert_eq!(bootstrap_state(fixture.prepared(false), &fixture), Some((false, false)));
    // Interrupted before the marker was removed: the node has joined.
    fixture.remove("master/join-token");
    assert!(fixture.prepared(false).is_none());
    assert!(!fixture.data().join("master/provisional").exists());
}

#[test]
fn keys_of_another_bootstrap_are_not_overwritten() {
    let fixture = Fixture::new();
    Keys::load_or_create(&fixture.data(), NodeRole::Full).expect("bootstraps without a file");
    fixture.remove("identity/node.crt");
    let error = prepare(&fixture.config(true), NodeRole::Full).err().expect("refused");
    assert!(error.to_string().contains("Omit --founding"), "{error}");
}

#[test]
fn a_used_file_is_removed_and_a_foreign_one_is_not() {
    let fixture = Fixture::new();
    let (config, path) = (fixture.config(true), fixture.directory.path().join("f"));
    std::fs::create_dir_all(fixture.data()).expect("a directory");
    consume(&config, "another-cluster");
    assert!(path.exists());
    consume(&config, &fixture.bootstrap_file.cluster_id);
    assert!(!path.exists() && !has(&fixture.data(), "founding-used"));
    consume(&config, &fixture.bootstrap_file.cluster_id);
}

fn has(directory: &Path, name: &str) -> bool {
    directory.join(name).exists()
}

//! Damages each file of a node's own state in turn, at seeded positions, while its tasks run.
//!
//! After a restart everything must be intact, or repaired from other masters, or reported and then
//! restorable. `BRAMBLE_CORRUPTION_CASES` sets the number of cases of each sweep (`make soak`).

use crate::netns::cluster::{Cluster, hosts, sleep_app};
use crate::netns::stateful::database;
use bramble_tests::{BusyboxImage, Node, e2e, eventually};
use nix::sys::signal::Signal;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};
use serde_json::json;
use std::collections::BTreeMap;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

const LOG: &str = "master/raft/log/db";
const LEDGER: &str = "agent/ledger/db";
/// Users' data, reserved space, and files that were already set aside.
const SKIPPED: [&str; 7] =
    ["volumes", "sandboxes", "work", "layers", "ballast", "damaged", "ledger.damaged"];
const IMAGE: &str = "shop/menu:1";
const IDLE_APPS: usize = 20;
const BLOCK_BYTES: usize = 4096;

#[derive(Clone, Copy, Debug)]
enum Damage {
    FlipBit,
    Truncate,
    ZeroBlock,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Outcome {
    Intact,
    RepairedLocally,
    RepairedFromPeers,
    ReportedAndRestored,
}

fn state_files(directory: &Path, files: &mut Vec<PathBuf>) {
    for entry in std::fs::read_dir(directory)
        .expect("the file is accessible")
        .map(|entry| entry.expect("an entry"))
    {
        let metadata = entry.metadata().expect("the file is accessible");
        if SKIPPED.iter().any(|name| entry.file_name() == *name) {
        } else if metadata.is_dir() {
            state_files(&entry.path(), files);
        } else if metadata.len() > 0 {
            files.push(entry.path());
        }
    }
}

/// Damages the part of the file that holds data, and returns the position.
fn damage(path: &Path, kind: Damage, rng: &mut StdRng) -> usize {
    let bytes = std::fs::read(path).expect("the file is accessible");
    let at = rng.random_range(0..=bytes.iter().rposition(|byte| *byte != 0).unwrap_or(0));
    let file = std::fs::File::options().write(true).open(path).expect("the file is accessible");
    let block = at / BLOCK_BYTES * BLOCK_BYTES;
    match kind {
        Damage::FlipBit => file.write_all_at(&[bytes[at] ^ 1 << rng.random_range(0..8)], at as u64),
        Damage::Truncate => file.set_len(at as u64),
        Damage::ZeroBlock => {
            file.write_all_at(&vec![0; BLOCK_BYTES.min(bytes.len() - block)], block as u64)
        }
    }
    .expect("the file is accessible");
    at
}

fn populated_cluster(masters: usize, marker: &str) -> Cluster {
    let cluster = Cluster::form_with_hosts(hosts(masters, 0), masters);
    let node = cluster.lab.node(0);
    assert!(node.bramble_with_input(&["secret", "create", "password"], b"secret").status.success());
    node.load(&BusyboxImage::new(IMAGE, &["sleep", marker]));
    let menu = json!({"id": "menu", "cpus": 0.1, "mem": 16, "instances": masters,
        "constraints": [["hostname", "UNIQUE"]], "container": {"docker": {"image": IMAGE}},
        "unreachableStrategy": "disabled"});
    cluster.write(&[0], "POST", "/v2/apps", &menu.to_string());
    cluster.write(&[0], "POST", "/v2/apps", &database("master1", marker));
    for number in 0..IDLE_APPS {
        cluster.write(&[0], "POST", "/v2/apps", &sleep_app(&format!("idle{number}"), marker, 0));
    }
    node.deployed();
    cluster
}

/// Whether this master's own copy of the state contains `text`.
fn has_replicated(node: &Node, text: &str) -> bool {
    let path = node.root().join("state.backup");
    let _absent = std::fs::remove_file(&path);
    node.bramble(&["backup", "create", "--unencrypted", &path.display().to_string()]);
    let bytes = std::fs::read(path).unwrap_or_default();
    bytes.windows(text.len()).any(|window| window == text.as_bytes())
}

fn is_healthy(cluster: &Cluster, victim: usize) -> bool {
    let masters = cluster.try_get(victim, "/v1/bramble/masters").unwrap_or_default();
    let mut masters = masters.as_array().into_iter().flatten();
    cluster.connected(victim) == Some(cluster.masters)
        && masters.all(|master| master["standing"] == "voter" && master["lag"] == 0)
}

fn restart_and_heal(cluster: &mut Cluster, victim: usize) -> Outcome {
    let log_offset = cluster.lab.node(victim).log().len();
    cluster.lab.start([victim]);
    let mut restored = false;
    eventually("the cluster is healthy", || {
        assert!(cluster.lab.node_mut(victim).is_up(), "the node has exited");
        if cluster.masters == 1
            && cluster.lab.node(0).log()[log_offset..].contains("log is damaged")
            && !restored
        {
            let report = cluster.lab.node(0).doctor_reports("Raft log is damaged");
            assert!(report.contains("bramble restore"), "{report}");
            assert_eq!(cluster.lab.node(0).api("GET", "/v2/apps", None).status, 503);
            cluster.lab.node_mut(0).stop(Signal::SIGTERM);
            cluster.lab.node(0).offline(&["restore", "--yes"]);
            cluster.lab.start([0]);
            restored = true;
        }
        is_healthy(cluster, victim).then_some(())
    });
    let log = cluster.lab.node(victim).log().split_off(log_offset);
    assert!(!log.contains("panicked"), "{log}");
    match () {
        () if restored => Outcome::ReportedAndRestored,
        () if log.contains("rejoining the cluster") => Outcome::RepairedFromPeers,
        () if log.contains("rebuilding") || log.contains("restoring") => Outcome::RepairedLocally,
        () => Outcome::Intact,
    }
}

fn sweep(masters: usize, marker: &str, default_cases: usize) -> BTreeMap<Outcome, usize> {
    let cases = std::env::var("BRAMBLE_CORRUPTION_CASES")
        .map_or(default_cases, |n| n.parse().expect("a number"));
    let mut cluster = populated_cluster(masters, marker);
    let tasks = cluster.wait_for_sleepers(marker, masters + 1);
    let mut rng = StdRng::seed_from_u64(masters as u64);
    let (mut outcomes, mut pending) = (BTreeMap::new(), Vec::new());
    for case in 0..cases {
        let (victim, label) = (case / 2 % masters, format!("case-{case}-written"));
        let change = json!({"labels": {"case": label}}).to_string();
        cluster.write(&[victim], "PUT", "/v2/apps/idle0?force=true", &change);
        cluster.lab.node(victim).deployed();
        eventually("the write is replicated", || {
            has_replicated(cluster.lab.node(victim), &label).then_some(())
        });
        cluster.lab.node_mut(victim).stop(Signal::SIGTERM);
        let data_dir = cluster.lab.node(victim).data_dir();
        // Even cases damage a database; odd cases cycle through all state files.
        let path = match case % 4 {
            0 => data_dir.join(LOG),
            2 => data_dir.join(LEDGER),
            _ => loop {
                match pending.pop().map(|file: PathBuf| data_dir.join(file)) {
                    Some(path) if path.metadata().is_ok_and(|file| file.len() > 0) => break path,
                    Some(_) => {}
                    None => {
                        let mut files = Vec::new();
                        state_files(&data_dir, &mut files);
                        files.sort();
                        files.shuffle(&mut rng);
                        pending.extend(
                            files.iter().map(|f| f.strip_prefix(&data_dir).expect("inside").into()),
                        );
                    }
                }
            },
        };
        let kind = [Damage::FlipBit, Damage::Truncate, Damage::ZeroBlock][rng.random_range(0..3)];
        let at = damage(&path, kind, &mut rng);
        println!("case {case}: {kind:?} at {at} of {}", path.display());
        let outcome = restart_and_heal(&mut cluster, victim);
        *outcomes.entry(outcome).or_default() += 1;

        let node = cluster.lab.node(victim);
        eventually("the node has the last write", || has_replicated(node, &label).then_some(()));
        assert_eq!(node.get("/v2/apps")["apps"].as_array().expect("a list").len(), IDLE_APPS + 2);
        assert_eq!(
            node.get("/v1/bramble/images")[0]["agents"].as_array().expect("a list").len(),
            masters
        );
        node.doctor_passes();
        assert_eq!(cluster.sleepers(marker), tasks, "the tasks keep running");
    }
    let start_log = cluster.lab.node(0).succeeds(&["exec", "db", "--", "cat", "data/starts"]);
    assert_eq!(start_log, "started\n");
    println!("{masters} masters, {cases} cases: {outcomes:?}");
    outcomes
}

#[e2e(full, slots = 2, seconds = 50)]
fn a_single_master_reports_damage_and_is_restored() {
    assert!(sweep(1, "77111", 24).contains_key(&Outcome::ReportedAndRestored));
}

#[e2e(full, slots = 3, seconds = 30)]
fn one_of_three_masters_is_repaired_by_the_others() {
    assert!(sweep(3, "77112", 12).contains_key(&Outcome::RepairedFromPeers));
}

#[e2e(slots = 2)]
fn a_store_on_which_sled_panics_is_set_aside() {
    // A log of 2 MiB with one zeroed block: "tried to serialize Uninitialized".
    const STORE: &str =
        concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/e2e/netns/format/sled-panic.tar.xz");
    const MARK: &str = "77115";
    let mut cluster = populated_cluster(1, MARK);
    let tasks = cluster.wait_for_sleepers(MARK, 2);
    for (file, outcome) in [(LOG, Outcome::ReportedAndRestored), (LEDGER, Outcome::RepairedLocally)]
    {
        cluster.lab.node_mut(0).stop(Signal::SIGTERM);
        let store = cluster.lab.node(0).data_dir().join(file).with_file_name("");
        std::fs::remove_dir_all(&store).unwrap();
        std::fs::create_dir(&store).unwrap();
        let mut tar = cluster.lab.node(0).inside("tar");
        tar.args(["-xJf", STORE, "-C"]).arg(&store);
        bramble_tests::succeed(tar);
        assert_eq!(restart_and_heal(&mut cluster, 0), outcome);
        assert_eq!(cluster.sleepers(MARK), tasks);
    }
    assert_eq!(cluster.lab.node(0).log().matches("sled cannot read a store").count(), 2);
}

#[e2e(slots = 2)]
fn a_damaged_master_does_not_make_a_quorum() {
    let mut cluster = Cluster::form(3, 0);
    // Only masters 0 and 1 acknowledge the write. Then 0 is powered off and 1 loses its log.
    cluster.lab.power_off(2);
    cluster.write(&[0, 1], "POST", "/v2/apps", &sleep_app("acknowledged", "77113", 0));
    cluster.lab.power_off(0);
    cluster.lab.power_off(1);
    std::fs::remove_dir_all(cluster.lab.node(1).data_dir().join("master/raft")).unwrap();
    cluster.lab.power_on(1);
    cluster.lab.power_on(2);
    cluster.lab.node(1).doctor_reports("Raft log is damaged");
    cluster.lab.node(2).doctor_reports("no quorum");
    assert_eq!(cluster.lab.node(2).api("DELETE", "/v2/apps/acknowledged", None).status, 503);
    cluster.lab.power_on(0);
    cluster.wait_for("three voters", || is_healthy(&cluster, 1).then_some(()));
    assert!(has_replicated(cluster.lab.node(1), "acknowledged"));
}

#[e2e(slots = 2)]
fn after_a_power_cut_a_damaged_ledger_is_rebuilt_and_volumes_stay() {
    const MARK: &str = "77114";
    let mut cluster = Cluster::form_with_hosts(hosts(1, 1), 1);
    cluster.write(&[0], "POST", "/v2/apps", &database("agent1", MARK));
    cluster.lab.node(0).deployed();
    cluster.wait_for_sleepers(MARK, 1);
    cluster.lab.power_off(1);
    std::fs::write(cluster.lab.node(1).data_dir().join(LEDGER), b"").unwrap();
    cluster.lab.power_off(0);
    cluster.lab.power_on(1);
    cluster.lab.node(1).doctor_reports("ledger");
    cluster.lab.power_on(0);
    cluster.wait_for_sleepers(MARK, 1);
    let node = cluster.lab.node(0);
    eventually("both starts are in the volume", || {
        let output = node.bramble(&["exec", "db", "--", "cat", "data/starts"]);
        (output.stdout == b"started\nstarted\n").then_some(())
    });
    node.doctor_passes();
}

//! A volume's owner or replica loses power, and nothing is written before the move or failover that follows.
//!
//! `BRAMBLE_POWER_CUTS` sets the number of random cuts, and `BRAMBLE_SOAK_SEED` their seed.

use crate::netns::cluster::{Cluster, hosts};
use crate::netns::soak::setting;
use crate::scenarios::volume_faults::alert;
use bramble_tests::{Node, e2e, require_btrfs, require_programs, throughout, volume_app};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};
use std::fs;
use std::path::PathBuf;
use std::time::Duration;

/// Commits rows while the file `busy` exists. With a rollback journal, opening the database writes nothing.
const WRITER: &str = r#"
trap exit TERM
while :; do
    [ -e ledger/busy ] || { sleep 0.1; continue; }
    id=$(sqlite3 data/s.db 'pragma synchronous = extra; create table if not exists t (id integer primary key, pad);
        insert into t (pad) values (randomblob(2000)) returning id') && echo $id >> ledger/commits
done"#;
const CHECK: &str = "sqlite3 -cmd '.timeout 60000' data/s.db 'pragma integrity_check; select count(*), max(id) from t' 2>&1; true";

/// The app `db` with a volume on two agents. Their master never fails.
struct Pair {
    cluster: Cluster,
    /// A directory that all hosts share, and that no power cut affects.
    ledger: PathBuf,
}

impl Pair {
    fn start(cmd: &str, interval: &str) -> Self {
        require_btrfs();
        let hosts = hosts(1, 2).into_iter().map(|host| host.arg("--allow-host-volumes"));
        let cluster = Cluster::form_with_hosts(hosts.collect(), 1);
        let master = cluster.lab.node(0);
        let ledger = master.root().join("ledger");
        fs::create_dir(&ledger).unwrap();
        master.succeeds(&["node", "drain", "master1"]);
        let create = format!("volume create db --size 128M --copies 2 --interval {interval}");
        master.succeeds(&Vec::from_iter(create.split(' ')));
        let mut app = volume_app("db", "db", cmd);
        let mount = json!({"containerPath": "ledger", "hostPath": ledger, "mode": "RW"});
        app["container"]["volumes"].as_array_mut().unwrap().push(mount);
        cluster.write(&[0], "POST", "/v2/apps", &app.to_string());
        master.running("db", 1);
        Self { cluster, ledger }
    }

    fn master(&self) -> &Node {
        self.cluster.lab.node(0)
    }

    fn replica(&self) -> Value {
        self.master().volume("db")["replicas"][0].take()
    }

    /// Waits until both copies are current. Returns the hosts of the owner and of the replica.
    fn settled(&self) -> (usize, usize) {
        self.cluster.wait_healthy();
        self.master().shell("db", "true");
        let volume = self.master().replicated("db");
        let snapshots = volume["snapshots"].as_array().unwrap().iter();
        for snapshot in snapshots.filter(|snapshot| snapshot["kind"] != "scheduled") {
            let id = snapshot["id"].as_str().unwrap();
            self.master().succeeds(&["volume", "rm", "db", "--snapshot", id]);
        }
        let owner = self.cluster.lab.named(volume["host"].as_str().unwrap());
        (owner, 3 - owner)
    }

    /// Waits for the end of a round that sends something.
    fn wait_for_round(&self) {
        let before = self.replica()["sentBytes"].as_u64();
        self.cluster.wait_for("a round", || {
            let sent = self.replica()["sentBytes"].as_u64();
            (sent > Some(0) && sent != before).then_some(())
        });
    }

    fn power_off(&mut self, host: usize) {
        self.cluster.lab.power_off(host);
        self.master().until_connected(&self.cluster.lab.node(host).name, false);
    }

    fn power_on(&mut self, host: usize) {
        self.cluster.lab.power_on(host);
        self.cluster.wait_healthy();
    }

    fn move_to(&self, host: usize) {
        self.master().shell("db", "true");
        self.master().succeeds(&["volume", "move", "db", &self.cluster.lab.node(host).name]);
    }

    fn fail_over_to(&self, host: usize) {
        let name = &self.cluster.lab.node(host).name;
        self.master().succeeds(&["volume", "failover", "db", "--force", "--node", name]);
    }

    fn last_commit(&self) -> Option<u64> {
        fs::read_to_string(self.ledger.join("commits")).ok()?.lines().last()?.parse().ok()
    }
}

#[e2e(slots = 3, seconds = 60)]
fn a_synced_write_is_moved_and_replicated_after_a_power_cut() {
    let mut pair = Pair::start("exec sleep 100000", "1h");
    let write_and_cut = |pair: &mut Pair, name: &str| {
        let (owner, replica) = pair.settled();
        pair.master().shell("db", &format!("echo {name} > data/{name} && sync data/{name} data"));
        pair.power_off(owner);
        pair.power_on(owner);
        (owner, replica)
    };
    let (_, replica) = write_and_cut(&mut pair, "moved");
    pair.move_to(replica);
    assert_eq!(pair.master().shell("db", "cat data/*"), "moved\n");

    let (owner, replica) = write_and_cut(&mut pair, "replicated");
    let copy = pair.cluster.lab.node(replica);
    pair.cluster.wait_for("the write on the replica", || {
        let mut find = copy.inside("sh");
        find.args(["-c", "cat $0/volumes/*/*-scheduled/replicated"]).arg(copy.run_dir());
        find.output().unwrap().status.success().then_some(())
    });
    pair.master().replicated("db");
    pair.power_off(owner);
    pair.fail_over_to(replica);
    assert_eq!(pair.master().shell("db", "cat data/*"), "moved\nreplicated\n");
}

#[e2e(slots = 3, seconds = 60)]
fn a_drain_reports_a_move_that_a_power_cut_has_interrupted_and_then_completes_it() {
    let mut pair = Pair::start("exec sleep 100000", "1h");
    let (owner, replica) = pair.settled();
    let [source, destination] =
        [owner, replica].map(|host| pair.cluster.lab.node(host).name.clone());
    let checksum =
        "head -c 20000000 /dev/urandom > data/file && sync data/file data && cksum data/file";
    let written = pair.master().shell("db", checksum);
    // The transfer would take 160 seconds.
    pair.cluster.lab.slow(replica, Some(1000));
    pair.master().succeeds(&["node", "drain", &source]);
    pair.cluster.wait_for("the move", || pair.master().volume("db")["operation"]["id"].as_u64());
    pair.power_off(owner);
    pair.cluster.wait_for("an alert", || alert(pair.master(), "drain-failed"));
    let unfinished = pair.master().fails(&["node", "drain", &source, "--wait", "--timeout", "1"]);
    assert!(unfinished.contains("volume db: the move failed"), "{unfinished}");

    pair.cluster.lab.slow(replica, None);
    pair.power_on(owner);
    pair.cluster.wait_for("the end of the drain", || {
        let drain = pair.master().get(&format!("/v1/bramble/agents/{source}/drain"));
        (drain["state"] == "drained").then_some(())
    });
    assert_eq!(pair.master().volume("db")["host"], destination.as_str());
    assert_eq!(pair.master().shell("db", "cksum data/file"), written);
}

#[e2e(slots = 3, seconds = 30)]
fn a_move_reaches_a_node_that_has_just_rebooted() {
    let mut pair = Pair::start("exec sleep 100000", "1h");
    let (_, replica) = pair.settled();
    pair.master().shell("db", "echo moved > data/file");
    pair.cluster.lab.power_off(replica);
    pair.power_on(replica);
    pair.move_to(replica);
    assert_eq!(pair.master().shell("db", "cat data/file"), "moved\n");
}

#[e2e(full, slots = 4, seconds = 150)]
fn random_power_cuts_lose_no_synced_write_in_a_move_and_no_replicated_one_in_a_failover() {
    require_programs(&["sqlite3"]);
    let seed = setting("BRAMBLE_SOAK_SEED").unwrap_or_else(rand::random);
    println!("seed {seed}");
    let (mut rng, mut pair) = (StdRng::seed_from_u64(seed), Pair::start(WRITER, "1s"));
    for cut in 0..setting("BRAMBLE_POWER_CUTS").unwrap_or(6) {
        let (owner, replica) = pair.settled();
        fs::write(pair.ledger.join("commits"), "").unwrap();
        fs::write(pair.ledger.join("busy"), "").unwrap();
        let replicated = pair.cluster.wait_for("a commit", || pair.last_commit());
        // The third report is of a round that began after that commit.
        (0..3).for_each(|_| pair.wait_for_round());
        // This sleep spreads the cuts over a round; it does not wait for an event.
        std::thread::sleep(Duration::from_millis(rng.random_range(0..1500)));
        let (victim, is_move) = (if cut % 2 == 0 { owner } else { replica }, cut % 4 < 2);
        pair.cluster.lab.power_off(victim);
        fs::remove_file(pair.ledger.join("busy")).unwrap();
        pair.master().until_connected(&pair.cluster.lab.node(victim).name, false);

        if is_move || victim == replica {
            pair.power_on(victim);
        }
        if is_move {
            pair.move_to(replica);
        } else {
            if victim == replica {
                pair.power_off(owner);
            }
            pair.fail_over_to(replica);
        }
        let (found, synced) = (pair.master().shell("db", CHECK), pair.last_commit().unwrap());
        println!(
            "cut {cut}: move {is_move}, synced {synced}, replicated {replicated}, found {found:?}"
        );
        let (rows, last) = found.strip_prefix("ok\n").and_then(|row| row.split_once('|')).unwrap();
        assert_eq!(rows, last.trim());
        assert!(rows.parse::<u64>().unwrap() >= if is_move { synced } else { replicated });
        if !is_move {
            pair.power_on(owner);
        }
    }
}

#[e2e(full, slots = 4, seconds = 70)]
fn a_replica_stays_in_sync_while_its_rounds_take_longer_than_the_interval() {
    let writer = "while sleep 0.5; do dd if=/dev/urandom of=data/file bs=1M count=3 conv=notrunc status=none; done";
    let pair = Pair::start(writer, "2s");
    let replica = pair.cluster.wait_for("a replica", || {
        pair.replica()["host"].as_str().map(|name| pair.cluster.lab.named(name))
    });
    pair.cluster.lab.slow(replica, Some(8_000));
    (0..2).for_each(|_| pair.wait_for_round());
    throughout(Duration::from_secs(30), "in-sync", || pair.replica()["state"] == "in-sync");
}

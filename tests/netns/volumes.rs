//! PostgreSQL and SQLite write to a replicated volume through snapshots, moves, failovers and power
//! cuts.
//!
//! Each task checks both databases when it starts, and then logs every commit to a file that all
//! hosts share. `BRAMBLE_VOLUME_ROUNDS` sets the number of rounds.

use crate::netns::cluster::{Cluster, hosts};
use bramble_tests::{Node, e2e, require_programs, volume_app};
use serde_json::json;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;

const WRITER: &str = r#"
PATH=$(echo /usr/lib/postgresql/*/bin):$PATH
export PGDATA=$PWD/data/pg PGHOST=/tmp PGDATABASE=postgres
log() { echo "$MESOS_TASK_ID $*" >> ledger/log; }
[ -d data/pg ] || { rm -rf data/new; initdb -k -N --wal-segsize=1 -D data/new && mv data/new data/pg; }
rm -f data/pg/postmaster.pid
pg_ctl start -w -o "-h '' -k /tmp -c shared_buffers=8MB -c max_wal_size=8MB -c min_wal_size=2MB" || log corrupt
psql -c 'create table if not exists t (id int primary key, pad text)'
sqlite3 data/s.db 'pragma journal_mode=wal; create table if not exists t (id integer primary key, pad)'
pg_amcheck --install-missing --heapallindexed -t t || log corrupt
[ "$(sqlite3 data/s.db 'pragma integrity_check')" = ok ] || log corrupt
[ "$(psql -Atc 'select count(*) = coalesce(max(id), 0) from t')" = t ] || log corrupt
while a=$(psql -qAtc "update t set pad = md5(random()::text) where id % 7 = 0;
        insert into t select coalesce(max(id), 0) + 1, repeat(md5(random()::text), 50) from t returning id") &&
    b=$(sqlite3 data/s.db 'insert into t (pad) values (randomblob(4000)) returning id'); do
    log $a $b
done"#;

struct Database {
    cluster: Cluster,
    log: PathBuf,
}

/// A task, and the rows that it committed in both databases.
type Commit = (String, [u64; 2]);

impl Database {
    fn start() -> Self {
        let hosts = hosts(3, 0).into_iter().map(|host| host.arg("--allow-host-volumes"));
        let cluster = Cluster::form_with_hosts(hosts.collect(), 3);
        let node = cluster.lab.node(0);
        let ledger = node.root().join("ledger");
        std::fs::create_dir(&ledger).expect("the test setup is valid");
        std::fs::set_permissions(&ledger, PermissionsExt::from_mode(0o777))
            .expect("the test setup is valid");
        let settings = "--size 200M --copies 3 --interval 2s --failover auto --failover-after 15s";
        node.succeeds(
            &["volume", "create", "db"].into_iter().chain(settings.split(' ')).collect::<Vec<_>>(),
        );
        let mut app = volume_app("db", "db", WRITER);
        (app["user"], app["mem"]) = (json!("nobody"), json!(512));
        let mount = json!({"containerPath": "ledger", "hostPath": ledger, "mode": "RW"});
        app["container"]["volumes"].as_array_mut().expect("the test setup is valid").push(mount);
        cluster.write(&[0], "POST", "/v2/apps", &app.to_string());
        Self { cluster, log: ledger.join("log") }
    }

    fn node(&self) -> &Node {
        self.cluster.lab.node(self.cluster.leader())
    }

    fn commits(&self) -> Vec<Commit> {
        let log = std::fs::read_to_string(&self.log).unwrap_or_default();
        assert!(!log.contains("corrupt"), "a copy failed its integrity check");
        let commits = log.lines().filter_map(|line| {
            let [task, a, b] = line.split(' ').collect::<Vec<_>>()[..] else { return None };
            Some((task.to_string(), [a.parse().ok()?, b.parse().ok()?]))
        });
        commits.collect()
    }

    /// Waits until a task other than `previous` commits. Returns the last commit before its first,
    /// and that first commit.
    fn takeover(&self, previous: &str) -> (Commit, Commit) {
        self.cluster.wait_for("a commit of the next task", || {
            let commits = self.commits();
            let last = commits.iter().rposition(|(task, _)| task == previous)?;
            Some((commits[last].clone(), commits.get(last + 1)?.clone()))
        })
    }

    /// Waits until the volume can fail over. Returns the writing task, its host and another host.
    fn settled(&self) -> (String, usize, usize) {
        self.cluster.wait_healthy();
        let count = self.commits().len();
        let writer =
            self.cluster.wait_for("commits", || Some(self.commits().get(count + 5)?.0.clone()));
        let volume = self.node().replicated("db");
        for snapshot in volume["snapshots"].as_array().expect("the test setup is valid") {
            if snapshot["kind"] != "scheduled" {
                self.node().succeeds(&[
                    "volume",
                    "rm",
                    "db",
                    "--snapshot",
                    snapshot["id"].as_str().expect("the test setup is valid"),
                ]);
            }
        }
        let owner =
            self.cluster.lab.named(volume["host"].as_str().expect("the test setup is valid"));
        (writer, owner, (owner + 1) % 3)
    }
}

fn assert_nothing_lost(((_, before), (_, after)): (Commit, Commit)) {
    assert!(after[0] > before[0] && after[1] > before[1], "{after:?} follows {before:?}");
}

#[e2e(full, slots = 6, seconds = 80)]
fn databases_survive_moves_failovers_and_power_cuts_with_one_writer() {
    let tools = ["btrfs", "sqlite3", "pg_ctlcluster"];
    require_programs(&tools);
    let rounds = std::env::var("BRAMBLE_VOLUME_ROUNDS").map_or(5, |line| line.parse().unwrap());
    let mut database = Database::start();
    for round in 0..rounds {
        let (writer, owner, other) = database.settled();
        let destination = format!("master{}", other + 1);
        match round % 5 {
            0 => {
                database.node().succeeds(&["volume", "move", "db", &destination]);
                assert_nothing_lost(database.takeover(&writer));
            }
            1 => {
                let snapshot = database.node().succeeds(&["volume", "snapshot", "db"]);
                database.node().succeeds(&["volume", "rollback", "db", snapshot.trim()]);
                database.takeover(&writer);
            }
            // The destination loses power during a move, which leaves the volume where it was.
            2 => {
                database.cluster.lab.slow(other, Some(300));
                let request = json!({ "node": destination }).to_string();
                database.cluster.write(&[owner], "POST", "/v1/bramble/volumes/db/move", &request);
                database.cluster.lab.power_off(other);
                let node = database.cluster.lab.node(owner);
                database.cluster.wait_for("the move fails", || {
                    node.volume("db")["lastFailure"].as_object().map(drop)
                });
                database.cluster.lab.power_on(other);
                let commits = database.commits();
                let since = commits.iter().skip_while(|(task, _)| *task != writer).cloned();
                since.clone().zip(since.skip(1)).for_each(assert_nothing_lost);
                assert_eq!(database.settled().1, owner);
            }
            // The owner is cut off and goes on writing until its lease expires.
            3 => {
                database.cluster.lab.cut(owner);
                database.takeover(&writer);
                database.cluster.lab.reconnect(owner);
                let node = database.cluster.lab.node(other);
                database.cluster.wait_for("diverged data", || {
                    node.volume("db")["snapshots"].to_string().find("diverged")
                });
            }
            _ => {
                database.cluster.lab.power_off(owner);
                database.takeover(&writer);
                database.cluster.lab.power_on(owner);
            }
        }
        println!("round {round}: {} commits", database.commits().len());
    }
    database.settled();
    let mut writers: Vec<String> = database.commits().into_iter().map(|(task, _)| task).collect();
    writers.dedup();
    let distinct: std::collections::BTreeSet<&String> = writers.iter().collect();
    assert_eq!(distinct.len(), writers.len(), "two tasks wrote at the same time: {writers:?}");
}

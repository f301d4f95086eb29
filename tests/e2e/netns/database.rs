//! PostgreSQL and SQLite on a replicated volume.
//!
//! Each task checks both databases when it starts, and then logs every commit to a file that all
//! hosts share.

use crate::netns::cluster::Cluster;
use bramble_tests::lab::Host;
use bramble_tests::{Node, repository_path, require_programs, volume_app};
use serde_json::json;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::time::UNIX_EPOCH;

/// Only recent rows change and keep their padding, so that a long run fills neither the link nor the volume.
/// A stop signals every process. Without the trap, the shell would report an interrupted check as corruption.
const WRITER: &str = r#"
trap exit TERM
PATH=$(echo /usr/lib/postgresql/*/bin):$PATH
export PGDATA=$PWD/data/pg PGHOST=/tmp PGDATABASE=postgres
log() { echo "$MESOS_TASK_ID $*" >> ledger/log; }
[ -d data/pg ] || { rm -rf data/new; initdb -k -N --wal-segsize=1 -D data/new && mv data/new data/pg; }
rm -f data/pg/postmaster.pid
pg_ctl start -w -o "-h '' -k /tmp -c shared_buffers=8MB -c max_wal_size=8MB -c min_wal_size=2MB" || log corrupt: pg_ctl
psql -c 'create table if not exists t (id int primary key, pad text)'
sqlite3 data/s.db 'pragma journal_mode=wal; create table if not exists t (id integer primary key, pad)'
pg_amcheck --install-missing --heapallindexed -t t || log corrupt: pg_amcheck
result=$({ sqlite3 data/s.db 'pragma integrity_check(3)' 2>&1 || echo "exit code $?"; } | paste -s)
[ "$result" = ok ] || log "corrupt: sqlite3: $result"
[ "$(psql -Atc 'select count(*) = coalesce(max(id), 0) from t')" = t ] || log corrupt: rows
while a=$(psql -qAtc "update t set pad = md5(random()::text) where id % 7 = 0 and id > ${a:-0} - 140;
        update t set pad = '' where id = ${a:-0} - 500;
        insert into t select coalesce(max(id), 0) + 1, repeat(md5(random()::text), 50) from t returning id") &&
    b=$(sqlite3 data/s.db "update t set pad = '' where id = ${b:-0} - 500;
        insert into t (pad) values (randomblob(4000)) returning id"); do
    log $a $b
done"#;

pub struct Database {
    pub cluster: Cluster,
    log: PathBuf,
}

/// A task, and the rows that it committed in both databases.
pub type Commit = (String, [u64; 2]);

impl Database {
    /// Forms a cluster of three masters, and starts the databases.
    pub fn start(hosts: Vec<Host>) -> Self {
        require_programs(&["btrfs", "sqlite3", "pg_ctlcluster"]);
        let hosts = hosts.into_iter().map(|host| host.arg("--allow-host-volumes"));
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

    pub fn node(&self) -> &Node {
        self.cluster.lab.node(self.cluster.leader())
    }

    /// Copies every node's volumes and log to a directory that outlasts the test.
    fn keep_files(&self) -> PathBuf {
        let time = UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
        let kept = repository_path("target").join(format!("corrupt-{time}"));
        for node in self.cluster.lab.all_hosts().map(|host| self.cluster.lab.node(host)) {
            // A loop file that is being written would not be consistent.
            let copy = "mkdir -p $1; for mounted in $2/volumes/*; do fsfreeze -f $mounted; done
                cp -a --sparse=always $3/volumes $4 $1; for mounted in $2/volumes/*; do fsfreeze -u $mounted; done";
            let mut command = node.inside("sh");
            command.args(["-c", copy, "sh"]).arg(kept.join(&node.name)).arg(node.run_dir());
            let status = command.arg(node.data_dir()).arg(&self.log).status();
            let log = std::fs::write(kept.join(&node.name).join("bramble.log"), node.log());
            println!("keeping the files of {}: {status:?}, {log:?}", node.name);
        }
        kept
    }

    pub fn commits(&self) -> Vec<Commit> {
        let log = std::fs::read_to_string(&self.log).unwrap_or_default();
        let failed = Vec::from_iter(log.lines().filter(|line| line.contains("corrupt")));
        assert!(
            failed.is_empty(),
            "a copy failed its integrity check: {failed:?}. The nodes' files are in {}",
            self.keep_files().display()
        );
        let commits = log.lines().filter_map(|line| {
            let [task, a, b] = line.split(' ').collect::<Vec<_>>()[..] else { return None };
            Some((task.to_string(), [a.parse().ok()?, b.parse().ok()?]))
        });
        commits.collect()
    }

    /// Waits until a task other than `previous` commits. Returns the last commit before its first,
    /// and that first commit.
    pub fn takeover(&self, previous: &str) -> (Commit, Commit) {
        self.cluster.wait_for("a commit of the next task", || {
            let commits = self.commits();
            let last = commits.iter().rposition(|(task, _)| task == previous)?;
            Some((commits[last].clone(), commits.get(last + 1)?.clone()))
        })
    }

    /// Waits until the volume can fail over. Returns the writing task, its host and another host.
    pub fn settled(&self) -> (String, usize, usize) {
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

    pub fn assert_one_writer_at_a_time(&self) {
        let mut writers: Vec<String> = self.commits().into_iter().map(|(task, _)| task).collect();
        writers.dedup();
        let distinct: std::collections::BTreeSet<&String> = writers.iter().collect();
        assert_eq!(distinct.len(), writers.len(), "two tasks wrote at the same time: {writers:?}");
    }
}

pub fn assert_nothing_lost(((_, before), (_, after)): (Commit, Commit)) {
    assert!(after[0] > before[0] && after[1] > before[1], "{after:?} follows {before:?}");
}

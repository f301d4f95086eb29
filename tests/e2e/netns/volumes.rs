//! Databases write to a replicated volume through snapshots, moves, failovers and power cuts.
//!
//! `BRAMBLE_VOLUME_ROUNDS` sets the number of rounds.

use crate::netns::cluster::hosts;
use crate::netns::database::{Database, assert_nothing_lost};
use bramble_tests::e2e;
use serde_json::json;

#[e2e(full, slots = 6, seconds = 80)]
fn databases_survive_moves_failovers_and_power_cuts_with_one_writer() {
    let rounds = std::env::var("BRAMBLE_VOLUME_ROUNDS").map_or(5, |line| line.parse().unwrap());
    let mut database = Database::start(hosts(3, 0));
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
    database.assert_one_writer_at_a_time();
}

//! Checks the clients' request history at the end of a test.

use crate::netns::cluster::Cluster;
use bramble_tests::history::{acknowledged, check, none_lost};
use bramble_tests::lab::{Clients, INITIAL};

/// Stops the clients, then checks their history and the final value on every node.
pub fn assert_consistent(cluster: &Cluster, clients: Clients) {
    let (register, history) = (clients.register, clients.stop());
    let acknowledged_writes = acknowledged(&history);
    assert!(
        acknowledged_writes > 0,
        "nothing was ever acknowledged, so nothing was tested: {history:?}"
    );
    println!("{} requests, {acknowledged_writes} acknowledged writes", history.len());
    check(&history, INITIAL).expect("linearizable");
    let values = cluster.lab.register(register);
    assert!(values.iter().all(|value| *value == values[0]), "nodes disagree: {values:?}");
    none_lost(&history, INITIAL, values[0]).expect("no acknowledged write is lost");
}

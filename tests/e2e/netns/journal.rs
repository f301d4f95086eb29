//! The journal across nodes, power cuts and the loss of the leader.

use crate::netns::cluster::{Cluster, sleep_app};
use bramble_tests::e2e;
use serde_json::Value;

fn events(cluster: &Cluster, host: usize, query: &str) -> Option<Vec<Value>> {
    cluster.try_get(host, &format!("/v1/bramble/events?{query}"))?.as_array().cloned()
}

#[e2e(slots = 4, seconds = 30)]
fn the_journal_survives_a_power_cut_and_the_loss_of_the_leader() {
    let mut cluster = Cluster::form(3, 1);
    cluster.write(&[0], "POST", "/v2/apps", &sleep_app("gone", "77041", 0));
    cluster.lab.node(3).succeeds(&["rm", "gone", "--force"]);
    cluster.wait_for("the entry on the disks of all masters", || {
        let read = |host| {
            std::fs::read_to_string(
                cluster.lab.node(host).data_dir().join("master/journal/audit/00000000"),
            )
        };
        (0..3).all(|host| read(host).is_ok_and(|text| text.contains("deleted"))).then_some(())
    });
    let lost = cluster.leader();
    (0..4).for_each(|host| cluster.lab.power_off(host));
    (0..4).filter(|host| *host != lost).for_each(|host| cluster.lab.power_on(host));
    cluster.wait_for("an unclean start of each remaining node", || {
        let errors = events(&cluster, 3, "severity=error")?;
        let cuts =
            errors.iter().filter(|event| event["message"].as_str().unwrap().contains("power cut"));
        (cuts.count() == 3).then_some(())
    });
    let agent = cluster.lab.node(3);
    let listed = agent.succeeds(&["events", "gone", "--since", "1h"]);
    let deletion = format!("/gone was deleted by local user ({}).", agent.name);
    assert_eq!(listed.matches(&deletion).count(), 1, "{listed}");
}

//! Mesos frameworks in a cluster that loses nodes.

use crate::netns::cluster::Cluster;
use bramble_tests::{Scheduler, e2e, shell_task};
use serde_json::json;

#[e2e(slots = 2)]
fn a_task_away_from_its_volume_learns_where_that_is() {
    let cluster = Cluster::form(1, 1);
    let mut scheduler = Scheduler::subscribe(cluster.lab.node(0), json!({"name": "stateful"}));
    let mut offers = scheduler.offers();
    offers.extend((offers.len() < 2).then(|| scheduler.offers()).into_iter().flatten());
    let [_, refused] = [(0, "TASK_FINISHED"), (1, "TASK_ERROR")].map(|(at, state)| {
        let mut task = shell_task(&offers[at], state, "true", 0.1);
        task["container"] = json!({"volumes": {"container_path": "data", "source": {"docker_volume": {"name": "logs"}}}});
        scheduler.launch(&offers[at], &[task]);
        scheduler.until(state, state)
    });
    assert!(
        refused["message"].as_str().unwrap().starts_with("Volume logs is on node "),
        "{refused}"
    );
}

#[e2e(slots = 2)]
fn a_framework_and_its_tasks_survive_a_leader_change() {
    let (mut cluster, agent) = (Cluster::form(3, 1), 3);
    let mut info = json!({"name": "survivor", "id": {"value": "survivor"}, "capabilities": {"type": "PARTITION_AWARE"}});
    let mut scheduler = Scheduler::subscribe(cluster.lab.node(agent), info.clone());
    let agent_id = cluster.lab.node(agent).get("/v1/bramble/node")["id"].clone();
    let offer = loop {
        if let Some(offer) =
            scheduler.offers().into_iter().find(|offer| offer["agent_id"]["value"] == agent_id)
        {
            break offer;
        }
    };
    let tasks = [("stays", "exec sleep 77041"), ("ends", "true")];
    scheduler.launch(&offer, &tasks.map(|(id, command)| shell_task(&offer, id, command, 0.1)));
    scheduler.until("stays", "TASK_RUNNING");
    let (before, unacknowledged) = (cluster.wait_for_sleepers("77041", 1), scheduler.peek("ends"));

    let leader = cluster.leader();
    cluster.lab.power_off(leader);
    scheduler.wait_for_end();
    let others: Vec<usize> = (0..3).filter(|host| *host != leader).collect();
    let next = cluster.lab.node(cluster.leader_among(&others));
    info["failover_timeout"] = 600.into();
    let subscribe = || {
        let token = cluster.lab.node(agent).api_token();
        Scheduler::try_subscribe_with(
            next,
            "http://localhost:8080",
            token,
            json!({"framework_info": info}),
        )
        .ok()
    };
    let mut scheduler = cluster.wait_for("a subscription", subscribe);
    assert_eq!(scheduler.peek("ends"), unacknowledged);
    scheduler.launch(&offer, &[shell_task(&offer, "stale", "true", 0.1)]);
    scheduler.until("stale", "TASK_DROPPED");

    cluster.lab.cut(agent);
    scheduler.until("stays", "TASK_UNREACHABLE");
    cluster.lab.reconnect(agent);
    scheduler.until("stays", "TASK_RUNNING");
    assert_eq!(cluster.sleepers("77041"), before);
    scheduler.call("TEARDOWN", json!({}));
    cluster.wait_for("no task", || {
        cluster.sleepers("77041").values().all(Vec::is_empty).then_some(())
    });
}

//! Tests that `UNIQUE` and `MAX_PER` hold across versions in updates without extra instances.

use crate::harness::{TestCluster, agent, app, cases};
use bramble_core::command::AppChange;
use bramble_core::model::*;
use bramble_core::scheduler::{self, Policy};
use proptest::prelude::*;
use std::collections::BTreeMap;

/// Builds a cluster with one agent for each CPU count.
fn cluster_of(cpus: &[u64]) -> TestCluster {
    let agents = (1..).zip(cpus).map(|(n, cpus)| agent(&format!("n{n}"), cpus * 1000, 1024));
    TestCluster::with(agents.collect())
}

/// Builds an app with at most `per_host` tasks on a host, and no extra instances in updates.
fn limited(cmd: &str, instances: u32, per_host: u32, min_health_ppm: u64) -> App {
    let (operator, value) = match per_host {
        1 => (Operator::Unique, None),
        _ => (Operator::MaxPer, Some(per_host.to_string())),
    };
    App {
        cmd: Some(cmd.into()),
        constraints: vec![Constraint { field: "hostname".into(), operator, value }],
        upgrade: UpgradeStrategy { min_health_ppm, max_over_ppm: 0 },
        ..app("/a", instances)
    }
}

/// Creates `app`, and starts an update to a version with another command and these labels.
fn start_update(cluster: &mut TestCluster, app: App, labels: &[(&str, &str)]) {
    cluster.create(app.clone());
    cluster.finish();
    let mut app = App { cmd: Some("new".into()), ..app };
    app.labels.extend(labels.iter().map(|(name, value)| (name.to_string(), value.to_string())));
    cluster.update(app);
    cluster.settle();
}

fn most_tasks_on_a_host(cluster: &TestCluster) -> u32 {
    let mut counts: BTreeMap<&str, u32> = BTreeMap::new();
    for task in cluster.state.instances.values().filter_map(|i| i.task.as_ref()) {
        *counts.entry(&task.host).or_default() += 1;
    }
    counts.into_values().max().unwrap_or_default()
}

fn instance_on(cluster: &TestCluster, host: &str) -> InstanceId {
    let agent_id = AgentId::new(host);
    let (instance, _) = cluster.state.tasks_on(&agent_id).next().expect("the host has a task");
    instance.id.clone()
}

#[test]
fn a_replacement_waits_for_the_offer_of_the_vacated_host() {
    let mut cluster = cluster_of(&[1, 1, 4]);
    let mut app = limited("old", 3, 1, 0);
    app.resources.cpus_milli = 600;
    start_update(&mut cluster, app, &[]);
    // An agent's offer includes a task until the agent learns that its exit has been recorded.
    let stale_offers = cluster.offers();
    cluster.report(&instance_on(&cluster, "n2"), TaskState::Killed, None);
    cluster.settle();

    let demands = cluster.state.demands(Time(cluster.clock));
    assert_eq!(demands.len(), 1);
    assert_eq!(scheduler::place(&stale_offers, &demands, &Policy::default()).decisions, []);
    assert_eq!(cluster.place().decisions[0].agent_id, AgentId::new("n2"));
}

#[test]
fn a_rolling_update_never_runs_two_versions_on_one_host() {
    let mut cluster = cluster_of(&[1, 1, 4]);
    cluster.create(limited("old", 3, 1, PPM / 2));
    cluster.finish();
    // The youngest task is replaced first, although another host has more free resources.
    cluster.report(&instance_on(&cluster, "n1"), TaskState::Killed, None);
    cluster.finish();
    cluster.update(limited("new", 3, 1, PPM / 2));
    for _ in 0..10 {
        cluster.settle();
        cluster.place();
        assert_eq!(most_tasks_on_a_host(&cluster), 1);
        cluster.obey();
    }
    assert!(cluster.state.deployments.is_empty());
}

#[test]
fn a_canary_and_a_stable_instance_of_one_pass_get_different_hosts() {
    let mut cluster = cluster_of(&[4, 1]);
    start_update(&mut cluster, limited("old", 2, 1, 0), &[(LABEL_CANARY, "1")]);
    cluster.obey();
    let stable = cluster.instances("/a")[0].id.clone();
    cluster.report(&stable, TaskState::Killed, None);
    cluster.settle();
    assert_eq!(cluster.place().decisions.len(), 2);
    assert_eq!(most_tasks_on_a_host(&cluster), 1);
}

#[test]
fn a_green_set_starts_next_to_the_old_version() {
    let mut cluster = cluster_of(&[1, 1]);
    start_update(&mut cluster, limited("old", 2, 1, 0), &[(LABEL_BLUE_GREEN, "true")]);
    assert_eq!(cluster.place().decisions.len(), 2);
}

#[test]
fn an_update_without_a_free_host_waits_and_names_the_constraint() {
    let mut cluster = cluster_of(&[1, 1]);
    cluster.create(limited("old", 3, 1, PPM / 2));
    cluster.settle();
    cluster.place();
    cluster.obey();
    let force = |cluster: &mut TestCluster, min_health_ppm| {
        let update = AppChange::Update(limited("new", 3, 1, min_health_ppm));
        cluster.change(vec![update], true).expect("force overrides");
        cluster.settle();
    };
    force(&mut cluster, PPM / 2);
    assert_eq!(cluster.place().decisions, []);
    let app = &cluster.stored("/a").app;
    let forecast = scheduler::forecast_pending(&cluster.state, cluster.offers(), app);
    let reasons: Vec<String> =
        forecast.blockers.iter().map(|(_, reasons)| reasons[0].describe()).collect();
    assert_eq!(reasons, ["constraint [hostname UNIQUE] is not satisfied"; 2]);

    force(&mut cluster, 0);
    cluster.obey();
    cluster.settle();
    assert_eq!(cluster.place().decisions.len(), 2);
}

proptest! {
    #![proptest_config(cases(64))]

    #[test]
    fn limits_per_host_hold_throughout_an_update_that_finishes(
        cpus in prop::collection::vec(1..5u64, 2..5),
        per_host in 1..3u32,
        spare_slots in 0..2u32,
        min_healthy in any::<prop::sample::Index>(),
        is_canary in any::<bool>(),
        steps in prop::collection::vec((any::<prop::sample::Index>(), prop::bool::weighted(0.1)), 0..40),
    ) {
        let instances = cpus.len() as u32 * per_host - spare_slots;
        let min_ppm = PPM * min_healthy.index(instances as usize) as u64 / u64::from(instances);
        let labels: &[_] = if is_canary { &[(LABEL_CANARY, "1")] } else { &[] };
        let mut cluster = cluster_of(&cpus);
        start_update(&mut cluster, limited("old", instances, per_host, min_ppm), labels);
        for (pick, is_killed) in steps {
            cluster.place();
            prop_assert!(most_tasks_on_a_host(&cluster) <= per_host);
            let mut placed = cluster.instances("/a");
            placed.retain(|instance| instance.task.is_some());
            let instance = (*pick.get(&placed)).clone();
            let exits = is_killed || instance.goal != Goal::Running;
            let state = if exits { TaskState::Killed } else { TaskState::Running };
            cluster.report(&instance.id, state, None);
            cluster.settle();
        }
        for _ in 0..40 {
            if cluster.state.deployments.is_empty() {
                break;
            }
            cluster.place();
            prop_assert!(most_tasks_on_a_host(&cluster) <= per_host);
            cluster.obey();
            cluster.promote_all();
            cluster.settle();
        }
        prop_assert!(cluster.state.deployments.is_empty(), "the update does not finish");
        prop_assert!(cluster.instances("/a").iter().all(|i| cluster.state.is_current(i)));
    }
}

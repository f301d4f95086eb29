//! Tests of instances with persistent volumes. They return to the agent that holds their data, and
//! the data is released only on request.

use crate::bench::{TestCluster, agent, app, node, resident};
use bramble_core::command::{AppChange, Command, InstancePlacement, Rejection};
use bramble_core::event::{Event, RefusedAssignment};
use bramble_core::model::*;
use bramble_core::scheduler::Reason;
use std::collections::BTreeSet;

fn two_agents() -> TestCluster {
    TestCluster::with(vec![agent("n1", 1000, 1024), agent("n2", 1000, 1024)])
}

fn volumes(bench: &TestCluster) -> BTreeSet<VolumeId> {
    let reservations = bench.instances("/db").into_iter().filter_map(|i| i.reservation.clone());
    reservations.flat_map(|r| r.volumes).map(|v| v.id).collect()
}

fn released(bench: &TestCluster) -> BTreeSet<VolumeId> {
    bench.state.released_volumes.values().flat_map(|v| v.keys().cloned()).collect()
}

/// Returns the retained volumes of removed apps.
fn retained(bench: &TestCluster) -> BTreeSet<VolumeId> {
    let volumes = bench.state.retained_data.values().flat_map(|data| &data.reservation.volumes);
    volumes.map(|volume| volume.id.clone()).collect()
}

fn remove(bench: &mut TestCluster) {
    bench.change(vec![AppChange::Remove(AppId::new("/db"))], false).expect("removes");
}

fn ids(bench: &TestCluster) -> Vec<InstanceId> {
    bench.instances("/db").iter().map(|i| i.id.clone()).collect()
}

#[test]
fn the_first_task_reserves_and_the_others_return() {
    let mut bench = two_agents();
    bench.create(resident("/db", 1, 10));
    bench.finish();
    let first = bench.instances("/db")[0].clone();
    let reservation = first.reservation.clone().expect("reserved with the first task");
    let uuid = first.id.0.rsplit_once("instance-").expect("an instance id").1;
    assert_eq!(reservation.volumes[0].id.as_str(), format!("db#data#{uuid}"));
    assert_eq!((reservation.volumes[0].id.uuid(), reservation.host.as_str()), (uuid, "n1"));

    // The task fails, is killed, restarted and changed: it is always the same instance on the same
    // agent.
    bench.report(&first.id, TaskState::Failed, None);
    bench.finish();
    bench.must(Command::Decommission { ids: vec![first.id.clone()] });
    assert_eq!(bench.state.instances[&first.id].goal, Goal::Stopped);
    bench.finish();
    bench.change(vec![AppChange::Restart(AppId::new("/db"))], false).expect("restarts");
    bench.finish();
    let mut changed = resident("/db", 1, 10);
    changed.cmd = Some("sleep 2".into());
    bench.update(changed);
    bench.finish();
    let last = bench.instances("/db")[0].clone();
    assert_eq!((&last.id, last.reservation, last.incarnation), (&first.id, Some(reservation), 5));
    assert_eq!(last.version, bench.stored("/db").app.version);
    assert!(released(&bench).is_empty());
}

#[test]
fn scaling_down_parks_and_scaling_up_wakes() {
    let mut bench = two_agents();
    bench.create(resident("/db", 2, 10));
    bench.finish();
    let both = volumes(&bench);
    assert_eq!(both.len(), 2);
    for count in [1, 0, 2, 1, 2] {
        bench.update(resident("/db", count, 10));
        bench.finish();
        assert_eq!(volumes(&bench), both, "at {count}");
        let running = bench.instances("/db").iter().filter(|i| i.goal == Goal::Running).count();
        assert_eq!(running, count as usize);
        let used = bench.state.reserved().values().map(|r| r.disk_bytes).sum::<u64>();
        assert_eq!(used, 20 * BYTES_PER_MIB, "at {count}");
    }
    bench.update(resident("/db", 3, 10));
    bench.finish();
    assert!(volumes(&bench).is_superset(&both));
}

#[test]
fn a_wipe_releases_volumes_and_removing_the_app_retains_them() {
    let mut bench = two_agents();
    bench.create(resident("/db", 2, 10));
    bench.finish();
    bench.update(resident("/db", 1, 10));
    bench.finish();
    let (all, before) = (ids(&bench), volumes(&bench));
    bench.must(Command::Wipe { ids: all });
    // The parked instance's volume is released immediately, and the running instance's after its
    // task exits.
    assert_eq!(released(&bench).len(), 1);
    bench.finish();
    assert_eq!(released(&bench), before);
    let new_volumes = volumes(&bench);
    assert_eq!((new_volumes.len(), new_volumes.is_disjoint(&before)), (1, true));

    // Released volumes use disk space until they are deleted.
    let used =
        |bench: &TestCluster| bench.state.reserved().values().map(|r| r.disk_bytes).sum::<u64>();
    assert_eq!(used(&bench), 30 * BYTES_PER_MIB);
    for (agent_id, volumes) in bench.state.released_volumes.clone() {
        bench.must(Command::ForgetVolumes { agent_id, ids: volumes.into_keys().collect() });
    }
    assert_eq!((used(&bench), bench.state.released_volumes.len()), (10 * BYTES_PER_MIB, 0));

    bench.update(resident("/db", 0, 10));
    bench.finish();
    remove(&mut bench);
    bench.finish();
    assert_eq!((retained(&bench), bench.instances("/db").len()), (new_volumes, 0));
    assert!(bench.state.terminating.is_empty() && released(&bench).is_empty());
}

#[test]
fn data_of_a_removed_app_is_retained_until_reused_or_expired() {
    let mut bench = two_agents();
    bench.create(resident("/db", 2, 10));
    bench.finish();
    let old = volumes(&bench);
    let tasks = |bench: &TestCluster| -> BTreeSet<TaskId> {
        bench
            .instances("/db")
            .iter()
            .filter_map(|i| i.task.as_ref())
            .map(|t| t.id.clone())
            .collect()
    };
    let previous = tasks(&bench);
    remove(&mut bench);
    bench.finish();
    assert_eq!((retained(&bench), released(&bench).len()), (old.clone(), 0));
    let used = bench.state.reserved().values().map(|r| r.disk_bytes).sum::<u64>();
    assert_eq!(used, 20 * BYTES_PER_MIB);

    // Another app does not get the data, nor does an app with other volumes.
    bench.create(resident("/other", 1, 10));
    bench.create(resident("/db", 1, 11));
    bench.finish();
    assert_eq!(retained(&bench), old);
    remove(&mut bench);
    bench.finish();

    bench.create(resident("/db", 2, 10));
    bench.finish();
    assert_eq!(volumes(&bench), old);
    assert!(tasks(&bench).is_disjoint(&previous), "the same ids again");

    remove(&mut bench);
    bench.finish();
    let since = |bench: &TestCluster| {
        bench.state.retained_data.values().map(|data| data.since.0).collect::<Vec<_>>()
    };
    bench.clock = since(&bench).into_iter().min().expect("there is some") + DATA_RETENTION_MS - 1;
    bench.settle();
    assert!(retained(&bench).is_superset(&old) && released(&bench).is_disjoint(&old));
    bench.clock = since(&bench).into_iter().max().expect("there is some") + DATA_RETENTION_MS;
    bench.settle();
    assert!(retained(&bench).is_empty() && released(&bench).is_superset(&old));
}

#[test]
fn an_app_created_again_while_the_old_one_leaves_gets_its_data_back() {
    let mut bench = two_agents();
    bench.create(resident("/db", 2, 10));
    bench.finish();
    bench.update(resident("/db", 1, 10));
    bench.finish();
    let old = volumes(&bench);
    remove(&mut bench);
    bench.settle();
    bench.change(vec![AppChange::Create(resident("/db", 2, 10))], true).expect("creates");
    bench.finish();
    assert_eq!((volumes(&bench), retained(&bench).len(), released(&bench).len()), (old, 0, 0));
}

#[test]
fn wiping_a_removed_app_releases_its_data() {
    let mut bench = two_agents();
    bench.create(resident("/db", 2, 10));
    bench.finish();
    let old = volumes(&bench);
    let first = ids(&bench);
    remove(&mut bench);
    // While the instance is stopping, and after it has stopped.
    bench.must(Command::Wipe { ids: vec![first[0].clone()] });
    bench.finish();
    assert_eq!((retained(&bench).len(), released(&bench).len()), (1, 1));
    bench.must(Command::Wipe { ids: first });
    assert_eq!((retained(&bench).len(), released(&bench)), (0, old));
}

#[test]
fn retained_data_is_limited_to_a_share_of_the_disk() {
    let mut small = agent("n1", 1000, 1024);
    small.total.disk_bytes = 100 * BYTES_PER_MIB;
    let mut bench = TestCluster::with(vec![small]);
    let mut latest = BTreeSet::new();
    for (size, expected) in [(10, 1), (15, 2), (10, 2), (60, 1)] {
        bench.create(resident("/db", 1, size));
        bench.finish();
        latest = volumes(&bench);
        remove(&mut bench);
        bench.finish();
        bench.clock += 1000;
        assert_eq!(retained(&bench).len(), expected, "after {size}");
        assert!(retained(&bench).is_superset(&latest));
    }
    // An app does not wait for retained data on an unreachable node.
    bench.must(Command::SetReachable { agent_id: AgentId::new("n1"), reachable: false });
    bench.must(Command::AdmitNode { node: node("n2") });
    bench.must(Command::RegisterAgent { agent: agent("n2", 1000, 1024) });
    bench.create(resident("/db", 1, 60));
    bench.finish();
    assert_eq!((retained(&bench), volumes(&bench).len()), (latest, 1));
}

#[test]
fn masters_of_two_versions_agree_on_what_is_removed() {
    let mut bench = TestCluster::empty();
    bench.must(Command::AdmitNode { node: node("n1") });
    bench.must(Command::RegisterAgent { agent: agent("n1", 1000, 1024) });
    bench.create(resident("/db", 1, 10));
    bench.finish();
    let old = volumes(&bench);
    remove(&mut bench);
    bench.finish();
    assert_eq!((retained(&bench).len(), released(&bench)), (0, old));
}

#[test]
fn an_instance_waits_for_its_agent_and_for_no_other() {
    let mut bench = two_agents();
    bench.create(resident("/db", 1, 10));
    bench.finish();
    let id = ids(&bench)[0].clone();
    let agent_id = AgentId::new("n1");
    bench.report(&id, TaskState::Failed, None);
    bench.must(Command::SetReachable { agent_id: agent_id.clone(), reachable: false });
    bench.clock += 400_000;
    let refusals = bench.place().refused;
    let reasons: Vec<_> = refusals[0].per_agent.iter().map(|(a, r)| (a.as_str(), r)).collect();
    let bound = vec![Reason::NoCorrespondingReservationFound { host: "n1".into() }];
    assert_eq!(reasons, [("n2", &bound)]);
    let placed = InstancePlacement {
        instance_id: id.clone(),
        agent_id: AgentId::new("n2"),
        ports: vec![],
        devices: vec![],
    };
    let events = bench.must(Command::Assign { assignments: vec![placed] });
    let reason = RefusedAssignment::NotReserved;
    assert!(matches!(&events[..], [Event::AssignmentRefused { reason: r, .. }] if *r == reason));
    bench.must(Command::SetReachable { agent_id: agent_id.clone(), reachable: true });
    bench.finish();
    let task = bench.state.instances[&id].task.clone().expect("it is back");
    assert_eq!(task.agent_id, agent_id);
}

#[test]
fn volumes_reserve_disk_while_no_task_runs() {
    let mut small = agent("n1", 1000, 1024);
    small.total.disk_bytes = 25 * BYTES_PER_MIB;
    let mut bench = TestCluster::with(vec![small]);
    bench.create(resident("/db", 3, 10));
    bench.settle();
    let refusals = bench.place().refused;
    let (need_bytes, free_bytes) = (10 * BYTES_PER_MIB, 5 * BYTES_PER_MIB);
    assert_eq!(refusals[0].per_agent[0].1, [Reason::InsufficientDisk { need_bytes, free_bytes }]);
    bench.change(vec![AppChange::Update(resident("/db", 0, 10))], true).expect("scales");
    bench.obey();
    bench.finish();
    let mut other = app("/other", 1);
    other.resources.disk_bytes = 6 * BYTES_PER_MIB;
    bench.create(other);
    bench.settle();
    let refusals = bench.place().refused;
    let (need_bytes, free_bytes) = (6 * BYTES_PER_MIB, 5 * BYTES_PER_MIB);
    assert_eq!(refusals[0].per_agent[0].1, [Reason::InsufficientDisk { need_bytes, free_bytes }]);
}

#[test]
fn a_volume_is_released_by_name_unless_a_task_uses_it() {
    let mut bench = two_agents();
    bench.create(resident("/db", 2, 10));
    bench.finish();
    bench.update(resident("/db", 1, 10));
    bench.finish();
    let mut give_up = |agent: &str, id: &VolumeId| {
        bench.apply(Command::ReleaseVolume { agent_id: AgentId::new(agent), id: id.clone() })
    };
    let stray = VolumeId::new("old#data#7");
    let unknown = Err(Rejection::AgentUnknown(AgentId::new("n9")));
    assert_eq!(give_up("n9", &stray), unknown);
    assert_eq!(give_up("n1", &stray), Ok(vec![]));
    let with_goal = |bench: &TestCluster, goal: Goal| {
        let instance = bench.instances("/db").into_iter().find(|i| i.goal == goal).cloned();
        instance.and_then(|i| i.reservation).expect("one of each").volumes[0].id.clone()
    };
    let (used, parked) = (with_goal(&bench, Goal::Running), with_goal(&bench, Goal::Stopped));
    let mut give_up = |id: &VolumeId| {
        bench.apply(Command::ReleaseVolume { agent_id: AgentId::new("n1"), id: id.clone() })
    };
    assert_eq!(give_up(&used), Err(Rejection::VolumeInUse(used.clone())));
    assert!(give_up(&parked).is_ok());
    assert_eq!(released(&bench), BTreeSet::from([parked, stray]));
    assert_eq!(volumes(&bench), BTreeSet::from([used]));
    bench.finish();
}

#[test]
fn a_canary_that_also_scales_down_a_resident_app_converges() {
    // No instance was placed, so stopped instances leave no volumes for the canary to reuse.
    let mut bench = TestCluster::with(vec![]);
    let id = bench.create(resident("/a", 4, 10));
    bench.must(Command::CancelDeployment { id });
    bench.settle();
    let mut smaller = resident("/a", 1, 10);
    smaller.cmd = Some("two".into());
    smaller.labels.insert(LABEL_CANARY.into(), "1".into());
    bench.update(smaller);
    // `settle` panics if the deployer does not converge.
    bench.settle();
    let current = |i: &&Instance| bench.state.is_current(i);
    let running = bench.state.instances.values().filter(|i| i.goal == Goal::Running);
    let (new, old): (Vec<_>, Vec<_>) = running.partition(current);
    assert_eq!((new.len(), old.len()), (1, 3));
}

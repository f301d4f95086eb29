//! Tests of instances with persistent volumes. They return to the agent that holds their data, and
//! the data is released only on request.

use crate::harness::{TestCluster, agent, app, node, resident};
use bramble_core::command::{AppChange, Command, InstancePlacement, Rejection};
use bramble_core::event::{Event, RefusedAssignment};
use bramble_core::level::LEVEL;
use bramble_core::model::*;
use bramble_core::scheduler::Reason;
use std::collections::BTreeSet;

fn two_agents() -> TestCluster {
    TestCluster::with(vec![agent("n1", 1000, 1024), agent("n2", 1000, 1024)])
}

fn volumes(cluster: &TestCluster) -> BTreeSet<VolumeId> {
    let reservations = cluster.instances("/db").into_iter().filter_map(|i| i.reservation.clone());
    reservations.flat_map(|r| r.volumes).map(|v| v.id).collect()
}

fn released(cluster: &TestCluster) -> BTreeSet<VolumeId> {
    cluster.state.released_copies().map(|copy| copy.1.clone()).collect()
}

/// Returns the retained volumes of removed apps.
fn retained(cluster: &TestCluster) -> BTreeSet<VolumeId> {
    let volumes =
        cluster.state.retained_data().into_values().flat_map(|data| data.reservation.volumes);
    volumes.map(|volume| volume.id).collect()
}

fn remove(cluster: &mut TestCluster) {
    cluster.change(vec![AppChange::Remove(AppId::new("/db"))], false).expect("removes");
}

fn ids(cluster: &TestCluster) -> Vec<InstanceId> {
    cluster.instances("/db").iter().map(|i| i.id.clone()).collect()
}

#[test]
fn the_first_task_reserves_volumes_and_later_tasks_reuse_them() {
    let mut cluster = two_agents();
    cluster.create(resident("/db", 1, 10));
    cluster.finish();
    let first = cluster.instances("/db")[0].clone();
    let reservation = first.reservation.clone().expect("reserved with the first task");
    let uuid = first.id.as_str().rsplit_once("instance-").expect("an instance id").1;
    assert_eq!(reservation.volumes[0].id.as_str(), format!("db#data#{uuid}"));
    let host = cluster.state.reserved_node(&reservation).expect("the volume has a record").host;
    assert_eq!((reservation.volumes[0].id.uuid(), host.as_str()), (uuid, "n1"));

    // The task fails, is killed, restarted and changed: it is always the same instance on the same
    // agent.
    cluster.report(&first.id, TaskState::Failed, None);
    cluster.finish();
    cluster.must(Command::Decommission { ids: vec![first.id.clone()] });
    assert_eq!(cluster.state.instances[&first.id].goal, Goal::Stopped);
    cluster.finish();
    cluster.change(vec![AppChange::Restart(AppId::new("/db"))], false).expect("restarts");
    cluster.finish();
    let mut changed = resident("/db", 1, 10);
    changed.cmd = Some("sleep 2".into());
    cluster.update(changed);
    cluster.finish();
    let last = cluster.instances("/db")[0].clone();
    assert_eq!((&last.id, last.reservation, last.incarnation), (&first.id, Some(reservation), 5));
    assert_eq!(last.version, cluster.stored("/db").app.version);
    assert!(released(&cluster).is_empty());
}

#[test]
fn scaling_down_parks_and_scaling_up_wakes() {
    let mut cluster = two_agents();
    cluster.create(resident("/db", 2, 10));
    cluster.finish();
    let both = volumes(&cluster);
    assert_eq!(both.len(), 2);
    for count in [1, 0, 2, 1, 2] {
        cluster.update(resident("/db", count, 10));
        cluster.finish();
        assert_eq!(volumes(&cluster), both, "at {count}");
        let running = cluster.instances("/db").iter().filter(|i| i.goal == Goal::Running).count();
        assert_eq!(running, count as usize);
        let used = cluster.state.reserved().values().map(|r| r.disk_bytes).sum::<u64>();
        assert_eq!(used, 20 * BYTES_PER_MIB, "at {count}");
    }
    cluster.update(resident("/db", 3, 10));
    cluster.finish();
    assert!(volumes(&cluster).is_superset(&both));
}

#[test]
fn a_wipe_releases_volumes_and_removing_the_app_retains_them() {
    let mut cluster = two_agents();
    cluster.create(resident("/db", 2, 10));
    cluster.finish();
    cluster.update(resident("/db", 1, 10));
    cluster.finish();
    let (all, before) = (ids(&cluster), volumes(&cluster));
    cluster.must(Command::Wipe { ids: all });
    // The parked instance's volume is released immediately, and the running instance's after its
    // task exits.
    assert_eq!(released(&cluster).len(), 1);
    cluster.finish();
    assert_eq!(released(&cluster), before);
    let new_volumes = volumes(&cluster);
    assert_eq!((new_volumes.len(), new_volumes.is_disjoint(&before)), (1, true));

    // Released volumes use disk space until they are deleted.
    let used = |cluster: &TestCluster| {
        cluster.state.reserved().values().map(|r| r.disk_bytes).sum::<u64>()
    };
    assert_eq!(used(&cluster), 30 * BYTES_PER_MIB);
    for (agent_id, id, _) in cluster.state.clone().released_copies() {
        cluster.must(Command::ForgetVolumes { agent_id: agent_id.clone(), ids: vec![id.clone()] });
    }
    assert_eq!((used(&cluster), cluster.state.released_volumes.len()), (10 * BYTES_PER_MIB, 0));

    cluster.update(resident("/db", 0, 10));
    cluster.finish();
    remove(&mut cluster);
    cluster.finish();
    assert_eq!((retained(&cluster), cluster.instances("/db").len()), (new_volumes, 0));
    assert!(cluster.state.terminating.is_empty() && released(&cluster).is_empty());
}

fn with_volume_at(path: &str, mut app: App) -> App {
    let volume = app.container.as_mut().and_then(|container| container.volumes.first_mut());
    if let Some(Volume::Persistent { container_path, .. }) = volume {
        *container_path = path.into();
    }
    app
}

#[test]
fn data_of_a_removed_app_is_retained_until_reused_or_expired() {
    let mut cluster = two_agents();
    cluster.create(resident("/db", 2, 10));
    cluster.finish();
    let old = volumes(&cluster);
    let tasks = |cluster: &TestCluster| -> BTreeSet<TaskId> {
        cluster
            .instances("/db")
            .iter()
            .filter_map(|i| i.task.as_ref())
            .map(|t| t.id.clone())
            .collect()
    };
    let previous = tasks(&cluster);
    remove(&mut cluster);
    cluster.finish();
    assert_eq!((retained(&cluster), released(&cluster).len()), (old.clone(), 0));
    let used = cluster.state.reserved().values().map(|r| r.disk_bytes).sum::<u64>();
    assert_eq!(used, 20 * BYTES_PER_MIB);

    // Another app does not get the data, nor does an app with other volumes.
    cluster.create(resident("/other", 1, 10));
    cluster.create(with_volume_at("logs", resident("/db", 1, 10)));
    cluster.finish();
    assert_eq!(retained(&cluster), old);
    remove(&mut cluster);
    cluster.finish();

    cluster.create(resident("/db", 2, 10));
    cluster.finish();
    assert_eq!(volumes(&cluster), old);
    assert!(tasks(&cluster).is_disjoint(&previous), "task ids were reused");

    remove(&mut cluster);
    cluster.finish();
    let since = |cluster: &TestCluster| {
        cluster.state.retained_data().values().map(|data| data.since.0).collect::<Vec<_>>()
    };
    cluster.clock =
        since(&cluster).into_iter().min().expect("data is retained") + DATA_RETENTION_MS - 1;
    cluster.settle();
    assert!(retained(&cluster).is_superset(&old) && released(&cluster).is_disjoint(&old));
    cluster.clock =
        since(&cluster).into_iter().max().expect("data is retained") + DATA_RETENTION_MS;
    cluster.settle();
    assert!(retained(&cluster).is_empty() && released(&cluster).is_superset(&old));
}

#[test]
fn an_app_recreated_during_its_removal_gets_its_data_back() {
    let mut cluster = two_agents();
    cluster.create(resident("/db", 2, 10));
    cluster.finish();
    cluster.update(resident("/db", 1, 10));
    cluster.finish();
    let old = volumes(&cluster);
    remove(&mut cluster);
    cluster.settle();
    cluster.change(vec![AppChange::Create(resident("/db", 2, 10))], true).expect("creates");
    cluster.finish();
    assert_eq!(
        (volumes(&cluster), retained(&cluster).len(), released(&cluster).len()),
        (old, 0, 0)
    );
}

#[test]
fn wiping_a_removed_app_releases_its_data() {
    let mut cluster = two_agents();
    cluster.create(resident("/db", 2, 10));
    cluster.finish();
    let old = volumes(&cluster);
    let first = ids(&cluster);
    remove(&mut cluster);
    // While the instance is stopping, and after it has stopped.
    cluster.must(Command::Wipe { ids: vec![first[0].clone()] });
    cluster.finish();
    assert_eq!((retained(&cluster).len(), released(&cluster).len()), (1, 1));
    cluster.must(Command::Wipe { ids: first });
    assert_eq!((retained(&cluster).len(), released(&cluster)), (0, old));
}

#[test]
fn retained_data_is_limited_to_a_share_of_the_disk() {
    let mut small = agent("n1", 1000, 1024);
    small.total.disk_bytes = 100 * BYTES_PER_MIB;
    let mut cluster = TestCluster::with(vec![small]);
    let mut latest = BTreeSet::new();
    for (size, expected) in [(10, 1), (15, 2), (10, 2), (60, 1)] {
        // An app with a volume at the same path gets the retained data back.
        cluster.create(with_volume_at(&format!("data{size}"), resident("/db", 1, size)));
        cluster.finish();
        latest = volumes(&cluster);
        remove(&mut cluster);
        cluster.finish();
        cluster.clock += 1000;
        assert_eq!(retained(&cluster).len(), expected, "after {size}");
        assert!(retained(&cluster).is_superset(&latest));
    }
    // An app does not wait for retained data on an unreachable node.
    cluster.must(Command::SetReachable { agent_id: AgentId::new("n1"), reachable: false });
    cluster.must(Command::AdmitNode { node: node("n2") });
    cluster.must(Command::RegisterAgent { agent: agent("n2", 1000, 1024) });
    cluster.create(resident("/db", 1, 60));
    cluster.finish();
    assert_eq!((retained(&cluster), volumes(&cluster).len()), (latest, 1));
}

#[test]
fn masters_of_two_versions_agree_on_what_is_removed() {
    let mut cluster = TestCluster::empty();
    cluster.must(Command::AdmitNode { node: node("n1") });
    cluster.must(Command::RegisterAgent { agent: agent("n1", 1000, 1024) });
    cluster.create(resident("/db", 1, 10));
    cluster.finish();
    let old = volumes(&cluster);
    remove(&mut cluster);
    cluster.finish();
    assert_eq!((retained(&cluster).len(), released(&cluster)), (0, old));
}

#[test]
fn an_instance_waits_for_its_agent_and_for_no_other() {
    let mut cluster = two_agents();
    cluster.create(resident("/db", 1, 10));
    cluster.finish();
    let id = ids(&cluster)[0].clone();
    let agent_id = AgentId::new("n1");
    cluster.report(&id, TaskState::Failed, None);
    cluster.must(Command::SetReachable { agent_id: agent_id.clone(), reachable: false });
    cluster.clock += 400_000;
    let refusals = cluster.place().refused;
    let reasons: Vec<_> = refusals[0].per_agent.iter().map(|(a, r)| (a.as_str(), r)).collect();
    let no_reservation = vec![Reason::NoCorrespondingReservationFound { host: "n1".into() }];
    assert_eq!(reasons, [("n2", &no_reservation)]);
    let placed = InstancePlacement {
        retains_layer: false,
        instance_id: id.clone(),
        agent_id: AgentId::new("n2"),
        ports: vec![],
        devices: vec![],
    };
    let events = cluster.must(Command::Assign { assignments: vec![placed] });
    let reason = RefusedAssignment::NotReserved;
    assert!(matches!(&events[..], [Event::AssignmentRefused { reason: r, .. }] if *r == reason));
    cluster.must(Command::SetReachable { agent_id: agent_id.clone(), reachable: true });
    cluster.finish();
    let task = cluster.state.instances[&id].task.clone().expect("the task is placed again");
    assert_eq!(task.agent_id, agent_id);
}

#[test]
fn volumes_reserve_disk_while_no_task_runs() {
    let mut small = agent("n1", 1000, 1024);
    small.total.disk_bytes = 25 * BYTES_PER_MIB;
    let mut cluster = TestCluster::with(vec![small]);
    cluster.create(resident("/db", 3, 10));
    cluster.settle();
    let refusals = cluster.place().refused;
    let (need_bytes, free_bytes) = (10 * BYTES_PER_MIB, 5 * BYTES_PER_MIB);
    assert_eq!(refusals[0].per_agent[0].1, [Reason::InsufficientDisk { need_bytes, free_bytes }]);
    cluster.change(vec![AppChange::Update(resident("/db", 0, 10))], true).expect("scales");
    cluster.obey();
    cluster.finish();
    let mut other = app("/other", 1);
    other.resources.disk_bytes = 6 * BYTES_PER_MIB;
    cluster.create(other);
    cluster.settle();
    let refusals = cluster.place().refused;
    let (need_bytes, free_bytes) = (6 * BYTES_PER_MIB, 5 * BYTES_PER_MIB);
    assert_eq!(refusals[0].per_agent[0].1, [Reason::InsufficientDisk { need_bytes, free_bytes }]);
}

#[test]
fn a_volume_is_released_by_name_unless_a_task_uses_it() {
    let mut cluster = two_agents();
    cluster.create(resident("/db", 2, 10));
    cluster.finish();
    cluster.update(resident("/db", 1, 10));
    cluster.finish();
    let mut release = |agent: &str, id: &VolumeId| {
        cluster.apply(Command::ReleaseVolume { agent_id: AgentId::new(agent), id: id.clone() })
    };
    let stray = VolumeId::new("old#data#7");
    let unknown = Err(Rejection::AgentUnknown(AgentId::new("n9")));
    assert_eq!(release("n9", &stray), unknown);
    assert_eq!(release("n1", &stray), Ok(vec![]));
    let with_goal = |cluster: &TestCluster, goal: Goal| {
        let instance = cluster.instances("/db").into_iter().find(|i| i.goal == goal).cloned();
        instance.and_then(|i| i.reservation).expect("one of each").volumes[0].id.clone()
    };
    let (used, parked) = (with_goal(&cluster, Goal::Running), with_goal(&cluster, Goal::Stopped));
    let mut release = |id: &VolumeId| {
        cluster.apply(Command::ReleaseVolume { agent_id: AgentId::new("n1"), id: id.clone() })
    };
    assert_eq!(release(&used), Err(Rejection::VolumeInUse(used.clone())));
    assert!(release(&parked).is_ok());
    assert_eq!(released(&cluster), BTreeSet::from([parked, stray]));
    assert_eq!(volumes(&cluster), BTreeSet::from([used]));
    cluster.finish();
}

#[test]
fn a_canary_that_also_scales_down_a_resident_app_converges() {
    // No instance was placed, so stopped instances leave no volumes for the canary to reuse.
    let mut cluster = TestCluster::with(vec![]);
    let id = cluster.create(resident("/a", 4, 10));
    cluster.must(Command::CancelDeployment { id });
    cluster.settle();
    let mut smaller = resident("/a", 1, 10);
    smaller.cmd = Some("two".into());
    smaller.labels.insert(LABEL_CANARY.into(), "1".into());
    cluster.update(smaller);
    // `settle` panics if the deployer does not converge.
    cluster.settle();
    let current = |i: &&Instance| cluster.state.is_current(i);
    let running = cluster.state.instances.values().filter(|i| i.goal == Goal::Running);
    let (new, old): (Vec<_>, Vec<_>) = running.partition(current);
    assert_eq!((new.len(), old.len()), (1, 3));
}

/// Returns where each volume is, when it expires, and whether it is being deleted.
fn whereabouts(state: &State) -> BTreeSet<(VolumeId, Option<AgentId>, Option<Time>, bool)> {
    let active = state.instances.values().filter_map(|i| Some((i.reservation.clone()?, None)));
    let retained = state
        .retained_data()
        .into_values()
        .map(|data| (data.reservation.clone(), Some(data.expires_at())));
    let mut all: BTreeSet<_> = state
        .released_copies()
        .map(|(node, id, _)| (id.clone(), Some(node.clone()), None, true))
        .collect();
    for (reservation, expiry) in active.chain(retained) {
        let node = state.node_of(&reservation);
        all.extend(reservation.volume_ids().map(|id| (id.clone(), node.cloned(), expiry, false)));
    }
    all
}

#[test]
fn raising_the_level_moves_location_retention_and_release_into_the_records() {
    // The levels of the data formats 2 and 3.
    for level in [4, 10] {
        let mut cluster = two_agents();
        cluster.state.level = level;
        cluster.create(resident("/running", 1, 10));
        cluster.create(resident("/db", 3, 10));
        cluster.finish();
        let (instances, old) = (ids(&cluster), volumes(&cluster));
        remove(&mut cluster);
        cluster.finish();
        cluster.must(Command::Wipe { ids: instances[..1].into() });
        let before = cluster.state.clone();
        assert_eq!((before.legacy_retained.len(), before.legacy_released.len()), (2, 1));
        assert!(
            before.released_volumes.is_empty()
                && before.volumes.values().all(|v| v.retention.is_none())
        );

        cluster.must(Command::RaiseLevel { level: LEVEL });
        let after = &cluster.state;
        assert_eq!(
            (whereabouts(after), after.reserved()),
            (whereabouts(&before), before.reserved())
        );
        assert!(after.legacy_retained.is_empty() && after.legacy_released.is_empty());
        let reservation = cluster.instances("/running")[0].reservation.clone();
        assert_eq!(reservation.expect("it has a volume").legacy_agent, None);

        cluster.create(resident("/db", 2, 10));
        cluster.finish();
        assert_eq!((volumes(&cluster), retained(&cluster).len()), (&old - &released(&cluster), 0));
    }
}

#[test]
fn skipped_time_does_not_count_toward_retention() {
    let mut cluster = two_agents();
    cluster.create(resident("/db", 1, 10));
    cluster.finish();
    let old = volumes(&cluster);
    remove(&mut cluster);
    cluster.finish();
    let to = Time(cluster.clock + 500 * DATA_RETENTION_MS);
    cluster.must(Command::SkipTime { to });
    cluster.clock = to.0 + DATA_RETENTION_MS / 2;
    cluster.settle();
    assert_eq!(retained(&cluster), old);
    cluster.clock = to.0 + DATA_RETENTION_MS;
    cluster.settle();
    assert!(retained(&cluster).is_empty());
}

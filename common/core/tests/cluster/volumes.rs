//! The conditions under which a second writer of a volume may start.

use crate::harness::*;
use bramble_core::alerts::{AlertKind, derived_alerts};
use bramble_core::command::{Command, NewVolume, VolumeChange};
use bramble_core::model::*;
use bramble_core::volumes::{
    Evacuation, Observations, RemovalObstacle, failing_copies, manual_failover, move_to_retry,
    orphans_named, promotion_before_removal, reconcile, removal_obstacle,
};
use bramble_core::what_if::{BestCopy, Facts, data_on, loss_of};
use std::collections::BTreeMap;

const AFTER_MS: u64 = 20_000;

fn id(cluster: &TestCluster) -> VolumeId {
    cluster.state.find_volume("db").expect("the volume exists").0.clone()
}

fn replication(failover_after_ms: Option<u64>) -> Option<Replication> {
    Some(Replication { copies: 2, interval_ms: 1000, failover_after_ms })
}

fn set_replica(cluster: &mut TestCluster, state: ReplicaState) {
    let (id, agent_id, state) = (id(cluster), AgentId::new("n2"), Some(state));
    cluster.must(Command::ChangeVolume(VolumeChange::SetReplica { id, epoch: 1, agent_id, state }));
}

fn set_reachable(cluster: &mut TestCluster, reachable: bool) {
    cluster.clock += 1;
    cluster.must(Command::SetReachable { agent_id: AgentId::new("n1"), reachable });
}

/// Returns a cluster in which an app writes to a volume on n1, and n2 has a copy.
fn replicated(failover_after_ms: Option<u64>) -> TestCluster {
    let storage = Some(StorageSupport { btrfs_missing: None });
    let agents = ["n1", "n2", "n3"]
        .map(|name| Agent { storage: storage.clone(), ..agent(name, 1000, 1024) });
    let mut cluster = TestCluster::with(agents.into());
    cluster.must(Command::ChangeVolume(VolumeChange::Create(Box::new(NewVolume {
        name: "db".into(),
        scope: "/".into(),
        node: Some(AgentId::new("n1")),
        size_bytes: 32 * BYTES_PER_MIB,
        replication: replication(failover_after_ms),
        ..NewVolume::default()
    }))));
    let mut app = resident("/db", 1, 1);
    app.container.as_mut().expect("the app has a container").volumes = vec![Volume::External {
        container_path: "data".into(),
        mode: VolumeMode::ReadWrite,
        name: Some("db".into()),
        provider: None,
        options: BTreeMap::new(),
        size_mib: None,
        shared: false,
    }];
    cluster.create(app);
    cluster.finish();
    cluster.must(Command::ChangeVolume(VolumeChange::Provisioned { id: id(&cluster) }));
    set_replica(&mut cluster, ReplicaState::Seeding);
    set_replica(&mut cluster, ReplicaState::InSync);
    set_reachable(&mut cluster, false);
    cluster
}

fn report(fault: Option<VolumeFault>) -> VolumeReport {
    let snapshot = Snapshot {
        id: SnapshotId { epoch: 1, sequence: 1 },
        taken_at: Time(1),
        kind: SnapshotKind::Scheduled,
    };
    let data =
        StoredVolume { format: VolumeFormat::Btrfs, epoch: 1, primary: false, file_bytes: 1 };
    VolumeReport {
        applied_epoch: 1,
        data: Some(data),
        snapshots: vec![snapshot],
        fault,
        ..<_>::default()
    }
}

/// Returns the leader's next change if these reports have not changed for `waited_ms`.
fn next_change(
    cluster: &TestCluster,
    reports: &[(&str, VolumeReport)],
    voters: usize,
    waited_ms: u64,
) -> Option<VolumeChange> {
    let entry = |(node, report): &(&str, VolumeReport)| {
        (AgentId::new(*node), [(id(cluster), report.clone())].into())
    };
    let (state, reports) = (&cluster.state, &reports.iter().map(entry).collect());
    let seen = Observations {
        paused: &[],
        reports,
        voters,
        now: Time(cluster.clock),
        unreachable_ms: &state
            .unreachable_since
            .keys()
            .map(|node| (node.clone(), waited_ms))
            .collect(),
        failing_ms: &failing_copies(state, reports)
            .into_iter()
            .map(|copy| (copy, waited_ms))
            .collect(),
    };
    match reconcile(state, &seen, &Scope::All).into_iter().next()? {
        Command::ChangeVolume(change) => Some(change),
        other => panic!("{other:?}"),
    }
}

/// Applies the leader's changes until it has none.
fn settle(cluster: &mut TestCluster, reports: &[(&str, VolumeReport)], waited_ms: u64) {
    for _ in 0..10 {
        let Some(change) = next_change(cluster, reports, 3, waited_ms) else { return };
        cluster.must(Command::ChangeVolume(change));
    }
    panic!("the changes do not end");
}

fn record(cluster: &TestCluster) -> &VolumeRecord {
    &cluster.state.volumes[&id(cluster)]
}

/// Returns the failover that the leader proposes after waiting for n1.
fn failover(cluster: &TestCluster, voters: usize, waited_ms: u64) -> Option<Command> {
    let change = next_change(cluster, &[("n2", report(None))], voters, waited_ms);
    change
        .filter(|change| matches!(change, VolumeChange::Failover { .. }))
        .map(Command::ChangeVolume)
}

#[test]
fn a_failover_from_an_owner_with_a_failed_disk_waits_until_its_tasks_have_exited() {
    let mut cluster = replicated(Some(AFTER_MS));
    set_reachable(&mut cluster, true);
    let mut owner = report(Some(VolumeFault::Unusable));
    owner
        .replicas
        .insert(AgentId::new("n2"), ReplicaReport { in_sync: Some(false), ..<_>::default() });
    let reports = [("n1", owner), ("n2", report(None))];
    assert_eq!(next_change(&cluster, &reports, 3, AFTER_MS - 1), None);
    settle(&mut cluster, &reports, AFTER_MS);
    assert!(record(&cluster).operation.as_ref().unwrap().stops_tasks);
    assert_eq!(record(&cluster).node, Some(AgentId::new("n1")));
    assert!(cluster.state.grants_lease(&AgentId::new("n1")), "its other tasks keep running");
    cluster.obey();
    settle(&mut cluster, &reports, AFTER_MS);
    let volume = record(&cluster);
    assert_eq!((&volume.node, &volume.failure), (&Some(AgentId::new("n2")), &None));
    assert_eq!(volume.replica_state(&AgentId::new("n1")), Some(ReplicaState::Former));
    assert_eq!(volume.replica_state(&AgentId::new("n3")), Some(ReplicaState::Seeding));
}

#[test]
fn an_owner_whose_agent_is_silent_is_refused_leases_before_the_failover() {
    for has_asked_for_a_lease in [false, true] {
        let mut cluster = replicated(Some(AFTER_MS));
        set_reachable(&mut cluster, true);
        let (reports, owner) = ([("n2", report(None))], AgentId::new("n1"));
        let begin = next_change(&cluster, &reports, 3, AFTER_MS).unwrap();
        cluster.must(Command::ChangeVolume(begin));
        assert!(!cluster.state.grants_lease(&owner));
        settle(&mut cluster, &reports, if has_asked_for_a_lease { 0 } else { AFTER_MS });
        assert_eq!(record(&cluster).node.as_ref() == Some(&owner), has_asked_for_a_lease);
        assert!(cluster.state.grants_lease(&owner));
    }
}

#[test]
fn a_repaired_replica_is_in_sync_only_after_a_new_transfer() {
    let mut cluster = replicated(None);
    set_reachable(&mut cluster, true);
    let replica = AgentId::new("n2");
    let delivered = |cluster: &TestCluster| {
        let added = Some(record(cluster).replicas[&replica].added);
        let sent = ReplicaReport { in_sync: Some(true), added, ..<_>::default() };
        VolumeReport { replicas: [(replica.clone(), sent)].into(), ..report(None) }
    };
    let outdated = delivered(&cluster);
    for fault in [Some(VolumeFault::Unusable), None] {
        settle(&mut cluster, &[("n1", outdated.clone()), ("n2", report(fault))], 0);
        assert_eq!(record(&cluster).replica_state(&replica), Some(ReplicaState::Seeding));
    }
    let current = delivered(&cluster);
    settle(&mut cluster, &[("n1", current), ("n2", report(None))], 0);
    assert_eq!(record(&cluster).replica_state(&replica), Some(ReplicaState::InSync));
}

#[test]
fn an_old_copy_does_not_outrank_a_replica_that_is_rebooting() {
    let cluster = replicated(None);
    let (id, volume) = (id(&cluster), record(&cluster));
    let reports = [(AgentId::new("n3"), [(id.clone(), report(None))].into())].into();
    let [copy] = bramble_core::volumes::copies(&reports, &id, None)[..] else { panic!("one copy") };
    assert_eq!(
        copy.better_absent_replica(&cluster.state, &id, volume, &reports),
        Some(&AgentId::new("n2"))
    );
}

#[test]
fn the_owners_rejoined_disk_outranks_a_replica_that_is_absent() {
    let cluster = replicated(None);
    let (id, volume, new) = (id(&cluster), record(&cluster), AgentId::new("n3"));
    let mut live = report(None);
    live.data.as_mut().expect("the report has data").primary = true;
    let reports = [(new.clone(), [(id.clone(), live)].into())].into();
    for change in [
        promotion_before_removal(&cluster.state, &reports, &AgentId::new("n1"), &id),
        manual_failover(&cluster.state, &reports, (&id, volume), None, true).ok(),
    ] {
        assert!(
            matches!(&change, Some(VolumeChange::Adopt { found, .. }) if found.agent_id == new),
            "{change:?}"
        );
    }
}

#[test]
fn a_directory_from_before_the_conversion_is_promoted_only_by_name() {
    let cluster = replicated(None);
    let (id, volume, node) = (id(&cluster), record(&cluster), AgentId::new("n3"));
    let fail_over = |node_name| {
        let mut old = report(None);
        old.data.as_mut().expect("the report has data").format = VolumeFormat::Directory;
        let reports = [(node.clone(), [(id.clone(), old)].into())].into();
        manual_failover(&cluster.state, &reports, (&id, volume), node_name, true)
    };
    assert!(fail_over(None).is_err_and(|error| error.contains("no complete copy")));
    assert!(matches!(fail_over(Some(&node)), Ok(VolumeChange::Adopt { .. })));
}

#[test]
fn a_failing_replica_is_not_in_sync_and_is_replaced() {
    let mut cluster = replicated(None);
    set_reachable(&mut cluster, true);
    let reports = [("n1", report(None)), ("n2", report(Some(VolumeFault::Unusable)))];
    let states = |cluster: &TestCluster| {
        ["n2", "n3"].map(|node| record(cluster).replica_state(&AgentId::new(node)))
    };
    settle(&mut cluster, &reports, 0);
    assert_eq!(states(&cluster), [Some(ReplicaState::Seeding), None]);
    settle(&mut cluster, &reports, 60_000);
    assert_eq!(states(&cluster), [Some(ReplicaState::Seeding); 2]);
}

#[test]
fn the_app_follows_a_failover_after_the_delay() {
    let mut cluster = replicated(Some(AFTER_MS));
    assert_eq!(failover(&cluster, 3, AFTER_MS - 1), None);
    assert_eq!(failover(&cluster, 2, AFTER_MS), None);
    let command = failover(&cluster, 3, AFTER_MS).unwrap();
    cluster.must(command.clone());
    assert!(cluster.apply(command).is_err(), "the epoch has changed");
    cluster.finish();
    let tasks =
        cluster.instances("/db").into_iter().filter(|instance| instance.goal == Goal::Running);
    let hosts: Vec<_> =
        tasks.map(|instance| instance.task.as_ref().unwrap().agent_id.as_str()).collect();
    assert_eq!(hosts, ["n2"]);
}

#[test]
fn a_pending_failover_keeps_room_for_its_task() {
    let mut cluster = replicated(Some(AFTER_MS));
    set_reachable(&mut cluster, true);
    let only_on = |node: &str| {
        let value = Some(node.into());
        vec![Constraint { field: "hostname".into(), operator: Operator::Like, value }]
    };
    // It fits on n2 only without /db.
    let mut web = App { constraints: only_on("n[12]"), ..app("/web", 1) };
    web.resources.cpus_milli = 1001 - cluster.stored("/db").app.resources.cpus_milli;
    web.unreachable = UnreachableStrategy::After { inactive_ms: 0, expunge_ms: 0 };
    cluster.create(web);
    cluster.settle();
    let reports = &[(AgentId::new("n2"), [(id(&cluster), report(None))].into())].into();
    let voters = &cluster.state.nodes.keys().map(|id| (id.clone(), true)).collect();
    let (state, offers) = (&cluster.state, &cluster.offers());
    let facts = Facts { state, offers, reports, holdings: &<_>::default(), voters };
    let db = &loss_of(&facts, &NodeId::new("n1")).apps[&AppId::new("/db")];
    assert_eq!((db.running, &db.moves_to), (1, &[AgentId::new("n2")].into()));
}

#[test]
fn a_stale_copy_or_a_task_without_a_lease_prevents_a_failover() {
    let mut cluster = replicated(Some(AFTER_MS));
    set_replica(&mut cluster, ReplicaState::Stale);
    assert_eq!(failover(&cluster, 3, u64::MAX), None);

    let mut cluster = replicated(None);
    assert_eq!(failover(&cluster, 3, u64::MAX), None);
    let (id, size_bytes) = (id(&cluster), 32 * BYTES_PER_MIB);
    let replication = replication(Some(AFTER_MS));
    cluster.must(Command::ChangeVolume(VolumeChange::Update { id, size_bytes, replication }));
    assert_eq!(failover(&cluster, 3, u64::MAX), None);
}

#[test]
fn a_shorter_delay_waits_for_the_leases_of_running_tasks() {
    let mut cluster = replicated(Some(3 * AFTER_MS));
    let (id, size_bytes) = (id(&cluster), 32 * BYTES_PER_MIB);
    let replication = replication(Some(AFTER_MS));
    cluster.must(Command::ChangeVolume(VolumeChange::Update { id, size_bytes, replication }));
    assert_eq!(failover(&cluster, 3, 2 * AFTER_MS), None);
    assert!(failover(&cluster, 3, 3 * AFTER_MS).is_some());
}

#[test]
fn a_failover_is_rejected_if_the_owner_has_renewed_its_lease_since() {
    let mut cluster = replicated(Some(AFTER_MS));
    let command = failover(&cluster, 3, AFTER_MS).unwrap();
    set_reachable(&mut cluster, true);
    assert!(cluster.apply(command.clone()).is_err());
    set_reachable(&mut cluster, false);
    assert!(cluster.apply(command).is_err());
}

#[test]
fn a_writer_of_a_share_is_replaced_only_after_its_lease() {
    for (mode, is_fenced) in [(VolumeMode::ReadWrite, true), (VolumeMode::ReadOnly, false)] {
        let mut app = resident("/media", 1, 1);
        app.container.as_mut().unwrap().volumes = vec![Volume::External {
            container_path: "media".into(),
            mode,
            name: Some("nas/media".into()),
            provider: Some("nfs".into()),
            options: BTreeMap::new(),
            size_mib: None,
            shared: false,
        }];
        assert_eq!(app.is_fenced(), is_fenced, "{mode:?}");
        app.unreachable = UnreachableStrategy::Disabled;
        assert!(!app.is_fenced(), "an app that never moves needs no lease");
    }
}

#[test]
fn a_working_owner_must_move_its_volume_before_removal_even_if_the_replica_is_not_connected() {
    let mut cluster = replicated(None);
    let owner = AgentId::new("n1");
    let reports = [(owner.clone(), [(id(&cluster), report(None))].into())].into();
    assert_eq!(removal_obstacle(&cluster.state, &reports, &owner), None);
    set_reachable(&mut cluster, true);
    let unmoved = RemovalObstacle::Unmoved { volumes: vec!["db"] };
    assert_eq!(removal_obstacle(&cluster.state, &reports, &owner), Some(unmoved));
}

#[test]
fn removing_the_owner_does_not_delete_the_data_on_a_former_owner() {
    let mut cluster = replicated(None);
    set_replica(&mut cluster, ReplicaState::Former);
    cluster.remove_node("n1");
    assert_eq!(cluster.state.volumes[&id(&cluster)].node, None);
    assert_eq!(cluster.state.released_copies().count(), 0);
}

#[test]
fn only_a_move_that_succeeded_lets_its_source_delete_the_data() {
    for error in [None, Some("the owner is unreachable".to_string())] {
        let mut cluster = replicated(None);
        set_reachable(&mut cluster, true);
        let (id, kind) = (id(&cluster), OperationKind::Move { to: AgentId::new("n2") });
        cluster.must(Command::ChangeVolume(VolumeChange::Begin { id: id.clone(), kind }));
        let operation = cluster.state.volumes[&id].operation.as_ref().unwrap().id;
        let expected = error.is_none().then_some(operation);
        cluster.must(Command::ChangeVolume(VolumeChange::End { operation, error }));
        assert_eq!(
            cluster.state.volume_assignment(&id, &AgentId::new("n1")).unwrap().last_move,
            expected
        );
    }
}

/// Returns an app whose instance has a persistent volume at each path.
fn with_volumes(paths: &[&str]) -> App {
    let mut app = resident("/db", 1, 32);
    let volumes = &mut app.container.as_mut().expect("the app has a container").volumes;
    let template = volumes.remove(0);
    for path in paths {
        volumes.push(template.clone());
        if let Some(Volume::Persistent { container_path, .. }) = volumes.last_mut() {
            *container_path = (*path).into();
        }
    }
    app
}

fn single_node(btrfs_missing: Option<String>) -> TestCluster {
    let storage = Some(StorageSupport { btrfs_missing });
    TestCluster::with(vec![Agent { storage, ..agent("n1", 1000, 1024) }])
}

#[test]
fn removing_a_converted_volume_keeps_the_other_volumes_of_its_instance() {
    let mut cluster = single_node(None);
    cluster.create(with_volumes(&["a", "b"]));
    cluster.finish();
    let ids: Vec<VolumeId> = cluster.state.volumes.keys().cloned().collect();
    let from = Some((ids[0].clone(), None));
    let new = NewVolume { name: "a".into(), scope: "/".into(), from, ..NewVolume::default() };
    cluster.must(Command::ChangeVolume(VolumeChange::Create(Box::new(new))));
    cluster.must(Command::ChangeVolume(VolumeChange::Remove { id: ids[0].clone(), force: true }));
    cluster.finish();
    let mut reservations =
        cluster.state.instances.values().flat_map(|instance| &instance.reservation);
    assert!(reservations.any(|reservation| reservation.holds(&ids[1])));
    assert!(cluster.state.volumes.contains_key(&ids[1]));
}

#[test]
fn a_volume_that_is_added_on_a_node_without_btrfs_stays_plain() {
    let mut cluster = single_node(Some("btrfs-progs is not installed".into()));
    cluster.create(with_volumes(&["a"]));
    cluster.finish();
    let mut app = with_volumes(&["a", "b"]);
    app.labels.insert("BRAMBLE_REPLICATION".into(), "copies=2".into());
    cluster.update(app);
    cluster.finish();
    assert_eq!(cluster.state.volumes.len(), 2);
    assert!(
        cluster
            .state
            .volumes
            .values()
            .all(|volume| !volume.needs_btrfs() && volume.failure.is_some())
    );
}

#[test]
fn a_move_fails_if_the_owner_cannot_set_the_volume_up() {
    let mut cluster = replicated(None);
    set_reachable(&mut cluster, true);
    let (id, kind) = (id(&cluster), OperationKind::Move { to: AgentId::new("n2") });
    cluster.must(Command::ChangeVolume(VolumeChange::Begin { id: id.clone(), kind }));
    let operation = cluster.state.volumes[&id].operation.as_ref().unwrap().id;
    let decide = |stage| {
        let progress = OperationReport { id: operation, stage, copied_bytes: 0, total_bytes: 0 };
        let report = VolumeReport { applied_epoch: 0, operation: Some(progress), ..<_>::default() };
        let seen = Observations {
            paused: &[],
            reports: &[(AgentId::new("n1"), [(id.clone(), report)].into())].into(),
            voters: 3,
            now: Time(cluster.clock),
            unreachable_ms: &BTreeMap::new(),
            failing_ms: &BTreeMap::new(),
        };
        reconcile(&cluster.state, &seen, &Scope::All)
    };
    assert_eq!(decide(OperationStage::Prepared), []);
    let end = VolumeChange::End { operation, error: Some("no space".into()) };
    assert_eq!(decide(OperationStage::Failed("no space".into())), [Command::ChangeVolume(end)]);
}

/// Returns a cluster with the plain volume `db` on n1.
fn plain() -> TestCluster {
    let storage = Some(StorageSupport { btrfs_missing: None });
    let agents =
        ["n1", "n2"].map(|name| Agent { storage: storage.clone(), ..agent(name, 1000, 1024) });
    let mut cluster = TestCluster::with(agents.into());
    let (name, scope, node) = ("db".into(), "/".into(), Some(AgentId::new("n1")));
    let new = NewVolume { name, scope, node, ..NewVolume::default() };
    cluster.must(Command::ChangeVolume(VolumeChange::Create(Box::new(new))));
    cluster
}

#[test]
fn a_plain_volume_is_examined_only_after_a_change_or_while_its_node_is_evacuated() {
    let mut cluster = plain();
    let (id, n1) = (id(&cluster), AgentId::new("n1"));
    let reports = &[(n1.clone(), [(id.clone(), report(None))].into())].into();
    let (unreachable_ms, failing_ms) = (&BTreeMap::new(), &BTreeMap::new());
    let seen =
        Observations { reports, voters: 1, now: Time(0), unreachable_ms, failing_ms, paused: &[] };
    let provisioned = [Command::ChangeVolume(VolumeChange::Provisioned { id: id.clone() })];
    assert_eq!(reconcile(&cluster.state, &seen, &Scope::default()), []);
    assert_eq!(reconcile(&cluster.state, &seen, &Scope::Only([id.clone()].into())), provisioned);

    cluster.must(provisioned[0].clone());
    cluster.state.draining.insert(n1, Drain { since: Time(0), moves_volumes: true });
    let kind = OperationKind::Move { to: AgentId::new("n2") };
    let moved = [Command::ChangeVolume(VolumeChange::Begin { id, kind })];
    assert_eq!(reconcile(&cluster.state, &seen, &Scope::default()), moved);
}

fn fail_operation(cluster: &mut TestCluster) {
    let operation = record(cluster).operation.as_ref().expect("an operation").id;
    cluster.must(Command::ChangeVolume(VolumeChange::End { operation, error: Some("cut".into()) }));
}

#[test]
fn a_drain_reports_a_failed_move_and_retries_it_after_growing_delays() {
    let mut cluster = plain();
    let (id, n1) = (id(&cluster), AgentId::new("n1"));
    cluster.must(Command::Drain { agent_id: n1.clone() });
    assert_eq!(Evacuation::of(&cluster.state, &id), None);
    cluster.must(Command::ChangeVolume(VolumeChange::Evacuate { agent_id: n1.clone() }));
    settle(&mut cluster, &[], 0);
    for delay_ms in [10_000, 10_000, 20_000, 40_000] {
        assert_eq!(Evacuation::of(&cluster.state, &id), Some(Evacuation::Moving));
        fail_operation(&mut cluster);
        let alerts = derived_alerts(&cluster.state, &[], Time(cluster.clock).into());
        assert!(alerts.iter().any(|alert| alert.kind == AlertKind::DrainFailed), "{alerts:?}");
        assert!(move_to_retry(&cluster.state, &n1, &id).is_some());
        assert_eq!(move_to_retry(&cluster.state, &AgentId::new("n2"), &id), None);
        cluster.clock += delay_ms - 1;
        assert_eq!(next_change(&cluster, &[], 3, 0), None);
        cluster.clock += 1;
        settle(&mut cluster, &[], 0);
    }
}

#[test]
fn a_node_is_not_removed_while_its_plain_volume_is_moving() {
    let mut cluster = plain();
    let (id, n1) = (id(&cluster), AgentId::new("n1"));
    let reports = [(n1.clone(), [(id.clone(), report(None))].into())].into();
    assert_eq!(removal_obstacle(&cluster.state, &reports, &n1), None);
    let kind = OperationKind::Move { to: AgentId::new("n2") };
    cluster.must(Command::ChangeVolume(VolumeChange::Begin { id, kind }));
    let leaving = RemovalObstacle::Leaving { volume: "db" };
    assert_eq!(removal_obstacle(&cluster.state, &reports, &n1), Some(leaving));

    fail_operation(&mut cluster);
    assert_eq!(removal_obstacle(&cluster.state, &reports, &n1), None);
    cluster.must(Command::Drain { agent_id: n1.clone() });
    cluster.must(Command::ChangeVolume(VolumeChange::Evacuate { agent_id: n1.clone() }));
    assert!(removal_obstacle(&cluster.state, &reports, &n1).is_some());
    set_reachable(&mut cluster, false);
    assert_eq!(removal_obstacle(&cluster.state, &reports, &n1), None);
}

#[test]
fn a_volume_that_no_node_can_take_holds_up_its_drain() {
    let mut cluster = plain();
    let (id, n1) = (id(&cluster), AgentId::new("n1"));
    cluster.must(Command::SetReachable { agent_id: AgentId::new("n2"), reachable: false });
    cluster.must(Command::Drain { agent_id: n1.clone() });
    cluster.must(Command::ChangeVolume(VolumeChange::Evacuate { agent_id: n1 }));
    let obstacle = Evacuation::of(&cluster.state, &id).unwrap().obstacle(&cluster.state, &id);
    assert_eq!(obstacle.unwrap(), "cannot use node n2 for volume 'db': it is unreachable");
}

#[test]
fn a_previous_owner_is_not_removed_while_it_may_have_the_only_correct_copy() {
    let (cluster, n2) = (replicated(None), AgentId::new("n2"));
    let obstacle = |reports: &[(&str, &VolumeReport)]| {
        let entry = |(node, report): &(&str, &VolumeReport)| {
            (AgentId::new(*node), [(id(&cluster), (*report).clone())].into())
        };
        removal_obstacle(&cluster.state, &reports.iter().map(entry).collect(), &n2)
    };
    let (proven, unproven) = (report(None), Some(RemovalObstacle::Unproven { volume: "db" }));
    assert_eq!(obstacle(&[("n2", &proven)]), None);

    let mut not_demoted = proven.clone();
    not_demoted.data.as_mut().unwrap().primary = true;
    assert_eq!(obstacle(&[("n2", &not_demoted)]), unproven);
    let comparing = VolumeReport { has_unproven_move: true, ..proven.clone() };
    assert_eq!(obstacle(&[("n2", &comparing)]), unproven);

    let mut differs = proven;
    differs.snapshots[0].kind = SnapshotKind::Diverged;
    let diverged = RemovalObstacle::Diverged { volume: "db", snapshot: differs.snapshots[0].id };
    assert_eq!(obstacle(&[("n2", &differs)]), Some(diverged));
    assert_eq!(obstacle(&[("n2", &differs), ("n3", &differs)]), None);
}

#[test]
fn orphans_are_found_by_their_whole_name() {
    let cluster = plain();
    let earlier = ["d", "db", "db-2", "db2"].map(|name| VolumeId::named(name, Time(1), 99));
    let all = earlier.iter().cloned().chain([id(&cluster)]);
    let reports = [(AgentId::new("n2"), all.map(|id| (id, report(None))).collect())].into();
    let found: Vec<_> = orphans_named(&cluster.state, &reports, "db").collect();
    assert_eq!(found, [(&earlier[1], &AgentId::new("n2"))]);
}

#[test]
fn a_task_whose_volume_stays_on_a_full_or_drained_node_fits_nowhere() {
    let app = replicated(None).stored("/db").app.clone();
    let storage = Some(StorageSupport { btrfs_missing: None });
    let agents =
        ["n1", "n2"].map(|name| Agent { storage: storage.clone(), ..agent(name, 1000, 1024) });
    let mut cluster = TestCluster::with(agents.into());
    cluster.must(Command::ChangeVolume(VolumeChange::Create(Box::new(NewVolume {
        name: "db".into(),
        scope: "/".into(),
        node: Some(AgentId::new("n1")),
        ..NewVolume::default()
    }))));
    let unplaced = |cluster: &TestCluster, offers| {
        bramble_core::scheduler::forecast_pending(&cluster.state, offers, &app).unplaced
    };
    let mut offers = cluster.offers();
    assert_eq!(unplaced(&cluster, offers.clone()), 0);
    offers[0].free = Resources::default();
    assert_eq!(unplaced(&cluster, offers), 1);
    cluster.must(Command::Drain { agent_id: AgentId::new("n1") });
    assert_eq!(unplaced(&cluster, cluster.offers()), 1);
}

#[test]
fn a_reverted_replica_is_not_promoted_automatically() {
    let mut cluster = replicated(Some(AFTER_MS));
    settle(&mut cluster, &[("n2", VolumeReport { is_reverted: true, ..report(None) })], AFTER_MS);
    assert_eq!(record(&cluster).replica_state(&AgentId::new("n2")), Some(ReplicaState::Stale));
    assert!(failover(&cluster, 3, AFTER_MS).is_none(), "not by another leader either");
}

#[test]
fn a_replica_moves_to_a_node_on_which_the_app_can_run() {
    let mut cluster = replicated(Some(AFTER_MS));
    set_reachable(&mut cluster, true);
    let mut app = (*cluster.stored("/db").app).clone();
    app.constraints = vec![Constraint {
        field: "hostname".into(),
        operator: Operator::Unlike,
        value: Some("n2".into()),
    }];
    cluster.update(app);
    cluster.finish();
    let states = |cluster: &TestCluster| {
        ["n2", "n3"].map(|node| record(cluster).replica_state(&AgentId::new(node)).unwrap())
    };
    settle(&mut cluster, &[("n1", report(None)), ("n2", report(None))], 0);
    assert_eq!(states(&cluster), [ReplicaState::InSync, ReplicaState::Seeding]);
    let sent = ReplicaReport { in_sync: Some(true), ..<_>::default() };
    let owner = VolumeReport { replicas: [(AgentId::new("n3"), sent)].into(), ..report(None) };
    settle(&mut cluster, &[("n1", owner), ("n2", report(None)), ("n3", report(None))], 0);
    assert_eq!(states(&cluster), [ReplicaState::Former, ReplicaState::InSync]);
}

#[test]
fn an_earlier_owner_that_joins_again_keeps_its_data_as_a_former_copy() {
    let mut cluster = replicated(None);
    let (id, to) = (id(&cluster), AgentId::new("n2"));
    cluster.must(Command::ChangeVolume(VolumeChange::Failover {
        id: id.clone(),
        epoch: 1,
        to,
        unreachable_since: None,
    }));
    let mut found = VolumeReport { applied_epoch: 0, ..report(None) };
    found.data.as_mut().unwrap().primary = true;
    let (agent_id, state) = (AgentId::new("n3"), Some(ReplicaState::Former));
    assert_eq!(
        next_change(&cluster, &[("n3", found)], 3, 0),
        Some(VolumeChange::SetReplica { id, epoch: 2, agent_id, state })
    );
}

#[test]
fn a_replica_counts_as_data_at_risk_while_its_owner_is_down_or_reverted() {
    let mut cluster = replicated(None);
    let (id, replica) = (id(&cluster), AgentId::new("n2"));
    let reports =
        ["n1", "n2"].map(|node| (AgentId::new(node), [(id.clone(), report(None))].into()));
    let reports = VolumeReports::from(reports);
    let at_risk =
        |cluster: &TestCluster| Vec::from_iter(data_on(&cluster.state, &reports, &replica));
    let lost = [(DataItem::Volume("db".into()), BestCopy::None)];
    assert_eq!(at_risk(&cluster), lost);
    set_reachable(&mut cluster, true);
    assert_eq!(at_risk(&cluster), []);
    cluster.must(Command::ChangeVolume(VolumeChange::FenceReverted { id, epoch: 1 }));
    assert_eq!(at_risk(&cluster), lost);
}

#[test]
fn a_reverted_owner_fails_over_even_if_it_reports_no_fault_later() {
    let mut cluster = replicated(Some(AFTER_MS));
    let (id, kind) = (id(&cluster), OperationKind::Failover);
    set_reachable(&mut cluster, true);
    cluster.must(Command::ChangeVolume(VolumeChange::FenceReverted { id: id.clone(), epoch: 1 }));
    let reports = [("n1", report(None)), ("n2", report(None))];
    let begin = VolumeChange::Begin { id, kind };
    assert_eq!(next_change(&cluster, &reports, 3, AFTER_MS), Some(begin.clone()));
    cluster.must(Command::ChangeVolume(begin));
    let next = next_change(&cluster, &reports, 3, AFTER_MS);
    assert!(matches!(next, Some(VolumeChange::StopTasks { .. })), "{next:?}");
}

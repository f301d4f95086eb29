//! Pauses, the placement of a restore, and the alerts of scheduled backups.

use crate::harness::*;
use bramble_core::alerts::{AlertKind, derived_alerts};
use bramble_core::backup::RestorePlanError;
use bramble_core::backup::{CopyMethod, RestorePlan, RestoreRequest, plan_backup, plan_restore};
use bramble_core::command::{BackupChange, Command, VolumeChange};
use bramble_core::model::*;
use bramble_core::volumes::{Observations, reconcile};
use std::collections::{BTreeMap, BTreeSet};

pub fn cluster(names: &[&str]) -> TestCluster {
    let storage = Some(StorageSupport { btrfs_missing: None });
    TestCluster::with(
        names
            .iter()
            .map(|name| Agent { storage: storage.clone(), ..agent(name, 1000, 1024) })
            .collect(),
    )
}

/// Returns a cluster with one instance and its volume on each of two nodes.
fn old_cluster() -> TestCluster {
    let (mut old, mut app) = (cluster(&["a", "b"]), resident("/db", 2, 8));
    app.constraints =
        vec![Constraint { field: "hostname".into(), operator: Operator::Unique, value: None }];
    old.create(app);
    old.finish();
    old
}

fn plan(new: &TestCluster, old: &TestCluster) -> Result<RestorePlan, RestorePlanError> {
    plan_restore(
        &new.state,
        old.state.clone(),
        &RestoreRequest { backup: "one".into(), ..<_>::default() },
    )
}

fn commit(new: &mut TestCluster, plan: RestorePlan, has_all_records: bool) {
    let restore = RestoreRecord { backup: "one".into(), nodes: plan.nodes, has_all_records };
    new.must(Command::ChangeBackups(BackupChange::Restore { restore, records: plan.records }));
}

fn change(cluster: &mut TestCluster, change: VolumeChange) -> u64 {
    cluster.must(Command::ChangeVolume(change));
    cluster.state.applied_index
}

fn tasks(cluster: &TestCluster) -> usize {
    cluster.state.instances.values().filter(|instance| instance.task.is_some()).count()
}

#[test]
fn instances_wait_for_their_data_on_nodes_of_their_own_wherever_a_restore_is_interrupted() {
    let old = old_cluster();
    for interrupted_at in 0..plan(&cluster(&["x", "y"]), &old).unwrap().records.len() {
        let mut new = cluster(&["x", "y"]);
        new.ids.0 = old.ids.0;
        let mut first = plan(&new, &old).unwrap();
        first.records.truncate(interrupted_at);
        commit(&mut new, first, false);
        let second = plan(&new, &old).unwrap();
        assert_eq!(second.pending_volumes.len(), 2);
        commit(&mut new, second, true);
        new.settle();
        new.place();
        assert!(new.state.volumes.keys().eq(old.state.volumes.keys()) && tasks(&new) == 0);
        let owners: BTreeSet<_> =
            new.state.volumes.values().map(|volume| volume.node.clone()).collect();
        assert_eq!(owners.len(), 2);
        for (done, id) in old.state.volumes.keys().enumerate() {
            let kind = OperationKind::Rollback { snapshot: SnapshotId { epoch: 1, sequence: 1 } };
            for (error, running) in [(Some("the disk is full".to_string()), done), (None, done + 1)]
            {
                let operation =
                    change(&mut new, VolumeChange::Begin { id: id.clone(), kind: kind.clone() });
                change(&mut new, VolumeChange::End { operation, error });
                new.settle();
                new.place();
                assert_eq!(tasks(&new), running);
            }
        }
        assert!(new.state.instances.keys().eq(old.state.instances.keys()));
    }
}

#[test]
fn a_restore_names_the_volume_that_no_node_can_hold() {
    let (old, new) = (old_cluster(), cluster(&["x"]));
    let name = old.state.volumes.values().next().unwrap().name.clone();
    let request = RestoreRequest { sizes: [(name.clone(), u64::MAX)].into(), ..<_>::default() };
    assert!(
        plan_restore(&new.state, old.state, &request)
            .unwrap_err()
            .to_string()
            .contains(&format!("hold the volume {name}"))
    );
}

#[test]
fn a_pause_lasts_only_while_the_leaders_backup_needs_it() {
    let mut cluster = old_cluster();
    let id = cluster.state.volumes.keys().next().unwrap().clone();
    change(&mut cluster, VolumeChange::Begin { id: id.clone(), kind: OperationKind::Pause });
    let held = [bramble_core::volumes::Paused::Volume(id)];
    for (paused, running) in [(&held[..], 1), (&held, 1), (&[], 2)] {
        let (reports, unreachable_ms, failing_ms) =
            (&BTreeMap::new(), &BTreeMap::new(), &BTreeMap::new());
        let seen = Observations {
            reports,
            voters: 1,
            now: Time(cluster.clock),
            unreachable_ms,
            failing_ms,
            paused,
        };
        for command in reconcile(&cluster.state, &seen, &Scope::All) {
            cluster.must(command);
        }
        cluster.obey();
        cluster.settle();
        cluster.place();
        assert_eq!(tasks(&cluster), running);
    }
}

#[test]
fn the_volume_of_an_app_without_instances_does_not_count_as_unused() {
    let mut cluster = old_cluster();
    cluster.update(App { instances: 0, ..App::clone(&cluster.stored("/db").app) });
    cluster.finish();
    assert!(
        plan_backup(&cluster.state, &BackupOptions::default())
            .unwrap_err()
            .to_string()
            .contains("--pause")
    );
    let options = BackupOptions { plain_volumes: Some(PlainVolumeCopy::Live), ..<_>::default() };
    assert_eq!(
        plan_backup(&cluster.state, &options).unwrap().sets[0].items[0].method,
        CopyMethod::Live
    );
}

#[test]
fn a_backup_does_not_pause_tasks_that_cannot_start_again() {
    let mut cluster = old_cluster();
    let app = cluster.stored("/db").app.clone();
    assert_eq!(cluster.state.stranded_on(&app), None);
    cluster.must(Command::Drain { agent_id: AgentId::new("a") });
    assert_eq!(cluster.state.stranded_on(&app).as_deref(), Some("a"));
    let options = BackupOptions { plain_volumes: Some(PlainVolumeCopy::Pause), ..<_>::default() };
    assert!(
        plan_backup(&cluster.state, &options).unwrap().unavailable[0]
            .1
            .to_string()
            .contains("a is drained")
    );
    cluster.update(App { instances: 0, ..App::clone(&app) });
    cluster.finish();
    assert_eq!(plan_backup(&cluster.state, &options).unwrap().sets.len(), 2);
}

#[test]
fn a_backup_is_overdue_once_the_next_one_is_due() {
    const HOUR_MS: u64 = 60 * 60 * 1000;
    let (mut cluster, date) = (cluster(&["a"]), Time(1000 * HOUR_MS));
    let settings = Box::new(BackupSettings {
        repository: Repository {
            location: "s3:x".into(),
            node: None,
            image: "restic".into(),
            memory_mib: 256,
        },
        schedule: bramble_core::jobs::parse("0 * * * *", "", date).unwrap(),
        options: BackupOptions::default(),
        keep: Retention::default(),
        paused: false,
    });
    cluster.must(Command::ChangeBackups(BackupChange::Schedule { settings, date }));
    let is_overdue = |cluster: &TestCluster, ms| {
        derived_alerts(&cluster.state, &[], date.plus_ms(ms).into())
            .iter()
            .any(|alert| alert.kind == AlertKind::BackupOverdue)
    };
    assert!(!is_overdue(&cluster, 2 * HOUR_MS - 1) && is_overdue(&cluster, 2 * HOUR_MS));
    let (started_at, volumes) = (date.plus_ms(HOUR_MS), Some(Vec::new()));
    cluster.must(Command::ChangeBackups(BackupChange::Finish {
        started_at,
        request: None,
        volumes,
        error: None,
    }));
    assert!(!is_overdue(&cluster, 2 * HOUR_MS));
}

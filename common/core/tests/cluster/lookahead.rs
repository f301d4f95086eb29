//! The commands that the leader adds to an entry in place of the deployer.

use super::harness::*;
use bramble_core::command::{AppChange, Command};
use bramble_core::lookahead::Lookahead;
use bramble_core::model::*;
use std::sync::Arc;

/// Commits a command with its follow-ups, and returns how many there were.
fn commit(cluster: &mut TestCluster, command: Command) -> usize {
    let commands = [Arc::new(command.clone())];
    let lookahead = Lookahead::new(&cluster.state, &commands, Time(cluster.clock));
    let follow_ups = lookahead.map(|it| it.follow_ups(&commands, &mut cluster.ids));
    cluster.must(command);
    follow_ups.into_iter().flatten().map(|command| cluster.must(command)).count()
}

fn change(change: AppChange) -> Command {
    let deployment_id = DeploymentId::new("new");
    Command::ChangeApps { deployment_id, changes: vec![change], force: false }
}

fn cluster() -> TestCluster {
    TestCluster::with(vec![agent("a", 100_000, 100_000)])
}

#[test]
fn a_start_leaves_nothing_to_the_deployer() {
    let mut cluster = cluster();
    commit(&mut cluster, change(AppChange::Create(app("/web", 2))));
    assert_eq!((cluster.state.instances.len(), cluster.deployer()), (2, vec![]));
    cluster.place();
    let tasks = cluster.state.instances.values().map(|it| it.task.as_ref().unwrap().id.clone());
    for (task, deployments) in Vec::from_iter(tasks).into_iter().zip([1, 0]) {
        let statuses = vec![TaskStatus::new(task, 1, TaskState::Running)];
        commit(&mut cluster, Command::RecordStatus { statuses });
        assert_eq!((cluster.state.deployments.len(), cluster.deployer()), (deployments, vec![]));
    }
}

#[test]
fn a_deployment_outlives_the_entry_that_creates_it() {
    let mut cluster = cluster();
    let commands = [Arc::new(change(AppChange::Create(app("/web", 0))))];
    // Another command of the same entry has caused the prediction.
    let cause = [Arc::new(change(AppChange::Create(app("/other", 1))))];
    let lookahead = Lookahead::new(&cluster.state, &cause, Time(cluster.clock)).unwrap();
    let follow_ups = lookahead.follow_ups(&commands, &mut cluster.ids);
    assert!(matches!(follow_ups[..], [Command::AdvanceDeployment { from_step: 0, .. }]));
}

#[test]
fn the_deployer_alone_updates_apps_and_sizes_global_ones() {
    let mut cluster = cluster();
    cluster.create(app("/web", 1));
    cluster.finish();
    let updated = App { cmd: Some("other".into()), ..app("/web", 2) };
    assert_eq!(commit(&mut cluster, change(AppChange::Update(updated))), 0);
    cluster.finish();
    let mut global = app("/global", 5);
    global.labels.insert("BRAMBLE_GLOBAL".into(), "true".into());
    commit(&mut cluster, change(AppChange::Create(global)));
    assert_eq!(cluster.state.instances_of(&AppId::new("/global")).count(), 0);
}

#[test]
fn a_large_state_is_not_copied() {
    let mut cluster = cluster();
    cluster.create(app("/many", 301));
    cluster.settle();
    assert_eq!(commit(&mut cluster, change(AppChange::Create(app("/web", 1)))), 0);
}

//! Items that are tied to disks.

use crate::backups::cluster;
use crate::harness::*;
use crate::node_loss::{host_of, loss};
use bramble_core::command::{AppChange, Command, ItemChange, VolumeChange};
use bramble_core::model::*;
use bramble_core::what_if::Risk;

fn track(cluster: &mut TestCluster) {
    while let uses = cluster.state.path_uses(&Scope::All)
        && !uses.is_empty()
    {
        cluster.must(Command::ChangeItems(ItemChange::Track(uses)));
    }
}

fn start_disk(cluster: &mut TestCluster, agent: &str, disk: &str, starts: u64) {
    let stamp = DiskStamp { id: disk.into(), starts, nonce: 0, parent: 0 };
    cluster.must(Command::RecordDisk { agent_id: AgentId::new(agent), stamp });
}

/// Returns a cluster with an app that has a host path, and the name of its node.
fn with_host_path(app: App) -> (TestCluster, String) {
    let (mut cluster, mut app) = (cluster(&["a", "b", "c"]), app);
    let (container_path, host_path) = ("/data".into(), "/srv/db".into());
    let mount = Volume::Host { container_path, host_path, mode: VolumeMode::ReadWrite };
    app.container.as_mut().expect("the app has a container").volumes.push(mount);
    cluster.create(app);
    cluster.finish();
    track(&mut cluster);
    for id in Vec::from_iter(cluster.state.volumes.keys().cloned()) {
        cluster.must(Command::ChangeVolume(VolumeChange::Provisioned { id }));
    }
    let node = host_of(&cluster, "/db");
    start_disk(&mut cluster, &node, "disk", 5);
    (cluster, node)
}

fn without_volumes() -> App {
    let container =
        resident("/db", 1, 8).container.map(|it| Container { volumes: Vec::new(), ..it });
    App { container, ..app("/db", 1) }
}

fn join(cluster: &mut TestCluster, name: &str, disk: &str, starts: u64) {
    cluster.must(Command::AdmitNode { node: Node { name: name.into(), ..node("new") } });
    cluster.must(Command::RegisterAgent {
        agent: Agent { name: name.into(), ..agent("new", 1000, 1024) },
    });
    start_disk(cluster, "new", disk, starts);
}

fn eligible(cluster: &TestCluster) -> Vec<&str> {
    let conflicts = cluster.state.volume_conflicts(&cluster.stored("/db").app, None);
    cluster
        .state
        .agents
        .keys()
        .filter(|id| !conflicts.contains_key(*id))
        .map(AgentId::as_str)
        .collect()
}

fn waiting(cluster: &TestCluster) -> usize {
    let items = cluster.state.all_data_items();
    items.iter().filter(|item| cluster.state.item_record(item).state.awaits_restore()).count()
}

#[test]
fn an_app_stays_with_its_host_path_until_that_is_given_up() {
    let (mut cluster, node) = with_host_path(without_volumes());
    assert_eq!(eligible(&cluster), [&node]);
    let predicted = loss(&cluster, &node, &<_>::default());
    assert_eq!(
        (predicted.apps[&AppId::new("/db")].risk.clone(), predicted.data.len()),
        (Some(Risk::Pinned), 1)
    );
    cluster.remove_node(&node);
    assert_eq!((eligible(&cluster).len(), waiting(&cluster)), (0, 1));
    cluster.must(Command::ChangeItems(ItemChange::GiveUp(format!("{node}:/srv/db").into())));
    assert_eq!(eligible(&cluster).len(), 2);
}

#[test]
fn the_record_of_a_path_ends_with_its_app() {
    let (mut cluster, _) = with_host_path(without_volumes());
    cluster.change(vec![AppChange::Remove(AppId::new("/db"))], false).unwrap();
    cluster.finish();
    track(&mut cluster);
    assert!(cluster.state.backup_items.is_empty());
}

#[test]
fn only_the_current_disk_gets_its_items_back() {
    // The disk, its starts, and whether its node was removed as lost.
    let cases = [("disk", 6, false), ("disk", 4, false), ("blank", 6, false), ("disk", 6, true)];
    for (at, (disk, starts, is_lost)) in cases.into_iter().enumerate() {
        let (mut cluster, node) = with_host_path(resident("/db", 1, 8));
        let volume = cluster.state.volumes.keys().next().unwrap().clone();
        cluster.remove_node(&node);
        assert_eq!(waiting(&cluster), 2);
        if is_lost {
            cluster.must(Command::ForgetDisk { agent_id: AgentId::new(node.as_str()) });
        }
        join(&mut cluster, &node, disk, starts);
        assert_eq!(waiting(&cluster), if at == 0 { 0 } else { 2 }, "{at}");
        assert_eq!(cluster.state.volumes[&volume].node.is_some(), at == 0);
    }
}

#[test]
fn a_rejoin_replaces_the_old_entry_and_keeps_the_join_token() {
    let (mut cluster, node) = with_host_path(resident("/db", 1, 8));
    let keys = cluster.state.cluster.clone();
    join(&mut cluster, &node, "disk", 6);
    assert!(!cluster.state.agents.contains_key(&AgentId::new(node.as_str())));
    assert_eq!(cluster.state.cluster, keys);
    cluster.clock += 400_000;
    cluster.finish();
    assert_eq!(cluster.instances("/db")[0].task.as_ref().unwrap().agent_id.as_str(), "new");
}

#[test]
fn an_older_image_that_is_still_listed_is_not_the_predecessor() {
    let (mut cluster, name) = with_host_path(without_volumes());
    cluster.must(Command::AdmitNode { node: Node { name: name.clone(), ..node("0") } });
    let agent = Agent { name: name.clone(), ..agent("0", 1000, 1024) };
    cluster.must(Command::RegisterAgent { agent });
    start_disk(&mut cluster, "0", "disk", 2);
    join(&mut cluster, &name, "disk", 6);
    assert_eq!(eligible(&cluster), ["new"]);
}

#[test]
fn a_clone_with_another_name_takes_nothing() {
    let (mut cluster, node) = with_host_path(without_volumes());
    join(&mut cluster, "clone", "disk", 6);
    assert_eq!(eligible(&cluster), [&node]);
}

#[test]
fn an_older_image_stops_the_apps_of_its_items() {
    let (mut cluster, node) = with_host_path(resident("/db", 1, 8));
    start_disk(&mut cluster, &node, "disk", 6);
    assert_eq!(waiting(&cluster), 0);
    start_disk(&mut cluster, &node, "disk", 3);
    assert_eq!(waiting(&cluster), 2);
    assert_ne!(cluster.instances("/db")[0].goal, Goal::Running);
    start_disk(&mut cluster, &node, "disk", 4);
    assert_eq!(waiting(&cluster), 2);
    // The current disk is put back.
    start_disk(&mut cluster, &node, "disk", 7);
    assert_eq!(waiting(&cluster), 0);
}

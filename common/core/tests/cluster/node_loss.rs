//! Predictions of the loss of a node, and what then happens to its data.

use crate::backups::cluster;
use crate::harness::*;
use bramble_core::alerts::derived_alerts;
use bramble_core::backup::{CopyMethod, plan_backup};
use bramble_core::command::{AppChange, BackupChange, Command, VolumeChange};
use bramble_core::deploy::{Holdings, last_copies, missing_copies};
use bramble_core::model::*;
use bramble_core::what_if::{BestCopy, Facts, Loss, Risk, loss_of};

pub fn host_of(cluster: &TestCluster, app: &str) -> String {
    cluster.instances(app)[0].task.as_ref().expect("the app has a task").host.clone()
}

pub fn loss(cluster: &TestCluster, node: &str, holdings: &Holdings) -> Loss {
    let voters = &cluster.state.nodes.keys().map(|id| (id.clone(), true)).collect();
    let facts = Facts {
        state: &cluster.state,
        offers: &cluster.offers(),
        reports: &<_>::default(),
        holdings,
        voters,
    };
    loss_of(&facts, &NodeId::new(node))
}

fn deployed(nodes: &[&str], apps: impl IntoIterator<Item = App>) -> TestCluster {
    let mut cluster = cluster(nodes);
    for app in apps {
        cluster.create(app);
    }
    cluster.finish();
    cluster
}

#[test]
fn an_app_moves_only_with_a_quorum_and_with_room() {
    let outcome = |nodes: &[&str], instances| {
        let mut web = app("/web", instances);
        web.resources.cpus_milli = 600;
        let cluster = deployed(nodes, [web]);
        loss(&cluster, &host_of(&cluster, "/web"), &Holdings::default()).apps.pop_first().unwrap().1
    };
    let moved = outcome(&["a", "b", "c"], 1);
    assert_eq!((moved.running, moved.moves_to.len(), moved.risk), (1, 1, None));
    let crowded = outcome(&["a", "b", "c"], 3);
    assert!(
        crowded.running == 2
            && matches!(&crowded.risk, Some(Risk::NoNodeFits(nodes)) if nodes.len() == 2),
        "{crowded:?}"
    );
    let stuck = outcome(&["a", "b"], 1);
    assert_eq!((stuck.running, stuck.risk), (0, Some(Risk::NoQuorum)));
}

#[test]
fn the_app_that_waits_least_gets_the_last_room() {
    for (first, second) in [("/a", "/b"), ("/b", "/a")] {
        let waiting = |id, inactive_ms| {
            let unreachable = UnreachableStrategy::After { inactive_ms, expunge_ms: 600_000 };
            let mut app = App { unreachable, ..app(id, 1) };
            app.resources.cpus_milli = 400;
            app
        };
        let mut cluster =
            deployed(&["a", "b", "c"], [waiting(first, 20_000), waiting(second, 60_000)]);
        let lost = AgentId::new("a");
        for instance in cluster.state.instances.values_mut() {
            instance.task.as_mut().unwrap().agent_id = lost.clone();
        }
        for (name, cpus_milli) in [("b", 400), ("c", 0)] {
            cluster.state.agents.get_mut(&AgentId::new(name)).unwrap().total.cpus_milli =
                cpus_milli;
        }
        cluster.state.settings.dropout_tolerance_ms = Some(40_000);
        let apps = loss(&cluster, "a", &Holdings::default()).apps;
        let (first, second) = (&apps[&AppId::new(first)], &apps[&AppId::new(second)]);
        assert_eq!((first.running, first.delay_ms, second.running), (1, 60_000, 0));
    }
}

/// Records a backup with or without the cluster's only item, and returns that item.
fn record_backup(cluster: &mut TestCluster, is_saved: bool) -> DataItem {
    let item = cluster.state.all_data_items().pop_first().expect("the app has a volume");
    let items = Vec::from_iter(is_saved.then(|| (item.clone(), Vec::new())));
    cluster.must(Command::ChangeBackups(BackupChange::Saved {
        host_items: Vec::new(),
        started_at: Time(1),
        directory: None,
        options: <_>::default(),
        items,
    }));
    item
}

#[test]
fn an_instance_waits_for_its_lost_volume_if_it_was_used_or_saved() {
    for (is_used, is_saved) in [(false, false), (true, false), (false, true)] {
        let mut cluster = deployed(&["a", "b", "c"], [resident("/db", 1, 8)]);
        let (node, item) = (host_of(&cluster, "/db"), record_backup(&mut cluster, is_saved));
        let predicted = loss(&cluster, &node, &Holdings::default());
        assert_eq!(predicted.data[&item] != BestCopy::None, is_saved);
        assert!(matches!(predicted.apps[&AppId::new("/db")].risk, Some(Risk::SingleCopy { .. })));
        let id = cluster.state.volumes.keys().next().unwrap().clone();
        cluster.state.volumes.update(&id, |volume| {
            volume.state = if is_used { ItemState::Present } else { ItemState::New }
        });
        cluster.remove_node(&node);
        cluster.clock += 400_000;
        cluster.settle();
        assert_eq!(cluster.place().decisions.is_empty(), is_used || is_saved);
        assert_eq!(cluster.state.item_record(&item).state.awaits_restore(), is_used || is_saved);
        cluster.must(Command::ChangeBackups(BackupChange::Release(item)));
        cluster.finish();
        assert_ne!(host_of(&cluster, "/db"), node);
    }
}

#[test]
fn writable_host_paths_are_items_unless_they_hold_no_data() {
    let mut db = resident("/db", 0, 8);
    let value = Some("a".into());
    db.constraints = vec![Constraint { field: "hostname".into(), operator: Operator::Like, value }];
    db.labels.insert("BRAMBLE_STATELESS_PATHS".into(), "/srv/cache".into());
    let mount = |path: &str, mode| Volume::Host {
        container_path: path.into(),
        host_path: path.into(),
        mode,
    };
    let written = ["/", "/run/x", "/srv/cache/x", "/srv/data/", "/srv", "/srv/socket"];
    let mounts = written.map(|path| mount(path, VolumeMode::ReadWrite)).into_iter();
    db.container.as_mut().unwrap().volumes =
        mounts.chain([mount("/media", VolumeMode::ReadOnly)]).collect();
    let mut cluster = deployed(&["a"], [db]);
    let item = |path: &str| DataItem::from(format!("a:{path}"));
    cluster.must(Command::ChangeBackups(BackupChange::Surveyed(
        [(item("/srv"), SkippedPath::Large), (item("/srv/socket"), SkippedPath::NotData)].into(),
    )));
    assert_eq!(cluster.state.all_data_items(), ["/srv", "/srv/data"].map(item).into());

    let mut options =
        BackupOptions { plain_volumes: Some(PlainVolumeCopy::Pause), ..<_>::default() };
    let copied = |options: &BackupOptions| {
        let sets = plan_backup(&cluster.state, options).unwrap().sets;
        Vec::from_iter(sets.into_iter().flat_map(|set| set.items).map(|it| (it.item, it.method)))
    };
    assert_eq!(copied(&options), [(item("/srv/data"), CopyMethod::Paused)]);
    options.host_directories.extend(item("/srv").path().cloned());
    assert_eq!(copied(&options).len(), 2);

    let apps = [AppId::new("/db")].into();
    cluster.must(Command::ChangeVolume(VolumeChange::PauseApps { apps }));
    let conflicts = cluster.state.volume_conflicts(&cluster.stored("/db").app, None);
    assert!(conflicts.contains_key(&AgentId::new("a")), "a paused app does not start again");
}

#[test]
fn a_label_chooses_the_pause_of_its_app() {
    let mut db = resident("/db", 1, 8);
    db.labels.extend([
        ("BRAMBLE_BACKUP_COPY".into(), "pause".into()),
        ("BRAMBLE_BACKUP_PAUSE_LIMIT".into(), "1m".into()),
    ]);
    let cluster = deployed(&["a"], [db, resident("/dns", 1, 8)]);
    let options = BackupOptions { plain_volumes: Some(PlainVolumeCopy::Live), ..<_>::default() };
    let sets = plan_backup(&cluster.state, &options).unwrap().sets;
    assert_eq!((sets[0].items[0].method, sets[0].pause_limit_ms), (CopyMethod::Paused, 60_000));
    assert_eq!(sets[1].items[0].method, CopyMethod::Live);
}

#[test]
fn an_unused_loaded_image_is_copied_only_when_its_node_leaves() {
    let (mut cluster, mut holdings) = (cluster(&["a", "b"]), Holdings::default());
    let (name, digests, holder) =
        ("docker.io/library/mine:1", ["sha256:1".to_string()], AgentId::new("a"));
    cluster.state.image_names.insert(
        name.into(),
        ImageName {
            digests: digests.clone().into(),
            since: Time(0),
            by_operator: false,
            history: Vec::new(),
        },
    );
    holdings.add(&holder, name, &digests, 1);
    holdings.add(&AgentId::new("b"), "docker.io/library/mine:2", &digests, 1);
    assert_eq!(missing_copies(&cluster.state, &holdings, true), []);
    let last = last_copies(&cluster.state, &holdings, &holder, false);
    assert_eq!(last[0].candidates, [AgentId::new("b")]);
    cluster.must(Command::Drain { agent_id: holder });
    assert_eq!(missing_copies(&cluster.state, &holdings, false), last);
}

fn cut_off(cluster: &mut TestCluster, node: &str) {
    cluster.must(Command::SetReachable { agent_id: AgentId::new(node), reachable: false });
}

fn replace(cluster: &mut TestCluster, old: &str, new: &str) {
    let (old_id, new) = (Some(AgentId::new(old)), AgentId::new(new));
    cluster.must(Command::ChangeBackups(BackupChange::ReplaceNode {
        host_items: cluster.state.host_items(),
        old: old.into(),
        old_id,
        new,
        outdated: Vec::new(),
        removal: None,
        restores: false,
    }));
    cluster.remove_node(old);
}

#[test]
fn a_recreated_app_waits_for_the_retained_volume_of_a_lost_node() {
    for is_replaced_first in [false, true] {
        let mut cluster = deployed(&["a", "b"], [resident("/db", 1, 8)]);
        let (old, item) = (host_of(&cluster, "/db"), record_backup(&mut cluster, true));
        cluster.change(vec![AppChange::Remove(AppId::new("/db"))], false).unwrap();
        cluster.finish();
        cut_off(&mut cluster, &old);
        for replaces in [is_replaced_first, !is_replaced_first] {
            if replaces {
                replace(&mut cluster, &old, if old == "a" { "b" } else { "a" });
            } else {
                cluster.create(resident("/db", 1, 8));
            }
            cluster.settle();
            assert!(cluster.place().decisions.is_empty());
        }
        cluster.must(Command::ChangeBackups(BackupChange::Release(item.clone())));
        cluster.finish();
        assert_ne!(host_of(&cluster, "/db"), old);
        assert_eq!(cluster.state.all_data_items(), [item].into());
    }
}

fn pin_to_a() -> Constraint {
    Constraint { field: "hostname".into(), operator: Operator::Is, value: Some("a".into()) }
}

fn bind(cluster: &mut TestCluster, path: &str) {
    let mut app = resident(&format!("{path}/web"), 0, 8);
    app.constraints = vec![pin_to_a()];
    app.container.as_mut().expect("the app has a container").volumes = vec![Volume::External {
        container_path: "data".into(),
        mode: VolumeMode::ReadWrite,
        name: Some(path.into()),
        provider: Some(PROVIDER_BIND.into()),
        options: <_>::default(),
        size_mib: None,
        shared: false,
    }];
    cluster.create(app);
    cluster.clock += 1000;
}

fn join_namesake(cluster: &mut TestCluster) {
    cluster.must(Command::AdmitNode {
        node: Node { name: "a".into(), admitted_at: Time(cluster.clock), ..node("new") },
    });
    cluster.must(Command::RegisterAgent {
        agent: Agent { name: "a".into(), ..agent("new", 1000, 1024) },
    });
}

#[test]
fn a_path_waits_only_on_the_node_that_lacks_it() {
    for (removed, still_waits) in [("new", false), ("a", true)] {
        let mut cluster = cluster(&["a", "b"]);
        bind(&mut cluster, "/old");
        let item = record_backup(&mut cluster, true);
        join_namesake(&mut cluster);
        let app = &cluster.state.apps[&AppId::new("/old/web")].app;
        assert_eq!(
            Vec::from_iter(cluster.state.volume_conflicts(app, None).into_keys()),
            [AgentId::new("new")]
        );
        cluster.remove_node(removed);
        assert_eq!(cluster.state.item_record(&item).state.awaits_restore(), still_waits);
    }
}

#[test]
fn the_removal_of_a_new_node_is_advised_only_while_the_old_one_is_connected() {
    let mut cluster = cluster(&["a", "b"]);
    bind(&mut cluster, "/old");
    record_backup(&mut cluster, true);
    join_namesake(&mut cluster);
    let advised = |offers: &[Offer]| {
        let alerts = derived_alerts(&cluster.state, offers, Time(cluster.clock).into());
        ["new", "a"].map(|id| {
            alerts
                .iter()
                .any(|alert| alert.remedy.to_string().contains(&format!("`bramble node rm {id}`")))
        })
    };
    let mut offers = cluster.offers();
    assert_eq!(advised(&offers), [true, false]);
    offers.retain(|offer| offer.agent_id.as_str() != "a");
    assert_eq!(advised(&offers), [false, true]);
}

#[test]
fn the_name_of_a_node_never_abbreviates_an_id() {
    let mut cluster = cluster(&["a", "b", "db"]);
    cluster.remove_node("db");
    let matches = [("d", "db01"), ("db", "db01"), ("a", "a001"), ("e", "db01")];
    assert_eq!(
        matches.map(|(text, id)| cluster.state.abbreviates(text, id)),
        [true, false, false, false]
    );
}

#[test]
fn the_paths_of_a_successor_with_the_same_name_are_not_lost() {
    let mut cluster = cluster(&["a", "b"]);
    bind(&mut cluster, "/old");
    cut_off(&mut cluster, "a");
    join_namesake(&mut cluster);
    bind(&mut cluster, "/fresh");
    let data = loss(&cluster, "new", &Holdings::default()).data;
    assert_eq!(Vec::from_iter(data.keys().map(DataItem::to_string)), ["a:/fresh"]);
    replace(&mut cluster, "a", "new");
    assert_eq!(Vec::from_iter(cluster.state.awaited_paths().map(|host| &host.path)), ["/old"]);
}

#[test]
fn a_replica_is_no_remedy_for_a_pinned_app() {
    for operator in [Operator::Is, Operator::Cluster, Operator::Like] {
        let db = App {
            constraints: vec![Constraint { operator, ..pin_to_a() }],
            ..resident("/db", 1, 8)
        };
        let predicted = loss(&deployed(&["a", "b", "c"], [db]), "a", &Holdings::default());
        assert_eq!(predicted.apps[&AppId::new("/db")].risk, Some(Risk::Pinned), "{operator:?}");
    }
}

#[test]
fn an_app_with_a_local_volume_continues_without_a_quorum() {
    let cluster = deployed(&["a", "b"], [resident("/db", 1, 8)]);
    let other = if host_of(&cluster, "/db") == "a" { "b" } else { "a" };
    let predicted = loss(&cluster, other, &Holdings::default());
    assert!(!predicted.has_quorum && predicted.apps.is_empty(), "{predicted:?}");
}

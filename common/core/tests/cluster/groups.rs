//! Groups: changes, dependencies, history.

use crate::harness::{TestCluster, agent, app, cases};
use bramble_core::command::{AppChange, Command, GroupChange, Rejection};
use bramble_core::event::Event;
use bramble_core::model::*;
use bramble_core::state_machine::preview;
use proptest::prelude::*;

fn new_cluster() -> TestCluster {
    TestCluster::with(vec![agent("n1", 8000, 4096)])
}

fn gid(text: &str) -> GroupId {
    GroupId::new(text)
}

fn ids(names: &[&str]) -> Vec<AppId> {
    names.iter().map(|n| AppId::new(*n)).collect()
}

fn put(id: &str, dependencies: &[&str]) -> GroupChange {
    GroupChange::Put { id: gid(id), dependencies: ids(dependencies) }
}

fn create(id: &str) -> GroupChange {
    GroupChange::Create { id: gid(id), dependencies: vec![] }
}

fn change(
    cluster: &mut TestCluster,
    groups: Vec<GroupChange>,
    apps: Vec<AppChange>,
) -> Result<Vec<Event>, Rejection> {
    let deployment_id = DeploymentId::new(format!("g{}", cluster.entries.len()));
    cluster.clock += 1;
    let group = GroupId::root();
    let (force, replaces) = (false, None);
    cluster.apply(Command::ChangeGroup {
        deployment_id,
        group,
        groups,
        apps,
        force,
        replaces,
        project: None,
        operation: None,
    })
}

fn groups(cluster: &TestCluster) -> String {
    let names: Vec<&str> = cluster.state.groups.keys().map(GroupId::as_str).collect();
    names.join(" ")
}

fn new(id: &str) -> AppChange {
    AppChange::Create(app(id, 1))
}

#[test]
fn parent_groups_are_created_implicitly_and_outlive_their_apps() {
    let mut cluster = new_cluster();
    cluster.create(app("/a/b/x", 1));
    cluster.finish();
    assert_eq!(groups(&cluster), "/ /a /a/b");
    cluster.change(vec![AppChange::Remove(AppId::new("/a/b/x"))], false).expect("removed");
    cluster.finish();
    assert_eq!(groups(&cluster), "/ /a /a/b");
    assert_eq!(cluster.state.group(&gid("/a/b")).map(|g| g.dependencies), Some(vec![]));
    assert_eq!(cluster.state.group(&gid("/a/c")), None);
    // An app may take the path of an empty group, but not of a group that still has settings.
    cluster.create(app("/a", 1));
    cluster.finish();
    assert_eq!(groups(&cluster), "/");
    change(&mut cluster, vec![put("/g/h", &["/a"])], vec![]).expect("put");
    let conflict = Rejection::PathTaken(AppId::new("/g"), AppId::new("/g/h"));
    assert_eq!(cluster.change(vec![new("/g")], false), Err(conflict));
    // Paths that only share a string prefix do not conflict.
    change(&mut cluster, vec![put("/k-l", &["/a"])], vec![]).expect("put");
    cluster.create(app("/k", 1));
}

#[test]
fn group_changes_are_rejected_atomically() {
    let mut cluster = new_cluster();
    change(&mut cluster, vec![create("/g"), create("/g/empty")], vec![new("/g/a"), new("/x")])
        .expect("created");
    cluster.finish();
    let before = cluster.state.clone();
    let conflict =
        |app: &str, group: &str| Rejection::PathTaken(AppId::new(app), AppId::new(group));
    let rows: Vec<(Vec<GroupChange>, Vec<AppChange>, Rejection)> = vec![
        (vec![create("/g")], vec![], Rejection::GroupExists(gid("/g"))),
        (vec![create("/")], vec![], Rejection::GroupExists(gid("/"))),
        (vec![create("/n"), create("/n")], vec![], Rejection::GroupExists(gid("/n"))),
        (vec![create("/x")], vec![], conflict("/x", "/x")),
        (vec![put("/x/y", &[])], vec![], conflict("/x", "/x/y")),
        (vec![put("/n", &[])], vec![new("/n")], conflict("/n", "/n")),
        (vec![GroupChange::Remove(gid("/no"))], vec![], Rejection::GroupUnknown(gid("/no"))),
        (vec![create("/n")], vec![new("/g/a")], Rejection::AppExists(AppId::new("/g/a"))),
        (vec![put("/g", &["/g"])], vec![], Rejection::DependencyCycle),
        (vec![put("/g", &["/x"])], vec![dependent("/x", "/g/a")], Rejection::DependencyCycle),
    ];
    for (groups, apps, rejection) in rows {
        assert_eq!(preview(&cluster.state, &groups, &apps), Err(rejection.clone()));
        let description = format!("{groups:?} {apps:?}");
        assert_eq!(change(&mut cluster, groups, apps), Err(rejection), "{description}");
        let now = State { applied_index: 0, now: Time(0), ..cluster.state.clone() };
        assert!(now == State { applied_index: 0, now: Time(0), ..before.clone() }, "{description}");
    }
}

fn dependent(id: &str, dependency: &str) -> AppChange {
    AppChange::Update(App { dependencies: ids(&[dependency]), ..app(id, 1) })
}

#[test]
fn removing_a_group_removes_its_contents() {
    let mut cluster = new_cluster();
    let apps = vec![new("/g/a"), new("/g/h/b"), new("/g-i"), new("/k/l")];
    change(&mut cluster, vec![create("/g/empty")], apps).expect("created");
    cluster.finish();
    change(&mut cluster, vec![GroupChange::Remove(gid("/g"))], vec![]).expect("removed");
    cluster.finish();
    assert_eq!(groups(&cluster), "/ /k");
    assert_eq!(cluster.state.apps.len(), 2);
    // A group that one change removes and defines again is new.
    let recreate = vec![GroupChange::Remove(gid("/k")), create("/k")];
    change(&mut cluster, recreate, vec![new("/k/m")]).expect("replaced");
    cluster.finish();
    assert!(cluster.state.apps.keys().map(AppId::as_str).eq(["/g-i", "/k/m"]));
    change(&mut cluster, vec![GroupChange::Remove(gid("/"))], vec![]).expect("all removed");
    cluster.finish();
    assert_eq!((groups(&cluster).as_str(), cluster.state.apps.len()), ("/", 0));
    assert!(cluster.state.instances.is_empty());
}

#[test]
fn unchanged_apps_are_neither_locked_nor_recorded() {
    let mut cluster = new_cluster();
    change(&mut cluster, vec![create("/g")], vec![new("/g/a"), new("/g/b")]).expect("created");
    cluster.finish();
    let locked = cluster.update(app("/g/a", 2));
    let stored = cluster.stored("/g/a").app.clone();
    let history = cluster.state.group_history.len();
    // Service ports written as 0 keep the app's present numbers: nothing changes.
    let resubmitted =
        App { port_definitions: app("/g/a", 2).port_definitions, ..(*stored).clone() };
    let version = cluster.state.group(&gid("/g")).expect("there").version;
    change(&mut cluster, vec![put("/g", &[])], vec![AppChange::Update(resubmitted)])
        .expect("no change");
    assert_eq!(cluster.state.group(&gid("/g")).expect("there").version, version);
    assert_eq!(cluster.state.group_history.len(), history);
    // If one app that changes is locked, the whole change is refused.
    let both = vec![AppChange::Update(app("/g/a", 3)), AppChange::Update(app("/g/b", 3))];
    assert_eq!(change(&mut cluster, vec![], both), Err(Rejection::Locked(vec![locked])));
    assert_eq!(cluster.stored("/g/b").app.instances, 1);
}

#[test]
fn a_rolled_back_deployment_ends_and_locks_nothing() {
    let mut cluster = new_cluster();
    change(&mut cluster, vec![create("/g")], vec![new("/g/a")]).expect("created");
    let first = cluster.state.deployments.keys().next().expect("under way").clone();
    let other = cluster.create(app("/x", 1));
    let rollback = |groups: Vec<GroupChange>, apps: Vec<AppChange>, n: u8| Command::ChangeGroup {
        project: None,
        operation: None,
        deployment_id: DeploymentId::new(format!("back{n}")),
        group: GroupId::root(),
        groups,
        apps,
        force: false,
        replaces: Some(first.clone()),
    };
    let touches_locked_app = rollback(vec![], vec![AppChange::Remove(AppId::new("/x"))], 1);
    assert_eq!(cluster.apply(touches_locked_app), Err(Rejection::Locked(vec![other])));
    assert!(cluster.state.deployments.contains_key(&first));
    cluster.must(rollback(vec![GroupChange::Remove(gid("/g"))], vec![], 2));
    assert!(!cluster.state.deployments.contains_key(&first));
    // A rollback succeeds even if the replaced deployment has finished and nothing changes.
    cluster.must(rollback(vec![], vec![], 3));
    cluster.finish();
    assert_eq!(groups(&cluster), "/");
    assert!(cluster.state.apps.keys().map(AppId::as_str).eq(["/x"]));
}

#[test]
fn dependencies_of_groups_order_the_steps() {
    let mut cluster = new_cluster();
    let groups = vec![put("/web", &["/db"]), put("/db", &["/disk"])];
    let apps = vec![new("/db/one"), new("/disk"), new("/web/a"), new("/web/in/b")];
    let plan = preview(&cluster.state, &groups, &apps).expect("a plan");
    change(&mut cluster, groups, apps).expect("created");
    let deployment = cluster.state.deployments.values().next().expect("under way");
    assert_eq!(deployment.plan, plan, "a preview is what would happen");
    let steps: Vec<String> = plan
        .steps
        .iter()
        .map(|s| s.actions.iter().map(|a| a.app_id.as_str()).collect::<Vec<_>>().join(" "))
        .collect();
    let all = "/db/one /disk /web/a /web/in/b";
    assert_eq!(steps, [all, "/disk", "/db/one", "/web/a /web/in/b"]);
    cluster.finish();
}

#[test]
fn enforce_role_is_set_without_a_deployment() {
    let mut cluster = new_cluster();
    cluster.create(app("/g/a", 1));
    cluster.finish();
    let version = cluster.state.group(&gid("/g")).expect("there").version;
    let enforce_role = |group: &str| Command::EnforceRole { group: gid(group), enforce: true };
    let changed = Event::GroupChanged { group_id: gid("/g"), version };
    assert_eq!(cluster.must(enforce_role("/g")), [changed]);
    assert_eq!(cluster.state.groups[&gid("/g")].enforce_role, Some(true));
    assert_eq!(cluster.apply(enforce_role("/no")), Err(Rejection::GroupUnknown(gid("/no"))));
    // The setting stays when the group is changed later.
    change(&mut cluster, vec![put("/g", &["/x"])], vec![]).expect("put");
    assert_eq!(cluster.state.groups[&gid("/g")].enforce_role, Some(true));
}

/// Every known version returns the group as it was then.
#[test]
fn group_history_is_bounded_and_accurate() {
    let mut cluster = new_cluster();
    let mut history: Vec<(Time, Group)> = Vec::new();
    for round in 0..(GROUP_VERSIONS_MAX + 7) {
        let name = format!("/g/h{}/a", round % 3);
        let exists = cluster.state.apps.contains_key(&AppId::new(name.as_str()));
        let changes = match (round % 5, exists) {
            (0, true) => vec![AppChange::Remove(AppId::new(name.as_str()))],
            (_, true) => vec![AppChange::Update(app(&name, round))],
            (_, false) => vec![AppChange::Create(app(&name, round))],
        };
        change(&mut cluster, vec![put("/g", &[&format!("/x{}", round % 2)])], changes)
            .expect("done");
        cluster.state.deployments.clear();
        let root = cluster.state.root();
        history.push((root.groups[&GroupId::root()].version, root));
    }
    assert_eq!(cluster.state.group_history.len(), GROUP_VERSIONS_MAX as usize);
    let versions = cluster.state.group_versions(&GroupId::root());
    assert_eq!(versions.len(), GROUP_VERSIONS_MAX as usize + 1);
    assert!(versions.is_sorted_by(|a, b| a > b), "newest first");
    for (version, root) in history.iter().rev().take(versions.len()) {
        assert_eq!(cluster.state.root_at(*version).as_ref(), Some(root));
    }
    assert_eq!(cluster.state.root_at(history[0].0), None, "too long ago");
    assert_eq!(cluster.state.root_at(Time(1)), None);
    let part = cluster.state.group_versions(&gid("/g/h0"));
    assert!(part.len() > 10 && part.iter().all(|v| versions.contains(v)), "{part:?}");
    assert_eq!(cluster.state.group_versions(&gid("/none")), []);
}

#[test]
fn large_changes_shorten_group_history() {
    let mut cluster = new_cluster();
    let all = |instances| (0..1000).map(move |n| app(&format!("/g/a{n}"), instances));
    change(&mut cluster, vec![], all(0).map(AppChange::Create).collect()).expect("created");
    for round in 1..8 {
        cluster.state.deployments.clear();
        let scaled = (0..1000).map(|n| App {
            instances: round,
            ..(*cluster.stored(&format!("/g/a{n}")).app).clone()
        });
        let scaled = scaled.map(AppChange::Update).collect();
        change(&mut cluster, vec![], scaled).expect("scaled");
    }
    let definition_count = |c: &GroupChangeRecord| c.apps.values().flatten().count();
    let definition_count: Vec<usize> =
        cluster.state.group_history.iter().map(definition_count).collect();
    assert_eq!(definition_count, [1000; 4]);
    assert!(definition_count.iter().sum::<usize>() <= GROUP_HISTORY_APPS_MAX as usize);
}

const PATHS: [&str; 6] = ["/a", "/a/b", "/a/b/c", "/a-b", "/d", "/d/e"];

fn step() -> impl Strategy<Value = (u8, usize, usize, u8, u8)> {
    (0..6u8, 0..PATHS.len(), 0..PATHS.len(), 0..4u8, 0..3u8)
}

proptest! {
    #![proptest_config(cases(200))]

    /// After any requests: no path is both an app and a group, every app has its groups, every
    /// stored version is correct, and nothing depends on itself.
    #[test]
    fn every_tree_is_sound(steps in prop::collection::vec(step(), 1..40)) {
        let mut cluster = new_cluster();
        let mut history: Vec<(Time, Group)> = Vec::new();
        for (kind, at, other, count, change_app) in steps {
            let (path, other) = (PATHS[at], PATHS[other]);
            let groups = match kind {
                0 => vec![create(path)],
                1 => vec![put(path, &[other])],
                2 => vec![GroupChange::Remove(gid(path))],
                _ => vec![],
            };
            let app = App { dependencies: ids(&[other]), ..app(path, u32::from(count)) };
            let apps = match change_app {
                0 => vec![AppChange::Create(app)],
                1 => vec![AppChange::Remove(AppId::new(other))],
                _ => vec![],
            };
            let previewed = preview(&cluster.state, &groups, &apps);
            let before = cluster.state.root();
            let result = change(&mut cluster, groups, apps);
            prop_assert_eq!(previewed.is_ok(), result.is_ok());
            cluster.state.deployments.clear();
            let root = cluster.state.root();
            if result.is_err() {
                prop_assert!(root == before);
                continue;
            }
            prop_assert!(!bramble_core::deploy::is_cyclic(&root));
            for id in root.apps.keys() {
                prop_assert!(!root.groups.contains_key(&gid(id.as_str())), "{} twice", id);
                for ancestor in GroupId::ancestors(id.as_str()) {
                    prop_assert!(cluster.state.groups.contains_key(&gid(ancestor)), "{}", ancestor);
                }
            }
            for id in root.groups.keys() {
                let parent = GroupId::parent_of(id.as_str());
                prop_assert!(parent.is_none_or(|p| root.groups.contains_key(&p)), "{}", id);
            }
            let version = root.groups[&GroupId::root()].version;
            history.retain(|(recorded, _)| *recorded != version);
            history.push((version, root));
        }
        for (version, root) in &history {
            let recorded = cluster.state.root_at(*version);
            prop_assert_eq!(recorded.as_ref(), Some(root));
        }
        let bytes = serde_cbor::to_vec(&cluster.state).expect("encodes");
        let decoded: State = serde_cbor::from_slice(&bytes).expect("decodes");
        prop_assert!(decoded == cluster.state);
    }
}

#[test]
fn a_long_chain_without_instances_takes_few_steps() {
    let mut cluster = crate::harness::TestCluster::with(Vec::new());
    let link = |n: u32| {
        let mut app = crate::harness::app(&format!("/chain/a{n}"), 0);
        app.dependencies
            .extend(n.checked_sub(1).map(|before| AppId::new(format!("/chain/a{before}"))));
        AppChange::Create(app)
    };
    let (deployment_id, changes) = (DeploymentId::new("chain"), (0..300).map(link).collect());
    cluster.must(Command::ChangeApps { deployment_id, changes, force: false });
    let mut steps = 0;
    cluster.settle_with(|_, _, _| steps += 1);
    assert_eq!((steps, cluster.state.deployments.len()), (1, 0));
}

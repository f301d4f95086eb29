use super::*;
use crate::command::{KeyCondition, KvCommand};
use crate::model::{AppId, KeyAction, LABEL_KV, Network};
use proptest::prelude::*;

fn write(key: &str, operation: KeyOperation) -> KvCommand {
    let write = KeyWrite { key: key.into(), operation, condition: KeyCondition::default() };
    KvCommand::Write { space: SpaceId::Host, write }
}

fn put(key: &str, value: &str, ttl: Option<u32>) -> KvCommand {
    write(key, KeyOperation::Put(KeyContent { value: value.into(), ttl, ..<_>::default() }))
}

fn failure(store: &mut KvStore, command: &KvCommand) -> KeyErrorKind {
    let before = store.clone();
    let error = apply(store, command, Time(0)).unwrap_err();
    assert!(*store == before, "a rejected write changed the store");
    error.kind
}

fn filter(key: &str, since: u64) -> KeyFilter {
    KeyFilter { key: key.into(), recursive: false, since, is_replay: false }
}

#[test]
fn a_ttl_continues_from_its_last_count() {
    let (mut store, seconds) = (KvStore::default(), |seconds: u64| Time(seconds * 1000));
    for (key, ttl) in [("/long", 3600), ("/ending", 1010)] {
        apply(&mut store, &put(key, "a", Some(ttl)), seconds(0)).unwrap();
    }
    assert!(!store.needs_count(seconds(59)) && store.needs_count(seconds(60)));
    apply(&mut store, &KvCommand::Count { until: seconds(1000) }, seconds(1000)).unwrap();
    assert!(!store.needs_count(seconds(1059)));
    apply(&mut store, &put("/later", "a", Some(100)), seconds(1005)).unwrap();
    for now in [9000, 20_000] {
        apply(&mut store, &KvCommand::ResumeTtls, seconds(now)).unwrap();
        let space = store.space(&SpaceId::Host);
        let left = ["/long", "/ending", "/later"]
            .map(|key| space.get(key, false).unwrap().deadline.unwrap().0 / 1000 - now);
        assert_eq!(left, [2600, 30, 100]);
    }
}

#[test]
fn a_restarted_ttl_runs_in_full_and_its_expiry_reaches_watchers() {
    let mut store = KvStore::default();
    apply(&mut store, &put("/leader", "a", Some(30)), Time(1000)).unwrap();
    apply(&mut store, &KvCommand::RestartTtls, Time(500_000)).unwrap();
    for (until, expired) in [(529_999, 0), (530_000, 1)] {
        let events = apply(&mut store, &KvCommand::Expire { until: Time(until) }, Time(600_000));
        assert_eq!(events.unwrap().len(), expired);
    }
    let change = store.space(&SpaceId::Host).first_change(&filter("/leader", 2)).unwrap();
    assert_eq!(change.unwrap().action, KeyAction::Expire);
}

#[test]
fn a_full_space_rejects_growth_only_and_leaves_other_spaces_usable() {
    let large = "x".repeat(VALUE_BYTES_MAX);
    for (count, value) in [(15, &*large), (SPACE_KEYS_MAX, "")] {
        let mut store = KvStore::default();
        for number in 0..count {
            apply(&mut store, &put(&format!("/{number}"), value, None), Time(0)).unwrap();
        }
        assert_eq!(failure(&mut store, &put("/more", value, None)), KeyErrorKind::Full);
        apply(&mut store, &put("/0", value, Some(5)), Time(0)).unwrap();
        let KvCommand::Write { write, .. } = put("/more", value, None) else { unreachable!() };
        let space = SpaceId::Network("other".into());
        apply(&mut store, &KvCommand::Write { space, write }, Time(0)).unwrap();
        let oldest = store.space(&SpaceId::Host).first_change(&filter("/0", 1));
        assert_eq!(oldest.unwrap_err().kind, KeyErrorKind::HistoryCleared);
    }
}

#[test]
fn oversized_keys_and_values_are_rejected() {
    for command in [
        put(&"k".repeat(KEY_BYTES_MAX + 1), "", None),
        put(&"/k".repeat(KEY_DEPTH_MAX + 1), "", None),
        put("/k", &"x".repeat(VALUE_BYTES_MAX + 1), None),
        write(&"/k".repeat(KEY_DEPTH_MAX), KeyOperation::Append(KeyContent::default())),
    ] {
        assert_eq!(failure(&mut KvStore::default(), &command), KeyErrorKind::TooLarge);
    }
}

#[test]
fn removing_a_directory_wakes_the_watchers_of_the_keys_that_it_held() {
    let mut store = KvStore::default();
    let remove = write("/dir", KeyOperation::Delete { dir: true, recursive: true });
    for command in [put("/dir/held", "", None), remove] {
        apply(&mut store, &command, Time(0)).unwrap();
    }
    let sees = |filter| store.space(&SpaceId::Host).first_change(&filter).unwrap().is_some();
    assert!(sees(filter("/dir/held", 2)) && !sees(filter("/dir/other", 2)));
    assert!(sees(KeyFilter { is_replay: true, ..filter("/dir/other", 2) }));
}

#[test]
fn the_index_continues_after_a_space_is_removed() {
    let mut store = KvStore::default();
    for command in [put("/a", "", None), KvCommand::RemoveSpace(SpaceId::Host), put("/b", "", None)]
    {
        apply(&mut store, &command, Time(0)).unwrap();
    }
    let root = store.space(&SpaceId::Host).get("/", true).unwrap();
    assert_eq!(
        root.children.iter().map(|child| (&*child.key, child.created)).collect::<Vec<_>>(),
        [("/b", 3)]
    );
    let watched = store.space(&SpaceId::Host).first_change(&filter("/a", 2));
    assert_eq!(watched.unwrap_err().kind, KeyErrorKind::HistoryCleared);
}

#[test]
fn apps_without_a_network_use_their_top_level_group() {
    for (id, space) in
        [("/web", "group:/"), ("/shop/web", "group:/shop"), ("/shop/a/b", "group:/shop")]
    {
        let mut app = App::with_defaults(AppId::new(id));
        app.labels.insert(LABEL_KV.into(), "true".into());
        assert_eq!(task_space(&app, false), None, "the host's network has its own endpoint");
        app.networks = vec![Network::Bridge];
        assert_eq!(task_space(&app, false), Some(SpaceId::parse(space).unwrap()));
    }
}

fn any_command() -> impl Strategy<Value = KvCommand> {
    let content = ("x{0,3}", any::<bool>(), prop::option::of(0..3_u32), any::<bool>()).prop_map(
        |(value, dir, ttl, refresh)| KeyContent { value: value.into(), dir, ttl, refresh },
    );
    let operation = prop_oneof![
        content.clone().prop_map(KeyOperation::Put),
        content.prop_map(KeyOperation::Append),
        any::<(bool, bool)>().prop_map(|(dir, recursive)| KeyOperation::Delete { dir, recursive }),
    ];
    let write = ("(/(a|a-|_b|\\.\\.)){0,3}", operation, any::<Option<bool>>()).prop_map(
        |(key, operation, exists)| {
            let condition = KeyCondition { exists, ..<_>::default() };
            KvCommand::Write { space: SpaceId::Host, write: KeyWrite { key, operation, condition } }
        },
    );
    prop_oneof![
        8 => write,
        1 => (0..4000_u64).prop_map(|until| KvCommand::Expire { until: Time(until) }),
        1 => Just(KvCommand::RestartTtls),
        1 => Just(KvCommand::ResumeTtls),
    ]
}

proptest! {
    #[test]
    fn the_tree_and_its_indexes_stay_consistent(commands in prop::collection::vec(any_command(), 0..40)) {
        let mut store = KvStore::default();
        for (step, command) in (0..).zip(&commands) {
            let before = store.clone();
            prop_assert!(apply(&mut store, command, Time(step * 50)).is_ok() || store == before);
            let space = store.space(&SpaceId::Host);
            let keys = || space.keys.iter();
            prop_assert_eq!(space.bytes, keys().map(|(key, entry)| entry.bytes(key)).sum::<u64>());
            let deadlines = keys().filter_map(|(key, entry)| Some((entry.ttl?.deadline, key.clone())));
            prop_assert_eq!(&space.deadlines, &deadlines.collect());
            prop_assert!(keys().all(|(key, _)| space.missing_parents(key) == Ok(Vec::new())));
            prop_assert!(space.history.iter().map(|change| change.index()).eq(1..=space.index));
        }
    }
}

//! Tests of removing nodes and replacing keys.

use super::rotation::replace_keys;
use super::*;
use crate::model::{
    Agent, AgentId, AgentSettings, AppId, Cluster, DataKey, Instance, Node, Resources, Sealed,
    SecretRecord, Time,
};
use crate::model::{NewKeys, PREVIOUS_CAS_MAX};
use std::collections::BTreeMap;

fn sealed(byte: u8) -> Sealed {
    Sealed(vec![byte; 3])
}

fn node(id: &str, role: NodeRole) -> Node {
    let (id, name) = (NodeId::new(id), format!("pi-{id}"));
    Node { id, name, role, public_key: vec![1], admitted_at: Time(1) }
}

/// Returns a state with two masters, an agent, and secret `s` encrypted with data key `k`.
fn three_nodes() -> State {
    let mut state = State { now: Time(5), ..State::default() };
    for node in [node("a", NodeRole::Full), node("b", NodeRole::Master), node("c", NodeRole::Agent)]
    {
        state.nodes.insert(node.id.clone(), node);
    }
    state.cluster = Some(Cluster {
        id: "id".into(),
        ca_certificate: vec![1],
        join_secret_sha256: "old".into(),
        created_at: Time(0),
        ca_key: Some(sealed(1)),
        join_token: Some(sealed(2)),
        previous: Vec::new(),
        rotation_due: false,
    });
    let copies = ["a", "b"].map(|id| (NodeId::new(id), sealed(3))).into();
    state.data_key = Some(DataKey { id: "k".into(), copies });
    let record = SecretRecord {
        value: sealed(4),
        version: 7,
        created_at: Time(1),
        changed_at: Time(2),
        is_internal: false,
    };
    state.secrets.insert("s".into(), record);
    state
}

fn token(key_id: &str) -> SealedToken {
    SealedToken { key_id: key_id.into(), token: sealed(9) }
}

fn remove(state: &mut State, id: &str) -> Result<Vec<Event>, Rejection> {
    remove_node(state, &NodeId::new(id), "new", Some(&token("k")), true)
}

#[test]
fn removing_a_node_ends_its_membership_and_rotates_the_token() {
    for (id, due) in [("c", false), ("b", true)] {
        let mut state = three_nodes();
        let events = remove(&mut state, id).expect("removed");
        let removed = Event::NodeRemoved { node_id: NodeId::new(id), name: format!("pi-{id}") };
        assert_eq!(events, [Event::TokenRotated, removed]);
        assert!(!state.nodes.contains_key(&NodeId::new(id)));
        let tombstone =
            NodeTombstone { name: format!("pi-{id}"), master: due, restricted: false, at: Time(5) };
        assert_eq!(state.removed, [(NodeId::new(id), tombstone)].into());
        let cluster = state.cluster.as_ref().expect("the cluster is bootstrapped");
        assert_eq!(cluster.rotation_due, due, "{id}");
        assert_eq!(cluster.join_secret_sha256, "new");
        assert_eq!(cluster.join_token, Some(sealed(9)));
        let copies = &state.data_key.as_ref().expect("a key").copies;
        assert!(!copies.contains_key(&NodeId::new(id)));
    }
}

#[test]
fn a_rejected_removal_changes_nothing() {
    let mut state = three_nodes();
    remove(&mut state, "b").expect("one master is left");
    let rows = [
        ("a", "k", Rejection::LastMaster(NodeId::new("a"))),
        ("b", "k", Rejection::NodeUnknown(NodeId::new("b"))),
        ("c", "other", Rejection::OtherDataKey),
    ];
    for (id, key, rejection) in rows {
        let before = state.clone();
        let result = remove_node(&mut state, &NodeId::new(id), "x", Some(&token(key)), true);
        assert_eq!(result, Err(rejection));
        assert_eq!(state, before);
    }
}

#[test]
fn removing_a_node_deletes_its_agent_state() {
    let mut state = three_nodes();
    let agent_id = AgentId::new("c");
    let agent = Agent {
        registry_logins: Vec::new(),
        storage: None,
        id: agent_id.clone(),
        name: "pi-c".into(),
        total: Resources::default(),
        ports: vec![],
        attributes: BTreeMap::new(),
        reachable: false,
        reach: <_>::default(),
        tunnel: None,
        level: 0,
    };
    state.agents.insert(agent_id.clone(), agent);
    state.unreachable_since.insert(agent_id.clone(), Time(1));
    state.agent_settings.insert(agent_id.clone(), AgentSettings::default());
    state.legacy_released.entry(agent_id.clone()).or_default();
    let app_id = AppId::new("/x");
    for (id, agent_name) in [("here", "c"), ("there", "a")] {
        let id = InstanceId::new(id);
        let mut instance = Instance::waiting(id.clone(), app_id.clone(), Time(1), Time(1));
        instance.reservation = Some(crate::model::Reservation {
            legacy_agent: Some(AgentId::new(agent_name)),
            legacy_host: Some(agent_name.into()),
            volumes: vec![],
        });
        state.instances.insert(id, instance);
    }
    let events = remove(&mut state, "c").expect("removed");
    let removed = Event::InstanceRemoved { instance_id: InstanceId::new("here"), app_id };
    assert_eq!(events.last(), Some(&removed));
    assert_eq!(state.instances.keys().map(|id| id.as_str()).collect::<Vec<_>>(), ["there"]);
    assert!(state.agents.is_empty() && state.unreachable_since.is_empty());
    assert!(state.agent_settings.is_empty() && state.legacy_released.is_empty());
}

#[test]
fn tombstones_are_pruned_oldest_first() {
    let mut state = three_nodes();
    for n in 0..REMOVED_MAX {
        let removed = NodeTombstone {
            name: "x".into(),
            master: false,
            restricted: false,
            at: Time(u64::from(n) + 1),
        };
        state.removed.insert(NodeId::new(format!("n{n}")), removed);
    }
    state.now = Time(1 << 40);
    remove(&mut state, "c").expect("removed");
    assert_eq!(state.removed.len(), REMOVED_MAX as usize);
    assert!(!state.removed.contains_key(&NodeId::new("n0")));
    assert!(state.removed.contains_key(&NodeId::new("c")));
}

fn keys(replaces: &str, version: u64) -> NewKeys {
    let copies = ["a", "gone"].map(|id| (NodeId::new(id), sealed(6))).into();
    NewKeys {
        requests: 0,
        retired_cas: Vec::new(),
        replaces: replaces.into(),
        data_key: DataKey { id: "l".into(), copies },
        secrets: [("s".to_string(), (version, sealed(5)))].into(),
        ca_certificate: vec![2],
        ca_key: sealed(7),
        join_secret_sha256: "newest".into(),
        join_token: sealed(8),
    }
}

#[test]
fn keys_are_replaced_all_at_once_or_not_at_all() {
    let mut state = three_nodes();
    remove(&mut state, "b").expect("removed");
    let before = state.clone();
    assert_eq!(replace_keys(&mut state, &keys("l", 7)), Err(Rejection::OtherDataKey));
    assert_eq!(replace_keys(&mut state, &keys("k", 6)), Err(Rejection::SecretsChanged));
    let missing_secrets = NewKeys { secrets: BTreeMap::new(), ..keys("k", 7) };
    assert_eq!(replace_keys(&mut state, &missing_secrets), Err(Rejection::SecretsChanged));
    assert_eq!(state, before);

    replace_keys(&mut state, &keys("k", 7)).expect("replaced");
    let cluster = state.cluster.as_ref().expect("the cluster is bootstrapped");
    assert_eq!((cluster.ca_certificate.as_slice(), &cluster.previous), (&[2][..], &vec![vec![1]]));
    assert_eq!(cluster.ca_key, Some(sealed(7)));
    assert!(!cluster.rotation_due);
    let key = state.data_key.as_ref().expect("a key");
    assert_eq!((key.id.as_str(), key.copies.len()), ("l", 1), "only members have a copy");
    let record = &state.secrets["s"];
    assert_eq!((&record.value, record.version, record.changed_at), (&sealed(5), 7, Time(2)));
}

#[test]
fn previous_cas_are_bounded() {
    let mut state = three_nodes();
    for rotation in 0..PREVIOUS_CAS_MAX + 2 {
        let id = state.data_key.as_ref().expect("a key").id.clone();
        let mut keys = keys(&id, 7);
        keys.data_key.id = rotation.to_string();
        replace_keys(&mut state, &keys).expect("replaced");
    }
    let previous = state.cluster.expect("the cluster is bootstrapped").previous;
    assert_eq!(previous.len(), PREVIOUS_CAS_MAX as usize);
}

#[test]
fn keys_from_before_a_removal_are_replaced_again() {
    let mut state = State { level: crate::level::LEVEL, ..three_nodes() };
    rotation::request(&mut state);
    let early = NewKeys { requests: state.rotations.requests, ..keys("k", 7) };
    remove(&mut state, "b").unwrap();
    replace_keys(&mut state, &early).unwrap();
    assert!(state.is_rotation_due());
    rotation::confirm_ca(&mut state, &NodeId::new("a"), &early.ca_certificate);
    rotation::confirm_ca(&mut state, &NodeId::new("c"), &[1]);
    assert_eq!(state.rotations.outdated, [NodeId::new("c")].into());
}

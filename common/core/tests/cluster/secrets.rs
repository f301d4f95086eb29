//! Apps with secrets: they wait for missing secrets, and the reason says so.

use crate::harness::{TestCluster, agent, app};
use bramble_core::command::{Command, InstancePlacement};
use bramble_core::event::{Event, RefusedAssignment};
use bramble_core::model::*;
use bramble_core::scheduler::{Reason, forecast};
use bramble_core::taskenv;

fn sealed() -> Sealed {
    Sealed(vec![7; 40])
}

/// A cluster with a data key and an app that needs `db`, `tls/key` and `registry`.
fn new_cluster() -> TestCluster {
    let mut cluster = TestCluster::with(vec![agent("n1", 1000, 1024)]);
    let node_id = NodeId::new("n1");
    cluster.must(Command::StoreDataKey { id: "k".into(), node_id, copy: sealed() });
    let mut web = app("/web", 1);
    web.secrets.insert("db".into(), "/db".into());
    web.secrets.insert("key".into(), "tls/key".into());
    web.secrets.insert("pull".into(), "registry".into());
    web.secrets.insert("unused".into(), "never/put".into());
    web.env.insert("DB".into(), EnvValue::Secret("db".into()));
    web.env.insert("AGAIN".into(), EnvValue::Secret("db".into()));
    web.container = Some(Container {
        kind: ContainerKind::Mesos,
        docker: Some(DockerImage {
            image: "i".into(),
            privileged: false,
            force_pull: false,
            parameters: vec![],
            pull_config_secret: Some("pull".into()),
        }),
        port_mappings: None,
        volumes: vec![Volume::Secret { container_path: "key.pem".into(), secret: "key".into() }],
        linux_info: None,
    });
    cluster.create(web);
    cluster.settle();
    cluster
}

fn put(cluster: &mut TestCluster, name: &str) {
    let (name, key_id) = (name.to_string(), "k".to_string());
    cluster.must(Command::PutSecret { name, key_id, value: sealed(), is_internal: false });
}

fn missing(names: &[&str]) -> Vec<Reason> {
    names.iter().map(|name| Reason::SecretMissing { name: name.to_string() }).collect()
}

#[test]
fn instances_wait_for_missing_secrets() {
    let mut cluster = new_cluster();
    let refusals = cluster.place().refused;
    assert_eq!(refusals[0].per_agent[0].1, missing(&["db", "registry", "tls/key"]));
    put(&mut cluster, "db");
    put(&mut cluster, "registry");
    let prediction = forecast(&cluster.state, cluster.offers(), &cluster.stored("/web").app);
    assert_eq!(prediction.blockers[0].1, missing(&["tls/key"]));
    let waiting = cluster.instances("/web")[0].id.clone();
    let placed = InstancePlacement {
        retains_layer: false,
        instance_id: waiting,
        agent_id: AgentId::new("n1"),
        ports: vec![31_000],
        devices: vec![],
    };
    let events = cluster.must(Command::Assign { assignments: vec![placed] });
    let reason = RefusedAssignment::SecretMissing;
    assert!(matches!(&events[0], Event::AssignmentRefused { reason: r, .. } if *r == reason));
    put(&mut cluster, "tls/key");
    assert_eq!(cluster.place().decisions.len(), 1);
}

#[test]
fn an_assignment_lists_each_use_of_a_secret() {
    let mut cluster = new_cluster();
    for name in ["db", "registry", "tls/key"] {
        put(&mut cluster, name);
    }
    cluster.place();
    let instance = cluster.instances("/web")[0];
    let assignment =
        taskenv::assignment(&cluster.stored("/web").app, instance).expect("has a task");
    let secret = |source: &str, usage| TaskSecret { source: source.into(), usage, value: None };
    assert_eq!(
        assignment.spec.secrets,
        [
            secret("db", SecretUse::Env("AGAIN".into())),
            secret("db", SecretUse::Env("DB".into())),
            secret("tls/key", SecretUse::File("key.pem".into())),
            secret("registry", SecretUse::PullConfig),
        ]
    );
    assert!(!assignment.spec.env.iter().any(|(name, _)| name == "DB" || name == "AGAIN"));
    cluster.must(Command::RemoveSecret { name: "db".into() });
    assert!(cluster.instances("/web")[0].task.is_some(), "a running task is not affected");
}

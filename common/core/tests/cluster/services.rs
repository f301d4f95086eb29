//! Tests of service port conflicts and backend weights.

use crate::harness::{TestCluster, agent, app};
use bramble_core::model::{App, AppId, PortDefinition, Protocol, Time};
use bramble_core::services::{TableBuilder, ports_of};
use std::collections::BTreeMap;

fn with_port(name: &str, port: u16, labels: &[(&str, &str)]) -> App {
    let labels = labels.iter().map(|(name, value)| (name.to_string(), value.to_string()));
    let definition =
        PortDefinition { port, protocol: Protocol::Tcp, name: None, labels: labels.collect() };
    App { port_definitions: vec![definition], ..app(name, 0) }
}

#[test]
fn the_app_that_had_a_service_port_first_keeps_it() {
    let mut cluster = TestCluster::with(vec![agent("n1", 8000, 4096)]);
    let conflicts = |cluster: &TestCluster, name: &str| -> BTreeMap<u16, String> {
        let ports = ports_of(&cluster.state, &AppId::new(name));
        ports[0].conflicts.iter().map(|(port, app)| (*port, app.to_string())).collect()
    };
    let lost_to = |port: u16, to: &str| BTreeMap::from([(port, to.to_string())]);
    cluster.create(with_port("/a", 80, &[]));
    cluster.finish();
    cluster.create(with_port("/b", 80, &[]));
    cluster.finish();
    assert_eq!(
        (conflicts(&cluster, "/a"), conflicts(&cluster, "/b")),
        (<_>::default(), lost_to(80, "/a"))
    );
    cluster.update(with_port("/a", 80, &[("BRAMBLE_SERVICE", "off")]));
    cluster.finish();
    assert_eq!(conflicts(&cluster, "/b"), BTreeMap::new());

    // Apps that name the same virtual address share its port.
    let vip = [("VIP_0", "/db:5432")];
    for name in ["/one", "/two"] {
        cluster.create(with_port(name, 0, &vip));
        cluster.finish();
    }
    cluster.create(with_port("/other", 0, &[("VIP_0", "/web:5432")]));
    cluster.finish();
    assert_eq!(
        (conflicts(&cluster, "/two"), conflicts(&cluster, "/other")),
        (<_>::default(), lost_to(5432, "/one"))
    );
}

#[test]
fn a_canary_gets_its_share_of_the_connections() {
    let version = |cmd: &str, label: Option<(&str, &str)>| {
        let mut app = with_port("/a", 80, &[]);
        (app.instances, app.cmd) = (3, Some(cmd.into()));
        app.labels = label.into_iter().map(|(name, value)| (name.into(), value.into())).collect();
        app
    };
    let weights_for = |label| {
        let mut cluster = TestCluster::with(vec![agent("n1", 8000, 4096)]);
        cluster.create(version("one", None));
        cluster.finish();
        cluster.update(version("two", Some(label)));
        for _ in 0..30 {
            cluster.settle();
            cluster.place();
            cluster.obey();
            cluster.clock += 1000;
        }
        let services = TableBuilder::of(&cluster.state, Time(u64::MAX)).services;
        let service = services[&AppId::new("/a")].clone();
        service.serving().map(|task| task.weight).collect::<Vec<_>>()
    };
    // The canary gets 10% of the traffic, and each of the three stable tasks gets 30%.
    let mut weights = weights_for(("BRAMBLE_CANARY", "10%"));
    weights.sort_unstable();
    assert_eq!(weights, [1, 3, 3, 3]);
    assert_eq!(weights_for(("BRAMBLE_CANARY", "2")), [1, 1, 1, 1, 1]);
    // The new blue/green instances get no traffic before promotion.
    assert_eq!(weights_for(("BRAMBLE_BLUEGREEN", "true")), [1, 1, 1]);
}

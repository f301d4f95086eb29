//! Tests of service port conflicts and backend weights.

use crate::bench::{TestCluster, agent, app};
use bramble_core::model::{App, AppId, PortDefinition, Protocol, Time};
use bramble_core::services::{ports_of, services};
use std::collections::BTreeMap;

fn with_port(name: &str, port: u16, labels: &[(&str, &str)]) -> App {
    let labels = labels.iter().map(|(name, value)| (name.to_string(), value.to_string()));
    let definition =
        PortDefinition { port, protocol: Protocol::Tcp, name: None, labels: labels.collect() };
    App { port_definitions: vec![definition], ..app(name, 0) }
}

#[test]
fn the_app_that_had_a_service_port_first_keeps_it() {
    let mut bench = TestCluster::with(vec![agent("n1", 8000, 4096)]);
    let holder = |bench: &TestCluster, name: &str| -> BTreeMap<u16, String> {
        let ports = ports_of(&bench.state, &AppId::new(name));
        ports[0].conflicts.iter().map(|(port, app)| (*port, app.0.clone())).collect()
    };
    let lost_to = |port: u16, to: &str| BTreeMap::from([(port, to.to_string())]);
    bench.create(with_port("/a", 80, &[]));
    bench.finish();
    bench.create(with_port("/b", 80, &[]));
    bench.finish();
    assert_eq!((holder(&bench, "/a"), holder(&bench, "/b")), (<_>::default(), lost_to(80, "/a")));
    bench.update(with_port("/a", 80, &[("BRAMBLE_SERVICE", "off")]));
    bench.finish();
    assert_eq!(holder(&bench, "/b"), BTreeMap::new());

    // Apps that name the same virtual address share its port.
    let vip = [("VIP_0", "/db:5432")];
    for name in ["/one", "/two"] {
        bench.create(with_port(name, 0, &vip));
        bench.finish();
    }
    bench.create(with_port("/other", 0, &[("VIP_0", "/web:5432")]));
    bench.finish();
    assert_eq!(
        (holder(&bench, "/two"), holder(&bench, "/other")),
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
        let mut bench = TestCluster::with(vec![agent("n1", 8000, 4096)]);
        bench.create(version("one", None));
        bench.finish();
        bench.update(version("two", Some(label)));
        for _ in 0..30 {
            bench.settle();
            bench.place();
            bench.obey();
            bench.clock += 1000;
        }
        let (services, _) = services(&bench.state, &BTreeMap::new(), Time(u64::MAX));
        let service = services[&AppId::new("/a")].clone();
        service.serving().map(|task| task.weight).collect::<Vec<_>>()
    };
    // One canary beside three: 10 % and three times 30 %.
    let mut weights = weights_for(("BRAMBLE_CANARY", "10%"));
    weights.sort_unstable();
    assert_eq!(weights, [1, 3, 3, 3]);
    assert_eq!(weights_for(("BRAMBLE_CANARY", "2")), [1, 1, 1, 1, 1]);
    // The new blue/green instances get no traffic before promotion.
    assert_eq!(weights_for(("BRAMBLE_BLUEGREEN", "true")), [1, 1, 1]);
}

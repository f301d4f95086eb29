use super::*;
use crate::model::{AppId, TaskId};

fn backend(task: &str, ip: &str, ports: &[u16], readiness: Readiness) -> Backend {
    let ip = ip.parse().expect("an address");
    Backend {
        task_id: TaskId::new(task),
        ip,
        ports: ports.to_vec(),
        readiness,
        weight: 1,
        overlay: None,
    }
}

fn port(name: Option<&str>, protocol: Protocol) -> ServicePort {
    ServicePort::new(name, protocol, 10_000)
}

fn names() -> DnsRecords {
    use Readiness::{Draining, Ready, Starting};
    let web = Service {
        ports: vec![port(Some("http"), Protocol::Tcp), port(Some("Log"), Protocol::Udp)],
        backends: vec![
            backend("prod_web.instance-1", "10.0.0.1", &[31_001, 31_002], Ready),
            backend("prod_web.instance-2", "10.0.0.2", &[31_001, 31_003], Ready),
            backend("prod_web.instance-3", "10.0.0.3", &[31_001, 31_003], Starting),
            backend("prod_web.instance-4", "10.0.0.3", &[31_005, 31_006], Draining),
        ],
    };
    let slow = Service {
        ports: vec![port(None, Protocol::UdpTcp)],
        backends: vec![backend("slow.instance-1", "fd00::1", &[31_009], Starting)],
    };
    let services = [("/prod/web", web), ("/slow", slow), ("/idle", Service::default())];
    let services = services.map(|(id, service)| (AppId::new(id), service.into()));
    let node = |number: u8, agent, master, is_leader| NodeAddress {
        name: format!("pi-{number}"),
        ip: IpAddr::from([10, 0, 0, number]),
        agent,
        master,
        is_leader,
    };
    let nodes =
        vec![node(1, true, true, false), node(2, false, true, true), node(3, true, false, false)];
    DnsRecords::of(ServiceTable {
        services: services.into(),
        nodes: nodes.into(),
        ..<_>::default()
    })
}

#[test]
fn names_resolve_to_ready_backends() {
    let names = names();
    let resolve = |name: &str| {
        let addresses = names.addresses(name)?;
        Some(addresses.iter().map(ToString::to_string).collect::<Vec<_>>().join(" "))
    };
    let rows = [
        ("web-prod.marathon.mesos", Some("10.0.0.1 10.0.0.2")),
        ("Web-Prod.Marathon.MESOS.", Some("10.0.0.1 10.0.0.2")),
        ("web-prod.marathon.slave.mesos", Some("10.0.0.1 10.0.0.2")),
        // With no ready backend, the name falls back to the starting ones.
        ("slow.marathon.mesos", Some("fd00::1")),
        ("idle.marathon.mesos", Some("")),
        ("leader.mesos", Some("10.0.0.2")),
        ("marathon.mesos", Some("10.0.0.2")),
        ("master.mesos", Some("10.0.0.1 10.0.0.2")),
        ("master1.mesos", Some("10.0.0.2")),
        ("slave.mesos", Some("10.0.0.1 10.0.0.3")),
        ("mesos", Some("")),
        ("master2.mesos", None),
        ("prod.marathon.mesos", None),
        ("prod-web.marathon.mesos", None),
        ("a.web-prod.marathon.mesos", None),
        ("web-prod.marathon", None),
        ("", None),
        (".", None),
        ("-s0.marathon.mesos", None),
    ];
    for (name, want) in rows {
        assert_eq!(resolve(name).as_deref(), want, "{name}");
    }
}

#[test]
fn virtual_addresses_have_names() {
    let vips = vec![Vip { name: "db.prod".into(), port: 5432 }];
    let port = ServicePort { vips, ..port(None, Protocol::Tcp) };
    let service = Service { ports: vec![port], backends: Vec::new() };
    let services = [(AppId::new("/db"), service.into())].into();
    let names = DnsRecords::of(ServiceTable { services, ..<_>::default() });
    assert!(names.is_vip("DB.prod.marathon.l4lb.thisdcos.directory."));
    for other in ["db.marathon.l4lb.thisdcos.directory", "db.prod.marathon.mesos", "db.prod", ""] {
        assert!(!names.is_vip(other), "{other}");
    }
}

#[test]
fn ports_are_found_by_app_and_by_name() {
    let names = names();
    let resolve = |name: &str| {
        let targets = names.targets(name)?;
        // The target's own name resolves to the same node.
        for target in &targets {
            assert_eq!(names.addresses(&target.name), Some(vec![target.ip]), "{}", target.name);
        }
        Some(targets.iter().map(|target| target.port).collect::<Vec<_>>())
    };
    let rows = [
        ("_web-prod._tcp.marathon.mesos", Some(vec![31_001, 31_001])),
        ("_web-prod._udp.marathon.mesos.", Some(vec![31_002, 31_003])),
        ("_http._web-prod._tcp.marathon.mesos", Some(vec![31_001, 31_001])),
        ("_log._web-prod._udp.marathon.mesos", Some(vec![31_002, 31_003])),
        ("_log._web-prod._tcp.marathon.mesos", Some(vec![])),
        ("_slow._tcp.marathon.slave.mesos", Some(vec![31_009])),
        ("_slow._udp.marathon.mesos", Some(vec![31_009])),
        ("_other._web-prod._tcp.marathon.mesos", None),
        ("_web-prod._sctp.marathon.mesos", None),
        ("web-prod._tcp.marathon.mesos", None),
        ("web-prod.marathon.mesos", None),
    ];
    for (name, want) in rows {
        assert_eq!(resolve(name), want, "{name}");
    }
}

#[test]
fn a_dns_label_is_the_reversed_app_path() {
    let long = format!("/{}/x", "y".repeat(80));
    let rows = [
        ("/web", "web".to_string()),
        ("/prod/eu/Web", "web-eu-prod".to_string()),
        ("/a.b/c", "c-a-b".to_string()),
        (long.as_str(), format!("x-{}", "y".repeat(61))),
    ];
    for (id, want) in rows {
        assert_eq!(label_of(&AppId::new(id)), want);
    }
    // A task's own name is truncated to fit, and still resolves to the task.
    let backend = backend("t", "10.0.0.9", &[1], Readiness::Ready);
    let service = Service { ports: vec![port(None, Protocol::Tcp)], backends: vec![backend] };
    let services = [(AppId::new(long.as_str()), Arc::new(service))].into();
    let names = DnsRecords::of(ServiceTable { services, ..<_>::default() });
    let target = names.targets(&format!("_x-{}._tcp.marathon.mesos", "y".repeat(61)));
    let target = target.expect("the app is known").remove(0);
    assert!(target.name.split('.').all(|part| part.len() <= 63), "{}", target.name);
    assert_eq!(names.addresses(&target.name), Some(vec![target.ip]));
}

#[test]
fn a_scale_to_zero_app_resolves_to_the_gateways_until_a_task_serves() {
    use Readiness::{Draining, Ready, Starting};
    for (readiness, awaits_checks, expected) in [
        (None, false, "[10.0.0.1, 10.0.0.3]"),
        (Some(Draining), false, "[10.0.0.1, 10.0.0.3]"),
        (Some(Starting), true, "[10.0.0.1, 10.0.0.3]"),
        (Some(Starting), false, "[10.0.0.3]"),
        (Some(Ready), true, "[10.0.0.3]"),
    ] {
        let options = PortOptions { wakes: true, awaits_checks, ..PortOptions::default() };
        let task = |readiness| backend("a.instance-1", "10.0.0.3", &[31_001], readiness);
        let service = Service {
            ports: vec![ServicePort { options, ..port(None, Protocol::Tcp) }],
            backends: readiness.map(task).into_iter().collect(),
        };
        let services = [(AppId::new("/a"), service.into())].into();
        let names = DnsRecords::of(ServiceTable { services, ..names().table().clone() });
        let found = names.addresses("a.marathon.mesos").expect("the name");
        assert_eq!(format!("{found:?}"), expected, "{readiness:?}");
    }
}

//! Tests of the names that each kind of client sees.

use super::*;
use crate::model::{Attachment, Ipv4Cidr};
use crate::services::Readiness::{Draining, Ready, Starting};
use crate::services::{
    ClusterNetwork, Member, MemberGroup, OverlayBackend, PortExposure, Readiness, ServicePort, Vip,
};
use ::core::net::Ipv4Addr;
use std::collections::BTreeSet;
use std::sync::Arc;

const NODE: &str = "192.168.1.10";
/// Stand-ins for the clients that are not members. Members are given by their address's last byte.
const LOCAL: u8 = 254;
const REMOTE: u8 = 255;
const OCCUPIED_PORT: u16 = 8080;
const NXDOMAIN: &str = "NXDOMAIN";
const FORWARDED: &str = "forwarded";

fn address(host: u8) -> Ipv4Addr {
    Ipv4Addr::new(10, 64, 0, host)
}

fn group(networks: &[(&str, &str)], tasks: &[(u8, Option<Readiness>)]) -> MemberGroup {
    let attachments = networks.iter().map(|(network, names)| Attachment {
        network: (*network).into(),
        names: names.split(' ').map(String::from).collect(),
        internal: false,
    });
    let tasks = tasks.iter().map(|&(host, readiness)| Member {
        address: address(host),
        hostname: format!("host{host}"),
        readiness,
    });
    MemberGroup { attachments: attachments.collect(), tasks: tasks.collect(), ..<_>::default() }
}

fn table(groups: Vec<(&str, MemberGroup)>) -> ServiceTable {
    let range = Some(Ipv4Cidr::new(address(0), 16));
    let members = groups.into_iter().map(|(id, group)| (AppId::new(id), Arc::new(vec![group])));
    let ip = NODE.parse().unwrap();
    let node = NodeAddress { name: "pi".into(), ip, agent: true, master: true, is_leader: true };
    ServiceTable {
        members: members.collect(),
        cluster: Arc::new(ClusterNetwork { range, ..<_>::default() }),
        nodes: Arc::new(vec![node]),
        ..<_>::default()
    }
}

/// Two projects with a `db` each, and a proxy on both of their networks.
fn projects() -> ServiceTable {
    table(vec![
        ("/a/web", group(&[("a_Default", "web shared")], &[(2, Some(Ready))])),
        ("/a/db", group(&[("a_Default", "db my_db.example.org shared")], &[(3, Some(Ready))])),
        ("/a/idle", group(&[("a_Default", "idle")], &[])),
        ("/b/db", group(&[("b", "db")], &[(4, Some(Ready)), (5, Some(Starting))])),
        ("/proxy", group(&[("b", "proxy"), ("a_Default", "proxy front")], &[(6, None)])),
    ])
}

fn check(table: ServiceTable, rows: &[(u8, &str, &str)]) {
    let records = DnsRecords::of(table);
    for &(from, name, expected) in rows {
        let client = match from {
            LOCAL => DnsClient::Local,
            REMOTE => DnsClient::Remote,
            host => DnsClient::Member(records.member(address(host).into()).unwrap()),
        };
        let (server, occupied_ports) = (NODE.parse().unwrap(), &BTreeSet::from([OCCUPIED_PORT]));
        let found = match records.lookup(&DnsQuery {
            name,
            client,
            server,
            occupied_ports,
            unreachable: &<_>::default(),
        }) {
            None => FORWARDED.into(),
            Some(answer) if !answer.exists => NXDOMAIN.into(),
            Some(answer) => {
                let addresses = answer.addresses.iter().map(ToString::to_string);
                let targets =
                    answer.targets.iter().map(|target| format!("{}:{}", target.name, target.port));
                addresses.chain(targets).chain(answer.pointer).collect::<Vec<_>>().join(" ")
            }
        };
        assert_eq!(found, expected, "{name} for {from}");
    }
}

#[test]
fn names_exist_only_within_their_networks() {
    let rows = [
        (2, "db", "10.64.0.3"),
        (2, "db.a_default", "10.64.0.3"),
        (2, "my_db.example.org", "10.64.0.3"),
        (2, "shared", "10.64.0.2 10.64.0.3"),
        (2, "front", "10.64.0.6"),
        (2, "idle", ""),
        (2, "host3", "10.64.0.3"),
        (2, "host3.a_default", "10.64.0.3"),
        (2, "host4", FORWARDED),
        (2, "db.b", FORWARDED),
        (2, "dba_default", FORWARDED),
        (2, "", FORWARDED),
        (4, "db", "10.64.0.4"),
        (4, "host5", "10.64.0.5"),
        (4, "web", FORWARDED),
        (4, "front", FORWARDED),
        (6, "db", "10.64.0.4"),
        (6, "db.a_default", "10.64.0.3"),
        (6, "web", "10.64.0.2"),
        (LOCAL, "db", FORWARDED),
        (REMOTE, "db.b", FORWARDED),
    ];
    check(projects(), &rows);
}

#[test]
fn a_name_resolves_to_the_most_usable_tasks() {
    let tasks =
        [(3, Some(Draining)), (4, None), (5, Some(Starting)), (6, Some(Ready)), (7, Some(Ready))];
    let expected = ["", "10.64.0.3", "10.64.0.4", "10.64.0.5", "10.64.0.6", "10.64.0.6 10.64.0.7"];
    for (count, expected) in expected.into_iter().enumerate() {
        let client = ("/client", group(&[("n", "client")], &[(2, None)]));
        let db = ("/db", group(&[("n", "db")], &tasks[..count]));
        check(table(vec![client, db]), &[(2, "db", expected)]);
    }
}

#[test]
fn an_app_that_scales_to_zero_resolves_to_its_vip_for_other_apps() {
    let mut lazy = group(&[("n", "lazy")], &[(3, Some(Ready))]);
    lazy.vip = Some(Ipv4Addr::new(240, 0, 0, 9));
    let mut table =
        table(vec![("/client", group(&[("n", "client")], &[(2, None)])), ("/lazy", lazy)]);
    table.services.insert(AppId::new("/lazy"), Arc::default());
    let rows = [
        (2, "lazy", "240.0.0.9"),
        (2, "lazy.marathon.mesos", "240.0.0.9"),
        (2, "host3", "10.64.0.3"),
        (3, "lazy", "10.64.0.3"),
    ];
    check(table, &rows);
}

#[test]
fn reverse_lookups_in_the_cluster_range_are_answered_locally() {
    let rows = [
        (2, "3.0.64.10.in-addr.arpa", "host3.a_Default"),
        (2, "4.0.64.10.in-addr.arpa", NXDOMAIN),
        (2, "99.0.64.10.in-addr.arpa", NXDOMAIN),
        (2, "9.0.0.240.in-addr.arpa", NXDOMAIN),
        (2, "1.1.168.192.in-addr.arpa", FORWARDED),
        (LOCAL, "3.0.64.10.in-addr.arpa", NXDOMAIN),
    ];
    check(projects(), &rows);
}

#[test]
fn mesos_names_give_task_addresses_unless_the_app_has_ports_on_nodes() {
    let mut table = projects();
    for (id, host, host_port) in [("/a/db", 3, 0), ("/a/web", 2, 31_000)] {
        let backend = Backend {
            task_id: TaskId::new(id),
            ip: NODE.parse().unwrap(),
            ports: vec![host_port],
            readiness: Ready,
            weight: 1,
            overlay: Some(OverlayBackend { address: address(host), ports: vec![80] }),
        };
        let ports = vec![ServicePort::new(None, Protocol::Tcp, 0)];
        table.services.insert(AppId::new(id), Service { ports, backends: vec![backend] }.into());
    }
    let rows = [
        (6, "db-a.marathon.mesos", "10.64.0.3"),
        (6, "db-a.marathon.slave.mesos", NODE),
        (6, "db-a.marathon.autoip.dcos.thisdcos.directory", "10.64.0.3"),
        (6, "db-a.marathon.agentip.dcos.thisdcos.directory", NODE),
        (6, "web-a.marathon.mesos", NODE),
        (6, "web-a.marathon.autoip.dcos.thisdcos.directory", NODE),
        (6, "web-a.marathon.containerip.dcos.thisdcos.directory", "10.64.0.2"),
        (6, "other.marathon.containerip.dcos.thisdcos.directory", NXDOMAIN),
        (4, "db-a.marathon.mesos", NODE),
        (4, "db-a.marathon.containerip.dcos.thisdcos.directory", ""),
        (LOCAL, "db-a.marathon.mesos", NODE),
    ];
    check(table, &rows);
}

#[test]
fn a_vip_name_never_resolves_to_another_app() {
    let mut table = projects();
    let mut add = |name: &str, number: u16, change: fn(&mut ServicePort)| {
        let mut port = ServicePort::new(None, Protocol::Tcp, 0);
        port.vips = vec![Vip { name: name.into(), port: number }];
        change(&mut port);
        let service = Service { ports: vec![port], backends: Vec::new() };
        table.services.insert(AppId::new(format!("/{name}")), service.into());
    };
    add("one.prod", 5432, |_| ());
    add("two", 5432, |port| _ = port.conflicts.insert(5432, AppId::new("/one.prod")));
    add("api", OCCUPIED_PORT, |_| ());
    add("closed", 22, |port| port.options.open_to = PortExposure::Nobody);
    add("private", 5432, |port| port.networks = vec!["b".into()]);
    let vip = |name: &str| Vip { name: name.into(), port: 0 }.address().to_string();
    assert_ne!(vip("one.prod"), vip("two"));
    for (from, name, expected) in [
        (LOCAL, "one.prod", vip("one.prod").as_str()),
        (LOCAL, "two", &vip("two")),
        (2, "api", &vip("api")),
        (REMOTE, "one.prod", NODE),
        (REMOTE, "two", ""),
        (REMOTE, "api", ""),
        (REMOTE, "closed", ""),
        (4, "private", &vip("private")),
        (2, "private", NXDOMAIN),
        (LOCAL, "private", NXDOMAIN),
        (REMOTE, "private", NXDOMAIN),
        (LOCAL, "prod", ""),
        (LOCAL, "unknown", NXDOMAIN),
    ] {
        let name = format!("{name}.marathon.l4lb.thisdcos.directory");
        check(table.clone(), &[(from, &name, expected)]);
    }
}

#[test]
fn the_cluster_has_the_records_of_mesos_dns() {
    let rows = [
        (REMOTE, "_leader._tcp.mesos", "leader.mesos:8080"),
        (REMOTE, "_master._udp.mesos", "master.mesos:8080"),
        (REMOTE, "_slave._tcp.mesos", "slave.mesos:8080"),
        (REMOTE, "_framework._tcp.marathon.mesos", "marathon.mesos:8080"),
        (REMOTE, "ns1.mesos", NODE),
        (REMOTE, "_tcp.mesos", ""),
        (REMOTE, "_tcp.marathon.mesos", ""),
        (REMOTE, "marathon.slave.mesos", ""),
        (REMOTE, "l4lb.thisdcos.directory", ""),
        (REMOTE, "_sctp.marathon.mesos", NXDOMAIN),
        (REMOTE, "notmesos", FORWARDED),
    ];
    check(projects(), &rows);
}

#[test]
fn a_service_address_stands_for_the_tasks_of_its_app() {
    let service = |host, is_single, group| MemberGroup {
        service: Some(crate::services::ServiceAddress { address: address(host), is_single }),
        ..group
    };
    let replicas = [(3, Some(Ready)), (4, Some(Starting)), (5, None)];
    let table = table(vec![
        ("/web", service(102, true, group(&[("n", "web")], &[(2, Some(Ready))]))),
        ("/api", service(103, false, group(&[("n", "api")], &replicas))),
        ("/stopped", service(104, true, group(&[("n", "stopped")], &[]))),
    ]);
    check(
        table,
        &[
            (2, "api", "10.64.0.103"),
            (2, "stopped", "10.64.0.104"),
            (2, "web", "10.64.0.2"),
            (3, "web", "10.64.0.102"),
            (3, "api.n", "10.64.0.103"),
            (2, "tasks.api", "10.64.0.3 10.64.0.4"),
        ],
    );
}

//! Tests of networks: their lifetime, the allocation of subnets and addresses, and peering.

use crate::harness::{TestCluster, agent, app, node, resident};
use bramble_core::command::{AppChange, Command, Rejection};
use bramble_core::model::LABEL_PROJECT;
use bramble_core::model::*;
use bramble_core::scheduler::Reason;
use bramble_core::services::{self, ServiceTable, Topology};
use bramble_core::taskenv;
use proptest::prelude::*;
use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

fn cidr(text: &str) -> Ipv4Cidr {
    Ipv4Cidr::parse(text).expect("a range")
}

/// Returns agent `n{number}`, which supports networks.
fn peer(number: usize) -> Agent {
    let tunnel = Some(TunnelEndpoint { port: 7444, ..<_>::default() });
    Agent { tunnel, ..agent(&format!("n{number}"), 64_000, 65_536) }
}

pub fn cluster_of(agents: usize) -> TestCluster {
    TestCluster::with((0..agents).map(peer).collect())
}

pub fn on(network: &str, app: App) -> App {
    let networks = vec![Network::Container { name: Some(network.into()), labels: BTreeMap::new() }];
    App { networks, port_definitions: vec![], ..app }
}

fn pinned(app: App, number: usize) -> App {
    let value = Some(format!("n{number}"));
    App {
        constraints: vec![Constraint { field: "hostname".into(), operator: Operator::Like, value }],
        ..app
    }
}

/// Adds a port mapping with the label `BRAMBLE_SERVICE`, if given.
pub fn with_port(mut app: App, host_port: Option<u16>, service: Option<&str>) -> App {
    let container = app.container.get_or_insert(Container {
        kind: ContainerKind::Mesos,
        docker: None,
        port_mappings: None,
        volumes: vec![],
        linux_info: None,
    });
    let mappings = container.port_mappings.get_or_insert_default();
    mappings.push(PortMapping {
        container_port: 80 + mappings.len() as u16,
        host_port,
        service_port: 0,
        protocol: Protocol::Tcp,
        name: None,
        labels: service.map(|value| ("BRAMBLE_SERVICE".into(), value.into())).into_iter().collect(),
        network_names: vec![],
    });
    app
}

pub fn deploy(cluster: &mut TestCluster, app: App) {
    let exists = cluster.state.apps.contains_key(&app.id);
    let _ = if exists { cluster.update(app) } else { cluster.create(app) };
    cluster.finish();
}

fn remove_app(cluster: &mut TestCluster, id: &str) {
    cluster.change(vec![AppChange::Remove(AppId::new(id))], true).expect("the app is removed");
    cluster.finish();
}

fn remove_network(cluster: &mut TestCluster, name: &str) -> Result<(), Rejection> {
    cluster.apply(Command::RemoveNetwork { name: name.into() }).map(drop)
}

fn set_range(cluster: &mut TestCluster, range: &str) {
    let settings = ClusterSettings { network_range: Some(cidr(range)), ..<_>::default() };
    cluster.must(Command::PutSettings { settings });
}

fn networks(cluster: &TestCluster) -> Vec<&str> {
    cluster.state.overlay.networks.keys().map(String::as_str).collect()
}

fn addresses(cluster: &TestCluster, id: &str) -> Vec<Ipv4Addr> {
    cluster
        .instances(id)
        .iter()
        .filter_map(|instance| Some(instance.task_address()?.address))
        .collect()
}

fn table(cluster: &TestCluster) -> ServiceTable {
    let (state, now) = (&cluster.state, Time(cluster.clock));
    ServiceTable {
        services: services::TableBuilder::of(state, now).services,
        members: services::TableBuilder::of(state, now).members,
        cluster: services::cluster_network(state, now).0.into(),
        ..<_>::default()
    }
}

/// Returns the tunnels of the cluster as `a-b`, and checks that both ends want each of them.
fn tunnels(cluster: &TestCluster) -> Vec<String> {
    let table = table(cluster);
    let peers = |id| (id, Topology::of(&table, id).expect("a subnet").peers);
    let all: BTreeMap<&AgentId, BTreeSet<AgentId>> =
        cluster.state.agents.keys().map(peers).collect();
    let mut tunnels = Vec::new();
    for (id, peer) in all.iter().flat_map(|(id, peers)| peers.iter().map(move |peer| (*id, peer))) {
        assert!(all[peer].contains(id), "{id} peers with {peer}, but not the reverse");
        tunnels.extend((id < peer).then(|| format!("{id}-{peer}")));
    }
    tunnels
}

fn put_behind_nat(cluster: &mut TestCluster, number: usize) {
    let mut agent = peer(number);
    agent.tunnel.as_mut().expect("a tunnel").observed_ip = Some([192, 0, 2, 1].into());
    cluster.must(Command::RegisterAgent { agent });
}

#[test]
fn first_use_creates_the_network_and_chooses_a_free_range() {
    let mut crowded = peer(1);
    crowded.tunnel.as_mut().expect("a tunnel").host_networks = vec![cidr("10.177.0.0/24")];
    let mut cluster = TestCluster::with(vec![peer(0), crowded]);
    deploy(&mut cluster, app("/host", 1));
    assert_eq!((cluster.state.overlay.range, cluster.state.overlay.subnets.len()), (None, 0));
    deploy(&mut cluster, on("back", app("/db", 1)));
    assert_eq!(cluster.state.overlay.networks["back"].origin, NetworkOrigin::FirstUse);
    assert_eq!(cluster.state.overlay.range, Some(cidr("10.112.0.0/12")));
    assert_eq!((addresses(&cluster, "/db").len(), addresses(&cluster, "/host").len()), (1, 0));
    remove_app(&mut cluster, "/db");
    assert_eq!(networks(&cluster), ["back"]);
}

#[test]
fn a_network_is_in_use_while_a_definition_or_a_task_is_on_it() {
    let mut cluster = cluster_of(1);
    let in_use =
        |user: AppId| Err(Rejection::NetworkInUse { name: "old".into(), users: vec![user] });
    deploy(&mut cluster, on("old", app("/db", 1)));
    assert_eq!(remove_network(&mut cluster, "old"), in_use(AppId::new("/db")));
    cluster.update(on("new", app("/db", 1)));
    assert_eq!(remove_network(&mut cluster, "old"), in_use(AppId::new("/db")));
    cluster.finish();
    assert_eq!(remove_network(&mut cluster, "old"), Ok(()));
    assert_eq!(remove_network(&mut cluster, "old"), Err(Rejection::NetworkUnknown("old".into())));

    let name = JobName::new("dump");
    let schedule = bramble_core::jobs::parse("R/1970-01-01T01:00:00Z/PT1H", "", Time(0));
    let trigger = Trigger::Schedule(schedule.expect("a schedule"));
    let job = Box::new(Job::new(name.clone(), trigger, on("old", app("/x", 1))));
    cluster.must(Command::PutJob { job, next: None, left: None, counts: <_>::default() });
    assert_eq!(remove_network(&mut cluster, "old"), in_use(name.path()));
}

#[test]
fn the_networks_of_a_project_go_with_their_last_app() {
    let mut cluster = cluster_of(1);
    let service = |id: &str, network: &str| {
        let mut app = on(network, app(id, 1));
        app.labels.insert(LABEL_PROJECT.into(), "shop".into());
        app
    };
    let labels = BTreeMap::new();
    cluster.must(Command::CreateNetwork { name: "external".into(), internal: false, labels });
    for (id, network) in [("/a", "shop_default"), ("/b", "shop_default"), ("/c", "external")] {
        deploy(&mut cluster, service(id, network));
    }
    remove_app(&mut cluster, "/a");
    remove_app(&mut cluster, "/c");
    assert_eq!(networks(&cluster), ["external", "shop_default"]);
    deploy(&mut cluster, service("/b", "shop_back"));
    assert_eq!(networks(&cluster), ["external", "shop_back"]);
    remove_app(&mut cluster, "/b");
    assert_eq!(networks(&cluster), ["external"]);
}

#[test]
fn an_app_from_before_networks_stays_on_the_bridge_until_it_is_redeployed() {
    let mut cluster = TestCluster::empty();
    cluster.must(Command::RaiseLevel { level: 6 });
    cluster.must(Command::AdmitNode { node: node("n0") });
    cluster.must(Command::RegisterAgent { agent: peer(0) });
    for id in ["/changed", "/restarted"] {
        deploy(&mut cluster, on("back", app(id, 1)));
    }
    assert!(cluster.state.overlay.is_default(), "an older master would drop these fields");
    cluster.must(Command::RaiseLevel { level: 7 });
    cluster.must(Command::RegisterAgent { agent: peer(0) });
    deploy(&mut cluster, on("back", app("/changed", 2)));
    assert_eq!((networks(&cluster).len(), cluster.state.task_addresses().len()), (0, 0));

    deploy(&mut cluster, App { cmd: Some("new".into()), ..on("back", app("/changed", 2)) });
    assert_eq!(
        (addresses(&cluster, "/changed").len(), addresses(&cluster, "/restarted").len()),
        (2, 0)
    );
    cluster.change(vec![AppChange::Restart(AppId::new("/restarted"))], false).expect("restarts");
    cluster.finish();
    assert_eq!(addresses(&cluster, "/restarted").len(), 1);
}

#[test]
fn addresses_are_unique_and_return_to_their_instance() {
    let mut cluster = cluster_of(1);
    deploy(&mut cluster, on("a", app("/many", 20)));
    deploy(&mut cluster, on("b", resident("/db", 1, 1)));
    let subnet = cluster.state.overlay.subnets[&AgentId::new("n0")].cidr;
    let expected: BTreeSet<Ipv4Addr> = (2..23).map(|offset| subnet.nth(offset)).collect();
    assert_eq!(cluster.state.task_addresses(), expected);

    let (id, before) = (cluster.instances("/db")[0].id.clone(), addresses(&cluster, "/db"));
    cluster.report(&id, TaskState::Failed, None);
    assert!(addresses(&cluster, "/db").is_empty());
    cluster.finish();
    assert_eq!(addresses(&cluster, "/db"), before);

    // Clients may still have the released addresses in their caches.
    remove_app(&mut cluster, "/many");
    deploy(&mut cluster, on("a", app("/next", 1)));
    assert_eq!(addresses(&cluster, "/next"), [subnet.nth(23)]);
}

#[test]
fn a_full_subnet_holds_back_only_tasks_on_networks() {
    let mut cluster = TestCluster::with(vec![peer(0)]);
    set_range(&mut cluster, "10.64.0.0/24");
    deploy(&mut cluster, on("back", app("/full", 13)));
    cluster.create(on("back", app("/late", 1)));
    cluster.create(app("/host", 2));
    cluster.settle();
    let placement = cluster.place();
    assert_eq!(placement.decisions.len(), 2);
    let reasons: Vec<_> =
        placement.refused[0].per_agent.iter().map(|(_, all)| all.clone()).collect();
    let full = Reason::AddressesExhausted { subnet: Some(cidr("10.64.0.0/28")) };
    assert_eq!(reasons, [vec![full]]);
    deploy(&mut cluster, on("back", app("/full", 12)));
    assert_eq!((addresses(&cluster, "/late").len(), cluster.state.task_addresses().len()), (1, 13));
}

#[test]
fn one_pass_assigns_no_more_tasks_than_a_subnet_has_addresses() {
    let mut cluster = cluster_of(1);
    set_range(&mut cluster, "10.64.0.0/24");
    cluster.create(on("back", app("/many", 15)));
    cluster.settle();
    let demands = cluster.state.demands(Time(cluster.clock));
    let policy = bramble_core::scheduler::Policy::default();
    let assignments =
        bramble_core::scheduler::place(&cluster.offers(), &demands, &policy).decisions;
    cluster.must(Command::Assign { assignments });
    let placed =
        cluster.instances("/many").iter().filter(|instance| instance.task.is_some()).count();
    assert_eq!((placed, cluster.state.task_addresses().len()), (13, 13));
    assert!(cluster.place().decisions.is_empty());
}

#[test]
fn the_default_range_has_room_for_a_thousand_nodes() {
    let mut cluster = cluster_of(0);
    cluster.must(Command::CheckTunnels);
    for agent in (0..1000).map(peer) {
        cluster
            .must(Command::AdmitNode { node: Node { role: NodeRole::Agent, ..node(&agent.name) } });
        cluster.must(Command::RegisterAgent { agent });
    }
    let subnets: BTreeSet<Ipv4Cidr> =
        cluster.state.overlay.subnets.values().map(|subnet| subnet.cidr).collect();
    assert_eq!(subnets.len(), 1000);
    assert!(
        subnets.iter().all(|subnet| subnet.prefix() == 22 && cidr("10.176.0.0/12").covers(*subnet))
    );
    // A check of a cluster of this size tests only the tunnels to the two relays.
    assert_eq!(tunnels(&cluster).len(), 2 * 998 + 1);
}

#[test]
fn a_new_range_replaces_only_the_tasks_on_networks() {
    let mut cluster = cluster_of(2);
    for app in [on("a", app("/web", 3)), on("a", resident("/db", 1, 1)), app("/host", 1)] {
        deploy(&mut cluster, app);
    }
    let before = cluster.state.instances.clone();
    set_range(&mut cluster, "10.176.0.0/12");
    assert_eq!(cluster.state.instances, before, "the effective range is the same");
    let (host, db) = (cluster.instances("/host")[0].clone(), cluster.instances("/db")[0].clone());
    set_range(&mut cluster, "10.64.0.0/16");
    cluster.finish();
    let all = cluster.state.task_addresses();
    assert!(
        all.len() == 4 && all.iter().all(|address| cidr("10.64.0.0/16").contains(*address)),
        "{all:?}"
    );
    assert_eq!(cluster.instances("/host"), [&host]);
    assert_eq!(cluster.instances("/db")[0].reservation, db.reservation);
}

#[test]
fn a_removed_node_loses_its_tunnels_and_frees_its_subnet() {
    let mut cluster = cluster_of(17);
    set_range(&mut cluster, "10.64.0.0/24");
    cluster.must(Command::CheckTunnels);
    let (removed, last) = (AgentId::new("n0"), AgentId::new("n9"));
    let lacking =
        BTreeMap::from([(last.clone(), Ineligibility::AddressesExhausted { subnet: None })]);
    assert_eq!(cluster.state.agents_without_addresses(), lacking);
    let subnet = cluster.state.overlay.subnets[&removed].cidr;
    cluster.remove_node("n0");
    assert_eq!(cluster.state.overlay.subnets[&last].cidr, subnet);
    assert!(table(&cluster).cluster.nodes.iter().all(|node| node.id != removed));
}

#[test]
fn only_nodes_that_need_each_other_are_peers() {
    let mut cluster = cluster_of(5);
    for (id, network, number) in [("/a", "one", 2), ("/b", "one", 3), ("/c", "two", 4)] {
        deploy(&mut cluster, pinned(on(network, app(id, 1)), number));
    }
    assert_eq!(tunnels(&cluster), ["n2-n3"]);
    cluster.must(Command::CheckTunnels);
    assert_eq!(tunnels(&cluster).len(), 10);
    cluster.clock += 60_000;
    assert_eq!(tunnels(&cluster), ["n2-n3"]);

    put_behind_nat(&mut cluster, 3);
    assert_eq!(tunnels(&cluster), ["n0-n2", "n0-n3", "n1-n2", "n1-n3", "n2-n3"]);
    cluster.must(Command::RegisterAgent { agent: peer(3) });

    // Every gateway must reach a published port.
    deploy(&mut cluster, with_port(pinned(on("two", app("/c", 1)), 4), None, None));
    assert_eq!(tunnels(&cluster), ["n2-n3"]);
    deploy(&mut cluster, with_port(pinned(on("two", app("/c", 1)), 4), None, Some("network")));
    assert_eq!(tunnels(&cluster), ["n0-n4", "n1-n4", "n2-n3", "n2-n4", "n3-n4"]);
}

#[test]
fn a_restricted_host_port_stays_closed() {
    let mut cluster = cluster_of(1);
    let app = with_port(on("back", app("/db", 1)), None, None);
    deploy(&mut cluster, with_port(with_port(app, Some(0), Some("cluster")), Some(0), None));
    let (instance, app) = (cluster.instances("/db")[0], &cluster.stored("/db").app);
    let host_ports = &instance.task.as_ref().expect("a task").ports;
    let spec = taskenv::assignment(app, instance).expect("an assignment").spec;
    let TaskNetwork::Bridge(published) = spec.network else { panic!("{:?}", spec.network) };
    let open: Vec<_> = published.iter().map(|port| (port.host_port, port.tcp)).collect();
    assert_eq!(open, [(host_ports[0], false), (host_ports[1], true)]);
    assert_eq!(services::closed_host_ports(&cluster.state, instance), [host_ports[0]]);
    assert_eq!(services::published_service_ports(&cluster.state, app), app.service_ports()[1..]);

    let table = table(&cluster);
    let backend = &table.services[&app.id].backends[0];
    assert_eq!(backend.ports, [0, host_ports[1]]);
    assert_eq!(backend.overlay.as_ref().expect("an address").ports, [81, 82]);
    let served = Topology::of(&table, &AgentId::new("n0")).expect("a subnet").served;
    assert_eq!(served.iter().map(|(.., port)| *port).collect::<Vec<_>>(), [81, 82]);
}

proptest! {
    #![proptest_config(crate::harness::cases(64))]

    #[test]
    fn peering_is_symmetric_and_connects_all_members(
        tasks in prop::collection::vec((0..3_u8, 0..6_usize, prop::bool::weighted(0.15)), 1..7),
        behind_nat in prop::collection::btree_set(0..6_usize, 0..=6),
        check in prop::bool::weighted(0.2),
    ) {
        let mut cluster = cluster_of(6);
        behind_nat.into_iter().for_each(|number| put_behind_nat(&mut cluster, number));
        for (index, (network, number, published)) in tasks.iter().enumerate() {
            let app = pinned(on(&format!("net{network}"), app(&format!("/a{index}"), 1)), *number);
            deploy(&mut cluster, with_port(app, published.then_some(0), None));
        }
        if check {
            cluster.must(Command::CheckTunnels);
        }
        let tunnels = tunnels(&cluster);
        for (network, number, _) in &tasks {
            for (_, other, _) in tasks.iter().filter(|entry| entry.0 == *network && entry.1 > *number) {
                let tunnel = format!("n{number}-n{other}");
                prop_assert!(tunnels.contains(&tunnel), "{tunnel} is not in {tunnels:?}");
            }
        }
    }
}

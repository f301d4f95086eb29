use super::*;
use bramble_core::model::AppId;

fn plan(ports: &[(u16, &[&str], PortOptions)]) -> Plan {
    let target = |(port, servers, options): &(u16, &[&str], PortOptions)| {
        let server = |address: &&str| ResolvedBackend {
            address: address.parse().expect("an address"),
            task: 1,
            weight: 1,
        };
        let servers = servers.iter().map(server).collect();
        let app = Some(AppId::new("/web"));
        let target = Target { app, options: *options, servers, ..Target::default() };
        ((Transport::Tcp, *port), target.into())
    };
    Plan { ports: ports.iter().map(target).collect(), ..Plan::default() }
}

fn rules(plan: &Plan, forwards: bool) -> Ruleset {
    let relays = RelayPorts { tcp: 4000, udp: BTreeMap::new() };
    let internal_networks = &["10.0.0.0/24".to_string()];
    Ruleset::of(
        plan,
        &Environment { relays: &relays, internal_networks, forwards, with_ports: true },
    )
}

#[test]
fn the_kernel_routes_to_tasks_where_possible() {
    let least_connections = PortOptions { balance: Balance::LeastConnections, ..<_>::default() };
    let cluster_only = PortOptions { open_to: PortExposure::Cluster, ..<_>::default() };
    let plan = plan(&[
        (80, &["10.0.0.2:31000", "10.0.0.3:31000"], <_>::default()),
        (81, &["10.0.0.2:31001"], least_connections),
        (82, &["[fd00::2]:31002"], <_>::default()),
        (83, &["10.0.0.2:31003"], cluster_only),
    ]);
    let text = rules(&plan, true).script("inet t", None);
    let rule = |text: &str, chain: &str| -> Vec<String> {
        let start = format!("add rule inet t {chain} ");
        text.lines().filter_map(|line| line.strip_prefix(&start)).map(str::to_string).collect()
    };
    let relayed = "meta l4proto tcp redirect to :4000";
    let backends = "0 : 10.0.0.2 . 31000, 1 : 10.0.0.3 . 31000";
    let dnat_rule = |count: u8, to: &str| {
        format!(
            "meta nfproto ipv4 meta l4proto tcp dnat ip to numgen random mod {count} map {{ {to} }}"
        )
    };
    assert_eq!(rule(&text, "tcp_80"), [dnat_rule(2, backends), relayed.into()]);
    assert_eq!(rule(&text, "tcp_relay_4000"), [relayed]);
    let internal_only = "meta nfproto ipv4 ip saddr != @inside return".to_string();
    assert_eq!(
        rule(&text, "tcp_83"),
        [internal_only, dnat_rule(1, "0 : 10.0.0.2 . 31003"), relayed.into()]
    );
    assert!(text.contains("81 : goto tcp_relay_4000, 82 : goto tcp_relay_4000"), "{text}");
    // A firewall drops the packets that this host forwards.
    let text = rules(&plan, false).script("inet t", None);
    assert!(!text.contains("numgen") && text.contains("80 : goto tcp_relay_4000"), "{text}");
}

#[test]
fn an_internal_app_does_not_restrict_a_port_with_http_routes() {
    let cluster_only = PortOptions { open_to: PortExposure::Cluster, ..<_>::default() };
    let mut plan = plan(&[(80, &["10.0.0.2:31000"], cluster_only)]);
    let is_restricted =
        |plan: &Plan| rules(plan, true).script("inet t", None).contains("@inside return");
    assert!(is_restricted(&plan));
    for target in plan.ports.values_mut() {
        Arc::make_mut(target).kind = PortKind::Http;
    }
    assert!(!is_restricted(&plan));
}

#[test]
fn updates_are_incremental() {
    let before = rules(&plan(&[(80, &["10.0.0.2:31000"], <_>::default())]), true);
    assert_eq!(before.script("inet t", Some(&before)), "");
    let web = (80, &["10.0.0.3:31000"][..], <_>::default());
    let extended = rules(&plan(&[web, (81, &["10.0.0.2:31001"], <_>::default())]), true);
    let text = extended.script("inet t", Some(&before));
    assert!(text.starts_with("flush chain inet t tcp_80\n"), "{text}");
    assert!(text.contains("add chain inet t tcp_81\n"), "{text}");
    assert!(text.contains("delete element inet t remote { 10.0.0.2 . 31000 }"), "{text}");
    assert!(!text.contains("delete table"), "{text}");
    let removal = before.script("inet t", Some(&extended));
    assert!(removal.ends_with("delete chain inet t tcp_81\n"), "{removal}");
}

#[test]
fn only_backends_on_other_nodes_are_masqueraded() {
    let servers = ["10.0.0.1:31000", "10.228.0.2:80", "10.176.0.2:80", "10.0.0.2:31000"];
    let mut plan = plan(&[(80, &servers, <_>::default())]);
    plan.addresses.host.insert([10, 0, 0, 1].into());
    plan.addresses.bridge = Ipv4Cidr::parse("10.228.0.0/22");
    plan.addresses.overlay = Ipv4Cidr::parse("10.176.0.0/22");
    let text = rules(&plan, true).script("inet t", None);
    assert!(text.contains("add element inet t remote { 10.0.0.2 . 31000 }"), "{text}");
}

#[test]
fn an_isolated_port_has_a_rule_only_for_local_processes() {
    let cluster_only = PortOptions { open_to: PortExposure::Cluster, ..<_>::default() };
    let mut plan = plan(&[(80, &["10.176.4.2:80"], cluster_only)]);
    plan.ports.values_mut().for_each(|target| Arc::make_mut(target).is_isolated = true);
    let text = rules(&plan, true).script("inet t", None);
    assert!(text.contains("tcp_ports { 80 : 4000 }") && !text.contains("80 : goto"), "{text}");
}

#[test]
fn the_first_vip_replaces_the_table_to_add_its_filter_chains() {
    let mut plan = plan(&[(80, &["10.0.0.2:31000"], <_>::default())]);
    let before = rules(&plan, true);
    assert!(!before.script("inet t", None).contains("type filter"));
    plan.vips.addresses.insert([240, 0, 0, 1].into());
    let text = rules(&plan, true).script("inet t", Some(&before));
    assert!(
        text.contains("chain vip_forwarded") && text.contains("add chain inet t tcp_80"),
        "{text}"
    );
}

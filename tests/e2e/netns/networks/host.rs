//! A node beside other software on its host: a saved firewall, a VPN, a second LAN and a home router.

use super::{PORT, configure_host, curl, deploy, on_host, responder, server, wait_connected};
use crate::netns::cluster::{Cluster, hosts};
use crate::netns::overlay_ports::{Process, container_app, start_task};
use crate::netns::services::server_reply;
use bramble_tests::lab::Host;
use bramble_tests::{OBSERVATION_PERIOD, e2e, require_programs, throughout};
use serde_json::json;

#[e2e(slots = 2)]
fn changed_tables_and_a_vpns_routing_table_do_not_cut_tasks_off() {
    let cluster = Cluster::form(1, 1);
    let mut web = server(&cluster, "/web", &["back"], &[0]);
    web["container"] =
        json!({"type": "MESOS", "portMappings": [{"containerPort": PORT, "hostPort": 31_500}]});
    let db = deploy(&cluster, &server(&cluster, "/db", &["back"], &[1]));
    let saved = cluster.lab.node(0).root().join("saved.nft");
    let first = deploy(&cluster, &server(&cluster, "/first", &["back"], &[0]));
    configure_host(
        &cluster,
        0,
        &format!("(echo flush ruleset; nft list ruleset) > {}", saved.display()),
    );
    let web = deploy(&cluster, &web);
    let published = curl(&format!("{}:31500", cluster.lab.address(0)));
    for damage in [
        format!("nft -f {}", saved.display()),
        "nft flush chain ip bramble_overlay members; nft flush map ip $(nft list tables | grep -o 'bramble_bramble.*') tcp_ports"
            .into(),
        "ip rule add pref 5270 lookup 52; ip route add blackhole default table 52; \
         ip route add throw 10.77.0.0/24 table 52"
            .into(),
    ] {
        configure_host(&cluster, 0, &damage);
        wait_connected(&cluster, [&web[&0], &first[&0], &db[&1]]);
        cluster.wait_for(&damage, || responder(&on_host(&cluster, 1, &published)));
    }
    // The owners of the tables must not take each other's changes for damage.
    let repairs = || cluster.lab.node(0).log().matches("has changed an nftables table").count();
    throughout(OBSERVATION_PERIOD, "a bounded number of repairs", || repairs() <= 6);
}

#[e2e(slots = 2)]
fn a_node_routes_for_other_hosts_only_on_request() {
    let mut plans = hosts(1, 0);
    plans.extend(["left", "right"].map(|name| Host::new(name, "up")));
    let mut cluster = Cluster::of(plans, 1);
    configure_host(&cluster, 0, "busybox sysctl -w net.ipv4.ip_forward=0");
    cluster.start_some(1);
    let node = cluster.lab.address(0);
    // The node is the only way between two subnets.
    configure_host(
        &cluster,
        0,
        "busybox sysctl -w net.ipv4.conf.all.send_redirects=0 net.ipv4.conf.eth0.send_redirects=0",
    );
    for (host, other) in [(1, 2), (2, 1)] {
        configure_host(
            &cluster,
            0,
            &format!("ip route add 10.99.0.{host} via {}", cluster.lab.address(host)),
        );
        configure_host(
            &cluster,
            host,
            &format!(
                "ip address add 10.99.0.{host} dev lo; ip route add 10.99.0.{other} via {node} src 10.99.0.{host}"
            ),
        );
    }
    let task = deploy(&cluster, &server(&cluster, "/web", &["back"], &[0]));
    for (setting, routes) in [("false", false), ("true", true), ("default", false)] {
        cluster.lab.node(0).succeeds(&["settings", &format!("forward-all={setting}")]);
        cluster.wait_for(setting, || {
            (on_host(&cluster, 1, "busybox ping -c 1 -W 1 10.99.0.2").status.success() == routes)
                .then_some(())
        });
        let outside = task[&0].run(&format!("busybox ping -c 1 {}", cluster.lab.address(1)));
        assert!(outside.status.success(), "{outside:?}");
    }
}

#[e2e(slots = 3, seconds = 30)]
fn a_public_master_follows_the_leader_to_its_routers_new_address() {
    let mut plans = hosts(2, 0);
    plans[1] = plans[1].clone().behind_router();
    plans.push(Host::new("master3", "up"));
    let mut cluster = Cluster::form_with_hosts(plans, 3);
    cluster.wait_for("a leader behind the router", || {
        let masters = cluster.try_get(0, "/v1/bramble/masters")?;
        if masters.as_array()?.iter().find(|master| master["leader"] == true)?["name"] == "master2"
        {
            return Some(());
        }
        cluster.lab.node(0).try_api("DELETE", "/v2/leader", None)?;
        None
    });
    cluster.lab.readdress(1);
    cluster.write(&[0], "POST", "/v2/apps", r#"{"id": "a", "cmd": "true", "instances": 0}"#);
    cluster.wait_for("all agents", || (cluster.connected(0)? == 3).then_some(()));
}

#[e2e(slots = 2)]
fn a_published_udp_port_is_served_over_ipv6_on_its_own_node() {
    require_programs(&["python3"]);
    let cluster = Cluster::form(1, 0);
    let mappings = json!([{"containerPort": 9000, "hostPort": 31_053, "protocol": "udp"}]);
    let task = start_task(&cluster, container_app("dns", 0, None, mappings));
    let _server = task.serve("dns", 9000);
    cluster.wait_for("a reply over IPv6", || {
        server_reply(&cluster, 0, &["::1", "31053", "udp"]).starts_with("dns").then_some(())
    });
}

#[e2e(full)]
fn a_link_local_dns_server_is_queried_on_its_interface() {
    require_programs(&["dnsmasq"]);
    let mut plans = hosts(1, 0);
    plans.push(Host::new("router", "up"));
    let cluster = Cluster::of(plans, 1);
    for (host, address) in [(0, "fe80::2"), (1, "fe80::1")] {
        configure_host(&cluster, host, &format!("ip address add {address}/64 dev eth0 nodad"));
    }
    let mut dnsmasq = cluster.lab.node(1).inside("dnsmasq");
    dnsmasq.args(["-d", "-C", "/dev/null", "--no-resolv", "--address=/box.test/127.0.0.1"]);
    let _server = Process::spawn(dnsmasq);
    let file = cluster.lab.node(0).root().join("resolv.conf");
    std::fs::write(&file, "nameserver fe80::1%eth0\n").expect("the file is written");
    let script = format!(
        "unshare --mount sh -ec 'mount --bind {} /etc/resolv.conf; {} --url http://box.test:1 status'",
        file.display(),
        bramble_tests::bramble().display()
    );
    cluster.wait_for("a connection attempt to the resolved address", || {
        String::from_utf8_lossy(&on_host(&cluster, 0, &script).stderr)
            .contains("refused")
            .then_some(())
    });
}

#[e2e(slots = 2, seconds = 40)]
fn doctor_finds_a_firewall_by_the_traffic_that_it_drops() {
    let cluster = Cluster::form(1, 1);
    let master = cluster.lab.node(0);
    master.succeeds(&["settings", "network-transport=plain"]);
    let db = deploy(&cluster, &server(&cluster, "/db", &["back"], &[0, 1]));
    wait_connected(&cluster, [&db[&0], &db[&1]]);
    // No chain denies by default, so the rules alone show no problem.
    let chain = "type filter hook forward priority 0; iifname eth0 ct state new ip saddr 10.0.0.0/8 reject;";
    configure_host(
        &cluster,
        1,
        &format!("nft 'table inet lan {{ chain through {{ {chain} }}; }}'"),
    );
    let report = cluster.wait_for("the alert", || {
        assert!(!db[&0].reaches(&db[&1]));
        Some(master.doctor().1)
            .filter(|report| report.contains("seen in traffic; probably chain through in inet lan"))
    });
    let command = report
        .split("run on that node: ")
        .nth(1)
        .and_then(|rest| rest.lines().next())
        .expect("a command");
    configure_host(&cluster, 1, command);
    wait_connected(&cluster, [&db[&0], &db[&1]]);
    master.doctor_passes();
}

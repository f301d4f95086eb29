use super::*;
use bramble_skip::{require_programs, require_root, skip};
use mdns_sd::HostnameResolutionEvent;
use nix::sched::{CloneFlags, unshare};
use std::future::Future;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::process::Command;

/// A QUIC socket for IPv4 and IPv6.
const DUAL_STACK: SocketAddr = SocketAddr::new(IpAddr::V6(Ipv6Addr::UNSPECIFIED), 7443);
/// A QUIC socket for IPv4 only.
const IPV4: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::UNSPECIFIED), 7443);

/// Timeout that makes a hanging test fail. It is longer than probing and announcing take.
const TEST_TIMEOUT: Duration = Duration::from_secs(20);

/// Commands that create a network interface with an IPv4 and an IPv6 address.
const LAN: &[&str] = &[
    "link set lo up",
    "link add lan0 type veth peer name lan1",
    "link set lan0 up",
    "link set lan1 up",
    "addr add 192.0.2.7/24 dev lan0",
    "addr add 2001:db8::7/64 dev lan0 nodad",
];

/// Runs `work` in a new network namespace that is set up with these `ip` commands.
fn in_network_namespace<F: Future<Output = ()>>(
    commands: &'static [&'static str],
    work: impl FnOnce() -> F + Send + 'static,
) {
    require_root();
    require_programs(&["ip"]);
    let host = std::thread::spawn(move || {
        if let Err(e) = unshare(CloneFlags::CLONE_NEWNET) {
            skip(format!("cannot create a network namespace: {e}"));
        }
        for command in commands {
            let status = Command::new("ip").args(command.split(' ')).status();
            assert!(status.expect("ip runs").success(), "ip {command}");
        }
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        runtime.expect("a runtime").block_on(work());
    });
    if let Err(panic) = host.join() {
        std::panic::resume_unwind(panic);
    }
}

fn announcement(name: &str) -> Announcement {
    Announcement {
        cluster: "c1".to_string(),
        node_id: NodeId::new("ab".repeat(32)),
        role: NodeRole::Full,
        port: 7443,
        api_port: 8080,
        name: name.to_string(),
    }
}

#[test]
#[ignore = "needs root"]
fn an_announced_node_is_found_without_loopback_and_skipped_interfaces() {
    let commands = &[
        "link set lo up",
        "link add lan0 type veth peer name skipped0",
        "link set lan0 up",
        "link set skipped0 up",
        "addr add 192.0.2.7/24 dev lan0",
        "addr add 198.51.100.7/24 dev skipped0",
    ];
    in_network_namespace(commands, || async {
        let skip = |name: &str| name.starts_with("skipped");
        let (first, second) =
            (Discovery::start(DUAL_STACK, skip).await, Discovery::start(DUAL_STACK, skip).await);
        let (first, second) = (first.expect("starts"), second.expect("starts"));
        let mut browse = second.browse().await.expect("browses");
        let registration = first.announce(announcement("pi-7")).await.expect("announces");
        let found = tokio::time::timeout(TEST_TIMEOUT, async {
            loop {
                // The first response may contain only a link-local IPv6 address.
                let found = browse.next().await.expect("discovery is running");
                if found.addresses.iter().any(SocketAddr::is_ipv4) {
                    return found;
                }
            }
        });
        let found = found.await.expect("found in time");
        assert_eq!((found.cluster.as_str(), found.role), ("c1", NodeRole::Full));
        assert_eq!(found.node_id, announcement("").node_id);
        assert_eq!(found.addresses[0], "192.0.2.7:7443".parse().expect("an address"));
        assert!(found.addresses[1..].iter().all(SocketAddr::is_ipv6), "{:?}", found.addresses);
        drop(registration);
        first.shutdown().await;
        second.shutdown().await;
        assert!(browse.next().await.is_none(), "the stream ends with its discovery");
    });
}

#[test]
#[ignore = "needs root"]
fn an_ipv4_only_node_announces_and_discovers_only_ipv4() {
    in_network_namespace(LAN, || async {
        for (announcer_addr, browser_addr) in [(IPV4, DUAL_STACK), (DUAL_STACK, IPV4)] {
            let first = Discovery::start(announcer_addr, |_| false).await.expect("starts");
            let second = Discovery::start(browser_addr, |_| false).await.expect("starts");
            let mut browse = second.browse().await.expect("browses");
            let registration = first.announce(announcement("pi-7")).await.expect("announces");
            let found =
                tokio::time::timeout(TEST_TIMEOUT, browse.next()).await.expect("found in time");
            let found = found.expect("discovery is running");
            assert_eq!(found.addresses, ["192.0.2.7:7443".parse().expect("an address")]);
            drop(registration);
            first.shutdown().await;
            second.shutdown().await;
        }
    });
}

#[test]
#[ignore = "needs root"]
fn bootstrap_candidates_are_discovered_separately_from_nodes() {
    in_network_namespace(LAN, || async {
        let (first, second) = (
            Discovery::start(DUAL_STACK, |_| false).await,
            Discovery::start(DUAL_STACK, |_| false).await,
        );
        let (first, second) = (first.expect("starts"), second.expect("starts"));
        let new_candidate = |id: &str| BootstrapCandidate {
            cluster: "c1".into(),
            node_id: NodeId::new(id.repeat(32)),
            bootstrapped: false,
        };
        let (candidate, lower_priority) = (new_candidate("ab"), new_candidate("cd"));
        let mut nodes = second.browse().await.expect("browses");
        let mut candidates = second.candidates().await.expect("listens");
        assert!(
            candidates.ahead_of(&lower_priority).is_none()
                && first.announced_at().borrow().is_none()
        );
        let candidacy = first.announce_candidacy(&candidate, 7443).await.expect("announces");
        let discovered = tokio::time::timeout(TEST_TIMEOUT, async {
            while candidates.ahead_of(&lower_priority).is_none() {
                candidates.changed().await;
            }
        });
        discovered.await.expect("discovered in time");
        assert_eq!(candidates.ahead_of(&lower_priority), Some(&candidate));
        let foreign = BootstrapCandidate { cluster: "c2".into(), ..lower_priority.clone() };
        for other in [&candidate, &new_candidate("aa"), &foreign] {
            assert_eq!(candidates.ahead_of(other), None, "{other:?}");
        }
        let mut announced_at = first.announced_at();
        let confirmed =
            tokio::time::timeout(TEST_TIMEOUT, announced_at.wait_for(Option::is_some)).await;
        assert!(
            confirmed.is_ok_and(|announced_at| announced_at.is_ok()),
            "the announcement is confirmed"
        );
        drop(candidacy);
        let withdrawn = tokio::time::timeout(TEST_TIMEOUT, async {
            while candidates.ahead_of(&lower_priority).is_some() {
                candidates.changed().await;
            }
        });
        withdrawn.await.expect("withdrawn in time");
        first.shutdown().await;
        second.shutdown().await;
        assert!(nodes.next().await.is_none(), "a candidate is not a node");
    });
}

#[test]
#[ignore = "needs root"]
fn a_node_with_a_web_ui_responds_to_its_mdns_name() {
    in_network_namespace(LAN, || async {
        let discovery = Discovery::start(IPV4, |_| false).await.expect("starts");
        let _web_ui = discovery.announce_web_ui("pi-7", 8080).await.expect("announces");
        let client = ServiceDaemon::new().expect("starts");
        let responses = client.resolve_hostname("pi-7.local.", None).expect("queries");
        let found = tokio::time::timeout(TEST_TIMEOUT, async {
            loop {
                if let HostnameResolutionEvent::AddressesFound(_, found) =
                    responses.recv_async().await.expect("the client is running")
                {
                    return found;
                }
            }
        });
        let found = found.await.expect("found in time");
        let found: Vec<IpAddr> = found.iter().map(ScopedIp::to_ip_addr).collect();
        assert_eq!(found, [IpAddr::from([192, 0, 2, 7])]);
        client.shutdown().expect("shuts down");
        discovery.shutdown().await;
    });
}

#[test]
#[ignore = "needs root"]
fn a_host_without_network_does_not_fail() {
    in_network_namespace(&[], || async {
        let discovery = Discovery::start(DUAL_STACK, |_| false).await.expect("starts");
        let _browse = discovery.browse().await.expect("browses");
        let _announced = discovery.announce(announcement("pi-7")).await.expect("announces");
        discovery.shutdown().await;
    });
}

#[test]
fn announced_names_fit_a_dns_label() {
    for (name, expected) in [
        ("pi-7", "pi-7-abababababab".to_string()),
        ("", "-abababababab".to_string()),
        (&"ü".repeat(40), format!("{}-abababababab", "ü".repeat(24))),
    ] {
        let actual = instance_name(&announcement(name));
        assert_eq!(actual, expected);
        assert!(actual.len() <= 63);
    }
}

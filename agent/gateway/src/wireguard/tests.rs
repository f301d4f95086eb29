//! Devices in two network namespaces that a veth pair connects. If the kernel has WireGuard, each
//! test also runs with the kernel's implementation on either side.

use super::*;
use boringtun::noise::{Packet, Tunn, TunnResult};
use boringtun::x25519;
use nix::sched::{CloneFlags, setns, unshare};
use rand::{RngExt, SeedableRng};
use std::fs::File;
use std::io::{ErrorKind, Read, Write};
use std::net::{TcpListener, TcpStream, UdpSocket};
use std::os::fd::AsRawFd;
use std::process::Command;
use std::time::{Duration, Instant};

const NAME: &str = "wg0";
const PORT: u16 = 7444;
/// Longer than any step takes, so that a hung test fails.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Host `n` has 192.0.2.n and 2001:db8::n on the link, and 10.0.n.1 and 10.0.n.2 in the tunnel.
struct Host {
    number: u8,
    namespace: File,
    device: Option<Device>,
}

impl Host {
    fn new(number: u8) -> Host {
        unshare(CloneFlags::CLONE_NEWNET).expect("a network namespace");
        let namespace = File::open("/proc/thread-self/ns/net").expect("the namespace's file");
        let host = Host { number, namespace, device: None };
        host.ip("link set lo up");
        host.ip(&format!("address add 10.0.{number}.1 dev lo"));
        host.ip(&format!("address add 10.0.{number}.2 dev lo"));
        host
    }

    fn enter(&self) {
        setns(&self.namespace, CloneFlags::CLONE_NEWNET).expect("enters the namespace");
    }

    fn try_ip(&self, arguments: &str) -> bool {
        self.enter();
        Command::new("ip").args(arguments.split(' ')).output().expect("ip runs").status.success()
    }

    fn ip(&self, arguments: &str) {
        assert!(self.try_ip(arguments), "ip {arguments}");
    }

    async fn open(&mut self) {
        self.device = None;
        self.enter();
        // A child process of a parallel test holds copies of all descriptors until it calls exec.
        let deadline = Instant::now() + TIMEOUT;
        while self.device.is_none() {
            match Device::open(NAME, [self.number; 32], PORT).await {
                Ok(device) => self.device = Some(device),
                Err(error) => assert!(Instant::now() < deadline, "{error}"),
            }
        }
    }

    /// The kernel drops packets until a work queue has noticed that a TUN interface is open again.
    fn wait_for_carrier(&self) {
        self.enter();
        let show = || Command::new("ip").args(["link", "show", NAME]).output().expect("ip runs");
        let deadline = Instant::now() + TIMEOUT;
        while String::from_utf8_lossy(&show().stdout).contains("state DOWN") {
            assert!(Instant::now() < deadline, "{NAME} stays down");
        }
    }

    fn device(&mut self) -> &mut Device {
        self.enter();
        self.device.as_mut().expect("an open device")
    }

    /// Allows only the first of the other host's two addresses.
    async fn add_peer(&mut self, number: u8, endpoint: Option<&str>) {
        let endpoint = endpoint.map(|text| text.parse().expect("an endpoint"));
        let peer = Peer { key: key(number), endpoint, allowed: vec![(inner(number, 1), 32)] };
        self.device().set_peer(&peer).await.expect("sets the peer");
    }

    async fn endpoint_of(&mut self, number: u8) -> String {
        self.device().peers().await.expect("lists")[&key(number)].expect("an endpoint").to_string()
    }

    fn udp(&self, address: Ipv4Addr) -> UdpSocket {
        self.enter();
        let socket = UdpSocket::bind((address, 0)).expect("binds");
        socket.set_read_timeout(Some(TIMEOUT)).expect("a timeout");
        socket
    }
}

fn inner(host: u8, number: u8) -> Ipv4Addr {
    Ipv4Addr::new(10, 0, host, number)
}

fn key(number: u8) -> PublicKey {
    x25519::PublicKey::from(&x25519::StaticSecret::from([number; 32])).to_bytes()
}

/// Runs a test with two hosts. The first knows the endpoint of the second, but not the reverse.
fn with_hosts(test: impl AsyncFn(Host, Host)) {
    bramble_skip::require_root();
    bramble_skip::require_programs(&["ip"]);
    let original = File::open("/proc/thread-self/ns/net").expect("the namespace's file");
    let has_wireguard = Host::new(9).try_ip("link add wg0 type wireguard");
    let pairs = [[false, false], [true, false], [false, true], [true, true]];
    for in_kernel in &pairs[..if has_wireguard { 4 } else { 1 }] {
        eprintln!("kernel WireGuard on each host: {in_kernel:?}");
        let mut hosts = [Host::new(1), Host::new(2)];
        let other = format!("/proc/{}/fd/{}", std::process::id(), hosts[1].namespace.as_raw_fd());
        hosts[0].ip(&format!("link add eth0 type veth peer name eth0 netns {other}"));
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        runtime.expect("a runtime").block_on(async {
            for (host, in_kernel) in hosts.iter_mut().zip(in_kernel) {
                host.ip(&format!("address add 192.0.2.{}/24 dev eth0", host.number));
                host.ip(&format!("address add 2001:db8::{}/64 dev eth0 nodad", host.number));
                host.ip("link set eth0 up");
                if has_wireguard && !in_kernel {
                    host.ip("tuntap add wg0 mode tun");
                }
                host.open().await;
                assert_eq!(host.device().is_kernel(), *in_kernel);
                host.ip("link set wg0 mtu 1420 up");
                host.ip("route add 10.0.0.0/8 dev wg0");
            }
            let [mut first, mut second] = hosts;
            first.add_peer(2, Some("192.0.2.2:7444")).await;
            second.add_peer(1, None).await;
            test(first, second).await;
        });
    }
    setns(original, CloneFlags::CLONE_NEWNET).expect("returns to the original namespace");
}

fn send(from: &UdpSocket, to: &UdpSocket, message: &[u8]) {
    from.send_to(message, to.local_addr().expect("an address")).expect("sends");
}

fn receive(socket: &UdpSocket) -> Vec<u8> {
    let mut buffer = vec![0; 65_536];
    loop {
        match socket.recv(&mut buffer) {
            // With a timeout, even SIGCHLD from a parallel test's child ends the call.
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            result => return buffer[..result.expect("a datagram arrives")].to_vec(),
        }
    }
}

/// Sends one datagram in each direction, without repeating it.
fn exchange(first: &Host, second: &Host) {
    let [client, server] = [first, second].map(|host| host.udp(inner(host.number, 1)));
    send(&client, &server, b"request");
    assert_eq!(receive(&server), b"request");
    send(&server, &client, b"response");
    assert_eq!(receive(&client), b"response");
}

/// Sends a TCP stream that is long enough for segmentation offload.
fn transfer(from: &Host, to: &Host) {
    let data: Vec<u8> = (0..251).collect::<Vec<u8>>().repeat(8000);
    to.enter();
    let listener = TcpListener::bind((inner(to.number, 1), 0)).expect("binds");
    from.enter();
    let address = listener.local_addr().expect("an address");
    let mut client = TcpStream::connect_timeout(&address, TIMEOUT).expect("connects");
    client.set_write_timeout(Some(TIMEOUT)).expect("a timeout");
    let (mut server, _) = listener.accept().expect("accepts");
    server.set_read_timeout(Some(TIMEOUT)).expect("a timeout");
    let mut received = vec![0; data.len()];
    std::thread::scope(|scope| {
        scope.spawn(|| client.write_all(&data).expect("writes"));
        server.read_exact(&mut received).expect("reads");
    });
    assert!(received == data, "the stream is corrupt");
}

/// A handshake initiation from host 1 to host 2, with the current time.
fn initiation() -> Vec<u8> {
    let mut noise = Tunn::new([1; 32].into(), key(2).into(), None, None, 1, None);
    match noise.format_handshake_initiation(&mut [0; 148], false) {
        TunnResult::WriteToNetwork(message) => message.to_vec(),
        other => panic!("{other:?}"),
    }
}

#[test]
#[ignore = "needs root"]
fn the_first_packet_waits_for_the_handshake_and_streams_arrive_intact() {
    with_hosts(async |first, mut second| {
        exchange(&first, &second);
        assert_eq!(second.endpoint_of(1).await, "192.0.2.1:7444");
        transfer(&first, &second);
        transfer(&second, &first);
    });
}

#[test]
#[ignore = "needs root"]
fn a_peer_roams_between_ipv4_and_ipv6() {
    with_hosts(async |mut first, mut second| {
        exchange(&first, &second);
        first.add_peer(2, Some("[2001:db8::2]:7444")).await;
        transfer(&first, &second);
        second.add_peer(1, None).await;
        assert_eq!(second.endpoint_of(1).await, "[2001:db8::1]:7444");
    });
}

#[test]
#[ignore = "needs root"]
fn a_link_with_a_small_mtu_fragments_datagrams() {
    with_hosts(async |mut first, second| {
        first.ip("link set eth0 mtu 1280");
        second.ip("link set eth0 mtu 1280");
        transfer(&first, &second);
        first.add_peer(2, Some("[2001:db8::2]:7444")).await;
        transfer(&first, &second);
    });
}

#[test]
#[ignore = "needs root"]
fn packets_from_outside_the_ranges_of_a_peer_are_dropped() {
    with_hosts(async |first, mut second| {
        exchange(&first, &second);
        let server = second.udp(inner(2, 1));
        let [allowed, other] = [1, 2].map(|number| first.udp(inner(1, number)));
        send(&other, &server, b"not allowed");
        send(&allowed, &server, b"allowed");
        assert_eq!(receive(&server), b"allowed");

        let peer = Peer { key: key(1), endpoint: None, allowed: vec![(inner(1, 0), 24)] };
        second.device().set_peer(&peer).await.expect("sets the peer");
        let peer = Peer { key: key(3), endpoint: None, allowed: vec![(inner(1, 1), 32)] };
        second.device().set_peer(&peer).await.expect("sets the peer");
        send(&allowed, &server, b"moved to another peer");
        send(&other, &server, b"now allowed");
        assert_eq!(receive(&server), b"now allowed");
    });
}

#[test]
#[ignore = "needs root"]
fn responses_leave_from_the_contacted_address_while_the_host_has_it() {
    with_hosts(async |mut first, second| {
        second.ip("address add 192.0.2.22/24 dev eth0");
        first.add_peer(2, Some("192.0.2.22:7444")).await;
        exchange(&first, &second);
        assert_eq!(first.endpoint_of(2).await, "192.0.2.22:7444");
        second.ip("address del 192.0.2.22/24 dev eth0");
        exchange(&second, &first);
        assert_eq!(first.endpoint_of(2).await, "192.0.2.2:7444");
    });
}

#[test]
#[ignore = "needs root"]
fn a_lost_handshake_is_repeated() {
    with_hosts(async |mut first, second| {
        let silent = second.udp(Ipv4Addr::new(192, 0, 2, 2));
        first.add_peer(2, Some(&silent.local_addr().expect("an address").to_string())).await;
        let (client, server) = (first.udp(inner(1, 1)), second.udp(inner(2, 1)));
        send(&client, &server, b"queued");
        assert_ne!(receive(&silent), receive(&silent));
        first.add_peer(2, Some("192.0.2.2:7444")).await;
        assert_eq!(receive(&server), b"queued");
    });
}

#[test]
#[ignore = "needs root"]
fn a_successor_adopts_the_interface_with_its_routes() {
    with_hosts(async |mut first, second| {
        exchange(&first, &second);
        first.open().await;
        first.wait_for_carrier();
        if !first.device().is_kernel() {
            first.add_peer(2, Some("192.0.2.2:7444")).await;
        }
        exchange(&first, &second);
    });
}

#[test]
#[ignore = "needs root"]
fn an_old_handshake_is_accepted_only_after_the_peer_was_removed() {
    with_hosts(async |first, mut second| {
        let socket = first.udp(Ipv4Addr::new(192, 0, 2, 1));
        let replayer = first.udp(Ipv4Addr::new(192, 0, 2, 1));
        let old = initiation();
        socket.send_to(&initiation(), ("192.0.2.2", PORT)).expect("sends");
        receive(&socket);
        replayer.send_to(&old, ("192.0.2.2", PORT)).expect("sends");
        let endpoint = socket.local_addr().expect("an address").to_string();
        assert_eq!(second.endpoint_of(1).await, endpoint);

        second.device().remove_peer(&key(1)).await.expect("removes the peer");
        assert!(second.device().peers().await.expect("lists").is_empty());
        second.add_peer(1, None).await;
        replayer.send_to(&old, ("192.0.2.2", PORT)).expect("sends");
        let response = receive(&replayer);
        assert!(matches!(Tunn::parse_incoming_packet(&response), Ok(Packet::HandshakeResponse(_))));
    });
}

#[test]
#[ignore = "needs root"]
fn malformed_datagrams_and_packets_do_not_stop_the_device() {
    with_hosts(async |first, mut second| {
        let socket = first.udp(Ipv4Addr::new(192, 0, 2, 1));
        socket.connect(("192.0.2.2", PORT)).expect("connects");
        let mut noise = Tunn::new([1; 32].into(), key(2).into(), None, None, 1, None);
        let mut buffer = vec![0; 70_000];
        let send_result = |result: TunnResult<'_>| match result {
            TunnResult::WriteToNetwork(message) => socket.send(message).expect("sends"),
            other => panic!("{other:?}"),
        };
        send_result(noise.format_handshake_initiation(&mut buffer, false));
        send_result(noise.decapsulate(None, &receive(&socket), &mut buffer));
        let mut random = rand::rngs::StdRng::seed_from_u64(1);
        for length in (0..160).chain([1500, 65_000]) {
            for kind in [1, 2, 3, 4, 6, 17] {
                let mut bytes: Vec<u8> = (0..length).map(|_| random.random()).collect();
                bytes.iter_mut().zip([kind, 0, 0, 0]).for_each(|(byte, value)| *byte = value);
                socket.send(&bytes).expect("sends");
                // An authentic packet with an allowed source, but random options and payload.
                let claimed = if kind == 1 { length / 2 } else { length };
                let [high, low] = u16::try_from(claimed).expect("fits").to_be_bytes();
                let header = [0x45, 0, high, low, 0, 0, 0, 0, 64, kind, 0, 0, 10, 0, 1, 1];
                bytes.iter_mut().zip(header).for_each(|(byte, value)| *byte = value);
                send_result(noise.encapsulate(&bytes, &mut buffer));
            }
        }
        exchange(&first, &second);
        assert!(!second.device().has_failed());
    });
}

#[test]
#[ignore = "needs root"]
fn a_device_holds_a_thousand_peers() {
    with_hosts(async |mut first, second| {
        let mut expected = first.device().peers().await.expect("lists");
        for number in 0..1000_u32 {
            let address = Ipv4Addr::from_bits(0x0a80_0000 + (number << 8));
            let endpoint = Some(SocketAddr::from((address, PORT)));
            let peer = Peer { key: rand::random(), endpoint, allowed: vec![(address, 24)] };
            first.device().set_peer(&peer).await.expect("sets the peer");
            expected.insert(peer.key, endpoint);
        }
        // A relay holds the ranges of many other nodes.
        let ranges = (0..5000).map(|number| (Ipv4Addr::from_bits(0x0a40_0000 + number), 32));
        let allowed = ranges.chain([(inner(2, 1), 32)]).collect();
        let relay = Peer { key: key(2), endpoint: None, allowed };
        first.device().set_peer(&relay).await.expect("sets the peer");
        assert_eq!(first.device().peers().await.expect("lists"), expected);
        exchange(&first, &second);
    });
}

#[test]
#[ignore = "needs root"]
fn conflicts_and_a_deleted_interface_are_reported() {
    with_hosts(async |mut first, _| {
        first.enter();
        let result = Device::open("wg1", [1; 32], PORT).await;
        assert!(matches!(result, Err(DeviceError::PortInUse { port: PORT })));
        assert!(!first.try_ip("link show wg1"));
        let result = Device::open("eth0", [1; 32], PORT + 1).await;
        assert!(matches!(result, Err(DeviceError::NameInUse { .. })));
        self_test().await.expect("the self-test passes");

        first.ip("link del wg0");
        let deadline = Instant::now() + TIMEOUT;
        while !first.device().is_kernel() && !first.device().has_failed() {
            assert!(Instant::now() < deadline, "the thread is still running");
            tokio::task::yield_now().await;
        }
        assert!(first.device().peers().await.is_err());
    });
}

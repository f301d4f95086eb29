use super::*;
use crate::pki::authority::ClusterCa;
use crate::pki::identity::NodeKey;
use bramble_core::model::NodeRole;
use bramble_io::{read_frame, write_frame};
use std::net::Ipv4Addr;
use tokio::net::UdpSocket;

const ANY_PORT: (Ipv4Addr, u16) = (Ipv4Addr::LOCALHOST, 0);

fn identity(ca: &ClusterCa, role: NodeRole) -> Identity {
    let key = NodeKey::generate().expect("a key");
    let certificate = ca.issue(key.public_key(), &key.node_id(), role).expect("issues");
    Identity::new(key, certificate, ca.certificate().to_vec()).expect("a valid identity")
}

fn endpoint(ca: &ClusterCa, role: NodeRole) -> (Endpoint, Peer) {
    let identity = identity(ca, role);
    let peer = Peer { node_id: identity.key.node_id(), role, is_restricted: false };
    (Endpoint::bind(ANY_PORT.into(), Some(identity)).expect("binds"), peer)
}

fn addr(endpoint: &Endpoint) -> SocketAddr {
    endpoint.local_addr().expect("bound")
}

fn ca() -> ClusterCa {
    ClusterCa::generate("c1").expect("generates")
}

/// The error code with which the other side closed a link.
async fn closed_by_peer(link: &Link) -> u32 {
    match link.connection.closed().await {
        ConnectionError::ApplicationClosed(close) => {
            u32::try_from(close.error_code.into_inner()).expect("the code fits in u32")
        }
        other => panic!("unexpected close reason: {other}"),
    }
}

#[tokio::test]
async fn links_authenticate_both_peers_and_carry_frames() {
    let ca = ca();
    let (master, master_peer) = endpoint(&ca, NodeRole::Master);
    let (agent, agent_peer) = endpoint(&ca, NodeRole::Agent);
    let expect = master_peer.node_id.clone();
    let (dialled, accepted) =
        tokio::join!(agent.connect(addr(&master), Alpn::Agent, Some(&expect)), master.accept());
    let (dialled, accepted) = (dialled.expect("connects"), accepted.expect("accepts"));
    assert_eq!((dialled.alpn, accepted.alpn), (Alpn::Agent, Alpn::Agent));
    assert_eq!(dialled.peer, Some(master_peer));
    assert_eq!(accepted.peer, Some(agent_peer));

    let (mut send, _) = dialled.connection.open_bi().await.expect("opens");
    write_frame(&mut send, &"hello".to_string()).await.expect("writes");
    send.finish().expect("finishes");
    let (_, mut recv) = accepted.connection.accept_bi().await.expect("accepts");
    assert_eq!(read_frame::<String>(&mut recv).await.expect("reads").as_deref(), Some("hello"));
    assert_eq!(read_frame::<String>(&mut recv).await.expect("a clean EOF"), None);

    master.close().await;
    assert_eq!(closed_by_peer(&dialled).await, CLOSE_DONE);
    assert!(master.accept().await.is_none());
}

#[tokio::test]
async fn another_cluster_is_refused_by_both_sides() {
    let (our_ca, their_ca) = (ca(), ca());
    let (master, _) = endpoint(&our_ca, NodeRole::Full);
    let (stranger, _) = endpoint(&their_ca, NodeRole::Full);
    let result = stranger.connect(addr(&master), Alpn::Agent, None).await;
    assert!(matches!(result, Err(EndpointError::Handshake { .. })), "{result:?}");

    // A node that trusts our CA but has a certificate from another CA.
    let mut identity = identity(&their_ca, NodeRole::Full);
    identity.ca = our_ca.certificate().to_vec();
    let impostor = Endpoint::bind(ANY_PORT.into(), Some(identity)).expect("binds");
    match impostor.connect(addr(&master), Alpn::Raft, None).await {
        Err(EndpointError::Handshake { .. }) => {}
        // In TLS 1.3 the client can finish before the server has checked its certificate.
        Ok(link) => {
            assert!(matches!(link.connection.closed().await, ConnectionError::ConnectionClosed(_)))
        }
        Err(other) => panic!("unexpected error: {other}"),
    }

    // `accept` never returns a rejected link, so the first link is that of the allowed node.
    let (member, peer) = endpoint(&our_ca, NodeRole::Full);
    let (link, accepted) =
        tokio::join!(member.connect(addr(&master), Alpn::Raft, None), master.accept());
    link.expect("connects");
    assert_eq!(accepted.expect("accepts").peer, Some(peer));
}

#[tokio::test]
async fn roles_are_enforced_on_both_sides() {
    let ca = ca();
    let (master, _) = endpoint(&ca, NodeRole::Master);
    let (agent, _) = endpoint(&ca, NodeRole::Agent);
    let (full_node, _) = endpoint(&ca, NodeRole::Full);
    // (client, server, protocol, rejecting side): `Some(true)` is the client and `Some(false)` the
    // server.
    let cases = [
        (&agent, &master, Alpn::Agent, None),
        (&full_node, &master, Alpn::Agent, None),
        (&full_node, &full_node, Alpn::Agent, None),
        (&master, &full_node, Alpn::Raft, None),
        (&agent, &master, Alpn::Raft, Some(false)),
        (&master, &full_node, Alpn::Agent, Some(false)),
        (&full_node, &agent, Alpn::Agent, Some(true)),
        (&master, &agent, Alpn::Raft, Some(true)),
    ];
    for (index, (from, to, alpn, client_rejects)) in cases.into_iter().enumerate() {
        let dialled = from.connect(addr(to), alpn, None).await;
        match client_rejects {
            None => {
                dialled.unwrap_or_else(|e| panic!("case {index}: {e}"));
                assert!(to.accept().await.is_some(), "case {index}");
            }
            Some(true) => {
                assert!(matches!(dialled, Err(EndpointError::Role { .. })), "{index}: {dialled:?}");
                // The server accepts the link, which the client then closes.
                to.accept().await;
            }
            Some(false) => {
                let link = dialled.unwrap_or_else(|e| panic!("case {index}: {e}"));
                assert_eq!(closed_by_peer(&link).await, CLOSE_ROLE, "case {index}");
            }
        }
    }
}

#[tokio::test]
async fn only_joining_works_without_a_certificate() {
    let ca = ca();
    let (master, _) = endpoint(&ca, NodeRole::Full);
    let uncertified = Endpoint::bind(ANY_PORT.into(), None).expect("binds");
    let result = uncertified.connect(addr(&master), Alpn::Agent, None).await;
    assert!(matches!(result, Err(EndpointError::NoIdentity)), "{result:?}");
    for alpn in [Alpn::Agent, Alpn::Raft] {
        let trust = Trust::Nodes(Arc::new(NodeTrustStore {
            cas: vec![ca.certificate().to_vec()],
            ..NodeTrustStore::default()
        }));
        let config = uncertified.client_config(None, alpn, trust).expect("configures");
        let link = uncertified
            .dial(addr(&master), alpn, (config, Path::Network), None)
            .await
            .expect("the handshake succeeds");
        assert_eq!(closed_by_peer(&link).await, CLOSE_NO_CERTIFICATE);
    }
    let trust = Trust::Nodes(Arc::new(NodeTrustStore {
        cas: vec![ca.certificate().to_vec()],
        ..NodeTrustStore::default()
    }));
    let config = uncertified.client_config(None, Alpn::Join, trust).expect("configures");
    let link = uncertified
        .dial(addr(&master), Alpn::Join, (config, Path::Network), None)
        .await
        .expect("connects");
    assert!(link.peer.is_some());
    let accepted = master.accept().await.expect("accepts");
    assert_eq!((accepted.alpn, accepted.peer), (Alpn::Join, None));
}

#[tokio::test]
async fn concurrent_joins_are_limited() {
    let ca = ca();
    let (master, _) = endpoint(&ca, NodeRole::Full);
    let (joiner, _) = endpoint(&ca, NodeRole::Agent);
    let mut open_links = Vec::new();
    for _ in 0..accept::JOINS_MAX {
        let dialled = joiner.connect(addr(&master), Alpn::Join, None).await.expect("connects");
        open_links.push((dialled, master.accept().await.expect("accepts")));
    }
    let one_more = joiner.connect(addr(&master), Alpn::Join, None).await.expect("connects");
    assert_eq!(closed_by_peer(&one_more).await, CLOSE_BUSY);
    open_links.pop();
    joiner.connect(addr(&master), Alpn::Join, None).await.expect("connects");
    assert!(master.accept().await.is_some());
}

#[tokio::test]
async fn an_unexpected_node_is_rejected() {
    let ca = ca();
    let (master, master_peer) = endpoint(&ca, NodeRole::Full);
    let (agent, agent_peer) = endpoint(&ca, NodeRole::Agent);
    let result = agent.connect(addr(&master), Alpn::Agent, Some(&agent_peer.node_id)).await;
    match result {
        Err(EndpointError::OtherNode { found: f, expected, .. }) => {
            assert_eq!((f, expected), (master_peer.node_id, agent_peer.node_id));
        }
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn an_identity_can_be_set_after_binding() {
    let ca = ca();
    let joiner = Endpoint::bind(ANY_PORT.into(), None).expect("binds");
    let (agent, peer) = endpoint(&ca, NodeRole::Agent);
    joiner.set_identity(identity(&ca, NodeRole::Master)).expect("sets the identity");
    agent.connect(addr(&joiner), Alpn::Agent, None).await.expect("connects");
    assert_eq!(joiner.accept().await.expect("accepts").peer, Some(peer));
}

/// Certificates that expired in 2001 are accepted: the current date is not used.
#[tokio::test]
async fn the_wall_clock_is_not_consulted() {
    use rcgen::{
        BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair, date_time_ymd,
    };
    let expired_params = |name: &str| {
        let mut params = CertificateParams::default();
        params.distinguished_name = rcgen::DistinguishedName::new();
        params.distinguished_name.push(DnType::CommonName, name);
        params.distinguished_name.push(DnType::OrganizationalUnitName, "full");
        params.not_before = date_time_ymd(1999, 1, 1);
        params.not_after = date_time_ymd(2001, 1, 1);
        params
    };
    let ca_pair = KeyPair::generate_for(&rcgen::PKCS_ED25519).expect("a key");
    let mut ca = expired_params("an old authority");
    ca.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    let ca_der = ca.self_signed(&ca_pair).expect("signs").der().to_vec();
    let issuer = Issuer::new(ca, ca_pair);
    let expired_endpoint = || {
        let key = NodeKey::generate().expect("a key");
        let public = rcgen::SubjectPublicKeyInfo::from_der(key.public_key()).expect("a key");
        let certificate = expired_params(key.node_id().as_str()).signed_by(&public, &issuer);
        let certificate = certificate.expect("signs").der().to_vec();
        let identity = Identity::new(key, certificate, ca_der.clone()).expect("a valid identity");
        Endpoint::bind(ANY_PORT.into(), Some(identity)).expect("binds")
    };
    let (first, second) = (expired_endpoint(), expired_endpoint());
    first.connect(addr(&second), Alpn::Raft, None).await.expect("connects");
    assert!(second.accept().await.is_some());
}

#[tokio::test]
async fn a_session_with_a_long_heartbeat_outlasts_the_usual_idle_timeout() {
    let ca = ca();
    let ((master, _), (agent, _)) = (endpoint(&ca, NodeRole::Full), endpoint(&ca, NodeRole::Agent));
    assert!(agent.set_heartbeat(Heartbeat::MAX) && !agent.set_heartbeat(Heartbeat::MAX));
    let session = agent.connect(addr(&master), Alpn::Agent, None).await.expect("connects");
    let accepted = master.accept().await.expect("accepts");
    let other = agent.connect(addr(&master), Alpn::Api, None).await.expect("connects");
    let pings = |link: &Link| link.connection.stats().frame_tx.ping;
    let mut polls = tokio::time::interval(Duration::from_millis(100));
    let eight_keep_alives = async {
        while pings(&other) < 8 {
            polls.tick().await;
        }
    };
    tokio::select! {
        () = eight_keep_alives => assert!(pings(&session) < 4, "{}", pings(&session)),
        () = crate::wait_for_silence(&session.connection) => panic!("the master counts as silent"),
        error = accepted.connection.closed() => panic!("the session has closed: {error}"),
        error = other.connection.closed() => panic!("the other link has closed: {error}"),
    }
}

/// A node that stops in the middle of its handshake does not delay others.
#[tokio::test]
async fn a_stalled_handshake_does_not_block_others() {
    let ca = ca();
    let (master, _) = endpoint(&ca, NodeRole::Full);
    let (slow, _) = endpoint(&ca, NodeRole::Agent);
    let (agent, peer) = endpoint(&ca, NodeRole::Agent);
    let relay = UdpSocket::bind(ANY_PORT).await.expect("binds");
    let relay_addr = relay.local_addr().expect("bound");
    let stalled = tokio::spawn(async move { slow.connect(relay_addr, Alpn::Agent, None).await });
    let mut packet = [0; 2048];
    let (length, _) = relay.recv_from(&mut packet).await.expect("the first packet");
    relay.send_to(&packet[..length], addr(&master)).await.expect("forwards");
    // The master's response proves that this handshake has begun.
    relay.recv_from(&mut packet).await.expect("the response, which is not forwarded");

    agent.connect(addr(&master), Alpn::Agent, None).await.expect("connects");
    assert_eq!(master.accept().await.expect("accepts").peer, Some(peer));
    assert!(!stalled.is_finished());
    stalled.abort();
}

fn certified(ca: &ClusterCa, key: &NodeKey) -> Identity {
    let certificate = ca.issue(key.public_key(), &key.node_id(), NodeRole::Full).expect("issues");
    Identity::new(key.clone(), certificate, ca.certificate().to_vec()).expect("a valid identity")
}

/// A node that was off while the CA was replaced still trusts its pinned masters, and no others.
/// They trust the node by its key, and issue it a new certificate.
#[tokio::test]
async fn a_pinned_master_is_trusted_after_the_ca_was_replaced() {
    let (old, new) = (
        ClusterCa::generate("c1").expect("generates"),
        ClusterCa::generate("c1").expect("generates"),
    );
    let keys: Vec<NodeKey> = (0..3).map(|_| NodeKey::generate().expect("a key")).collect();
    let [offline_key, pinned, stranger] = [&keys[0], &keys[1], &keys[2]];
    let local = || (std::net::Ipv4Addr::LOCALHOST, 0).into();
    let offline_node = Endpoint::bind(local(), Some(certified(&old, offline_key))).expect("binds");
    let dir = tempfile::tempdir().expect("a directory");
    offline_node.persist_in(dir.path()).expect("persists");
    offline_node.pin([pinned.node_id()].into()).expect("pins");

    for (master, trusted) in [(pinned, true), (stranger, false)] {
        let master = Endpoint::bind(local(), Some(certified(&new, master))).expect("binds");
        master.pin([offline_key.node_id()].into()).expect("pins");
        let at = master.local_addr().expect("bound");
        let dialled = offline_node.connect(at, Alpn::Raft, None).await;
        assert_eq!(dialled.is_ok(), trusted, "{dialled:?}");
        if trusted {
            let link = master.accept().await.expect("accepts");
            assert_eq!(link.peer.map(|peer| peer.node_id), Some(offline_key.node_id()));
            assert!(issued_by(&link.connection, old.certificate()));
            assert!(!issued_by(&link.connection, new.certificate()));
        }
    }

    let renewed = certified(&new, offline_key);
    offline_node.renew(renewed.certificate.clone(), renewed.ca.clone()).expect("renews");
    let stored = Identity::load(dir.path()).expect("reads").expect("exists");
    assert_eq!((stored.certificate, stored.ca), (renewed.certificate, renewed.ca));
    let foreign = certified(&new, stranger);
    assert!(
        offline_node.renew(foreign.certificate, foreign.ca).is_err(),
        "a certificate for another key"
    );
    let restarted = Endpoint::bind(local(), Some(certified(&new, offline_key))).expect("binds");
    restarted.persist_in(dir.path()).expect("persists");
    let master = Endpoint::bind(local(), Some(certified(&old, pinned))).expect("binds");
    master.pin([offline_key.node_id()].into()).expect("pins");
    let at = master.local_addr().expect("bound");
    restarted.connect(at, Alpn::Raft, None).await.expect("the pins were persisted");
}

#[tokio::test]
async fn links_of_a_killed_process_are_reset_when_it_restarts() {
    let ca = ca();
    let identity = identity(&ca, NodeRole::Master);
    let seed = Some(identity.key.link_seed());
    let options = EndpointOptions { link_seed: seed, ..EndpointOptions::default() };
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let first = {
        let _guard = runtime.enter();
        Endpoint::bind_with(ANY_PORT.into(), Some(identity.clone()), options).expect("binds")
    };
    let at = addr(&first);
    let (agent, _) = endpoint(&ca, NodeRole::Agent);
    let link = agent.connect(at, Alpn::Agent, None).await.expect("connects");
    // Drop the endpoint's tasks without closing its links, as SIGKILL would.
    let shutdown = std::thread::spawn(move || runtime.shutdown_timeout(Duration::from_secs(10)));
    shutdown.join().expect("shuts down");
    drop(first);
    let restarted = Endpoint::bind_with(at, Some(identity), options).expect("binds again");
    let (mut send, _receive) =
        link.connection.open_bi().await.expect("the link still appears open");
    write_frame(&mut send, &"anyone there?".to_string()).await.expect("is queued");
    // Without a stateless reset, the link would close with a timeout.
    assert_eq!(link.connection.closed().await, ConnectionError::Reset);
    assert!(agent.connect(addr(&restarted), Alpn::Agent, None).await.is_ok());
}

#[tokio::test]
async fn an_agent_on_loopback_and_its_master_use_large_packets() {
    let ca = ca();
    let [(master, _), (agent, _)] =
        [NodeRole::Master, NodeRole::Agent].map(|role| endpoint(&ca, role));
    let (dialled, accepted) =
        tokio::join!(agent.connect(addr(&master), Alpn::Agent, None), master.accept());
    let links = [dialled.expect("connects"), accepted.expect("accepts")];
    let probed = async {
        while links.iter().any(|link| link.connection.stats().path.current_mtu <= 1500) {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(std::time::Duration::from_secs(60), probed).await.expect("larger packets");
}

#[tokio::test]
async fn a_retired_ca_identifies_a_new_master_but_admits_only_members_in_their_role() {
    let (old, new) = (ca(), ca());
    let bind =
        |identity| Arc::new(Endpoint::bind(([127, 0, 0, 1], 0).into(), Some(identity)).unwrap());
    let (first, member) = (identity(&old, NodeRole::Full), identity(&old, NodeRole::Agent));
    let master = bind(first.clone());
    let at = master.local_addr().unwrap();
    let forger = bind(identity(&old, NodeRole::Full));
    let early = forger.connect(at, Alpn::Peer, None).await.unwrap();
    tokio::spawn(master.clone().close_when_untrusted(master.accept().await.unwrap().connection));
    tokio::task::yield_now().await;

    let renewed = certified(&new, &first.key);
    let trust = MasterTrust {
        ca: renewed.ca.clone(),
        agents: [(member.key.node_id(), false)].into(),
        retired_chains: vec![[first.certificate, first.ca]],
        ..<_>::default()
    };
    master.set_master_trust(trust).unwrap();
    master.renew(renewed.certificate, renewed.ca).unwrap();
    assert!(early.connection.closed().await.to_string().contains("the CA was replaced"));
    let promoted = bind(certified(&old, &member.key));
    for refused in [&forger, &promoted] {
        if let Ok(link) = refused.connect(at, Alpn::Peer, None).await {
            link.connection.closed().await;
        }
        assert!(master.connect(refused.local_addr().unwrap(), Alpn::Agent, None).await.is_err());
    }
    let returning = bind(member);
    let _link = returning.connect(at, Alpn::Agent, None).await.unwrap();
    assert_eq!(master.accept().await.unwrap().alpn, Alpn::Agent);
}

#[tokio::test]
async fn a_long_link_has_megabytes_in_flight_in_both_directions() {
    let ca = ca();
    let ((master, server), (agent, _)) =
        (endpoint(&ca, NodeRole::Master), endpoint(&ca, NodeRole::Agent));
    let (dialled, accepted) =
        tokio::join!(agent.connect_long(addr(&master), &server.node_id), master.accept());
    let (dialled, accepted) = (dialled.expect("connects"), accepted.expect("accepts"));
    // Neither side reads, so these writes end only if the windows hold them.
    let data = vec![0; 3 << 20];
    let (mut send, _unread) = dialled.connection.open_bi().await.expect("opens");
    send.write_all(&data).await.expect("writes");
    let (mut send, _also_unread) = accepted.connection.accept_bi().await.expect("accepts");
    send.write_all(&data).await.expect("writes");
}

#[tokio::test]
async fn long_links_of_both_directions_share_a_budget_that_closed_links_leave() {
    let ca = ca();
    let ((master, server), (agent, client)) =
        (endpoint(&ca, NodeRole::Master), endpoint(&ca, NodeRole::Agent));
    let mut links = Vec::new();
    for _ in 0..transport::LONG_LINKS_MAX {
        let dialled = agent.connect_long(addr(&master), &server.node_id).await.expect("connects");
        links.push((dialled, master.accept().await.expect("accepts")));
    }
    let reverse = || master.connect_long(addr(&agent), &client.node_id);
    assert!(matches!(reverse().await, Err(EndpointError::TooManyLongLinks)));

    let (third, _) = endpoint(&ca, NodeRole::Agent);
    let small = third.connect_long(addr(&master), &server.node_id).await.expect("connects");
    let (mut send, _unread) = small.connection.open_bi().await.expect("opens");
    assert!(send.write(&vec![0; 3 << 20]).await.expect("writes") <= 256 << 10);

    drop(links);
    agent.quic.wait_idle().await;
    while matches!(reverse().await, Err(EndpointError::TooManyLongLinks)) {
        tokio::task::yield_now().await;
    }
}

use super::*;
use bramble_core::model::{AppId, Attachment, Ipv4Cidr, Protocol, TaskId};
use bramble_core::services::{
    Backend, ClusterNetwork, Member, MemberGroup, Readiness, Service, ServicePort,
};
use hickory_proto::op::{Edns, Query};
use hickory_proto::rr::rdata::SOA;
use hickory_proto::rr::{RData, Record, RecordType};
use proptest::prelude::*;
use std::net::Ipv4Addr;

const LOCAL_IP: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);
/// The tasks of `web` and `db` on the network `front`, and of another `db` on the network `back`.
pub(super) const MEMBER_IP: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 64, 0, 2));
pub(super) const PEER_IP: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 64, 0, 3));
pub(super) const STRANGER_IP: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 64, 0, 4));
const REMOTE: QueryContext =
    QueryContext { recursive: false, tcp: false, local_ip: LOCAL_IP, client_ip: MEMBER_IP };

/// Returns a table with the three tasks, after applying `change` to `web`.
pub(super) fn network_table(change: impl FnOnce(&mut MemberGroup)) -> ServiceTable {
    let group = |network: &str, name: &str, host: u8| MemberGroup {
        service: None,
        attachments: vec![Attachment {
            network: network.into(),
            names: [name.to_string()].into(),
            internal: false,
        }],
        tasks: vec![Member {
            address: [10, 64, 0, host].into(),
            hostname: format!("host{host}"),
            readiness: Some(Readiness::Ready),
        }],
        ..MemberGroup::default()
    };
    let mut web = group("front", "web", 2);
    change(&mut web);
    let groups =
        [("/web", web), ("/a/db", group("front", "db", 3)), ("/b/db", group("back", "db", 4))];
    let range = Some(Ipv4Cidr::new([10, 64, 0, 0].into(), 16));
    ServiceTable {
        members: groups.map(|(id, group)| (AppId::new(id), Arc::new(vec![group]))).into(),
        cluster: Arc::new(ClusterNetwork { range, ..ClusterNetwork::default() }),
        ..ServiceTable::default()
    }
}

/// Returns a DNS server that knows the app `web` with `tasks` tasks.
fn dns(tasks: u8) -> Dns {
    let backend = |number: u8| Backend {
        task_id: TaskId::new(format!("web.instance-{number}")),
        ip: [10, 0, 0, number].into(),
        ports: vec![31_000 + u16::from(number)],
        readiness: Readiness::Ready,
        weight: 1,
        overlay: None,
    };
    let ports = vec![ServicePort::new(None, Protocol::Tcp, 10_000)];
    let service = Service { ports, backends: (0..tasks).map(backend).collect() };
    let table =
        ServiceTable { services: [(AppId::new("/web"), service.into())].into(), ..<_>::default() };
    let dns = Dns::default();
    dns.set_table(table);
    dns
}

fn dns_query(name: &str, kind: RecordType) -> Message {
    let mut request = Message::query();
    request.add_query(Query::query(Name::from_ascii(name).expect("a name"), kind));
    request
}

async fn send_query(dns: &Dns, request: &Message, tcp: bool) -> Message {
    exchange(dns, request, QueryContext { tcp, ..REMOTE }).await
}

async fn exchange(dns: &Dns, request: &Message, context: QueryContext) -> Message {
    let response = dns.respond(&request.to_vec().expect("encodes"), context).await;
    let response = Message::from_vec(&response.expect("a response")).expect("decodes");
    assert_eq!((response.metadata.id, &response.queries), (request.metadata.id, &request.queries));
    response
}

#[tokio::test]
async fn only_cluster_names_are_resolved_for_any_client() {
    use RecordType::{A, AAAA, ANY, MX, NS, SOA, SRV};
    use ResponseCode::{NXDomain, NoError, Refused};
    let dns = dns(3);
    let rows = [
        ("web.marathon.mesos.", A, NoError, 3, 0),
        ("WEB.marathon.mesos.", ANY, NoError, 3, 0),
        ("web.marathon.mesos.", AAAA, NoError, 0, 0),
        ("web.marathon.mesos.", MX, NoError, 0, 0),
        ("_web._tcp.marathon.mesos.", SRV, NoError, 3, 3),
        ("_web._tcp.marathon.mesos.", A, NoError, 0, 0),
        ("other.marathon.mesos.", A, NXDomain, 0, 0),
        ("_tcp.marathon.mesos.", A, NoError, 0, 0),
        ("mesos.", SOA, NoError, 1, 0),
        ("Mesos.", NS, NoError, 1, 0),
        ("ns1.mesos.", A, NoError, 1, 0),
        ("other.marathon.l4lb.thisdcos.directory.", A, NXDomain, 0, 0),
        ("example.org.", A, Refused, 0, 0),
        ("mesos.example.org.", A, Refused, 0, 0),
    ];
    for (name, kind, code, answers, additionals) in rows {
        let response = send_query(&dns, &dns_query(name, kind), false).await;
        assert_eq!(response.metadata.response_code, code, "{name} {kind}");
        assert_eq!(
            (response.answers.len(), response.additionals.len()),
            (answers, additionals),
            "{name} {kind}"
        );
        // An empty response has an authority record that sets the negative caching time.
        let authoritative = code != Refused;
        assert_eq!(
            response.authorities.len(),
            usize::from(authoritative && answers == 0),
            "{name} {kind}"
        );
    }
}

#[tokio::test]
async fn the_source_address_selects_the_names() {
    use RecordType::{A, AAAA, PTR, SRV};
    use ResponseCode::{NXDomain, NoError, Refused};
    let dns = Dns::default();
    dns.set_table(network_table(|web| web.attachments[0].internal = true));
    let rows = [
        (MEMBER_IP, "DB.Front.", A, NoError, "10.64.0.3"),
        (MEMBER_IP, "db.", A, NoError, "10.64.0.3"),
        (STRANGER_IP, "db.", A, NoError, "10.64.0.4"),
        // musl and nginx discard the A records if the AAAA query returns NXDOMAIN.
        (MEMBER_IP, "db.", AAAA, NoError, ""),
        (MEMBER_IP, "db.", SRV, NoError, ""),
        (MEMBER_IP, "3.0.64.10.in-addr.arpa.", PTR, NoError, "host3.front."),
        (STRANGER_IP, "3.0.64.10.in-addr.arpa.", PTR, NXDomain, ""),
        // The task is on internal networks only, so nothing is forwarded.
        (MEMBER_IP, "db.back.", A, NXDomain, ""),
        (MEMBER_IP, "db\\.front.", A, NXDomain, ""),
    ];
    for (client_ip, name, kind, code, expected) in rows {
        let context = QueryContext { recursive: true, client_ip, ..REMOTE };
        let response = exchange(&dns, &dns_query(name, kind), context).await;
        let data: String = response.answers.iter().map(|record| record.data.to_string()).collect();
        assert_eq!((response.metadata.response_code, data.as_str()), (code, expected), "{name}");
        // Go treats an empty response with neither flag as a lame referral.
        assert!(response.metadata.authoritative && response.metadata.recursion_available);
        assert!(response.answers.iter().chain(&response.authorities).all(|record| record.ttl == 1));
    }
    // Other hosts can forge a task's address.
    let forged = exchange(&dns, &dns_query("db.", A), REMOTE).await;
    assert_eq!(forged.metadata.response_code, Refused);
}

#[test]
fn negative_responses_from_upstream_are_cached_only_briefly() {
    let mut response = dns_query("db.", RecordType::A).into_response();
    response.metadata.response_code = ResponseCode::NXDomain;
    let soa = RData::SOA(SOA::new(Name::root(), Name::root(), 1, 1800, 900, 604_800, 86_400));
    response.add_authority(Record::from_rdata(Name::root(), 86_400, soa));
    let limited = zone::with_short_negative_ttl(response.to_vec().expect("encodes"));
    let limited = Message::from_vec(&limited).expect("decodes");
    assert_eq!(limited.metadata.response_code, ResponseCode::NXDomain);
    assert_eq!(limited.authorities[0].ttl, 1);
}

#[tokio::test]
async fn oversized_udp_responses_are_truncated() {
    let dns = dns(100);
    let without_edns = dns_query("web.marathon.mesos.", RecordType::A);
    let mut large = without_edns.clone();
    let mut edns = Edns::new();
    edns.set_max_payload(4096);
    large.set_edns(edns);
    for (request, tcp, complete) in
        [(&without_edns, false, false), (&without_edns, true, true), (&large, false, true)]
    {
        let response = send_query(&dns, request, tcp).await;
        assert_eq!(response.metadata.truncation, !complete);
        assert_eq!(response.answers.len(), if complete { 100 } else { 0 });
        assert_eq!(response.edns.is_some(), request.edns.is_some());
    }
}

#[tokio::test]
async fn invalid_queries_get_an_error_or_no_response() {
    let dns = dns(1);
    let mut two_questions = dns_query("web.marathon.mesos.", RecordType::A);
    two_questions.add_query(two_questions.queries[0].clone());
    assert_eq!(
        send_query(&dns, &two_questions, false).await.metadata.response_code,
        ResponseCode::FormErr
    );
    let mut notify = dns_query("web.marathon.mesos.", RecordType::A);
    notify.metadata.op_code = OpCode::Notify;
    assert_eq!(send_query(&dns, &notify, false).await.metadata.response_code, ResponseCode::NotImp);
    let response = dns_query("web.marathon.mesos.", RecordType::A).into_response();
    assert_eq!(dns.respond(&response.to_vec().expect("encodes"), REMOTE).await, None);
}

#[test]
fn external_names_are_not_resolved_for_other_hosts() {
    let at = |ip: [u8; 4], clients| DnsListener { ip: ip.into(), clients, port: 53 };
    let bridge = at([10, 228, 0, 1], DnsClients::Subnet(22));
    let rows = [
        (bridge, "10.228.3.9", Some(true)),
        (bridge, "10.228.4.1", None),
        (bridge, "192.168.1.5", None),
        (bridge, "fd00::1", None),
        (at([127, 0, 0, 1], DnsClients::Subnet(8)), "127.0.0.1", Some(true)),
        (at([192, 168, 1, 10], DnsClients::Anyone), "192.168.1.5", Some(false)),
        (at([10, 0, 0, 1], DnsClients::Subnet(0)), "192.168.1.5", Some(true)),
    ];
    for (at, client, want) in rows {
        assert_eq!(allows_recursion(at, client.parse().expect("an address")), want, "{client}");
    }
}

proptest! {
    /// Arbitrary input gets a response of bounded size, or none.
    #[test]
    fn arbitrary_input_gets_a_bounded_response(bytes in proptest::collection::vec(any::<u8>(), 0..600), prefix_len in 0..60_usize) {
        let dns = dns(1);
        let runtime = tokio::runtime::Builder::new_current_thread().build().expect("a runtime");
        // Also try a valid query with a corrupted end.
        let valid = dns_query("_web._tcp.marathon.mesos.", RecordType::SRV).to_vec().expect("encodes");
        let damaged = [&valid[..prefix_len.min(valid.len())], &bytes].concat();
        for bytes in [&bytes, &damaged] {
            let response = runtime.block_on(dns.respond(bytes, REMOTE));
            prop_assert!(response.is_none_or(|response| response.len() <= PLAIN_BYTES_MAX.max(4096)));
        }
    }
}

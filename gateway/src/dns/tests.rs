use super::*;
use bramble_core::model::{AppId, Protocol, TaskId};
use bramble_core::services::{Backend, Readiness, Service, ServicePort, ServiceTable};
use hickory_proto::op::{Edns, Query};
use hickory_proto::rr::{Name, RecordType};
use proptest::prelude::*;

const AT: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

/// Returns a DNS server that knows the app `web` with `tasks` tasks.
fn dns(tasks: u8) -> Dns {
    let backend = |number: u8| Backend {
        task_id: TaskId::new(format!("web.instance-{number}")),
        ip: [10, 0, 0, number].into(),
        ports: vec![31_000 + u16::from(number)],
        readiness: Readiness::Ready,
        weight: 1,
    };
    let ports = vec![ServicePort::new(None, Protocol::Tcp, 10_000)];
    let service = Service { ports, backends: (0..tasks).map(backend).collect() };
    let table =
        ServiceTable { services: [(AppId::new("/web"), service.into())].into(), ..<_>::default() };
    let dns = Dns::default();
    dns.learn(table);
    dns
}

fn question(name: &str, kind: RecordType) -> Message {
    let mut question = Message::query();
    question.add_query(Query::query(Name::from_ascii(name).expect("a name"), kind));
    question
}

async fn ask(dns: &Dns, question: &Message, stream: bool) -> Message {
    let answer =
        dns.answer(&question.to_vec().expect("encodes"), Way { all: false, stream, at: AT }).await;
    let answer = Message::from_vec(&answer.expect("an answer")).expect("decodes");
    assert_eq!((answer.metadata.id, &answer.queries), (question.metadata.id, &question.queries));
    answer
}

#[tokio::test]
async fn names_of_the_cluster_are_answered_and_only_those_are_for_everybody() {
    use RecordType::{A, AAAA, ANY, MX, SRV};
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
        ("example.org.", A, Refused, 0, 0),
        ("mesos.example.org.", A, Refused, 0, 0),
    ];
    for (name, kind, code, answers, more) in rows {
        let answer = ask(&dns, &question(name, kind), false).await;
        assert_eq!(answer.metadata.response_code, code, "{name} {kind}");
        assert_eq!(
            (answer.answers.len(), answer.additionals.len()),
            (answers, more),
            "{name} {kind}"
        );
        // An empty response has an authority record that sets the negative caching time.
        let ours = code != Refused;
        assert_eq!(answer.authorities.len(), usize::from(ours && answers == 0), "{name} {kind}");
    }
}

#[tokio::test]
async fn what_does_not_fit_is_asked_for_again_over_tcp() {
    let dns = dns(100);
    let plain = question("web.marathon.mesos.", RecordType::A);
    let mut large = plain.clone();
    let mut edns = Edns::new();
    edns.set_max_payload(4096);
    large.set_edns(edns);
    for (question, stream, whole) in
        [(&plain, false, false), (&plain, true, true), (&large, false, true)]
    {
        let answer = ask(&dns, question, stream).await;
        assert_eq!(answer.metadata.truncation, !whole);
        assert_eq!(answer.answers.len(), if whole { 100 } else { 0 });
        assert_eq!(answer.edns.is_some(), question.edns.is_some());
    }
}

#[tokio::test]
async fn what_is_no_question_gets_an_error_or_nothing() {
    let dns = dns(1);
    let mut two = question("web.marathon.mesos.", RecordType::A);
    two.add_query(two.queries[0].clone());
    assert_eq!(ask(&dns, &two, false).await.metadata.response_code, ResponseCode::FormErr);
    let mut notify = question("web.marathon.mesos.", RecordType::A);
    notify.metadata.op_code = OpCode::Notify;
    assert_eq!(ask(&dns, &notify, false).await.metadata.response_code, ResponseCode::NotImp);
    let answer = question("web.marathon.mesos.", RecordType::A).into_response();
    assert_eq!(
        dns.answer(&answer.to_vec().expect("encodes"), Way { all: true, stream: false, at: AT })
            .await,
        None
    );
}

#[test]
fn other_machines_get_no_names_of_others() {
    let at = |ip: [u8; 4], clients| NamesAt { ip: ip.into(), clients };
    let bridge = at([10, 228, 0, 1], Clients::Near(22));
    let rows = [
        (bridge, "10.228.3.9", Some(true)),
        (bridge, "10.228.4.1", None),
        (bridge, "192.168.1.5", None),
        (bridge, "fd00::1", None),
        (at([127, 0, 0, 1], Clients::Near(8)), "127.0.0.1", Some(true)),
        (at([192, 168, 1, 10], Clients::Anyone), "192.168.1.5", Some(false)),
        (at([10, 0, 0, 1], Clients::Near(0)), "192.168.1.5", Some(true)),
    ];
    for (at, client, want) in rows {
        assert_eq!(all_names(at, client.parse().expect("an address")), want, "{client}");
    }
}

proptest! {
    /// Arbitrary input gets a response of bounded size, or none.
    #[test]
    fn any_bytes_are_borne(bytes in proptest::collection::vec(any::<u8>(), 0..600), kept in 0..60_usize) {
        let dns = dns(1);
        let runtime = tokio::runtime::Builder::new_current_thread().build().expect("a runtime");
        // Also try a valid query with a corrupted end.
        let good = question("_web._tcp.marathon.mesos.", RecordType::SRV).to_vec().expect("encodes");
        let damaged = [&good[..kept.min(good.len())], &bytes].concat();
        for bytes in [&bytes, &damaged] {
            let answer = runtime.block_on(dns.answer(bytes, Way { all: false, stream: false, at: AT }));
            prop_assert!(answer.is_none_or(|answer| answer.len() <= PLAIN_BYTES_MAX.max(4096)));
        }
    }
}

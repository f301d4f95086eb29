//! Authoritative responses for the cluster's DNS names.

use bramble_core::services::{DnsRecords, SrvTarget, ZONE};
use hickory_proto::op::{Edns, Message, Metadata, Query, ResponseCode};
use hickory_proto::rr::rdata::{A, AAAA, SOA, SRV};
use hickory_proto::rr::{Name, RData, Record, RecordType};
use rand::seq::SliceRandom;
use std::net::IpAddr;

/// TTL in seconds. It is short because a task may move at any time.
const TTL: u32 = 5;
/// EDNS payload size that this server advertises.
const PAYLOAD_BYTES: u16 = 1232;

/// Returns an empty response to a query.
pub(super) fn empty_response(question: &Message) -> Message {
    let mut answer = Message::response(question.metadata.id, question.metadata.op_code);
    answer.metadata = Metadata::response_from_request(&question.metadata);
    answer.metadata.recursion_available = true;
    answer.queries.clone_from(&question.queries);
    if question.edns.is_some() {
        let mut edns = Edns::new();
        edns.set_max_payload(PAYLOAD_BYTES);
        answer.set_edns(edns);
    }
    answer
}

/// Returns the response to a query for a name under [`ZONE`], received at the address `at`.
pub(super) fn authoritative_response(
    names: &DnsRecords,
    question: &Message,
    at: IpAddr,
) -> Message {
    let mut answer = empty_response(question);
    answer.metadata.authoritative = true;
    let Some(query) = question.queries.first() else { return answer };
    let name = query.name().to_ascii();
    let (mut addresses, mut targets) = match names.is_vip(&name) {
        // Every node serves a VIP, so return this node's address.
        true => (Some(vec![at]), None),
        false => (names.addresses(&name), names.targets(&name)),
    };
    // On a host without a network, tasks are registered with a loopback address. Containers reach
    // them at this gateway's address instead.
    let near = |ip: &mut IpAddr| *ip = if ip.is_loopback() { at } else { *ip };
    addresses.iter_mut().flatten().for_each(near);
    targets.iter_mut().flatten().for_each(|target| near(&mut target.ip));
    let known = addresses.is_some() || targets.is_some();
    answer.answers = addresses.map(|all| address_records(query, all)).unwrap_or_default();
    if let Some(targets) = targets {
        let (services, more) = srv_records(query, &targets);
        answer.answers.extend(services);
        answer.additionals = more;
    }
    // Shuffle to balance clients that only try the first record.
    answer.answers.shuffle(&mut rand::rng());
    if !known {
        answer.metadata.response_code = ResponseCode::NXDomain;
    }
    if answer.answers.is_empty()
        && let Some(authority) = soa_record()
    {
        answer.add_authority(authority);
    }
    answer
}

fn address_records(query: &Query, addresses: Vec<IpAddr>) -> Vec<Record> {
    let wanted = |data: &RData| [data.record_type(), RecordType::ANY].contains(&query.query_type());
    let all = addresses.into_iter().map(address).filter(wanted);
    all.map(|data| Record::from_rdata(query.name().clone(), TTL, data)).collect()
}

fn address(ip: IpAddr) -> RData {
    match ip {
        IpAddr::V4(ip) => RData::A(A(ip)),
        IpAddr::V6(ip) => RData::AAAA(AAAA(ip)),
    }
}

/// Returns the SRV records and the address records of their targets.
fn srv_records(query: &Query, targets: &[SrvTarget]) -> (Vec<Record>, Vec<Record>) {
    if ![RecordType::SRV, RecordType::ANY].contains(&query.query_type()) {
        return <_>::default();
    }
    let (mut services, mut more) = (Vec::new(), Vec::new());
    for target in targets {
        let Ok(name) = Name::from_ascii(format!("{}.", target.name)) else { continue };
        let service = RData::SRV(SRV::new(0, 0, target.port, name.clone()));
        services.push(Record::from_rdata(query.name().clone(), TTL, service));
        let address = Record::from_rdata(name, TTL, address(target.ip));
        if !more.contains(&address) {
            more.push(address);
        }
    }
    (services, more)
}

/// Returns the SOA record, which sets how long clients cache negative responses.
fn soa_record() -> Option<Record> {
    let zone = Name::from_ascii(format!("{ZONE}.")).ok()?;
    let server = Name::from_ascii(format!("ns1.{ZONE}.")).ok()?;
    let person = Name::from_ascii(format!("root.ns1.{ZONE}.")).ok()?;
    let data = SOA::new(server, person, 1, 60, 600, 86_400, TTL);
    Some(Record::from_rdata(zone, TTL, RData::SOA(data)))
}

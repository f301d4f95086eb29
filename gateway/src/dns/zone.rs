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
pub(super) fn empty_response(request: &Message) -> Message {
    let mut response = Message::response(request.metadata.id, request.metadata.op_code);
    response.metadata = Metadata::response_from_request(&request.metadata);
    response.metadata.recursion_available = true;
    response.queries.clone_from(&request.queries);
    if request.edns.is_some() {
        let mut edns = Edns::new();
        edns.set_max_payload(PAYLOAD_BYTES);
        response.set_edns(edns);
    }
    response
}

/// Returns the response to a query for a name under [`ZONE`], received at the address `local_ip`.
pub(super) fn authoritative_response(
    names: &DnsRecords,
    request: &Message,
    local_ip: IpAddr,
) -> Message {
    let mut response = empty_response(request);
    response.metadata.authoritative = true;
    let Some(query) = request.queries.first() else { return response };
    let name = query.name().to_ascii();
    let (mut addresses, mut targets) = match names.is_vip(&name) {
        // Every node serves a VIP, so return this node's address.
        true => (Some(vec![local_ip]), None),
        false => (names.addresses(&name), names.targets(&name)),
    };
    // On a host without a network, tasks are registered with a loopback address. Containers reach
    // them at this gateway's address instead.
    let replace_loopback = |ip: &mut IpAddr| *ip = if ip.is_loopback() { local_ip } else { *ip };
    addresses.iter_mut().flatten().for_each(replace_loopback);
    targets.iter_mut().flatten().for_each(|target| replace_loopback(&mut target.ip));
    let name_exists = addresses.is_some() || targets.is_some();
    response.answers = addresses.map(|all| address_records(query, all)).unwrap_or_default();
    if let Some(targets) = targets {
        let (services, additionals) = srv_records(query, &targets);
        response.answers.extend(services);
        response.additionals = additionals;
    }
    // Shuffle to balance clients that only try the first record.
    response.answers.shuffle(&mut rand::rng());
    if !name_exists {
        response.metadata.response_code = ResponseCode::NXDomain;
    }
    if response.answers.is_empty()
        && let Some(soa) = soa_record()
    {
        response.add_authority(soa);
    }
    response
}

fn address_records(query: &Query, addresses: Vec<IpAddr>) -> Vec<Record> {
    let matches_type =
        |data: &RData| [data.record_type(), RecordType::ANY].contains(&query.query_type());
    let all = addresses.into_iter().map(address).filter(matches_type);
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
    let (mut services, mut additionals) = (Vec::new(), Vec::new());
    for target in targets {
        let Ok(name) = Name::from_ascii(format!("{}.", target.name)) else { continue };
        let service = RData::SRV(SRV::new(0, 0, target.port, name.clone()));
        services.push(Record::from_rdata(query.name().clone(), TTL, service));
        let address = Record::from_rdata(name, TTL, address(target.ip));
        if !additionals.contains(&address) {
            additionals.push(address);
        }
    }
    (services, additionals)
}

/// Returns the SOA record, which sets how long clients cache negative responses.
fn soa_record() -> Option<Record> {
    let zone = Name::from_ascii(format!("{ZONE}.")).ok()?;
    let server = Name::from_ascii(format!("ns1.{ZONE}.")).ok()?;
    let mailbox = Name::from_ascii(format!("root.ns1.{ZONE}.")).ok()?;
    let data = SOA::new(server, mailbox, 1, 60, 600, 86_400, TTL);
    Some(Record::from_rdata(zone, TTL, RData::SOA(data)))
}

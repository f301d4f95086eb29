//! Authoritative responses for the cluster's DNS names.

use bramble_core::services::{DnsAnswer, NAME_SERVER, SrvTarget, ZONE};
use hickory_proto::op::{Edns, Message, Metadata, Query, ResponseCode};
use hickory_proto::rr::rdata::{A, AAAA, NS, PTR, SOA, SRV};
use hickory_proto::rr::{Name, RData, Record, RecordType};
use rand::seq::SliceRandom;
use std::collections::BTreeSet;
use std::net::IpAddr;

/// TTL in seconds. It is short because a task may move at any time.
const TTL: u32 = 5;
/// TTL of the names within networks. Their clients connect to tasks directly, so only a new lookup
/// finds a task's replacement.
const NETWORK_TTL: u32 = 1;
const NEGATIVE_TTL: u32 = 1;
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

/// Returns the response with the records of a name, for a query received at the address `local_ip`.
pub(super) fn authoritative_response(
    mut answer: DnsAnswer,
    request: &Message,
    local_ip: IpAddr,
) -> Message {
    let mut response = empty_response(request);
    response.metadata.authoritative = true;
    let Some(query) = request.queries.first() else { return response };
    // On a host without a network, tasks are registered with a loopback address. Containers reach
    // them at this gateway's address instead.
    let replace_loopback = |ip: &mut IpAddr| *ip = if ip.is_loopback() { local_ip } else { *ip };
    answer.addresses.iter_mut().for_each(replace_loopback);
    answer.targets.iter_mut().for_each(|target| replace_loopback(&mut target.ip));
    let zone = answer.zone.and_then(fqdn).unwrap_or_else(Name::root);
    let mut all: Vec<RData> = answer.addresses.into_iter().map(address).collect();
    all.extend(answer.pointer.as_deref().and_then(fqdn).map(|name| RData::PTR(PTR(name))));
    if answer.zone.is_some() && *query.name() == zone {
        all.extend(soa());
        all.extend(name_server().map(|name| RData::NS(NS(name))));
    }
    if is_requested(query, RecordType::SRV) {
        let (services, additionals) = srv_records(&answer.targets);
        all.extend(services);
        response.additionals = additionals;
    }
    let ttl = if answer.zone.is_some() { TTL } else { NETWORK_TTL };
    let all = all.into_iter().filter(|data| is_requested(query, data.record_type()));
    response.answers =
        all.map(|data| Record::from_rdata(query.name().clone(), ttl, data)).collect();
    // Shuffle to balance clients that only try the first record.
    response.answers.shuffle(&mut rand::rng());
    if !answer.exists {
        response.metadata.response_code = ResponseCode::NXDomain;
    }
    if response.answers.is_empty() {
        response.authorities.extend(soa().map(|soa| Record::from_rdata(zone, NEGATIVE_TTL, soa)));
    }
    response
}

/// Limits how long clients cache a negative response from an upstream server, since an app with
/// that name may join the network at any time.
pub(super) fn with_short_negative_ttl(bytes: Vec<u8>) -> Vec<u8> {
    // The header's fourth field is the number of answers.
    if bytes.get(6..8) != Some(&[0, 0]) {
        return bytes;
    }
    let Ok(mut response) = Message::from_vec(&bytes) else { return bytes };
    response.authorities.iter_mut().for_each(|record| record.ttl = record.ttl.min(NEGATIVE_TTL));
    // A response that grows might exceed the client's size limit.
    let fits = |encoded: &Vec<u8>| encoded.len() <= bytes.len().max(super::PLAIN_BYTES_MAX);
    response.to_vec().ok().filter(fits).unwrap_or(bytes)
}

fn is_requested(query: &Query, kind: RecordType) -> bool {
    [kind, RecordType::ANY].contains(&query.query_type())
}

fn fqdn(name: &str) -> Option<Name> {
    Name::from_labels(name.split('.').map(str::as_bytes)).ok()
}

fn address(ip: IpAddr) -> RData {
    match ip {
        IpAddr::V4(ip) => RData::A(A(ip)),
        IpAddr::V6(ip) => RData::AAAA(AAAA(ip)),
    }
}

/// Returns the data of the SRV records, and the address records of their targets.
fn srv_records(targets: &[SrvTarget]) -> (Vec<RData>, Vec<Record>) {
    let services: BTreeSet<_> =
        targets.iter().map(|target| (target.name.as_str(), target.port)).collect();
    let services = services
        .into_iter()
        .filter_map(|(name, port)| Some(RData::SRV(SRV::new(0, 0, port, fqdn(name)?))));
    let hosts: BTreeSet<_> =
        targets.iter().map(|target| (target.name.as_str(), target.ip)).collect();
    let hosts = hosts
        .into_iter()
        .filter_map(|(name, ip)| Some(Record::from_rdata(fqdn(name)?, TTL, address(ip))));
    (services.collect(), hosts.collect())
}

fn name_server() -> Option<Name> {
    fqdn(&format!("{NAME_SERVER}.{ZONE}"))
}

/// Returns the SOA record's data, which sets how long clients cache negative responses.
fn soa() -> Option<RData> {
    let mailbox = fqdn(&format!("root.{NAME_SERVER}.{ZONE}"))?;
    Some(RData::SOA(SOA::new(name_server()?, mailbox, 1, 60, 600, 86_400, NEGATIVE_TTL)))
}

//! Headers of forwarded requests and responses: which are added or removed, and which clients may
//! not send.

use crate::access::{Channel, Peer};
use bramble_core::model::{AgentId, TaskId};
use bramble_master::masters::RelayingAgent;
use http::header::{
    CONNECTION, EXPECT, HOST, PROXY_AUTHENTICATE, PROXY_AUTHORIZATION, TE, TRAILER,
    TRANSFER_ENCODING, UPGRADE,
};
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use std::net::{Ipv4Addr, SocketAddr};

/// The original client: `unix`, or an address with its port.
const PEER_HEADER: HeaderName = HeaderName::from_static("x-bramble-peer");
/// The node that must serve the request.
const TARGET_NODE_HEADER: HeaderName = HeaderName::from_static("x-bramble-aim");
/// The requesting user; absent if the client has full access.
const USER_HEADER: HeaderName = HeaderName::from_static("x-bramble-user");
/// Limits a client without a user to the rights of [`LOOPBACK`], or of the agent with this ID. The previous release
/// ignores it.
const LIMIT_HEADER: HeaderName = HeaderName::from_static("x-bramble-limit");
const LOOPBACK: &str = "loopback";
/// Present if the request has crossed a network without TLS.
const PLAIN_HEADER: HeaderName = HeaderName::from_static("x-bramble-plain");
/// Targets for a user's request. Versions without user support reject these values instead of
/// granting full access.
const LEADER_FOR_USER: &str = "leader-for-user";
const MASTER_FOR_USER: &str = "master-for-user";
/// Sent instead of a user name when the forwarding node could not verify the credentials.
const UNCHECKED: &str = "?";
/// Precedes the task id, if any, that is sent instead of a user name for a client without access.
const GUEST: &str = "?guest:";
/// Set on a response to signal that this node is not the leader and made no changes.
pub(crate) const NOT_LEADER_HEADER: HeaderName = HeaderName::from_static("x-bramble-not-leader");
/// The nodes that forwarded a request or response (Marathon's contract, section 1.1).
pub(crate) const VIA_HEADER: HeaderName = HeaderName::from_static("x-marathon-via");
const KEEP_ALIVE: HeaderName = HeaderName::from_static("keep-alive");
const PROXY_CONNECTION: HeaderName = HeaderName::from_static("proxy-connection");

/// The node that must serve a forwarded request. A request that a master forwarded is never
/// forwarded again, which prevents loops.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ForwardTarget {
    /// Only the leader. Any other node rejects the request.
    Leader,
    /// Any master, which may forward the request to the leader.
    Master,
}

/// The origin of a request, determined from the kind of connection when it arrives.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Origin {
    pub(crate) peer: Peer,
    /// Meaningless unless the request was forwarded.
    pub(crate) claim: Claim,
    /// The forwarding target, or `None` if the client contacted this node directly.
    pub(crate) forward_target: Option<ForwardTarget>,
    pub(crate) channel: Channel,
    /// The agent that has forwarded the request, or passed its connection through.
    pub(crate) agent: Option<RelayingAgent>,
}

/// The identity that a forwarding node claims for its client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Claim {
    Trusted,
    Loopback,
    Agent(AgentId),
    User(String),
    Unverified,
    Guest(Option<TaskId>),
}

impl Claim {
    fn parse(user: Option<&str>, limit: Option<&str>) -> Claim {
        match (user, limit) {
            (None, None) => Claim::Trusted,
            (None, Some(LOOPBACK)) => Claim::Loopback,
            (None, Some(id)) => Claim::Agent(AgentId::new(id)),
            (Some(UNCHECKED), _) => Claim::Unverified,
            (Some(name), _) => match name.strip_prefix(GUEST) {
                Some(task) => Claim::Guest((!task.is_empty()).then(|| TaskId::new(task))),
                None => Claim::User(name.into()),
            },
        }
    }

    fn header(&self) -> Option<(HeaderName, String)> {
        Some(match self {
            Claim::Trusted => return None,
            Claim::Loopback => (LIMIT_HEADER, LOOPBACK.into()),
            Claim::Agent(id) => (LIMIT_HEADER, id.to_string()),
            Claim::User(name) => (USER_HEADER, name.clone()),
            Claim::Unverified => (USER_HEADER, UNCHECKED.into()),
            Claim::Guest(task) => {
                (USER_HEADER, format!("{GUEST}{}", task.as_ref().map_or("", TaskId::as_str)))
            }
        })
    }
}

/// Removes node-to-node headers from a client's request.
pub(crate) fn strip_internal_headers(headers: &mut HeaderMap) {
    for name in [
        PEER_HEADER,
        TARGET_NODE_HEADER,
        USER_HEADER,
        LIMIT_HEADER,
        PLAIN_HEADER,
        NOT_LEADER_HEADER,
    ] {
        headers.remove(name);
    }
}

/// Reads and removes the forwarding node's headers. Returns `None` if they are invalid.
pub(crate) fn origin(headers: &mut HeaderMap) -> Option<Origin> {
    let peer = headers.remove(PEER_HEADER)?;
    let forward_target = headers.remove(TARGET_NODE_HEADER)?;
    let [user, limit] = [USER_HEADER, LIMIT_HEADER].map(|name| headers.remove(name));
    let channel = if headers.contains_key(PLAIN_HEADER) { Channel::Plain } else { Channel::Tls };
    strip_internal_headers(headers);
    let peer = match peer.to_str().ok()? {
        "unix" => Peer::Unix,
        address => Peer::Tcp(address.parse().ok()?),
    };
    let [user, limit] =
        [&user, &limit].map(|value| value.as_ref().map(HeaderValue::to_str).transpose());
    let (user, limit) = (user.ok()?, limit.ok()?);
    let forward_target = match (forward_target.to_str().ok()?, &user) {
        ("leader", None) | (LEADER_FOR_USER, Some(_)) => ForwardTarget::Leader,
        ("master", None) | (MASTER_FOR_USER, Some(_)) => ForwardTarget::Master,
        _ => return None,
    };
    let claim = Claim::parse(user, limit);
    Some(Origin { peer, claim, forward_target: Some(forward_target), channel, agent: None })
}

/// Builds the headers with which the node at `local_address` (`host:port`) forwards a request.
pub(crate) fn request(
    original: &HeaderMap,
    (peer, claim, channel): (Peer, &Claim, Channel),
    forward_target: ForwardTarget,
    local_address: &str,
    is_upgrade: bool,
) -> HeaderMap {
    let mut headers = end_to_end(original, is_upgrade);
    // This node handles `Expect` itself: it sends `100 Continue` when it reads the body.
    headers.remove(EXPECT);
    let peer = match peer {
        Peer::Unix => "unix".to_string(),
        Peer::Tcp(address) | Peer::External(address) => address.to_string(),
        // Send an unspecified address, because a loopback address would be trusted.
        Peer::UntrustedLocal(address, _) | Peer::Proxied(address, _) => {
            SocketAddr::new(Ipv4Addr::UNSPECIFIED.into(), address.port()).to_string()
        }
    };
    let claim = claim.header();
    let forward_target =
        match (forward_target, claim.as_ref().filter(|(name, _)| *name == USER_HEADER)) {
            (ForwardTarget::Leader, None) => "leader",
            (ForwardTarget::Master, None) => "master",
            (ForwardTarget::Leader, Some(_)) => LEADER_FOR_USER,
            (ForwardTarget::Master, Some(_)) => MASTER_FOR_USER,
        };
    insert(&mut headers, PEER_HEADER, &peer);
    insert(&mut headers, TARGET_NODE_HEADER, forward_target);
    if let Some((name, value)) = claim {
        insert(&mut headers, name, &value);
    }
    if channel == Channel::Plain {
        insert(&mut headers, PLAIN_HEADER, "true");
    }
    if !headers.contains_key(HOST) {
        insert(&mut headers, HOST, local_address);
    }
    add_via(&mut headers, local_address);
    headers
}

/// Builds the headers with which the node at `local_address` forwards a response.
pub(crate) fn response(status: StatusCode, original: &HeaderMap, local_address: &str) -> HeaderMap {
    let mut headers = end_to_end(original, status == StatusCode::SWITCHING_PROTOCOLS);
    if status == StatusCode::UPGRADE_REQUIRED
        && let Some(protocol) = original.get(UPGRADE)
    {
        // In a 426 response, the header is advice to the client and does not apply to this hop.
        headers.insert(UPGRADE, protocol.clone());
    }
    add_via(&mut headers, local_address);
    headers
}

/// Returns whether this node has already forwarded the request.
pub(crate) fn is_loop(headers: &HeaderMap, local_address: &str) -> bool {
    let local_address = via(local_address);
    headers.get_all(VIA_HEADER).iter().any(|value| value.as_bytes() == local_address.as_bytes())
}

/// Returns the names of the nodes that forwarded a request, in order.
pub(crate) fn forwarders(headers: &HeaderMap) -> impl Iterator<Item = &str> {
    let values = headers.get_all(VIA_HEADER).into_iter();
    values.filter_map(|value| Some(value.to_str().ok()?.strip_prefix("1.1 ")?.rsplit_once(':')?.0))
}

fn via(local_address: &str) -> String {
    format!("1.1 {local_address}")
}

fn add_via(headers: &mut HeaderMap, local_address: &str) {
    if let Ok(value) = HeaderValue::from_str(&via(local_address)) {
        headers.append(VIA_HEADER, value);
    }
}

fn insert(headers: &mut HeaderMap, name: HeaderName, value: &str) {
    if let Ok(value) = HeaderValue::from_str(value) {
        headers.insert(name, value);
    }
}

/// Returns the headers without the hop-by-hop ones (RFC 9110, 7.6.1).
fn end_to_end(original: &HeaderMap, is_upgrade: bool) -> HeaderMap {
    let mut headers = original.clone();
    let connection_options: Vec<HeaderName> = original
        .get_all(CONNECTION)
        .iter()
        .filter_map(|value| value.to_str().ok())
        .flat_map(|value| value.split(','))
        .filter_map(|name| name.trim().parse().ok())
        .collect();
    let hop_by_hop = [
        CONNECTION,
        KEEP_ALIVE,
        PROXY_AUTHENTICATE,
        PROXY_AUTHORIZATION,
        PROXY_CONNECTION,
        TE,
        TRAILER,
        TRANSFER_ENCODING,
        UPGRADE,
    ];
    for name in connection_options.into_iter().chain(hop_by_hop) {
        headers.remove(name);
    }
    if is_upgrade && let Some(protocol) = original.get(UPGRADE) {
        headers.insert(UPGRADE, protocol.clone());
        headers.insert(CONNECTION, HeaderValue::from_static("Upgrade"));
    }
    headers
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(rows: &[(&'static str, &'static str)]) -> HeaderMap {
        let pair = |(name, value): &(&'static str, &'static str)| {
            (HeaderName::from_static(name), HeaderValue::from_static(value))
        };
        rows.iter().map(pair).collect()
    }

    #[test]
    fn internal_headers_round_trip() {
        let tcp = Peer::Tcp("[::1]:4000".parse().unwrap());
        for (peer, claim, channel, forward_target) in [
            (Peer::Unix, Claim::User("joe".into()), Channel::Tls, ForwardTarget::Leader),
            (Peer::Unix, Claim::Agent(AgentId::new("0a")), Channel::Tls, ForwardTarget::Leader),
            (tcp, Claim::Loopback, Channel::Tls, ForwardTarget::Leader),
            (tcp, Claim::Unverified, Channel::Plain, ForwardTarget::Master),
            (tcp, Claim::Guest(Some(TaskId::new("t"))), Channel::Plain, ForwardTarget::Master),
        ] {
            let client = headers(&[("x-bramble-peer", "10.0.0.1:1"), ("x-bramble-aim", "leader")]);
            let mut sent =
                request(&client, (peer, &claim, channel), forward_target, "n1:8080", false);
            let origin = origin(&mut sent).expect("an origin");
            assert_eq!(
                (origin.peer, origin.claim, origin.channel, origin.forward_target),
                (peer, claim, channel, Some(forward_target))
            );
            assert_eq!(sent, headers(&[("host", "n1:8080"), ("x-marathon-via", "1.1 n1:8080")]));
        }
        for invalid in [
            &[][..],
            &[("x-bramble-peer", "unix")],
            &[("x-bramble-aim", "leader")],
            &[("x-bramble-peer", "pi"), ("x-bramble-aim", "leader")],
            &[("x-bramble-peer", "unix"), ("x-bramble-aim", "anyone")],
        ] {
            assert_eq!(origin(&mut headers(invalid)), None, "{invalid:?}");
        }
    }

    #[test]
    fn hop_by_hop_headers_are_removed() {
        let rows = [
            ("connection", "close, X-Own"),
            ("x-own", "1"),
            ("keep-alive", "timeout=5"),
            ("transfer-encoding", "chunked"),
            ("upgrade", "bramble-exec/1"),
            ("te", "trailers"),
            ("expect", "100-continue"),
            ("content-length", "5"),
            ("host", "pi"),
        ];
        let sent = request(
            &headers(&rows),
            (Peer::Unix, &Claim::Trusted, Channel::Local),
            ForwardTarget::Leader,
            "n1:1",
            false,
        );
        let mut sent = sent;
        origin(&mut sent).unwrap();
        let expected = [("content-length", "5"), ("host", "pi"), ("x-marathon-via", "1.1 n1:1")];
        assert_eq!(sent, headers(&expected));
        let upgrade_headers = headers(&[("connection", "upgrade"), ("upgrade", "x/1")]);
        let forwarded = response(StatusCode::SWITCHING_PROTOCOLS, &upgrade_headers, "n1:1");
        assert_eq!(
            (&forwarded[CONNECTION], &forwarded[UPGRADE]),
            (&"Upgrade".parse().unwrap(), &upgrade_headers[UPGRADE])
        );
    }

    #[test]
    fn forwarding_loops_are_detected() {
        let sent = request(
            &HeaderMap::new(),
            (Peer::Unix, &Claim::Trusted, Channel::Local),
            ForwardTarget::Leader,
            "n1:8080",
            false,
        );
        let sent = request(
            &sent,
            (Peer::Unix, &Claim::Trusted, Channel::Local),
            ForwardTarget::Leader,
            "n2:8080",
            false,
        );
        assert!(is_loop(&sent, "n1:8080") && is_loop(&sent, "n2:8080"));
        assert!(!is_loop(&sent, "n3:8080") && !is_loop(&HeaderMap::new(), "n1:8080"));
    }
}

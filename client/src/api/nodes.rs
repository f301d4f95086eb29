//! The nodes that a login remembers, and how the list is fetched.

use super::connection::Connection;
use super::failover;
use super::full_body;
use super::login::{KnownNodes, Login};
use bramble_io::split_address;
use bramble_protocol::operations::{self as op, Operation, Route};
use http::{HeaderMap, Request};
use http_body_util::BodyExt;
use serde_json::Value;
use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// Age in seconds at which the next command refreshes the list.
const REFRESH_AFTER_S: u64 = 300;
/// The same age while no refresh has succeeded.
const RETRY_AFTER_S: u64 = 10;
/// Timeout for a refresh, which delays the command.
const REFRESH_TIMEOUT: Duration = Duration::from_secs(3);
const LEADER_HEADER: &str = "x-marathon-leader";

/// Returns the Unix time in seconds.
pub(super) fn now() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs()
}

/// Returns whether the list is old, or a successful request shows that it is out of date.
pub(super) fn is_stale(known: &KnownNodes, route: &Route, response: &Value, now: u64) -> bool {
    let lists_new_node = |list: &Value| names(list).any(|name| !known.names.contains(&name));
    let age_max = if known.names.is_empty() { RETRY_AFTER_S } else { REFRESH_AFTER_S };
    known.refreshed_at.abs_diff(now) >= age_max
        || ((route.is::<op::ListAgents>() || route.is::<op::ListMasters>())
            && lists_new_node(response))
        || (route.is::<op::GetStatus>() && lists_new_node(&response["agents"]))
        || route.is::<op::ChangeSettings>()
        || route.is::<op::RemoveNode>()
        || route.is::<op::ReplaceNode>()
}

/// Fetches the list from the node at `address`. Returns `None` if the cluster does not provide it.
pub(super) async fn fetch(login: &Login, address: &str, authorization: &str) -> Option<KnownNodes> {
    let get = |route: Route| async move {
        let connection = failover::connect(login, address).await.ok()?;
        let request =
            Request::get(route.uri).header("Host", address).header("Accept", "application/json");
        let request = request.header("Authorization", authorization).body(full_body(&[])).ok()?;
        let connection =
            Connection::over(connection.stream, connection.address, None).await.ok()?;
        let (head, body) = connection.send(request).await.ok()?.0.into_parts();
        let json = serde_json::from_slice::<Value>(&body.collect().await.ok()?.to_bytes()).ok()?;
        head.status.is_success().then_some((head.headers, json))
    };
    let all = futures_util::future::join4(
        get(op::ListMasters::new().route()),
        get(op::ListAgents::new().route()),
        // This is the only list with the addresses of agents.
        get(op::MesosProxied::new("slaves").route()),
        get(op::GetSettings::new().route()),
    );
    let (masters, agents, slaves, settings) =
        tokio::time::timeout(REFRESH_TIMEOUT, all).await.ok()?;
    let (headers, masters) = masters?;
    // Not every user may read the settings.
    let settings = settings.map(|(_, json)| json).unwrap_or_default();
    let lists = Lists { masters, agents: agents?.1, slaves: slaves?.1, settings };
    lists.nodes(&headers, now())
}

/// The responses from which the list is built.
struct Lists {
    masters: Value,
    agents: Value,
    slaves: Value,
    settings: Value,
}

impl Lists {
    /// Returns `None` unless the leader responded, because other masters may be out of date.
    fn nodes(&self, headers: &HeaderMap, now: u64) -> Option<KnownNodes> {
        let leader = headers.get(LEADER_HEADER)?.to_str().ok()?.strip_prefix("http://")?;
        // Nodes do not report their API ports, so the leader's port is assumed for all.
        let (_, port) = split_address(leader).ok()?;
        let host_of = |address: &str| split_address(address).ok()?.0.parse::<IpAddr>().ok();
        // The floating address is "none" if unset.
        let floating = self.settings["cluster-address"].as_str();
        let floating = floating.and_then(|text| text.parse::<IpAddr>().ok());
        let masters =
            items(&self.masters).filter_map(|master| host_of(master["addresses"][0].as_str()?));
        let mut agents: Vec<&Value> = items(&self.slaves["slaves"]).collect();
        agents.sort_by_key(|agent| agent["active"] != true);
        let agents = agents
            .into_iter()
            .filter_map(|agent| host_of(agent["pid"].as_str()?.split_once('@')?.1));
        let ips = floating.into_iter().chain(masters).chain(agents).filter(|ip| !ip.is_loopback());
        let addresses = ips.map(|ip| SocketAddr::new(ip, port).to_string());
        // A leader without an agent is in neither list of addresses.
        let leader =
            (!host_of(leader).is_some_and(|ip| ip.is_loopback())).then_some(leader.to_string());
        Some(KnownNodes {
            names: distinct(names(&self.masters).chain(names(&self.agents))),
            addresses: distinct(addresses.chain(leader)),
            refreshed_at: now,
        })
    }
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn names(list: &Value) -> impl Iterator<Item = String> {
    items(list).filter_map(|node| Some(node["name"].as_str()?.to_ascii_lowercase()))
}

fn distinct(all: impl Iterator<Item = String>) -> Vec<String> {
    let mut seen = std::collections::BTreeSet::new();
    all.filter(|item| seen.insert(item.clone())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn the_list_starts_with_the_floating_address_and_ends_with_inactive_agents() {
        let mut lists = Lists {
            masters: json!([{"name": "Pi-1", "addresses": []},
                {"name": "pi-2", "addresses": ["10.0.0.2:7946"]}]),
            agents: json!([{"name": "pi-1"}, {"name": "pi-3"}, {"name": "pi-4"}]),
            slaves: json!({"slaves": [{"pid": "slave(1)@fd00::3:81", "active": false},
                {"pid": "slave(1)@10.0.0.1:81", "active": true},
                {"pid": "slave(1)@127.0.0.1:81", "active": true}]}),
            settings: json!({"cluster-address": "10.0.0.9"}),
        };
        let mut headers = HeaderMap::new();
        assert_eq!(lists.nodes(&headers, 7), None, "only the leader's list counts");
        headers.insert(LEADER_HEADER, "http://10.0.0.1:81".parse().expect("a value"));
        let nodes = lists.nodes(&headers, 7).expect("a list");
        assert_eq!(nodes.names, ["pi-1", "pi-2", "pi-3", "pi-4"]);
        assert_eq!(nodes.addresses, ["10.0.0.9:81", "10.0.0.2:81", "10.0.0.1:81", "[fd00::3]:81"]);
        lists.settings = json!({"cluster-address": "none"});
        assert_eq!(lists.nodes(&headers, 7).expect("a list").addresses, nodes.addresses[1..]);
    }

    #[test]
    fn the_list_is_refreshed_only_when_it_is_old_or_nodes_changed() {
        let known =
            KnownNodes { names: vec!["pi-1".into()], addresses: Vec::new(), refreshed_at: 1000 };
        let status = |name: &str| json!({"agents": [{"name": name}]});
        for (route, response, now, expected) in [
            (op::ListApps::new().route(), json!({}), 1299, false),
            (op::ListApps::new().route(), json!({}), 1300, true),
            (op::ListApps::new().route(), json!({}), 0, true),
            (op::GetStatus::new().route(), status("PI-1"), 1000, false),
            (op::GetStatus::new().route(), status("pi-2"), 1000, true),
            (op::ListMasters::new().route(), json!([{"name": "pi-2"}]), 1000, true),
            (op::ChangeSettings::new().route(), json!({}), 1000, true),
            (op::RemoveNode::new("pi-1").route(), json!({}), 1000, true),
            (op::RemoveApp::new("web").route(), json!({}), 1000, false),
        ] {
            assert_eq!(is_stale(&known, &route, &response, now), expected, "{} {now}", route.uri);
        }
    }
}

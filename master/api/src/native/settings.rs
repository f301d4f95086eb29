//! Reads and changes cluster-wide settings.

use super::network_settings::{
    check_address, check_range, parse_address, parse_proxies, parse_range, parse_transport,
    transport_name,
};
use crate::call::RequestContext;
use crate::change;
use crate::error::ApiError;
use crate::transport::body;
use crate::transport::reply::{self, Reply};
use axum::body::Body;
use bramble_core::command::Command;
use bramble_core::level;
use bramble_core::model::{ALTERNATIVE_API_PORT, DEFAULT_API_PORT};
use bramble_core::model::{ClusterSettings, NodeSettings, State, duration_ms};
use bramble_protocol::rest::error::FieldError;
use http::StatusCode;
use serde_json::json;
use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};

const DROPOUT_TOLERANCE: &str = "dropout-tolerance";
const NETWORK_RANGE: &str = "network-range";
const NETWORK_TRANSPORT: &str = "network-transport";
const CLUSTER_ADDRESS: &str = "cluster-address";
const TRUSTED_PROXIES: &str = "trusted-proxies";
/// The settings that require [`level::NETWORKS`].
const NETWORK_SETTINGS: [&str; 4] =
    [NETWORK_RANGE, NETWORK_TRANSPORT, CLUSTER_ADDRESS, TRUSTED_PROXIES];
const ALLOW_HOST_VOLUMES: &str = "allow-host-volumes";
const ALLOW_PRIVILEGED: &str = "allow-privileged";
const API_PORT: &str = "api-port";
const FORWARD_ALL: &str = "forward-all";
/// The settings that can differ between nodes.
const NODE_SETTINGS: [&str; 4] = [ALLOW_HOST_VOLUMES, ALLOW_PRIVILEGED, API_PORT, FORWARD_ALL];
/// Ports that nodes use by default for other purposes.
const RESERVED_PORTS: [u16; 6] = [0, 53, 80, 443, 7443, 7444];
const DEFAULT: &str = "default";
const AUTO: &str = "auto";
const NONE: &str = "none";

pub(crate) fn get(call: &RequestContext, node: Option<&str>) -> Reply {
    let settings = call.api().store.read(|state| state.settings.clone());
    let proxies = settings.trusted_proxies.join(",");
    let node = node.map_or(settings.all_nodes, |name| settings.of_node(name));
    let response = json!({
        DROPOUT_TOLERANCE: settings.dropout_tolerance_ms.map_or(AUTO.into(), |ms| format!("{}s", ms / 1000)),
        NETWORK_RANGE: settings.network_range.map_or(AUTO.into(), |range| range.to_string()),
        NETWORK_TRANSPORT: transport_name(settings.network_transport.unwrap_or_default()),
        CLUSTER_ADDRESS: settings.cluster_address.map_or(NONE.into(), |ip| ip.to_string()),
        TRUSTED_PROXIES: if proxies.is_empty() { NONE } else { &proxies },
        ALLOW_HOST_VOLUMES: node.allow_host_volumes.unwrap_or_default().to_string(),
        ALLOW_PRIVILEGED: node.allow_privileged.unwrap_or_default().to_string(),
        API_PORT: node.api_port.map_or(DEFAULT.into(), |port| port.to_string()),
        FORWARD_ALL: node.forward_all.unwrap_or_default().to_string(),
    });
    reply::json(StatusCode::OK, &response)
}

/// `PATCH settings?node=`: settings that the body omits stay unchanged. One invalid value rejects all.
pub(crate) async fn patch(
    call: &RequestContext,
    body: Body,
    force: bool,
    node: Option<&str>,
) -> Result<Reply, ApiError> {
    let body = body::any_json(&call.headers, body).await?;
    let changes = body.as_object().ok_or_else(|| invalid("", "must be an object".into()))?;
    // The command replaces all settings, so concurrent requests would undo each other's changes.
    let _guard = call.shared.edit_locks.lock_all().await;
    let mut settings = call.api().store.read(|state| state.settings.clone());

    if let Some(node) = node
        && !call.api().store.read(|state| state.nodes.values().any(|known| known.name == node))
    {
        return Err(ApiError::AgentUnknown(node.into()));
    }
    for (name, value) in changes {
        let value = value.as_str().unwrap_or_default().trim();
        let outcome = match (NODE_SETTINGS.contains(&name.as_str()), node) {
            (true, Some(node)) => {
                set_for_nodes(settings.nodes.entry(node.into()).or_default(), name, value)
            }
            (true, None) => set_for_nodes(&mut settings.all_nodes, name, value),
            (false, Some(_)) => {
                Err(format!("cannot be set for one node, unlike {}", NODE_SETTINGS.join(", ")))
            }
            (false, None) => set(&mut settings, name, value),
        };
        outcome.map_err(|message| invalid(name, message))?;
    }
    settings.nodes.retain(|_, own| !own.is_empty());
    if NODE_SETTINGS.iter().any(|name| changes.contains_key(*name)) {
        call.require_level(level::DOCKER_LIFECYCLE, "node settings")?;
    }
    call.require_level(level::SETTINGS, "cluster settings")?;
    if NETWORK_SETTINGS.iter().any(|name| changes.contains_key(*name)) {
        call.require_level(level::NETWORKS, "network settings")?;
    }
    let masters = master_addresses(call);
    call.api().store.read(|state| check(state, &settings, &masters, force))?;
    change::commit(call, Command::PutSettings { settings }).await?;
    Ok(get(call, node))
}

fn invalid(name: &str, message: String) -> ApiError {
    ApiError::NotValid { details: vec![FieldError::new(format!("/{name}"), message)] }
}

fn set_for_nodes(settings: &mut NodeSettings, name: &str, value: &str) -> Result<(), String> {
    let value = Some(value).filter(|value| *value != DEFAULT);
    let flag = || {
        value.map(str::parse).transpose().map_err(|_| format!("must be true, false or {DEFAULT}"))
    };
    match name {
        ALLOW_HOST_VOLUMES => settings.allow_host_volumes = flag()?,
        FORWARD_ALL => settings.forward_all = flag()?,
        ALLOW_PRIVILEGED => settings.allow_privileged = flag()?,
        _ => {
            let port = |text: &str| text.parse().ok().filter(|port| !RESERVED_PORTS.contains(port));
            let rule =
                || format!("must be a free port, such as {ALTERNATIVE_API_PORT}, or {DEFAULT}");
            settings.api_port = value.map(|text| port(text).ok_or_else(rule)).transpose()?;
        }
    }
    Ok(())
}

/// Fails if an app has a port to which the API would move.
fn check_api_ports(state: &State, new: &ClusterSettings) -> Result<(), ApiError> {
    let moves = state.nodes.values().filter_map(|node| {
        let port = |settings: &ClusterSettings| {
            settings.of_node(&node.name).api_port.unwrap_or(DEFAULT_API_PORT)
        };
        Some(port(new)).filter(|new| *new != port(&state.settings))
    });
    let ports: BTreeSet<u16> = moves.collect();
    for app in state.apps.values().map(|record| &record.app) {
        let fixed = app.port_requests().into_iter().filter_map(|request| request.fixed);
        if let Some(port) = fixed.chain(app.service_ports()).find(|port| ports.contains(port)) {
            return Err(invalid(
                API_PORT,
                format!("port {port} is used by {}. Choose another", app.id),
            ));
        }
    }
    Ok(())
}

fn set(settings: &mut ClusterSettings, name: &str, value: &str) -> Result<(), String> {
    match (name, value) {
        (DROPOUT_TOLERANCE, AUTO) => settings.dropout_tolerance_ms = None,
        (DROPOUT_TOLERANCE, time) => {
            let ms = duration_ms(time).map_err(|rule| format!("{rule}; or {AUTO}"))?;
            settings.dropout_tolerance_ms = Some(ms);
        }
        (NETWORK_RANGE, AUTO) => settings.network_range = None,
        (NETWORK_RANGE, range) => settings.network_range = Some(parse_range(range)?),
        (NETWORK_TRANSPORT, transport) => settings.network_transport = parse_transport(transport)?,
        (CLUSTER_ADDRESS, NONE) => settings.cluster_address = None,
        (CLUSTER_ADDRESS, address) => settings.cluster_address = Some(parse_address(address)?),
        (TRUSTED_PROXIES, NONE) => settings.trusted_proxies.clear(),
        (TRUSTED_PROXIES, list) => settings.trusted_proxies = parse_proxies(list)?,
        _ => {
            let others = [&NETWORK_SETTINGS[..], &NODE_SETTINGS].concat().join(", ");
            return Err(format!(
                "is not a setting. Available settings: {DROPOUT_TOLERANCE}, {others}"
            ));
        }
    }
    Ok(())
}

/// Checks the changed settings against the cluster. Unchanged ones are not checked, so that a
/// problem that arose later does not block other changes.
fn check(
    state: &State,
    new: &ClusterSettings,
    masters: &[(String, IpAddr)],
    force: bool,
) -> Result<(), ApiError> {
    check_api_ports(state, new)?;
    let (old, current) = (&state.settings, state.overlay.range);
    let new_range = (new.network_range != old.network_range)
        .then(|| new.network_range.unwrap_or_else(|| state.default_network_range()))
        .filter(|range| current != Some(*range));
    // A cluster that has no range yet chooses an automatic one only when it needs it.
    if let Some(range) = new_range.filter(|_| new.network_range.is_some() || current.is_some()) {
        check_range(state, range).map_err(|message| invalid(NETWORK_RANGE, message))?;
    }
    let new_address = new.cluster_address.filter(|_| new.cluster_address != old.cluster_address);
    if let (Some(address), Some(range)) =
        (new.cluster_address, new_range.or(current).or(new.network_range))
        && (new_address.is_some() || new_range.is_some())
        && range.contains(address)
    {
        let name = if new_address.is_some() { CLUSTER_ADDRESS } else { NETWORK_RANGE };
        let message =
            format!("the cluster address {address} must be outside the cluster range {range}");
        return Err(invalid(name, message));
    }
    if let Some(address) = new_address {
        check_address(state, masters, address)
            .map_err(|message| invalid(CLUSTER_ADDRESS, message))?;
    }
    match state.task_addresses().len() {
        tasks @ 1.. if new_range.is_some() && !force => Err(ApiError::RangeInUse { tasks }),
        _ => Ok(()),
    }
}

fn master_addresses(call: &RequestContext) -> Vec<(String, IpAddr)> {
    let mut addresses = Vec::new();
    for master in super::master_views(call).unwrap_or_default() {
        let parsed = master.addresses.iter().filter_map(|text| text.parse::<SocketAddr>().ok());
        addresses.extend(parsed.map(|address| (master.name.clone(), address.ip())));
    }
    addresses
}

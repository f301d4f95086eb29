//! Reads and changes cluster-wide settings.

use super::network_settings::{check_address, check_range};
use crate::call::RequestContext;
use crate::change;
use crate::error::ApiError;
use crate::transport::body;
use crate::transport::response::Typed;
use crate::warnings;
use axum::body::Body;
use bramble_core::command::Command;
use bramble_core::model::DEFAULT_API_PORT;
use bramble_core::model::{ClusterSettings, State};
use bramble_core::typo::closest_match;
use bramble_master::acme::AcmeServer;
use bramble_master::notifications::Notifier;
use bramble_master::settings::Settings;
use bramble_protocol::native::SettingValues;
use bramble_protocol::rest::error::FieldError;
use bramble_protocol::secret::Secret;
use bramble_protocol::settings::{
    self, ACME, API_PORT, CLUSTER_ADDRESS, Declaration, NETWORK_RANGE, stored,
};
use http::StatusCode;
use http::header::WARNING;
use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};

/// The response has a warning for each value that this master's own configuration replaces.
pub(crate) fn get(call: &RequestContext, node: Option<&str>) -> Typed<SettingValues> {
    let store = &call.shared.api.store;
    store.read(|state| {
        let node = node.map(|node| node_name(state, node).unwrap_or(node));
        let values = settings::of_cluster()
            .map(|setting| (setting.name.into(), stored::show(&state.settings, node, setting)));
        let mut response = Typed::json(StatusCode::OK, &SettingValues::from_iter(values));
        let replaced =
            settings::of_cluster().filter(|setting| store.settings(state).is_own(setting));
        let notes = replaced.map(|setting| {
            format!(
                "the configuration of {} sets {}, which takes precedence",
                call.shared.hostname, setting.name
            )
        });
        for warning in warnings::headers(notes) {
            response.headers_mut().append(WARNING, warning);
        }
        response
    })
}

/// Settings that the body omits stay unchanged. One invalid value rejects all.
pub(crate) async fn patch(
    call: &RequestContext,
    body: Body,
    force: bool,
    node: Option<&str>,
) -> Result<Typed<SettingValues>, ApiError> {
    let body = body::any_json(&call.headers, body).await?;
    let changes = body.as_object().ok_or_else(|| invalid("", "must be an object".into()))?;
    if !force && node.is_none() {
        Box::pin(super::registries::test_settings(call, changes)).await?;
    }
    // The command replaces all settings, so concurrent requests would undo each other's changes.
    let _guard = call.shared.edit_locks.lock_all().await;
    let store = &call.api().store;
    let old = store.read(|state| state.settings.clone());
    let resolve = |node: &str| {
        let name = store.read(|state| node_name(state, node).map(String::from));
        name.ok_or_else(|| ApiError::AgentUnknown(node.into()))
    };
    let node = node.map(resolve).transpose()?;
    let node = node.as_deref();
    let mut new = old.clone();
    let mut secrets = Vec::new();
    for (name, value) in changes {
        let setting = find(name)?;
        call.audit.mention(name);
        let secret =
            stored::set(&mut new, node, setting, value.as_str().unwrap_or_default().trim());
        let secret = secret.map_err(|rule| invalid(name, rule))?;
        secrets
            .extend(secret.map(|value| (setting.secret_name(), Secret::new(value.into_bytes()))));
    }
    if changes.keys().any(|name| name.starts_with(ACME.name)) {
        // Another master may have no configuration of its own.
        let checked = AcmeServer::check(Settings { own: None, cluster: &new });
        checked.map_err(|error| invalid(error.name, error.rule))?;
    }
    let masters = master_addresses(call);
    store.read(|state| check(state, &new, &masters, force))?;
    for (name, value) in &secrets {
        change::with_propose_timeout(call.api().master()?.vault.put(name, value)).await??;
    }
    change::commit(call, Command::PutSettings { settings: new.clone() }).await?;
    for setting in settings::of_cluster() {
        let name = setting.secret_name();
        let is_removed =
            old.masters.contains_key(setting.name) && !new.masters.contains_key(setting.name);
        if is_removed && store.read(|state| state.secrets.contains_key(&name)) {
            change::commit(call, Command::RemoveSecret { name }).await?;
        }
    }
    Ok(get(call, node))
}

pub(crate) async fn test_notifications(call: &RequestContext) -> Result<Vec<String>, ApiError> {
    let api = call.api();
    let notifier = Notifier {
        store: api.store.clone(),
        vault: api.master()?.vault.clone(),
        leader_state: api.leader_state.clone(),
    };
    Ok(notifier.test().await?.into_iter().map(String::from).collect())
}

/// Settings are stored by name. This also accepts an abbreviated ID.
fn node_name<'a>(state: &'a State, text: &str) -> Option<&'a str> {
    let named = state.nodes.values().find(|node| node.name == text);
    let mut by_id = state
        .nodes
        .iter()
        .filter(|(id, _)| state.abbreviates(text, id.as_str()))
        .map(|(_, node)| node);
    Some(&named.or_else(|| by_id.next().filter(|_| by_id.next().is_none()))?.name)
}

fn find(name: &str) -> Result<&'static Declaration, ApiError> {
    settings::of_cluster().find(|setting| setting.name == name).ok_or_else(|| {
        let names = Vec::from_iter(settings::of_cluster().map(|setting| setting.name));
        let message = if settings::of_nodes().any(|setting| setting.name == name) {
            "can be set only in a node's own configuration, /etc/bramble/bramble.toml".into()
        } else if let Some(similar) = closest_match(name, names.iter().copied()) {
            format!("is not a setting. Did you mean {similar}?")
        } else {
            format!("is not a setting. Available settings: {}", names.join(", "))
        };
        invalid(name, message)
    })
}

fn invalid(name: &str, message: String) -> ApiError {
    ApiError::NotValid { details: vec![FieldError::new(format!("/{name}"), message)] }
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
                API_PORT.name,
                format!("port {port} is used by {}. Choose another", app.id),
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
        check_range(state, range).map_err(|message| invalid(NETWORK_RANGE.name, message))?;
    }
    let new_address = new.cluster_address.filter(|_| new.cluster_address != old.cluster_address);
    if let (Some(address), Some(range)) =
        (new.cluster_address, new_range.or(current).or(new.network_range))
        && (new_address.is_some() || new_range.is_some())
        && range.contains(address)
    {
        let name = if new_address.is_some() { CLUSTER_ADDRESS.name } else { NETWORK_RANGE.name };
        let message =
            format!("the cluster address {address} must be outside the cluster range {range}");
        return Err(invalid(name, message));
    }
    if new.network_transport == Some(bramble_core::model::OverlayTransport::Plain)
        && !state.restricted.is_empty()
    {
        return Err(invalid(
            "network-transport",
            "must be wireguard while the cluster has a restricted agent".into(),
        ));
    }
    if let Some(address) = new_address {
        check_address(state, masters, address)
            .map_err(|message| invalid(CLUSTER_ADDRESS.name, message))?;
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

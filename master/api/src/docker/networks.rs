//! The cluster's networks, with Docker's `bridge` and `host`.

use super::container::{Container, Status, hash};
use super::describe::NEVER;
use super::parameters::Filters;
use crate::call::RequestContext;
use crate::error::ApiError;
use crate::transport::reply::{self, Reply};
use bramble_core::model::State;
use bramble_core::redaction::public_labels;
use bramble_protocol::native::name_matches;
use bramble_protocol::operations as op;
use http::StatusCode;
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;

const BUILT_IN: [&str; 2] = ["bridge", "host"];

fn names(state: &State) -> impl Iterator<Item = &str> {
    BUILT_IN.into_iter().chain(state.overlay.networks.keys().map(String::as_str))
}

fn driver(name: &str) -> &str {
    if name == "host" { name } else { "bridge" }
}

fn labels(state: &State, name: &str) -> BTreeMap<String, String> {
    state
        .overlay
        .networks
        .get(name)
        .map(|record| public_labels(record.labels.iter()))
        .unwrap_or_default()
}

fn describe(state: &State, name: &str, containers: Map<String, Value>) -> Value {
    let record = state.overlay.networks.get(name);
    let subnets = Vec::from_iter(
        record.and(state.overlay.range).map(|range| json!({"Subnet": range.to_string()})),
    );
    json!({
        "Name": name, "Id": hash(name), "Scope": "local", "Driver": driver(name), "EnableIPv6": false,
        "Created": record.map_or(NEVER.into(), |record| record.created_at.to_timestamp()),
        "Internal": record.is_some_and(|record| record.internal), "Attachable": false, "Ingress": false,
        "IPAM": {"Driver": "default", "Config": subnets}, "Options": {}, "Labels": labels(state, name),
        "Containers": containers,
    })
}

pub(crate) fn list(call: &RequestContext, op: &op::DockerNetworks) -> Result<Reply, ApiError> {
    let filters = Filters::of(op.filters.as_deref(), &["driver", "id", "label", "name", "scope"])?;
    let all: Vec<Value> = call.api().store.read(|state| {
        let matches = |name: &&str| {
            filters.any("name", |pattern| name_matches(pattern, name))
                && filters.any("id", |prefix| hash(name).starts_with(prefix))
                && filters.any("driver", |wanted| wanted == driver(name))
                && filters.any("scope", |scope| scope == "local")
                && filters.labels(|| labels(state, name))
        };
        names(state).filter(matches).map(|name| describe(state, name, Map::new())).collect()
    });
    Ok(reply::json(StatusCode::OK, &all))
}

pub(crate) fn inspect(call: &RequestContext, wanted: &str) -> Result<Reply, ApiError> {
    let found = call.api().store.read(|state| {
        let name = names(state)
            .find(|name| *name == wanted)
            .or_else(|| names(state).find(|name| hash(name).starts_with(wanted)))?;
        let members = Container::all(state).filter(|container| {
            container.status() == Status::Running
                && container.networks().iter().any(|joined| joined.network == name)
        });
        let endpoints = members.map(|container| {
            let address =
                container.task().and_then(|task| task.ip.as_ref()).map(|ip| format!("{ip}/32"));
            (
                container.id(),
                json!({"Name": container.name(), "IPv4Address": address.unwrap_or_default()}),
            )
        });
        Some(describe(state, name, endpoints.collect()))
    });
    let found = found.ok_or_else(|| {
        ApiError::Docker(StatusCode::NOT_FOUND, format!("network {wanted} not found"))
    })?;
    Ok(reply::json(StatusCode::OK, &found))
}

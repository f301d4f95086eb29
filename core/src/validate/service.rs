//! Validates the labels that configure service ports and routes.

use super::Violations;
use crate::labels::{LABEL_AUTOSCALE_IDLE, LABEL_DRAIN_TIMEOUT, LABEL_HTTP_TIMEOUT, duration_ms};
use crate::model::App;
use crate::services::{Cidr, can_be_woken, options};
use std::collections::BTreeMap;

/// The longest drain time. A deployment, a node drain and a deletion all wait for it.
const DRAIN_TIMEOUT_MAX_MS: u64 = 3_600_000;

pub(super) fn check(app: &App, violations: &mut Violations) {
    if app.labels.contains_key(LABEL_AUTOSCALE_IDLE) && !can_be_woken(app) {
        let message = "requires an enabled TCP service port or a route, so that a request can wake \
             the app";
        violations.add(format!("/labels/{LABEL_AUTOSCALE_IDLE}"), message);
    }
    let no_labels = BTreeMap::new();
    let mut labels = |path: String, labels: &BTreeMap<String, String>| {
        for error in options(labels, &no_labels).1 {
            violations.add(format!("{path}/labels/{}", error.label), error.message);
        }
    };
    labels(String::new(), &app.labels);
    for (at, port) in app.port_definitions.iter().enumerate() {
        labels(format!("/portDefinitions({at})"), &port.labels);
    }
    for (at, port) in app.port_mappings().iter().enumerate() {
        labels(format!("/container/portMappings({at})"), &port.labels);
    }
}

/// Rejects new or changed route labels that would have no effect.
pub(super) fn new_routes(old: Option<&App>, new: &App, violations: &mut Violations) {
    for (label, value) in &new.labels {
        if old.is_some_and(|old| old.labels.get(label) == Some(value)) {
            continue;
        }
        if let Some(message) = label_error(new, label, value.trim()) {
            violations.add(format!("/labels/{label}"), message);
        }
    }
}

fn label_error(app: &App, label: &str, value: &str) -> Option<String> {
    if label == LABEL_HTTP_TIMEOUT {
        return duration_ms(value).err();
    }
    if label == LABEL_DRAIN_TIMEOUT {
        let is_valid = duration_ms(value).is_ok_and(|ms| ms <= DRAIN_TIMEOUT_MAX_MS);
        let message = "must be a duration from 1s to 1h: an integer followed by s, m or h, for \
                       example 30s or 5m";
        return (!is_valid).then(|| message.to_string());
    }
    match label.strip_prefix("HAPROXY_")?.split_once('_')? {
        (_, "VHOST") => value.split(',').find_map(|host| host_error(host.trim())),
        (index, "PORT") => port_error(app, index.parse().ok()?, value),
        (_, "BACKEND_NETWORK_ALLOWED_ACL") => {
            let entry = value.split_whitespace().find(|net| Cidr::parse(net).is_none())?;
            Some(format!(
                "'{entry}' is not a network. Write addresses or CIDR ranges such as \
                 192.168.1.0/24, separated by spaces"
            ))
        }
        _ => None,
    }
}

fn host_error(host: &str) -> Option<String> {
    if host.contains(|c: char| c.is_whitespace() || c.is_control() || "/?#@".contains(c)) {
        return Some(format!(
            "'{host}' is not a host name. Write names such as shop.example.com, separated by \
             commas, without a scheme or path"
        ));
    }
    let is_ipv6 = host.starts_with('[') && host.ends_with(']');
    if host.contains(':') && !is_ipv6 {
        return Some(format!(
            "'{host}' must not have a port. Remove it: a route matches its host whatever port \
             the Host header names"
        ));
    }
    let domain = host.strip_prefix("*.").filter(|domain| !domain.is_empty()).unwrap_or(host);
    domain.contains('*').then(|| {
        format!(
            "'{host}' is not a valid wildcard. A * must be the whole first label of a name, as \
             in *.example.com"
        )
    })
}

/// `HAPROXY_n_PORT` makes marathon-lb listen on another port than the service port, which the
/// gateway does not do. An app with a group label may be meant for a real marathon-lb, whose
/// deployment tools depend on the label.
fn port_error(app: &App, index: usize, value: &str) -> Option<String> {
    let groups = ["HAPROXY_GROUP", "HAPROXY_DEPLOYMENT_GROUP", &format!("HAPROXY_{index}_GROUP")];
    if value.is_empty() || groups.iter().any(|label| app.labels.contains_key(*label)) {
        return None;
    }
    let (field, service_port) = if app.is_host_network() {
        let port = app.port_definitions.get(index).map(|definition| definition.port);
        (format!("portDefinitions[{index}].port"), port)
    } else {
        let port = app.port_mappings().get(index).map(|mapping| mapping.service_port);
        (format!("container.portMappings[{index}].servicePort"), port)
    };
    service_port.is_none_or(|port| value.parse() != Ok(port)).then(|| {
        format!(
            "has no effect, because bramble listens on the service port. Set {field} to {value} \
             instead, or add HAPROXY_GROUP if your own marathon-lb reads this label"
        )
    })
}

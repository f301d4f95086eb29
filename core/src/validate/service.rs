//! Validates the labels that configure service ports and routes.

use super::Violations;
use crate::labels::LABEL_AUTOSCALE_IDLE;
use crate::model::App;
use crate::services::{Cidr, can_be_woken, options};
use std::collections::BTreeMap;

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

/// Rejects new or changed route labels that no request could ever match.
pub(super) fn new_routes(old: Option<&App>, new: &App, violations: &mut Violations) {
    for (label, value) in &new.labels {
        let setting = label.strip_prefix("HAPROXY_").and_then(|rest| rest.split_once('_'));
        if old.is_some_and(|old| old.labels.get(label) == Some(value)) {
            continue;
        }
        let mut reject = |message| violations.add(format!("/labels/{label}"), message);
        match setting.map(|(_, name)| name) {
            Some("VHOST") => {
                let invalid = |c: char| c.is_whitespace() || c.is_control() || "/?#@".contains(c);
                if let Some(host) =
                    value.split(',').map(str::trim).find(|host| host.contains(invalid))
                {
                    reject(format!(
                        "'{host}' is not a host name. Write names such as shop.example.com, \
                         separated by commas, without a scheme or path"
                    ));
                }
            }
            Some("BACKEND_NETWORK_ALLOWED_ACL") => {
                if let Some(entry) = value.split_whitespace().find(|net| Cidr::parse(net).is_none())
                {
                    reject(format!(
                        "'{entry}' is not a network. Write addresses or CIDR ranges such as \
                         192.168.1.0/24, separated by spaces"
                    ));
                }
            }
            _ => {}
        }
    }
}

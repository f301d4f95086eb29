//! Validates labels: each value by its declaration, and then the rules that span several fields.

use super::Violations;
use crate::model::{
    App, LABEL_AUTOSCALE_IDLE, LABEL_BLUE_GREEN, LABEL_DEVICES, LABEL_FORWARD_AUTH,
    LABEL_MIDDLEWARES, LABEL_NETWORK_OF, LABEL_PLACE_WITH, Label, LabelTopic, OnInvalid,
};
use crate::services::{ForwardAuth, can_be_woken};

pub(super) fn check(app: &App, violations: &mut Violations) {
    let definitions = app.port_definitions.iter().enumerate();
    let definitions =
        definitions.map(|(at, port)| (format!("/portDefinitions({at})"), &port.labels));
    let mappings = app.port_mappings().iter().enumerate();
    let mappings =
        mappings.map(|(at, port)| (format!("/container/portMappings({at})"), &port.labels));
    for (path, labels) in
        [(String::new(), &app.labels)].into_iter().chain(definitions).chain(mappings)
    {
        for (name, value) in labels {
            if let Some(label @ Label { on_invalid: OnInvalid::Reject, .. }) = Label::named(name)
                && (path.is_empty() || label.topic == LabelTopic::ServicePort)
                && let Some(message) = label.error(value)
            {
                violations.add(format!("{path}/labels/{name}"), message);
            }
        }
    }
    let policy = app.policy();
    let mut reject =
        |label: &str, message: &str| violations.add(format!("/labels/{label}"), message);
    for conflict in crate::scaling::conflicts(app) {
        reject(conflict.label, &conflict.message);
    }
    if let Some(conflict) = policy.blue_green().then(|| app.blue_green_conflict()).flatten() {
        reject(LABEL_BLUE_GREEN, &conflict);
    }
    if policy.idle_ms().is_some() && !can_be_woken(app) {
        let message = "requires an enabled TCP service port or a route, so that a request can wake \
             the app";
        reject(LABEL_AUTOSCALE_IDLE, message);
    }
    if app.followed_app().as_ref() == Some(&app.id) {
        let label = if policy.has(LABEL_NETWORK_OF) { LABEL_NETWORK_OF } else { LABEL_PLACE_WITH };
        reject(label, "must name another app");
    }
    if policy.has(LABEL_NETWORK_OF) {
        if app.is_pod() || app.is_host_network() || !app.port_mappings().is_empty() {
            reject(
                LABEL_NETWORK_OF,
                "requires an app with a container network and no ports. Publish the ports in the app that it names",
            );
        }
        if policy.has(LABEL_PLACE_WITH) || policy.has_kv_endpoint() {
            reject(LABEL_NETWORK_OF, "cannot be combined with BRAMBLE_PLACE_WITH or BRAMBLE_KV");
        }
    }
    // As in Docker, a container on the host's network has chosen to open its ports.
    let has_no_bypass =
        app.joins_networks() || (app.is_host_network() && policy.has_docker_lifecycle());
    for (name, value) in app.labels.iter().filter(|(_, value)| !value.trim().is_empty()) {
        let label = Label::named(name).map(|label| label.name);
        if label == Some(LABEL_FORWARD_AUTH)
            && let Err(message) = ForwardAuth::parse(value.trim())
        {
            reject(name, &message);
        } else if matches!(label, Some(LABEL_FORWARD_AUTH | LABEL_MIDDLEWARES)) && !has_no_bypass {
            reject(
                name,
                "requires an app on a network, because any other app's host port would bypass it",
            );
        }
    }
    if app.is_pod() && app.wants_devices() {
        reject(LABEL_DEVICES, "devices are not supported in pods; use an app");
    }
}

/// Applies the rules for new or changed values.
pub(super) fn check_new(old: Option<&App>, new: &App, violations: &mut Violations) {
    for (name, value) in &new.labels {
        let error = match Label::named(name) {
            _ if old.is_some_and(|old| old.labels.get(name) == Some(value)) => None,
            Some(Label { on_invalid: OnInvalid::RejectNew(check), .. }) => {
                check(value.trim()).err()
            }
            _ => port_error(new, name, value.trim()),
        };
        if let Some(message) = error {
            violations.add(format!("/labels/{name}"), message);
        }
    }
}

/// `HAPROXY_n_PORT` makes marathon-lb listen on another port than the service port, which the
/// gateway does not do. An app with a group label may be meant for a real marathon-lb, whose
/// deployment tools depend on the label.
fn port_error(app: &App, label: &str, value: &str) -> Option<String> {
    let index: usize = label.strip_prefix("HAPROXY_")?.strip_suffix("_PORT")?.parse().ok()?;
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

//! Labels that say how nodes answer at service ports.

use super::Violations;
use crate::labels::LABEL_AUTOSCALE_IDLE;
use crate::model::App;
use crate::services::{can_be_woken, options};
use std::collections::BTreeMap;

pub(super) fn check(app: &App, found: &mut Violations) {
    if app.labels.contains_key(LABEL_AUTOSCALE_IDLE) && !can_be_woken(app) {
        let told = "needs a service port for TCP that is not off, or a route: a request there starts the app again";
        found.add(format!("/labels/{LABEL_AUTOSCALE_IDLE}"), told);
    }
    let none = BTreeMap::new();
    let mut labels = |path: String, labels: &BTreeMap<String, String>| {
        for bad in options(labels, &none).1 {
            found.add(format!("{path}/labels/{}", bad.label), bad.message);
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

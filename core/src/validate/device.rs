//! Validates the devices label.

use super::Violations;
use crate::model::{App, LABEL_DEVICES, device_requests};

pub(super) fn check(app: &App, found: &mut Violations) {
    let Some(text) = app.labels.get(LABEL_DEVICES) else { return };
    let path = format!("/labels/{LABEL_DEVICES}");
    if app.is_pod() {
        found.add(path, "devices are not supported in pods; use an app");
    } else if let Err(message) = device_requests(text) {
        found.add(path, message);
    }
}

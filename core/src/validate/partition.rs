//! Validates the label that controls what happens to tasks while their agent is disconnected.

use super::Violations;
use crate::disconnected::on_partition;
use crate::model::{App, LABEL_ON_PARTITION};

pub(super) fn check(app: &App, violations: &mut Violations) {
    if let Err(message) = on_partition(app) {
        violations.add(format!("/labels/{LABEL_ON_PARTITION}"), message);
    }
}

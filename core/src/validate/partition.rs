//! The label that says what happens to tasks while their agent can reach no master.

use super::Violations;
use crate::disconnected::on_partition;
use crate::model::{App, LABEL_ON_PARTITION};

pub(super) fn check(app: &App, found: &mut Violations) {
    if let Err(message) = on_partition(app) {
        found.add(format!("/labels/{LABEL_ON_PARTITION}"), message);
    }
}

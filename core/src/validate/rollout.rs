//! Validates the canary, blue/green, automatic rollback and autoscaling labels.

use super::Violations;
use crate::labels::{policy, rollout_options};
use crate::model::App;

pub(super) fn check(app: &App, violations: &mut Violations) {
    for error in rollout_options(app).1.into_iter().chain(policy(app).1) {
        violations.add(format!("/labels/{}", error.label), error.message);
    }
}

//! Default values for apps (Marathon's contract, section 3).

use crate::rest::update::{AppUpdate, UpgradeUpdate};
use bramble_core::model::*;

/// For apps with volumes: never exceeds the desired instance count, because a volume cannot be in
/// two places at once.
const UPGRADE_WITH_VOLUMES: UpgradeStrategy =
    UpgradeStrategy { min_health_ppm: PPM / 2, max_over_ppm: 0 };
/// For singletons: the old instance stops before the new instance starts.
const UPGRADE_SINGLE: UpgradeStrategy = UpgradeStrategy { min_health_ppm: 0, max_over_ppm: 0 };
const UNREACHABLE: UnreachableStrategy =
    UnreachableStrategy::After { inactive_ms: 0, expunge_ms: 0 };
const RELAUNCH_ESCALATION_MS: u64 = 3_600_000;

/// Creates an app with default values.
pub(super) fn app(id: AppId, now: Time) -> App {
    App { version: now, last_scaling: now, last_config_change: now, ..App::with_defaults(id) }
}

/// Sets the defaults that depend on the kind of app.
pub(super) fn for_kind(update: &AppUpdate, base: Option<&App>, app: &mut App) {
    if app.is_resident() && app.residency.is_none() {
        app.residency = Some(Residency {
            relaunch_escalation_ms: RELAUNCH_ESCALATION_MS,
            task_lost_behavior: "WAIT_FOREVER".into(),
        });
    }
    // Residency only applies to apps with volumes.
    if !app.is_resident() {
        app.residency = None;
    }
    let default_strategy = default_upgrade(app);
    match (update.upgrade.given(), base) {
        (Some(requested), _) => app.upgrade = upgrade(requested),
        // Keep a customized strategy. A default strategy follows changes in the kind of app.
        (None, Some(base)) if base.upgrade != default_upgrade(base) => {}
        (None, _) => app.upgrade = default_strategy,
    }
    match (update.unreachable.given(), base) {
        (Some(requested), _) => app.unreachable = *requested,
        (None, Some(base)) if base.unreachable != default_unreachable(base) => {}
        (None, _) => app.unreachable = default_unreachable(app),
    }
}

fn default_upgrade(app: &App) -> UpgradeStrategy {
    if app.is_singleton() {
        UPGRADE_SINGLE
    } else if app.is_resident() || app.writes_shared_data() {
        UPGRADE_WITH_VOLUMES
    } else {
        UPGRADE_DEFAULT
    }
}

fn default_unreachable(app: &App) -> UnreachableStrategy {
    if app.is_resident() { UnreachableStrategy::Disabled } else { UNREACHABLE }
}

/// Builds a complete strategy from the request. Omitted keys get Marathon's standard defaults.
fn upgrade(update: &UpgradeUpdate) -> UpgradeStrategy {
    UpgradeStrategy {
        min_health_ppm: update.min_health_ppm.unwrap_or(UPGRADE_DEFAULT.min_health_ppm),
        max_over_ppm: update.max_over_ppm.unwrap_or(UPGRADE_DEFAULT.max_over_ppm),
    }
}

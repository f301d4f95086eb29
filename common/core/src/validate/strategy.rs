//! Rules for upgrades, scaling, retries and dependencies of an app.

use super::{Violations, id_violations};
use crate::model::{App, LABEL_SINGLE_INSTANCE, PPM, UnreachableStrategy, Volume};

/// Maximum number of instances per app, so that a mistyped count cannot exhaust the memory of every
/// master.
const INSTANCES_MAX: u32 = 10_000;

pub(super) fn check(app: &App, violations: &mut Violations) {
    violations.require(
        app.instances <= INSTANCES_MAX,
        "/instances",
        format!("must be at most {INSTANCES_MAX}"),
    );
    upgrade(app, violations);
    violations.require(
        app.backoff.factor_ppm >= PPM,
        "/backoffFactor",
        "must be greater than or equal to 1.0",
    );
    unreachable(app, violations);
    dependencies(app, violations);
}

fn upgrade(app: &App, violations: &mut Violations) {
    const MIN: &str = "/upgradeStrategy/minimumHealthCapacity";
    const OVER: &str = "/upgradeStrategy/maximumOverCapacity";
    const BETWEEN: &str = "must be between 0.0 and 1.0";
    let upgrade = &app.upgrade;
    violations.require(upgrade.min_health_ppm <= PPM, MIN, BETWEEN);
    violations.require(upgrade.max_over_ppm <= PPM, OVER, BETWEEN);
    if app.is_resident() {
        violations.require(upgrade.max_over_ppm == 0, OVER, "must be 0 for resident tasks");
    }
    if app.is_singleton() {
        violations.require(
            app.instances <= 1,
            "/instances",
            format!("must be at most 1 with label {LABEL_SINGLE_INSTANCE}=true"),
        );
        let message = format!("must be 0 with label {LABEL_SINGLE_INSTANCE}=true");
        violations.require(upgrade.min_health_ppm == 0, MIN, &*message);
        violations.require(upgrade.max_over_ppm == 0, OVER, message);
    }
}

fn unreachable(app: &App, violations: &mut Violations) {
    match app.unreachable {
        UnreachableStrategy::Disabled => {}
        UnreachableStrategy::After { inactive_ms, expunge_ms } => {
            violations.require(
                inactive_ms <= expunge_ms,
                "/unreachableStrategy/inactiveAfterSeconds",
                "must be less than or equal to expungeAfterSeconds",
            );
            violations.require(
                !app.is_resident(),
                "/unreachableStrategy",
                "unreachableStrategy must be disabled for resident tasks",
            );
        }
    }
}

fn dependencies(app: &App, violations: &mut Violations) {
    for (i, id) in app.dependencies.iter().enumerate() {
        let path = format!("/dependencies({i})");
        violations.require(*id != app.id, &path, "an app must not depend on itself");
        for message in id_violations(id.as_str()) {
            violations.add(&path, message);
        }
    }
}

/// Rejects changes that leave the data of a persistent volume behind. Volumes may be added and may
/// grow, and an external volume, which can take over the data, may replace one.
pub(super) fn change(old: &App, new: &App, violations: &mut Violations) {
    let is_kept = |(path, size): (&str, u64)| {
        let mut volumes = new.container.iter().flat_map(|container| &container.volumes);
        new.local_volumes().any(|(new_path, new_size)| new_path == path && new_size >= size)
            || volumes.any(|volume| match volume {
                Volume::External { container_path, .. } => container_path == path,
                // The volume may be one that only the image declared.
                Volume::Host { container_path, .. } => {
                    container_path == path && new.policy().has_docker_lifecycle()
                }
                _ => false,
            })
    };
    violations.require(
        old.local_volumes().all(is_kept),
        if old.is_pod() { "/volumes" } else { "/container/volumes" },
        "Persistent volumes can not be changed! They can be added or enlarged, but not removed, \
         renamed or shrunk",
    );
}

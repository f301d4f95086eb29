//! Keeps checks of feature levels in their places ("Compatibility" in CONTRIBUTING.md).

use super::{offending, uses};

const MIGRATION: &str = "common/core/src/state_machine/migrate.rs";
const DEFINITIONS: [&str; 3] =
    ["common/core/src/level.rs", "common/core/src/model/levels.rs", "common/core/src/replay.rs"];

fn is_product(path: &str) -> bool {
    !path.contains("test") && !DEFINITIONS.contains(&path)
}

#[test]
fn the_reader_of_stored_logs_gains_no_checks() {
    let checks = uses(&["follows(", "applies_at("], |path| {
        path.starts_with("common/core/") && is_product(path) && path != MIGRATION
    });
    assert_eq!(checks.len(), 83, "new behaviour is a new command or field: {checks:#?}");
    let rules = uses(&[": Rule = "], |path| path == "common/core/src/replay.rs");
    assert_eq!(rules.len(), 31);
}

#[test]
fn gates_decide_only_what_the_leader_sends() {
    // The leader calls these, but `apply` does not.
    let for_leader = [
        "common/core/src/backup/contents.rs",
        "common/core/src/backup/restore.rs",
        "common/core/src/command/app.rs",
        "common/core/src/model/host_data.rs",
        "common/core/src/model/path_use.rs",
        "common/core/src/model/volumes/exchange.rs",
        "common/core/src/services/exposure.rs",
    ];
    let is_elsewhere = |path: &str| {
        is_product(path) && !path.starts_with("master/") && !for_leader.contains(&path)
    };
    offending("gates outside the leader", uses(&["Gate::"], is_elsewhere));
}

#[test]
fn only_the_handshake_and_the_migration_compare_levels() {
    let allowed = [
        MIGRATION,
        "master/control/src/control/level.rs",
        "master/control/src/dispatcher/registration.rs",
        "master/control/src/membership/admission.rs",
    ];
    let comparisons = [
        ".level <",
        ".level >",
        ".level) <",
        ".level) >",
        "_level <",
        "_level >",
        "< LEVEL",
        ">= LEVEL",
        "_LEVEL {",
    ];
    let violations = uses(&comparisons, |path| is_product(path) && !allowed.contains(&path));
    offending("use a gate of level.rs", violations);
}

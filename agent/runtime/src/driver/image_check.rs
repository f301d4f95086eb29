//! An image's own health check (`HEALTHCHECK`), for tasks whose app defines none.
//!
//! As in Docker, a failing check never stops a task. Deployments wait for it only with Docker's
//! lifecycle. The check is stored with the executor's files, so it survives an agent restart.

use bramble_core::model::shell_quoted;
use bramble_core::model::{HealthCheck, HealthCheckKind, TaskSpec};
use bramble_oci::HealthcheckConfig;
use std::path::{Path, PathBuf};

const FILE: &str = "image-check";
const NANOS_PER_MS: u64 = 1_000_000;
/// Docker's defaults.
const INTERVAL_MS: u64 = 30_000;
const START_INTERVAL_MS: u64 = 5_000;
const RETRIES: u32 = 3;

/// Returns the image's health check, if it applies to the task.
pub(super) fn from_image(image: &HealthcheckConfig, spec: &TaskSpec) -> Option<HealthCheck> {
    let has_own_check = !spec.health_checks.is_empty() || spec.check.is_some();
    if has_own_check || spec.docker_parameters().no_healthcheck {
        return None;
    }
    let command = match image.test.as_slice() {
        [kind, line] if kind == "CMD-SHELL" => line.clone(),
        [kind, args @ ..] if kind == "CMD" && !args.is_empty() => {
            args.iter().map(|arg| shell_quoted(arg)).collect::<Vec<_>>().join(" ")
        }
        _ => return None,
    };
    let ms = |nanos: u64| Some(nanos / NANOS_PER_MS).filter(|ms| *ms > 0);
    let interval_ms = ms(image.interval).unwrap_or(INTERVAL_MS);
    Some(HealthCheck {
        kind: HealthCheckKind::Command,
        path: None,
        port_index: None,
        port: None,
        command: Some(command),
        grace_ms: ms(image.start_period).unwrap_or(0),
        interval_ms,
        timeout_ms: ms(image.timeout).unwrap_or(INTERVAL_MS),
        max_consecutive_failures: match image.retries {
            _ if !spec.docker_lifecycle => 0,
            0 => RETRIES,
            retries => retries,
        },
        delay_ms: if spec.docker_lifecycle { interval_ms.min(START_INTERVAL_MS) } else { 0 },
        ignore_http_1xx: false,
        ip_protocol: None,
    })
}

/// Writes a check into the task's run directory.
pub(super) fn save(task_dir: &Path, check: &HealthCheck) {
    let json = serde_json::to_vec(check).map_err(std::io::Error::other);
    if let Err(error) = json.and_then(|text| std::fs::write(file_path(task_dir), text)) {
        tracing::warn!(%error, "failed to save the image's health check; it will be lost if the agent restarts");
    }
}

/// Reads the check from the task's run directory, if there is one.
pub(super) fn load(task_dir: &Path) -> Option<HealthCheck> {
    serde_json::from_slice(&std::fs::read(file_path(task_dir)).ok()?).ok()
}

fn file_path(task_dir: &Path) -> PathBuf {
    task_dir.join(FILE)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::samples::{assignment, check, image};

    #[test]
    fn parses_cmd_and_cmd_shell() {
        let spec = assignment("a", true).spec;
        let config = |test: &[&str]| HealthcheckConfig {
            test: test.iter().map(|arg| arg.to_string()).collect(),
            interval: 5_000 * NANOS_PER_MS,
            ..HealthcheckConfig::default()
        };
        let rows: [(&[&str], Option<&str>); 5] = [
            (&["CMD-SHELL", "curl -f localhost || exit 1"], Some("curl -f localhost || exit 1")),
            (&["CMD", "redis-cli", "it's"], Some(r"'redis-cli' 'it'\''s'")),
            (&["NONE"], None),
            (&["CMD"], None),
            (&[], None),
        ];
        for (test, want) in rows {
            let parsed = from_image(&config(test), &spec);
            assert_eq!(parsed.as_ref().and_then(|parsed| parsed.command.as_deref()), want);
            assert!(
                parsed.is_none_or(|f| f.interval_ms == 5_000 && f.max_consecutive_failures == 0)
            );
        }
        let shell = config(&["CMD-SHELL", "true"]);
        let mut with_check = spec.clone();
        with_check.health_checks = vec![check(HealthCheckKind::Tcp)];
        assert_eq!(from_image(&shell, &with_check), None, "the app's own check");
        let mut without = spec;
        let mut disabled = image("a");
        disabled.parameters = vec![("no-healthcheck".into(), "true".into())];
        without.image = Some(disabled);
        assert_eq!(from_image(&shell, &without), None);
    }

    #[test]
    fn check_survives_a_restart() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(load(dir.path()), None);
        save(dir.path(), &check(HealthCheckKind::Command));
        assert_eq!(load(dir.path()), Some(check(HealthCheckKind::Command)));
    }
}

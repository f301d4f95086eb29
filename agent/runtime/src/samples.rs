//! Test fixtures shared by several modules.

use bramble_core::model::{
    AppId, Assignment, HealthCheck, HealthCheckKind, InstanceId, PodTask, ReadinessCheck,
    ReadinessProbe, Resources, TaskCommand, TaskId, TaskImage, TaskSpec, Time,
};

/// A small command task with the given id.
pub fn assignment(task_id: &str, run: bool) -> Assignment {
    Assignment {
        task_id: TaskId::new(task_id),
        instance_id: InstanceId::new(task_id),
        app_id: AppId::new("/app"),
        app_version: Time(1),
        spec: TaskSpec {
            resources: Resources { cpus_milli: 100, mem_bytes: 1 << 20, disk_bytes: 0, gpus: 0 },
            mem_limit_bytes: Some(1 << 20),
            kill_grace_ms: 3000,
            ..TaskSpec::of_command(TaskCommand::Shell("sleep 100".into()))
        },
        run,
    }
}

/// An image reference without a digest or credentials.
pub fn image(reference: &str) -> TaskImage {
    TaskImage {
        reference: reference.into(),
        force_pull: false,
        parameters: vec![],
        in_sandbox: false,
        digests: vec![],
        is_pinned: false,
    }
}

/// A pod of small command tasks whose containers have the IDs `<task id>-<name>`.
pub fn pod(task_id: &str, names: &[&str]) -> Assignment {
    let mut pod = assignment(task_id, true);
    let container = |name: &&str| PodTask {
        name: name.to_string(),
        task_id: TaskId::new(format!("{task_id}-{name}")),
        spec: assignment(task_id, true).spec,
        shared: Vec::new(),
    };
    pod.spec.pod = names.iter().map(container).collect();
    pod
}

/// A check on port index 0 that allows three failures and has no grace period.
pub fn check(kind: HealthCheckKind) -> HealthCheck {
    HealthCheck {
        kind,
        path: None,
        port_index: Some(0),
        port: None,
        command: Some("true".into()),
        grace_ms: 0,
        interval_ms: 1000,
        timeout_ms: 1000,
        max_consecutive_failures: 3,
        delay_ms: 0,
        ignore_http_1xx: false,
        ip_protocol: None,
    }
}

/// Returns a readiness check on this port that has a short interval and preserves the last
/// response.
pub fn readiness(port: u16) -> ReadinessProbe {
    let check = ReadinessCheck {
        name: "r".into(),
        https: false,
        path: "/".into(),
        port_name: "http".into(),
        interval_ms: 100,
        timeout_ms: 1000,
        ready_status_codes: vec![200],
        preserve_last_response: true,
    };
    ReadinessProbe { check, port }
}

//! The environment of a job's runs (Chronos).

use super::{decimal, plain_variables, port_variables};
use crate::model::{BYTES_PER_MIB, Instance, Run, Task};
use std::collections::BTreeMap;

/// Builds a run's environment. The job's variables never override those that identify the run and
/// its resources.
pub(super) fn environment(run: &Run, instance: &Instance, task: &Task) -> Vec<(String, String)> {
    let app = &run.app;
    let mut env: BTreeMap<String, String> = port_variables(app, task).into_iter().collect();
    env.extend(plain_variables(app));
    let id = task.id.to_string();
    let resources = &app.resources;
    env.extend(
        [
            ("mesos_task_id", id.clone()),
            ("MESOS_TASK_ID", id),
            ("HOST", task.advertised_host().to_string()),
            ("CHRONOS_JOB_NAME", run.job.to_string()),
            ("CHRONOS_JOB_OWNER", run.owner.clone()),
            ("CHRONOS_JOB_RUN_TIME", run.due.0.to_string()),
            ("CHRONOS_JOB_RUN_ATTEMPT", instance.incarnation.saturating_sub(1).to_string()),
            ("CHRONOS_RESOURCE_CPU", decimal(resources.cpus_milli, 1000)),
            ("CHRONOS_RESOURCE_MEM", decimal(resources.mem_bytes, BYTES_PER_MIB)),
            ("CHRONOS_RESOURCE_DISK", decimal(resources.disk_bytes, BYTES_PER_MIB)),
        ]
        .map(|(name, value)| (name.to_string(), value)),
    );
    env.into_iter().collect()
}

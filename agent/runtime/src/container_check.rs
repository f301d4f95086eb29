//! Runs an empty container, so that a node takes only the tasks that it can run.
//!
//! The result affects only the placement of new tasks. The agent starts its assigned tasks regardless.

mod diagnosis;

pub use diagnosis::not_root;

use crate::config::LOG_BYTES_MAX;
use crate::disk_bound;
use crate::hardware::AlertSender;
use crate::network::check_links;
use crate::runtime::{Launch, LaunchImage, Runtime, RuntimeConfig, RuntimeError};
use crate::sandboxes::work_root::{self, WORK_DIR};
use bramble_core::error_chain::chain;
use bramble_core::model::{
    AppId, Assignment, HostAlert, HostAlertKind, InstanceId, TaskCommand, TaskId, TaskSpec, Time,
};
use bramble_protocol::executor::Isolation;
use bramble_protocol::message::Builtin;
use bramble_storage::Timer;
use std::error::Error;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

/// The ID of the agent's own check. The ID of a real task contains a dot.
const TASK_ID: &str = "container-check";
/// How long the first offer and the banner wait for the result.
const STARTUP_WAIT: Timer = Timer::new("container-check", Duration::from_secs(2));
/// A container that takes longer to run and exit shows only that the node is slow.
const RUN_TIMEOUT: Duration = Duration::from_secs(60);
/// The delay after a failed check doubles between these bounds.
const RETRY_DELAY_MIN: Duration = Duration::from_secs(1);
const RETRY_DELAY_MAX: Duration = Duration::from_secs(60);

#[derive(Clone)]
pub(crate) struct ContainerCheck {
    runtime: Runtime,
    task_id: TaskId,
    /// Holds the container's sandbox and its only layer, in the run directory.
    files: PathBuf,
    work_dir: PathBuf,
}

impl ContainerCheck {
    pub fn new(runtime: Runtime, run_dir: &Path, work_root: &Path) -> Self {
        let work_dir = work_root.join(WORK_DIR).join(TASK_ID);
        Self { runtime, task_id: TaskId::new(TASK_ID), files: run_dir.join(TASK_ID), work_dir }
    }

    /// Repeats the check until it passes. Cancels `settled` once the first result is published or overdue.
    pub async fn run_until_passed(self, alerts: AlertSender, settled: CancellationToken) {
        let overdue = async {
            let _overdue = timeout(STARTUP_WAIT.duration(), settled.cancelled()).await;
            settled.cancel();
        };
        let checks = async {
            let mut delay = RETRY_DELAY_MIN;
            loop {
                let failures = self.run().await;
                let has_passed = failures.is_empty();
                alerts.set_check_failures(failures);
                settled.cancel();
                if has_passed {
                    return;
                }
                sleep(delay).await;
                delay = RETRY_DELAY_MAX.min(delay * 2);
            }
        };
        tokio::join!(overdue, checks);
    }

    async fn run(&self) -> Vec<HostAlert> {
        if self.runtime.isolation() == Isolation::None {
            return Vec::new();
        }
        let links = tokio::task::spawn_blocking(check_links);
        let mut failures = Vec::new();
        let image =
            LaunchImage { layers: vec![self.files.join("layer")], ..LaunchImage::default() };
        if let Some(image_error) = self.failure_with(Some(image)).await {
            if let Some(error) = self.failure_with(None).await {
                return vec![diagnosis::of_containers(chain(&error))];
            }
            failures.push(diagnosis::alert(HostAlertKind::ImagesFailed, chain(&image_error)));
        }
        if let Ok(Err(error)) = links.await {
            failures.push(diagnosis::of_network(chain(&error)));
        }
        failures
    }

    async fn failure_with(&self, image: Option<LaunchImage>) -> Option<RuntimeError> {
        let result = self.run_container(self.launch(image)).await;
        self.clean().await;
        result.err().filter(|error| !matches!(error, RuntimeError::Timeout(_)))
    }

    async fn run_container(&self, launch: Launch) -> Result<(), RuntimeError> {
        let layers = launch.image.iter().flat_map(|image| &image.layers);
        for path in layers.chain([&launch.sandbox, &launch.work_dir]) {
            disk_bound::call(|| fs::create_dir_all(path))
                .map_err(|source| RuntimeError::File { path: path.clone(), source })?;
        }
        let container = self.runtime.create(launch).await?;
        let running = async {
            container.start().await?;
            match container.wait().await.ok_or(RuntimeError::ExecutorDied)? {
                // Other tasks can cause an OOM kill.
                exit if exit.code == 0 || exit.oom => Ok(()),
                exit => Err(RuntimeError::NotStarted(
                    exit.failure.unwrap_or_else(|| format!("exit code {}", exit.code)),
                )),
            }
        };
        timeout(RUN_TIMEOUT, running)
            .await
            .unwrap_or(Err(RuntimeError::Timeout(RUN_TIMEOUT.as_secs())))
    }

    fn launch(&self, image: Option<LaunchImage>) -> Launch {
        Launch {
            assignment: Assignment {
                task_id: self.task_id.clone(),
                instance_id: InstanceId::new(TASK_ID),
                app_id: AppId::new(format!("/{TASK_ID}")),
                app_version: Time::default(),
                spec: TaskSpec::of_command(TaskCommand::Args(vec![TASK_ID.into()])),
                run: true,
            },
            // The root has no programs, so bramble's own code reads a file in the container.
            builtin: Some(Builtin::Pack { path: "/etc/hosts".into(), name: "hosts".into() }),
            image,
            sandbox: self.files.join("sandbox"),
            work_dir: self.work_dir.clone(),
            layer: None,
            hostname: TASK_ID.into(),
            volumes: <_>::default(),
            external: <_>::default(),
            secrets: <_>::default(),
            devices: Vec::new(),
            allow_host_volumes: false,
            allow_privileged: false,
            pod: <_>::default(),
        }
    }

    /// Removes the container and its files, also those of a check that was interrupted.
    pub async fn clean(&self) {
        if let Err(error) = self.runtime.clean(self.task_id.as_str()).await {
            tracing::debug!(error = chain(&error), "failed to clean up after the container check");
        }
        for directory in [&self.files, &self.work_dir] {
            let _absent = disk_bound::call(|| fs::remove_dir_all(directory));
        }
    }
}

/// Runs the check once, on the file systems of a node that may be running or may not exist yet.
pub async fn check_host(data_dir: &Path, run_dir: &Path, cgroup_parent: &str) -> Vec<HostAlert> {
    let scratch_in = |directory: &Path| {
        let existing = directory.ancestors().find(|path| path.exists()).unwrap_or(directory);
        tempfile::Builder::new().prefix("bramble-check-").tempdir_in(existing)
    };
    let checking = async {
        let data = scratch_in(data_dir)?;
        let run = scratch_in(run_dir)?;
        let runtime = Runtime::open(RuntimeConfig {
            run_dir: run.path().into(),
            executable: "/proc/self/exe".into(),
            cgroup_parent: cgroup_parent.into(),
            allow_host_volumes: false,
            allow_privileged: false,
            log_bytes_max: LOG_BYTES_MAX,
            // Leaves the limit of a running node unchanged.
            memory_bytes: 0,
            isolation: Isolation::Containers,
        })?;
        let check = ContainerCheck {
            // The node's own check has a cgroup below the same parent.
            task_id: TaskId::new(format!("{TASK_ID}-{}", std::process::id())),
            ..ContainerCheck::new(runtime, run.path(), work_root::prepare(data.path(), run.path()))
        };
        let failures = check.run().await;
        check.runtime.remove_parent();
        work_root::release(run.path());
        Ok::<_, Box<dyn Error>>(failures)
    };
    checking.await.unwrap_or_else(|error| vec![diagnosis::of_containers(chain(&*error))])
}

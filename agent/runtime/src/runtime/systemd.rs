//! Lets tasks outlive bramble's systemd service, and stops them when the host shuts down.

use super::cgroup::Hierarchies;
use super::handle::{self, InitialState};
use super::run_dir::TASKS_DIR;
use bramble_protocol::executor::SHUTDOWN_GRACE;
use cgroups_rs::CgroupPid;
use cgroups_rs::fs::Cgroup;
use cgroups_rs::fs::hierarchies::V2;
use futures_util::future::join_all;
use std::fs;
use std::path::Path;

/// The cgroup for executors and the gateway. It is a sibling of the tasks' parent, because the API
/// treats every process below that parent as a task.
pub fn executors_cgroup(cgroup_parent: &str) -> String {
    format!("{}.executors", cgroup_parent.trim_end_matches('/'))
}

/// Moves a process that outlives the agent out of the service's cgroup, where systemd would report
/// it as left over at each restart. Does nothing unless systemd started this process.
pub(super) fn detach_from_service(hierarchies: &Hierarchies, cgroup_parent: &str, pid: i32) {
    let is_service = std::env::var("SYSTEMD_EXEC_PID") == Ok(std::process::id().to_string());
    if !is_service || !hierarchies.is_unified() {
        return;
    }
    let path = executors_cgroup(cgroup_parent).trim_start_matches('/').to_string();
    // The kernel takes milliseconds to migrate a process, which must not delay a task's start.
    tokio::task::spawn_blocking(move || {
        // An empty controller list leaves the ancestors, which belong to systemd, unchanged.
        // Creation fails if a concurrent call wins the race. Any other failure also fails the move.
        let _may_exist =
            Cgroup::new_with_specified_controllers(Box::new(V2::new()), &path, Some(Vec::new()));
        let result =
            Cgroup::load(Box::new(V2::new()), &path).add_task_by_tgid(CgroupPid::from(pid as u64));
        if let Err(error) = result {
            tracing::debug!(pid, %error, "failed to move process out of the service's cgroup");
        }
    });
}

/// Stops every container with its stop signal, waits for them and returns how many were stopped.
/// The agent must not be running. Nothing is recorded, so the tasks start again after the next
/// boot.
pub async fn stop_for_shutdown(run_dir: &Path) -> usize {
    let stop = async |entry: fs::DirEntry| {
        let Ok(InitialState::Alive(task)) = handle::connect(&entry.path()).await else {
            return false;
        };
        if task.stop(SHUTDOWN_GRACE.as_millis() as u64).await.is_ok() {
            task.wait().await;
        }
        true
    };
    let tasks = fs::read_dir(run_dir.join(TASKS_DIR)).into_iter().flatten().flatten();
    join_all(tasks.map(stop)).await.into_iter().filter(|stopped| *stopped).count()
}

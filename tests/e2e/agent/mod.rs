//! Tests that drive the agent as a library, with real containers and the binary as the executor.

mod containers;
mod session;

use bramble_core::model::{
    AppId, Assignment, InstanceId, Resources, TaskCommand, TaskId, TaskSpec, Time,
};
use bramble_tests::runner::test_id;
use bramble_tests::{Leftovers, require_programs, require_root};
use std::path::PathBuf;

/// A test result. The error is the failure message.
type Outcome<T = ()> = Result<T, String>;

/// Fails the test with `message` unless the condition holds.
fn expect(condition: bool, message: impl Into<String>) -> Outcome {
    if condition { Ok(()) } else { Err(message.into()) }
}

/// Formats an error with its causes.
fn text(error: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> String {
    let error = error.into();
    let causes = std::iter::successors(error.source(), |cause| cause.source());
    error.to_string() + &causes.map(|cause| format!(": {cause}")).collect::<String>()
}

/// The directory and the cgroup parent of an agent under test.
#[derive(Clone)]
struct Workspace {
    dir: PathBuf,
    cgroup_parent: String,
}

impl Workspace {
    /// Runs a test, and then checks that its tasks have left nothing behind.
    fn run(test: impl FnOnce(Self) -> Outcome) {
        require_root();
        require_programs(&["busybox"]);
        let dir = tempfile::tempdir().expect("a temporary directory");
        let workspace = Self { dir: dir.path().into(), cgroup_parent: format!("/{}", test_id()) };
        if let Err(reason) = test(workspace.clone()) {
            panic!("{reason}");
        }
        assert_eq!(workspace.leftovers(), Leftovers::default());
    }

    fn run_dir(&self) -> PathBuf {
        self.dir.join("run")
    }

    fn leftovers(&self) -> Leftovers {
        Leftovers::of(&self.cgroup_parent, &self.dir, &self.run_dir())
    }
}

/// Builds a task that runs a shell line without an image.
fn command_task(id: &str, line: &str) -> Assignment {
    Assignment {
        task_id: TaskId::new(id),
        instance_id: InstanceId::new(id.trim_end_matches("._app.1")),
        app_id: AppId::new("/test"),
        app_version: Time(1),
        spec: TaskSpec {
            resources: Resources { cpus_milli: 100, mem_bytes: 0, disk_bytes: 0, gpus: 0 },
            mem_limit_bytes: Some(16 << 20),
            kill_grace_ms: 3000,
            ..TaskSpec::of_command(TaskCommand::Shell(line.into()))
        },
        run: true,
    }
}

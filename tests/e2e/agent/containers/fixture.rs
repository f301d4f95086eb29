//! The per-test fixture: a runtime and a busybox image.

use crate::agent::{Outcome, Workspace, command_task, expect, text};
use bramble_agent::runtime::{
    Launch, LaunchImage, PodContext, Runtime, RuntimeConfig, TaskHandle, process,
};
use bramble_core::model::{Assignment, TaskCommand, TaskImage};
use bramble_protocol::executor::ExecutorSecrets;
use bramble_protocol::executor::ExitRecord;
use std::fs;
use std::future::Future;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// Longest wait before a test fails. Forty containers take half a minute on an emulated host with
/// busy cores.
pub const TEST_TIMEOUT: Duration = Duration::from_secs(180);
pub const BUSYBOX: &str = "/bin/busybox";
pub const MIB: u64 = 1024 * 1024;

pub struct Fixture {
    pub dir: PathBuf,
    pub runtime: Runtime,
    pub parent: String,
    tokio: tokio::runtime::Runtime,
}

impl Fixture {
    pub fn run_test(test: fn(Self) -> Outcome) {
        Workspace::run(|Workspace { dir, cgroup_parent: parent }| {
            let mut tokio = tokio::runtime::Builder::new_multi_thread();
            let tokio = tokio.worker_threads(1).enable_all().build().map_err(text)?;
            test(Self { runtime: open(&dir, &parent)?, dir, parent, tokio })
        });
    }

    pub fn block<T>(&self, future: impl Future<Output = T>) -> Outcome<T> {
        let with_timeout = async { tokio::time::timeout(TEST_TIMEOUT, future).await };
        self.tokio.block_on(with_timeout).map_err(|_| "timed out".to_string())
    }

    /// Opens a second runtime on the same run directory, as after an agent restart.
    pub fn restart(&self) -> Outcome<Runtime> {
        open(&self.dir, &self.parent)
    }

    /// Opens a runtime on the same run directory with a different cgroup parent.
    pub fn runtime_below(&self, parent: &str) -> Outcome<Runtime> {
        open(&self.dir, parent)
    }

    pub fn command(&self, id: &str, line: &str) -> Launch {
        self.launch(id, TaskCommand::Shell(line.into()), None)
    }

    /// A task with a busybox image of one read-only layer.
    pub fn image(&self, id: &str, command: TaskCommand) -> Outcome<Launch> {
        let layer = self.dir.join("layer");
        if !layer.exists() {
            make_busybox(&layer).map_err(text)?;
        }
        let image = LaunchImage { layers: vec![layer], ..LaunchImage::default() };
        Ok(self.launch(id, command, Some(image)))
    }

    fn launch(&self, id: &str, command: TaskCommand, image: Option<LaunchImage>) -> Launch {
        let sandbox = self.dir.join("sandboxes").join(id);
        let work_dir = self.dir.join("work").join(id);
        fs::create_dir_all(&sandbox).expect("the temporary directory is writable");
        fs::create_dir_all(&work_dir).expect("the temporary directory is writable");
        let task_image = image.as_ref().map(|_| TaskImage {
            reference: "busybox".into(),
            force_pull: false,
            parameters: Vec::new(),
            in_sandbox: false,
            digests: vec![],
            is_pinned: false,
        });
        Launch {
            builtin: None,
            external: <_>::default(),
            pod: PodContext::default(),
            assignment: assignment(id, command, task_image),
            image,
            sandbox,
            volumes: std::collections::BTreeMap::new(),
            work_dir,
            layer: None,
            hostname: "box".into(),
            secrets: ExecutorSecrets::default(),
            devices: vec![],
            allow_host_volumes: true,
            allow_privileged: false,
        }
    }

    pub fn log(&self, id: &str, name: &str) -> String {
        let path = self.dir.join("sandboxes").join(id).join(name);
        fs::read(path).map(|b| String::from_utf8_lossy(&b).into_owned()).unwrap_or_default()
    }

    pub fn start(&self, launch: Launch) -> Outcome<TaskHandle> {
        self.block(async {
            let handle = self.runtime.create(launch).await.map_err(text)?;
            handle.start().await.map_err(text)?;
            Ok(handle)
        })?
    }

    /// Runs a task until it exits, removes it, and returns the exit record.
    pub fn run(&self, launch: Launch) -> Outcome<ExitRecord> {
        let id = launch.assignment.task_id.as_str().to_string();
        let mut handle = self.start(launch)?;
        let record = self.exited(&mut handle)?;
        self.clean(&id)?;
        Ok(record)
    }

    pub fn exited(&self, handle: &mut TaskHandle) -> Outcome<ExitRecord> {
        self.block(handle.wait())?.ok_or_else(|| "the executor died".into())
    }

    pub fn clean(&self, id: &str) -> Outcome {
        self.block(self.runtime.clean(id))?.map_err(text)
    }

    /// Waits until the task's stdout contains `needle`.
    pub fn wait_log(&self, id: &str, needle: &str) -> Outcome {
        until(&format!("{needle:?} in the log"), || self.log(id, "stdout").contains(needle))
    }

    pub fn executor_of(&self, id: &str) -> Outcome<bramble_protocol::executor::ProcessKey> {
        let path = self.dir.join("run/tasks").join(id).join("pid");
        let bytes = fs::read(path).map_err(text)?;
        bramble_protocol::codec::from_bytes(&bytes).map_err(text)
    }
}

/// Polls a condition until it holds. Fails after `TEST_TIMEOUT`.
pub fn until(description: &str, mut condition: impl FnMut() -> bool) -> Outcome {
    let deadline = Instant::now() + TEST_TIMEOUT;
    while !condition() {
        if Instant::now() > deadline {
            return Err(format!("timed out waiting for {description}"));
        }
        std::thread::sleep(Duration::from_millis(2));
    }
    Ok(())
}

pub fn wait_dead(key: bramble_protocol::executor::ProcessKey) -> Outcome {
    expect(
        process::wait_for_exit(key, TEST_TIMEOUT),
        format!("process {} is still running", key.pid),
    )
}

fn open(dir: &Path, parent: &str) -> Outcome<Runtime> {
    Runtime::open(RuntimeConfig {
        isolation: <_>::default(),
        run_dir: dir.join("run"),
        executable: bramble_tests::bramble(),
        cgroup_parent: parent.to_string(),
        allow_host_volumes: true,
        allow_privileged: false,
        log_bytes_max: 64 * 1024,
        memory_bytes: 1 << 30,
    })
    .map_err(text)
}

fn assignment(id: &str, command: TaskCommand, image: Option<TaskImage>) -> Assignment {
    let mut task = command_task(id, "");
    task.spec.command = command;
    task.spec.image = image;
    task.spec.env = vec![("GREETING".into(), "hello".into())];
    task.spec.mem_limit_bytes = Some(64 * MIB);
    task
}

fn make_busybox(layer: &Path) -> std::io::Result<()> {
    for dir in ["bin", "etc", "tmp", "root"] {
        fs::create_dir_all(layer.join(dir))?;
    }
    fs::copy(BUSYBOX, layer.join("bin/busybox"))?;
    for tool in [
        "sh", "echo", "sleep", "cat", "id", "pwd", "env", "ls", "mknod", "mount", "tty", "true",
        "kill", "ps", "hostname", "unshare", "touch", "dd", "stty", "grep", "readlink",
    ] {
        symlink("busybox", layer.join("bin").join(tool))?;
    }
    fs::write(layer.join("etc/passwd"), "root:x:0:0::/root:/bin/sh\nweb:x:33:34::/srv:/bin/sh\n")?;
    fs::write(layer.join("etc/group"), "root:x:0:\nweb:x:34:\naudio:x:29:web\n")
}

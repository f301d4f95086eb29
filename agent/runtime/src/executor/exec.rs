//! Runs an additional command in a running container (`bramble exec-in DIR`). Owns the process that
//! joins the container. The command gets the container's user, capabilities, environment and
//! seccomp filter, which libcontainer does not set by itself.

use super::container::{BUNDLE_DIR, CONTAINER_ID, STATE_DIR, read_filter};
use super::error::{ExecutorError, chain};
use super::secrets;
use super::workload::{EXIT_CANNOT_RUN, EXIT_NOT_FOUND, NO_SUCH_PROGRAM, Workload};
use super::{plain, rootfs, session, signals, users};
use bramble_protocol::codec;
use bramble_protocol::executor::{
    CONSOLE_FILE, EXEC_FILE, EXECUTOR_PROTOCOL, ExecSpec, ExecutorSpec, Isolation, JOIN_LOCK_FILE,
    SPEC_FILE,
};
use bramble_protocol::message::ExecOptions;
use libcontainer::container::Container;
use libcontainer::container::builder::ContainerBuilder;
use libcontainer::syscall::syscall::SyscallType;
use nix::unistd::Pid;
use rustix::io::Errno;
use rustix::process::{WaitOptions, waitpid};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use std::fs;
use std::io;
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};

/// Runs the command described in `exec_dir` with this process's standard streams; returns the
/// command's exit code.
pub fn exec_main(exec_dir: &Path) -> i32 {
    let _only_frees_the_mount = std::env::set_current_dir("/");
    match run(exec_dir) {
        Ok(code) => code,
        Err(e) => {
            session::reap_children();
            let message = chain(&e);
            eprintln!("{message}");
            if message.contains(NO_SUCH_PROGRAM) { EXIT_NOT_FOUND } else { EXIT_CANNOT_RUN }
        }
    }
}

fn run(exec_dir: &Path) -> Result<i32, ExecutorError> {
    let exec: ExecSpec = read(&exec_dir.join(EXEC_FILE))?;
    if exec.protocol != EXECUTOR_PROTOCOL {
        return Err(ExecutorError::Protocol(exec.protocol, EXECUTOR_PROTOCOL));
    }
    let task: ExecutorSpec = read(&Path::new(&exec.task_dir).join(SPEC_FILE))?;
    match task.isolation {
        Isolation::Containers => join(&task, &exec, exec_dir).map(wait),
        Isolation::None => plain::exec(&task, &exec, exec_dir),
    }
}

fn join(task: &ExecutorSpec, exec: &ExecSpec, exec_dir: &Path) -> Result<Pid, ExecutorError> {
    session::drop_groups()?;
    let task_dir = Path::new(&exec.task_dir);
    let _joining = JoinLock::take(&task_dir.join(JOIN_LOCK_FILE))?;
    let container = Container::load(task_dir.join(STATE_DIR).join(CONTAINER_ID));
    let init = container.map_err(|e| ExecutorError::Exec(Box::new(e)))?.pid();
    let init = init.ok_or(ExecutorError::OciPart("running init process"))?;
    let cgroups = fs::read_to_string(format!("/proc/{init}/cgroup")).unwrap_or_default();
    let process = exec_dir.join("process.json");
    let mut config = process_of(&task_dir.join(BUNDLE_DIR).join("config.json"), exec)?;
    apply_options(&mut config, &exec.options, task, Path::new(&format!("/proc/{init}/root")))?;
    session::write_atomically(&process, config.to_string().as_bytes())?;
    if !exec.tty {
        // Programs reopen these pipes through `/dev/stdout`.
        let id = |key: &str| config["user"][key].as_u64().and_then(|id| u32::try_from(id).ok());
        for pipe in [io::stdin().as_fd(), io::stdout().as_fd(), io::stderr().as_fd()] {
            let _kept = std::os::unix::fs::fchown(pipe, id("uid"), id("gid"));
        }
    }
    let mut secret_env =
        if task.secrets { secrets::read_container_env(task_dir)? } else { Vec::new() };
    secret_env
        .retain(|(name, _)| !exec.options.env.iter().any(|entry| variable_name(entry) == name));
    let filter = read_filter(task.seccomp_bpf.as_deref())?;
    let mut builder = ContainerBuilder::new(CONTAINER_ID.to_string(), SyscallType::default())
        .with_executor(
            Workload::new(filter, secret_env)
                .with_builtin(exec.options.builtin.clone())
                .bound_to_this_process(),
        )
        .with_root_path(own_state_root(exec_dir, task_dir)?)
        .map_err(|e| ExecutorError::Exec(Box::new(e)))?;
    if exec.tty {
        builder = builder.with_console_socket(Some(exec_dir.join(CONSOLE_FILE)));
    }
    builder
        .as_tenant()
        .with_sub_cgroup(sub_cgroup(&cgroups, &task.cgroup))
        .with_process(Some(process))
        .with_detach(true)
        .build()
        .map(|(pid, _)| Pid::from_raw(pid.as_raw()))
        .map_err(|e| ExecutorError::Exec(Box::new(e)))
}

/// Keeps the agent from removing the task's cgroups. libcontainer's processes inherit the lock, so it also holds if
/// this process is killed before they have joined.
struct JoinLock(fs::File);

impl JoinLock {
    fn take(path: &Path) -> Result<Self, ExecutorError> {
        let locked = fs::File::create(path).and_then(|file| file.lock_shared().map(|()| file));
        locked.map(Self).map_err(|source| ExecutorError::Write { path: path.into(), source })
    }
}

impl Drop for JoinLock {
    fn drop(&mut self) {
        // A built-in command never executes a program, and so keeps its copy of the descriptor.
        let _released_when_it_exits = self.0.unlock();
    }
}

/// Creates a state root for one command, which refers to the container's state. libcontainer never
/// removes the sockets that it creates there, so they must disappear with `exec_dir`.
fn own_state_root(exec_dir: &Path, task_dir: &Path) -> Result<PathBuf, ExecutorError> {
    let root = exec_dir.join(STATE_DIR);
    let own = root.join(CONTAINER_ID);
    let link_files = || -> io::Result<()> {
        fs::create_dir(&root)?;
        fs::create_dir(&own)?;
        for entry in fs::read_dir(task_dir.join(STATE_DIR).join(CONTAINER_ID))? {
            let entry = entry?;
            if entry.file_type()?.is_file() {
                std::os::unix::fs::symlink(entry.path(), own.join(entry.file_name()))?;
            }
        }
        Ok(())
    };
    link_files().map_err(|source| ExecutorError::Write { path: own, source })?;
    Ok(root)
}

/// Returns the cgroup below the task's to which the container has moved its init process. On cgroup v2,
/// the task's own cgroup accepts no process once the container has enabled a controller in it.
fn sub_cgroup(cgroups_of_init: &str, task_cgroup: &str) -> Option<String> {
    let path =
        cgroups_of_init.trim_end().strip_prefix("0::").filter(|path| !path.contains('\n'))?;
    Some(path.strip_prefix(task_cgroup)?.strip_prefix('/')?.to_string())
}

/// Returns the container's OCI process config with the command line replaced.
fn process_of(config: &Path, exec: &ExecSpec) -> Result<Value, ExecutorError> {
    let text = fs::read_to_string(config)
        .map_err(|source| ExecutorError::Read { path: config.to_path_buf(), source })?;
    let mut config: Value = serde_json::from_str(&text).map_err(ExecutorError::OciConfig)?;
    let mut process =
        config.get_mut("process").map(Value::take).ok_or(ExecutorError::OciPart("process"))?;
    process["args"] = exec.command.clone().into();
    process["terminal"] = exec.tty.into();
    super::oom_score::set_for(&mut process);
    if exec.tty
        && let Some(env) = process["env"].as_array_mut()
        && !env.iter().any(|e| e.as_str().is_some_and(|e| e.starts_with("TERM=")))
    {
        env.push("TERM=xterm".into());
    }
    Ok(process)
}

/// Applies the user, variables and working directory of a request. `root` is the container's.
fn apply_options(
    process: &mut Value,
    options: &ExecOptions,
    task: &ExecutorSpec,
    root: &Path,
) -> Result<(), ExecutorError> {
    let mut variables = options.env.clone();
    if options.builtin.is_some() {
        process["args"] = json!(["bramble-cp"]);
        process["user"] = json!({ "uid": 0, "gid": 0 });
        process["cwd"] = "/".into();
    } else if let Some(user) = &options.user {
        let [passwd, group] =
            ["/etc/passwd", "/etc/group"].map(|path| rootfs::read_account_file(root, path));
        let identity = users::resolve(Some(user), &task.groups, &passwd?, &group?)?;
        process["user"]["uid"] = identity.uid.into();
        process["user"]["gid"] = identity.gid.into();
        process["user"]["additionalGids"] = identity.groups.into();
        let original: Value =
            serde_json::from_str(&task.oci_config).map_err(ExecutorError::OciConfig)?;
        let mut defined =
            original["process"]["env"].as_array().into_iter().flatten().filter_map(Value::as_str);
        if !defined.any(|entry| variable_name(entry) == "HOME") {
            variables.insert(0, format!("HOME={}", identity.home));
        }
    }
    if let Some(directory) = &options.workdir {
        process["cwd"] = directory.as_str().into();
    }
    let env = process["env"].as_array_mut().ok_or(ExecutorError::OciPart("process.env"))?;
    for entry in variables {
        env.retain(|other| other.as_str().map(variable_name) != Some(variable_name(&entry)));
        env.push(entry.into());
    }
    Ok(())
}

fn variable_name(entry: &str) -> &str {
    entry.split_once('=').map_or(entry, |(name, _)| name)
}

fn read<T: DeserializeOwned>(path: &Path) -> Result<T, ExecutorError> {
    let path = path.to_path_buf();
    let bytes =
        fs::read(&path).map_err(|source| ExecutorError::Read { path: path.clone(), source })?;
    codec::from_bytes(&bytes).map_err(|source| ExecutorError::Decode { path, source })
}

fn wait(pid: Pid) -> i32 {
    loop {
        match waitpid(rustix::process::Pid::from_raw(pid.as_raw()), WaitOptions::empty()) {
            Ok(Some((_, status))) => return signals::exit_code(status).unwrap_or(EXIT_CANNOT_RUN),
            Ok(None) | Err(Errno::INTR) => {}
            Err(_) => return EXIT_CANNOT_RUN,
        }
    }
}

#[test]
fn a_command_follows_init_into_a_child_cgroup_only_on_cgroup_v2() {
    assert_eq!(sub_cgroup("0::/tasks/a/init.scope\n", "/tasks/a").as_deref(), Some("init.scope"));
    for cgroups in ["0::/tasks/a\n", "0::/tasks/ab/c\n", "1:cpu:/tasks/a/b\n0::/tasks/a/b\n", ""] {
        assert_eq!(sub_cgroup(cgroups, "/tasks/a"), None, "{cgroups}");
    }
}

//! Delivers secrets from the agent's pipe to the container and to commands exec'd in it.
//!
//! Secrets are stored in a tmpfs mounted only in the executor's mount namespace. They never reach a
//! disk, are hidden from other host processes, and disappear when the executor exits.

use super::error::ExecutorError;
use super::users::Identity;
use crate::runtime::process;
use bramble_core::model::FileAccess;
use bramble_protocol::codec;
use bramble_protocol::executor::{ExecutorSecrets, ExecutorSpec, PID_FILE, ProcessKey};
use bramble_protocol::secret::Secret;
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use serde_json::{Value, json};
use std::fs::{self, OpenOptions};
use std::io::{self, Read, Write};
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt, chown};
use std::path::{Path, PathBuf};

/// Mount point of the tmpfs, under the task's directory.
const DIR: &str = "secrets";
/// File in the tmpfs that holds the secret environment variables for exec'd commands.
const ENV_FILE: &str = "env";
/// Per-file overhead in bytes: the largest possible page size.
const PAGE_BYTES: usize = 64 * 1024;
/// Read-only, and only for the owner.
const FILE_MODE: u32 = 0o400;

/// Reads the secrets that the agent sends on stdin, if the spec says there are any.
///
/// # Errors
/// The agent exited before sending all of them.
pub fn receive(spec: &ExecutorSpec) -> Result<ExecutorSecrets, ExecutorError> {
    if !spec.secrets {
        return Ok(ExecutorSecrets::default());
    }
    let path = PathBuf::from("/dev/stdin");
    let mut bytes = Vec::new();
    let read = io::stdin().lock().read_to_end(&mut bytes);
    read.map_err(|source| ExecutorError::Read { path: path.clone(), source })?;
    let secrets = codec::from_bytes(&bytes);
    drop(Secret::new(bytes));
    secrets.map_err(|source| ExecutorError::Decode { path, source })
}

/// Writes secrets to their tmpfs and returns the mounts that expose the files in the container.
///
/// # Errors
/// Mounting the tmpfs or writing a file fails.
pub fn write_to_tmpfs(
    secrets: &ExecutorSecrets,
    identity: &Identity,
    task_dir: &Path,
) -> Result<Vec<Value>, ExecutorError> {
    if secrets.is_empty() {
        return Ok(Vec::new());
    }
    let dir = task_dir.join(DIR);
    let env = codec::to_bytes(&secrets.env).map(Secret::new);
    let env = env.map_err(|source| ExecutorError::Decode { path: dir.join(ENV_FILE), source })?;
    let contents = secrets.files.iter().map(|(_, content)| content.expose().len());
    let bytes = env.expose().len() + contents.sum::<usize>();
    mount_tmpfs(&dir, bytes + (secrets.files.len() + 2) * PAGE_BYTES)?;
    write(&dir.join(ENV_FILE), &env, (0, 0, FILE_MODE))?;
    let mut mounts = Vec::with_capacity(secrets.files.len());
    for (number, (destination, content)) in secrets.files.iter().enumerate() {
        let source = dir.join(number.to_string());
        let access = secrets.access.iter().find(|access| access.path == *destination);
        write(&source, content, owner_and_mode(access, identity))?;
        mounts.push(json!({
            "destination": destination,
            "type": "bind",
            "source": source.to_string_lossy(),
            "options": ["bind", "ro", "nosuid", "nodev", "noexec"],
        }));
    }
    Ok(mounts)
}

/// Unmounts the tmpfs immediately, without waiting for the mount namespace to be destroyed.
pub fn remove(task_dir: &Path) {
    let _not_there_or_gone = umount2(&task_dir.join(DIR), MntFlags::MNT_DETACH);
}

/// Reads a running container's secret environment from outside its executor.
///
/// # Errors
/// The executor has exited.
pub fn read_container_env(task_dir: &Path) -> Result<Vec<(String, Secret)>, ExecutorError> {
    let pid_file = task_dir.join(PID_FILE);
    let executor: ProcessKey = read(&pid_file)?;
    let gone_error = || ExecutorError::Read {
        path: pid_file.clone(),
        source: io::Error::from_raw_os_error(libc::ESRCH),
    };
    let relative_dir = task_dir.strip_prefix("/").unwrap_or(task_dir);
    let root = PathBuf::from(format!("/proc/{}/root", executor.pid));
    let env = read(&root.join(relative_dir).join(DIR).join(ENV_FILE));
    // Check after reading: if the executor is still alive, its pid was not reused and the file was
    // its own.
    if process::is_alive(executor) { env } else { Err(gone_error()) }
}

fn read<T: serde::de::DeserializeOwned>(path: &Path) -> Result<T, ExecutorError> {
    let failed = |source| ExecutorError::Read { path: path.to_path_buf(), source };
    let bytes = Secret::new(fs::read(path).map_err(failed)?);
    codec::from_bytes(bytes.expose())
        .map_err(|source| ExecutorError::Decode { path: path.to_path_buf(), source })
}

fn mount_tmpfs(dir: &Path, bytes: usize) -> Result<(), ExecutorError> {
    fs::create_dir(dir)
        .map_err(|source| ExecutorError::Write { path: dir.to_path_buf(), source })?;
    let flags = MsFlags::MS_NOSUID | MsFlags::MS_NODEV | MsFlags::MS_NOEXEC;
    let options = format!("mode=0700,size={bytes}");
    let mount_with = |options: &str| mount(Some("tmpfs"), dir, Some("tmpfs"), flags, Some(options));
    // Kernels before 6.4 cannot keep a tmpfs out of swap.
    mount_with(&format!("{options},noswap"))
        .or_else(
            |error| if error == nix::Error::EINVAL { mount_with(&options) } else { Err(error) },
        )
        .map_err(|source| ExecutorError::Process {
            step: "failed to mount a tmpfs for secrets",
            source,
        })
}

/// Returns a file's user, group and mode. A file that the task's user could not read is given to that
/// user, because its owner on the client's computer often means nothing in the container.
fn owner_and_mode(access: Option<&FileAccess>, user: &Identity) -> (u32, u32, u32) {
    let Some(&FileAccess { uid, gid, mode, .. }) = access else {
        return (user.uid, user.gid, FILE_MODE);
    };
    let is_member = gid == user.gid || user.groups.contains(&gid);
    let is_readable = user.uid == 0 || mode & 0o004 != 0 || (is_member && mode & 0o040 != 0);
    (if is_readable { uid } else { user.uid }, gid, mode)
}

fn write(
    path: &Path,
    content: &Secret,
    (uid, gid, mode): (u32, u32, u32),
) -> Result<(), ExecutorError> {
    let write = || -> io::Result<()> {
        let mut file =
            OpenOptions::new().write(true).create_new(true).mode(FILE_MODE).open(path)?;
        file.write_all(content.expose())?;
        chown(path, Some(uid), Some(gid))?;
        file.set_permissions(fs::Permissions::from_mode(mode))
    };
    write().map_err(|source| ExecutorError::Write { path: path.to_path_buf(), source })
}

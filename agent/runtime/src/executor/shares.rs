//! Mounts NFS and SMB shares in the executor's mount namespace.
//!
//! The mounts are invisible on the host and disappear with the executor, so nothing can delete
//! files through them, and a dead server affects only this task.

use super::error::ExecutorError;
use bramble_protocol::executor::{ExecutorSecrets, ExecutorSpec, ShareMount, share_mount_point};
use nix::errno::Errno;
use nix::mount::{MsFlags, mount};
use nix::sys::signal::{Signal, kill};
use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};
use nix::unistd::{ForkResult, fork};
use std::path::Path;
use std::time::{Duration, Instant};

/// How long a server may take to complete a mount.
const MOUNT_TIMEOUT: Duration = Duration::from_secs(15);
const MOUNT_POLL: Duration = Duration::from_millis(5);

/// Options that are flags of `mount(2)`, or that only `mount(8)` interprets.
const FLAGS: [(&str, MsFlags); 21] = [
    ("ro", MsFlags::MS_RDONLY),
    ("noexec", MsFlags::MS_NOEXEC),
    ("noatime", MsFlags::MS_NOATIME),
    ("nodiratime", MsFlags::MS_NODIRATIME),
    ("relatime", MsFlags::MS_RELATIME),
    ("sync", MsFlags::MS_SYNCHRONOUS),
    ("nosuid", MsFlags::MS_NOSUID),
    ("nodev", MsFlags::MS_NODEV),
    ("strictatime", MsFlags::MS_STRICTATIME),
    ("atime", MsFlags::empty()),
    ("diratime", MsFlags::empty()),
    ("norelatime", MsFlags::empty()),
    // Shares are always mounted with `nosuid` and `nodev`.
    ("suid", MsFlags::empty()),
    ("dev", MsFlags::empty()),
    ("rw", MsFlags::empty()),
    ("async", MsFlags::empty()),
    ("exec", MsFlags::empty()),
    ("auto", MsFlags::empty()),
    ("defaults", MsFlags::empty()),
    ("nofail", MsFlags::empty()),
    ("_netdev", MsFlags::empty()),
];

pub fn mount_all(
    spec: &ExecutorSpec,
    secrets: &ExecutorSecrets,
    task_dir: &Path,
) -> Result<(), ExecutorError> {
    for (index, share) in spec.shares.iter().enumerate() {
        let path = share_mount_point(task_dir, index);
        std::fs::create_dir(&path)
            .map_err(|source| ExecutorError::Write { path: path.clone(), source })?;
        let password =
            secrets.share_passwords.iter().find(|(path, _)| *path == share.container_path);
        let mounted = mount_in_child(share, password.map(|(_, secret)| secret.expose()), &path);
        mounted.map_err(|errno| {
            let reason = match errno {
                Errno::ENODEV => format!("the kernel has no {} module", share.file_system),
                Errno::EINVAL => "a mount option is invalid; see the node's kernel log".into(),
                Errno::EACCES | Errno::EPERM => "the server denied access".into(),
                Errno::ENOENT => "the server has no such share".into(),
                other => other.desc().into(),
            };
            ExecutorError::Share { share: share.source.clone(), reason }
        })?;
    }
    Ok(())
}

/// Separates the flags of `mount(2)` from the options of the file system.
fn split_options(all: &[String]) -> (MsFlags, Vec<String>) {
    let mut flags = MsFlags::MS_NOSUID | MsFlags::MS_NODEV;
    let mut options = Vec::new();
    for option in all {
        match FLAGS.iter().find(|(name, _)| name == option) {
            Some((_, flag)) => flags |= *flag,
            None => options.push(option.clone()),
        }
    }
    (flags, options)
}

/// Mounts a share in a child process, which is killed if the server does not respond in time.
#[allow(unsafe_code)]
fn mount_in_child(share: &ShareMount, password: Option<&[u8]>, path: &Path) -> Result<(), Errno> {
    let (flags, mut options) = split_options(&share.options);
    if let Some(password) = password.map(String::from_utf8_lossy) {
        // The kernel reads two commas in a password as one.
        options.push(format!("password={}", password.trim_end_matches('\n').replace(',', ",,")));
    }
    let (source, kind, options) = (&*share.source, &*share.file_system, options.join(","));
    // SAFETY: the executor has one thread, and the child only mounts and exits.
    let ForkResult::Parent { child } = unsafe { fork() }? else {
        let mounted = mount(Some(source), path, Some(kind), flags, Some(&*options));
        // SAFETY: `_exit` ends the child without running the parent's exit handlers.
        unsafe { libc::_exit(mounted.err().map_or(0, |errno| errno as i32)) }
    };
    let deadline = Instant::now() + MOUNT_TIMEOUT;
    while Instant::now() < deadline {
        match waitpid(child, Some(WaitPidFlag::WNOHANG))? {
            WaitStatus::StillAlive => std::thread::sleep(MOUNT_POLL),
            WaitStatus::Exited(_, 0) => return Ok(()),
            WaitStatus::Exited(_, errno) => return Err(Errno::from_raw(errno)),
            _ => return Err(Errno::EINTR),
        }
    }
    kill(child, Signal::SIGKILL)?;
    Err(Errno::ETIMEDOUT)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn generic_options_do_not_reach_the_file_system() {
        let all = "vers=4,suid,dev,atime,diratime,norelatime,strictatime,ro,soft";
        let (flags, options) = split_options(&all.split(',').map(String::from).collect::<Vec<_>>());
        assert_eq!(options, ["vers=4", "soft"]);
        let enforced = MsFlags::MS_NOSUID | MsFlags::MS_NODEV;
        assert_eq!(flags, enforced | MsFlags::MS_STRICTATIME | MsFlags::MS_RDONLY);
    }
}

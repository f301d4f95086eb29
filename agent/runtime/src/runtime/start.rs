//! Starts a task's executor, and waits until it has created the container or failed.

use super::error::RuntimeError;
use super::handle::{self, InitialState, TaskHandle, read_file};
use bramble_protocol::codec;
use bramble_protocol::executor::{EXIT_FILE, ExecutorSecrets, ExitRecord};
use bramble_protocol::secret::Secret;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::process::Command;
use tokio::time::timeout;

/// Timeout for creating a container, in seconds. A large image on a cold SD card takes several
/// seconds on a busy Pi Zero.
pub const CREATE_TIMEOUT_S: u64 = 60;

/// Starts the executor for the spec in run directory `dir`, and waits until it has created the
/// container.
///
/// # Errors
/// The container cannot be created, or [`CREATE_TIMEOUT_S`] elapses.
pub async fn executor(
    executable: &Path,
    dir: &Path,
    secrets: &ExecutorSecrets,
) -> Result<TaskHandle, RuntimeError> {
    // The executor changes to `/` itself. With `current_dir`, a static binary would fork instead of
    // using posix_spawn, and copy the agent's page tables for every task.
    let mut child = Command::new(executable)
        .arg0("bramble")
        .arg("executor")
        .arg(dir)
        .env_clear()
        .stdin(if secrets.is_empty() { Stdio::null() } else { Stdio::piped() })
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .map_err(|source| RuntimeError::Spawn { executable: executable.to_path_buf(), source })?;
    let ready = child.stdout.take();
    let stdin = child.stdin.take();
    let secrets = Secret::new(codec::to_bytes(secrets).map_err(RuntimeError::Frame)?);
    // Reap the executor when it exits. The handle detects the exit through its connection.
    tokio::spawn(async move { child.wait().await });
    let initial_state = timeout(Duration::from_secs(CREATE_TIMEOUT_S), async {
        if let Some(mut stdin) = stdin {
            // If the executor has exited already, the error below gives the reason.
            let _broken = stdin.write_all(secrets.expose()).await;
        }
        // The executor closes stdout once it has bound its socket or exited, which avoids polling
        // for the socket file.
        if let Some(mut ready) = ready {
            let _nothing_is_written = ready.read_u8().await;
        }
        handle::connect(dir).await
    });
    match initial_state.await {
        Ok(Ok(InitialState::Alive(handle))) => Ok(handle),
        Ok(Ok(InitialState::Failed(reason))) => Err(RuntimeError::NotCreated(reason)),
        Ok(Ok(InitialState::Exited(record))) => {
            let reason =
                record.failure.unwrap_or_else(|| "the container exited immediately".to_string());
            Err(RuntimeError::NotCreated(reason))
        }
        // An executor that fails early leaves only its exit record.
        Ok(Err(error)) => match read_file::<ExitRecord>(&dir.join(EXIT_FILE)) {
            Some(ExitRecord { failure: Some(reason), .. }) => Err(RuntimeError::NotCreated(reason)),
            _ => Err(error),
        },
        Err(_elapsed) => Err(RuntimeError::Timeout(CREATE_TIMEOUT_S)),
    }
}

//! The parts of `main` that the complete binary and the client-only binary share.

use crate::api::{ClientError, EXIT_REFUSED};
use crate::output::note;
use crate::platform::enable_escape_sequences;
use anyhow::Result;
use std::process::ExitCode;

/// The version string. `cross/build.sh` supplies a version that includes the commit.
pub const VERSION: &str = match option_env!("BRAMBLE_BUILD_VERSION") {
    Some(version) => version,
    None => concat!(env!("CARGO_PKG_VERSION"), " (development build)"),
};

/// Runs a command to completion on this thread.
pub fn block_on(command: impl Future<Output = Result<u8>>) -> Result<u8> {
    enable_escape_sequences();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let result = runtime.block_on(command);
    // Dropping the runtime would block on an uninterruptible terminal read: `exec -t` would hang
    // after its command exits until a key is pressed.
    runtime.shutdown_background();
    result
}

/// Prints the error of a failed command, and returns the exit code of the process.
pub fn exit_code(result: Result<u8>) -> ExitCode {
    ExitCode::from(result.unwrap_or_else(|error| {
        note!("bramble: {error:#}");
        error.downcast_ref::<ClientError>().map_or(EXIT_REFUSED, ClientError::exit_code)
    }))
}

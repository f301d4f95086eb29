//! Flags and argument parsers that all commands share.

use crate::api::{ApiResponse, Client, Target};
use crate::output::{note, print_json};
use anyhow::{Context, Result};
use bramble_core::model::BYTES_PER_MIB;
use bramble_core::units::{parse_seconds, parse_size};
use clap::Args;
use serde::de::DeserializeOwned;
use std::path::PathBuf;

/// Default for `--run-dir`. It is on tmpfs because its contents are invalid after a reboot.
pub const RUN_DIR: &str = bramble_protocol::settings::RUN_DIR.declaration.default;
/// Sets the run directory for both nodes and client commands.
pub const RUN_DIR_VARIABLE: &str = "BRAMBLE_RUN_DIR";

/// Global flags shared by all commands.
#[derive(Args, Clone, Debug)]
pub struct GlobalArgs {
    /// API URL of any node [default: the local socket, then the latest login, then
    /// http://127.0.0.1:8080]
    #[arg(long, global = true, env = "BRAMBLE_URL", value_name = "URL")]
    pub url: Option<String>,
    /// Directory of the local node's socket [env: BRAMBLE_RUN_DIR] [default: /run/bramble]
    // clap does not read the environment variable, because a node must know the value's origin.
    #[arg(long, global = true, value_name = "DIR")]
    pub run_dir: Option<PathBuf>,
    /// Print JSON instead of a table
    #[arg(long, global = true)]
    pub json: bool,
}

impl GlobalArgs {
    pub fn client(&self) -> Result<Client> {
        Ok(Client::new(Target::choose(self.url.as_deref(), &self.run_dir())?))
    }

    /// Returns a client for the local node, if any, regardless of `--url`.
    pub(super) fn local_client(&self) -> Option<Client> {
        let socket = Target::socket(&self.run_dir());
        socket.map(Client::new)
    }

    pub fn run_dir(&self) -> PathBuf {
        let from_env = || std::env::var_os(RUN_DIR_VARIABLE).map(PathBuf::from);
        self.run_dir.clone().or_else(from_env).unwrap_or_else(|| RUN_DIR.into())
    }

    /// With `--json`, prints the response and returns `None`. Otherwise, returns the typed body.
    pub(super) fn print_or_parse<T: DeserializeOwned>(
        &self,
        response: ApiResponse<T>,
    ) -> Result<Option<T>> {
        response.warn_if_incomplete();
        if self.json {
            print_json(&response.json).map(|()| None)
        } else {
            response.parse().map(Some)
        }
    }
}

#[derive(Args, Debug)]
pub struct Names {
    /// Names or IDs
    #[arg(required = true, value_name = "NAME", value_parser = name)]
    pub(super) names: Vec<String>,
}

/// Runs an action for each name. As in Docker, a failure does not keep it from the remaining names.
pub(super) async fn for_each(
    names: &[String],
    action: impl AsyncFn(&str) -> Result<u8>,
) -> Result<u8> {
    let mut outcome = Ok(0);
    for name in names {
        let mut result = Box::pin(action(name)).await;
        if names.len() > 1 {
            result = result.context(name.clone());
        }
        if !matches!(result, Ok(0))
            && let Err(earlier) = std::mem::replace(&mut outcome, result)
        {
            note!("bramble: {earlier:#}");
        }
    }
    outcome
}

/// Parses a name argument. An empty name, typically from an unset shell variable, is rejected
/// because it would address a different API resource.
pub(super) fn name(text: &str) -> Result<String, String> {
    match text.trim() {
        "" => Err("name or ID must not be empty".into()),
        _ => Ok(text.into()),
    }
}

/// Parses a duration. A number without a unit is in seconds.
pub(super) fn seconds<T: TryFrom<u64>>(text: &str) -> Result<T, &'static str> {
    let seconds = text.parse().ok().or_else(|| parse_seconds(text));
    seconds
        .and_then(|seconds| seconds.try_into().ok())
        .ok_or("expected a duration, such as 90s, 5m or 1h30m")
}

/// Parses a size into MiB. A number without a unit is in MiB.
pub(super) fn mebibytes(text: &str) -> Result<u32, &'static str> {
    let with_unit = || {
        parse_size(text)
            .filter(|_| text.ends_with(char::is_alphabetic))?
            .div_ceil(BYTES_PER_MIB)
            .try_into()
            .ok()
    };
    text.parse().ok().or_else(with_unit).ok_or("expected a size, such as 512M or 2G")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_not_empty() {
        assert_eq!(name("pi-1"), Ok("pi-1".into()));
        for empty in ["", " ", "\t\n"] {
            assert!(name(empty).is_err(), "{empty:?}");
        }
    }
}

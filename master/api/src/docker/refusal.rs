//! The errors for the rest of the Docker API, which name the command to use instead.

use crate::error::ApiError;
use http::{Method, StatusCode};

pub(crate) fn refuse(method: &Method, path: &str) -> ApiError {
    let is_read = crate::dispatch::is_read(method);
    let (kind, action) =
        (path.split('/').next().unwrap_or_default(), path.rsplit('/').next().unwrap_or_default());
    let command = match (kind, action) {
        ("containers", "create") => "run",
        ("containers", "start" | "unpause") => "start",
        ("containers", "stop" | "kill" | "pause") => "stop",
        ("containers", "restart") => "restart",
        ("containers", "archive" | "export") => "cp",
        ("containers", "exec" | "attach" | "top" | "resize") | ("exec", _) => "exec",
        ("containers", _) if method == Method::DELETE => "rm",
        ("containers", _) if is_read => "ps",
        ("containers", _) | ("build" | "session" | "services", _) if !is_read => "deploy",
        ("images", "load") => "load",
        ("images", "create") => "update",
        ("images", _) => "images",
        ("networks", _) => "network",
        ("volumes", _) => "volume",
        ("secrets", _) => "secret",
        ("nodes" | "swarm", _) => "agents",
        _ => "help",
    };
    // `docker inspect` tries each kind of object for as long as it gets 404.
    if is_read {
        let message =
            format!("bramble's Docker socket does not have this endpoint. Use `bramble {command}`");
        ApiError::Docker(StatusCode::NOT_FOUND, message)
    } else {
        ApiError::Docker(
            StatusCode::FORBIDDEN,
            format!("bramble's Docker socket is read-only. Use `bramble {command}`"),
        )
    }
}

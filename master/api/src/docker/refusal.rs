//! The errors for the rest of the Docker API, which name the command to use instead.

use crate::error::ApiError;
use http::{Method, StatusCode};

pub(crate) fn refuse(method: &Method, path: &str) -> ApiError {
    let is_read = crate::dispatch::is_read(method);
    let (kind, action) =
        (path.split('/').next().unwrap_or_default(), path.rsplit('/').next().unwrap_or_default());
    let command = match (kind, action) {
        ("containers", "create") => "`bramble run`",
        ("containers", "start" | "unpause") => "`bramble start`",
        ("containers", "stop" | "kill" | "pause") => "`bramble stop`",
        ("containers", "restart") => "`bramble restart`",
        ("containers", "archive" | "export") => "`bramble cp`",
        ("containers", "exec" | "attach" | "top" | "resize") | ("exec", _) => "`bramble exec`",
        ("containers", _) if method == Method::DELETE => "`bramble rm`",
        ("containers", _) if is_read => "`bramble ps`",
        ("containers", _) | ("build" | "session" | "services", _) if !is_read => "`bramble deploy`",
        ("images", "load") => "`bramble load`",
        ("images", "create") => "`bramble app update`",
        ("images", _) => "`bramble images`",
        ("networks", _) => "`bramble network`",
        ("volumes", _) => "`bramble volume`",
        ("secrets", _) => "`bramble secret`",
        ("nodes" | "swarm", _) => "`bramble node ls`",
        _ => "`bramble help`",
    };
    // `docker inspect` tries each kind of object for as long as it gets 404.
    if is_read {
        let message = format!("bramble's Docker socket does not have this endpoint. Use {command}");
        ApiError::Docker(StatusCode::NOT_FOUND, message)
    } else {
        ApiError::Docker(
            StatusCode::FORBIDDEN,
            format!("bramble's Docker socket is read-only. Use {command}"),
        )
    }
}

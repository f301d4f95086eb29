//! The endpoints of the Docker API. Clients of a Docker socket reach only these.

use crate::docker;
use crate::endpoint::{
    Endpoint, PathBehavior, Requirement, Resource, ResponseFormat, ServedBy, resources,
};
use http::Method;

resources! {
    "/docker/_ping", Node, OwnMethodsOnly { GET ViewAll Any => |_, _, _| Ok(docker::ping()) }
    "/docker/version", Node, OwnMethodsOnly { GET ViewAll Any => |_, _, _| Ok(docker::version()) }
    "/docker/info", Leader, OwnMethodsOnly { GET ViewAll Any => |call, _, _| Ok(docker::info(call)) }
    "/docker/events", LeaderOnly, OwnMethodsOnly { GET ViewAll Stream => |call, _, _| docker::events(call) }
    "/docker/containers/json", Leader, OwnMethodsOnly { GET ViewAll Any => |call, _, _| docker::list(call) }
    "/docker/containers/{container}/json", Leader, OwnMethodsOnly {
        GET ViewAll Any => |call, at, _| docker::inspect(call, at.text(0)),
    }
    "/docker/containers/{container}/logs", Leader, OwnMethodsOnly {
        GET ViewAll Stream => |call, at, _| docker::logs(call, at.text(0)).await,
    }
    "/docker/containers/{container}/stats", Leader, OwnMethodsOnly {
        GET ViewAll Stream => |call, at, _| docker::stats(call, at.text(0)).await,
    }
    "/docker/{path*}", Node {
        GET ViewAll Any => |call, at, _| Err(docker::refuse(&call.method, at.text(0))),
        POST ViewAll Any => |call, at, _| Err(docker::refuse(&call.method, at.text(0))),
        PUT ViewAll Any => |call, at, _| Err(docker::refuse(&call.method, at.text(0))),
        DELETE ViewAll Any => |call, at, _| Err(docker::refuse(&call.method, at.text(0))),
    }
}

//! Defines an endpoint: a path and method, the node that serves it, the required permission and the
//! handler. All endpoints are in one table ([`super::endpoints`]).

use super::access::Peer;
use super::call::{Content, RequestContext};
use super::endpoints;
use super::error::ApiError;
use super::transport::path::{self, PathParams};
use super::transport::reply::Reply;
use http::{Method, Uri};
use std::future::Future;
use std::pin::Pin;

pub(crate) type HandlerFuture<'a> =
    Pin<Box<dyn Future<Output = Result<Reply, ApiError>> + Send + 'a>>;
pub(crate) type Handler =
    for<'a> fn(&'a RequestContext, &'a PathParams, Content) -> HandlerFuture<'a>;

/// Syntax: `path, served_by[, behavior] { METHOD requirement[ format][ + DryRun] => handler, ... }`
macro_rules! resources {
    ($($path:literal, $served_by:ident $(, $behavior:ident)? {
        $($(#[doc = $summary:literal])? $method:ident $requirement:ident $($format:ident)? $(+ $option:ident)? => |$call:pat_param, $at:pat_param, $content:pat_param|
            $body:expr),+ $(,)?
    })+) => {
        pub(crate) static RESOURCES: &[Resource] = &[$(Resource {
            path: $path,
            served_by: ServedBy::$served_by,
            behavior: resources!(@behavior $($behavior)?),
            endpoints: &[$(Endpoint {
                method: Method::$method,
                format: resources!(@format $($format)?),
                requirement: Requirement::$requirement,
                has_dry_run: resources!(@dry_run $($option)?),
                #[cfg(test)]
                summary: concat!($($summary)?),
                handler: |$call, $at, $content| Box::pin(async move { $body }),
            }),+],
        }),+];
    };
    (@behavior) => { PathBehavior::Usual };
    (@behavior $behavior:ident) => { PathBehavior::$behavior };
    (@dry_run) => { false };
    (@dry_run DryRun) => { true };
    (@format) => { ResponseFormat::Json };
    (@format $format:ident) => { ResponseFormat::$format };
}
pub(super) use resources;

/// The node that serves requests for a path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ServedBy {
    /// The receiving node: the response is about this node, or is the same everywhere.
    Node,
    /// The leader: the request reads or changes the replicated state, or needs the agents'
    /// sessions. Without a leader, masters serve reads from their local state.
    Leader,
    /// Only the leader; the request fails without one.
    LeaderOnly,
    /// Like `Leader`, but an agent-only node lists its own tasks if no master is reachable.
    Tasks,
    /// Like `Tasks`, for one task: without a master, the task's node queries its own agent.
    Task,
}

/// The permission that an endpoint requires.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Requirement {
    /// Read access, filtered to the user's groups.
    View,
    /// Read access to the whole cluster, for responses that cannot be filtered.
    ViewAll,
    /// Access to the requesting user's own resources.
    Own,
    /// Permission to change every app that the command affects, and its data.
    Change,
    /// Permission to change the resource in the path, or the whole cluster if the path has no app
    /// or group.
    Operate,
    /// Permission to change nodes and the cluster itself.
    Admin,
    /// Local clients and administrators only, even with `--open-api`.
    Trusted,
    /// Only root on this host, and administrators whose token the serving node has verified itself.
    /// Another node's claim is not enough.
    VerifiedAdmin,
    /// Local clients only, even with `--open-api`.
    LocalOnly,
    /// Only root on this host. The only accepted proof is the file mode of the local socket, never
    /// another node's claim about its client: otherwise an agent could make that claim and control
    /// the cluster.
    Root,
}

impl Requirement {
    /// Checks a client that is not logged in as a user. It may do everything that does not require
    /// a local connection.
    ///
    /// # Errors
    /// The endpoint requires a local connection that the client does not have.
    pub(super) fn check(self, call: &RequestContext) -> Result<(), ApiError> {
        match self {
            Requirement::View
            | Requirement::ViewAll
            | Requirement::Own
            | Requirement::Change
            | Requirement::Operate
            | Requirement::Admin => Ok(()),
            Requirement::LocalOnly | Requirement::Trusted if call.peer.is_local() => Ok(()),
            Requirement::LocalOnly => Err(ApiError::NodeOnly),
            Requirement::Trusted => Err(ApiError::Forbidden(
                "even with open-api, this endpoint is only available on the node itself, or to an administrator who is logged in to a master",
            )),
            Requirement::Root | Requirement::VerifiedAdmin
                if call.peer == Peer::Unix && call.forward_target.is_none() =>
            {
                Ok(())
            }
            Requirement::VerifiedAdmin if call.peer.is_local() && call.forward_target.is_none() => {
                Ok(())
            }
            Requirement::Root | Requirement::VerifiedAdmin => Err(ApiError::SocketOnly),
        }
    }
}

/// The format of a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ResponseFormat {
    /// JSON; clients that do not accept it are refused.
    Json,
    /// The handler chooses.
    Any,
    /// A streaming response. HEAD is not supported.
    Stream,
}

/// Special properties of a path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PathBehavior {
    Usual,
    /// Requests with a method that the path does not list fall through to the next matching
    /// resource.
    OwnMethodsOnly,
    /// An idempotent change that can be resent if its response was lost.
    Repeatable,
    /// The request body is streamed instead of buffered, even if it is small.
    Streamed,
    /// Does not require authentication.
    Public,
    /// Clients without access reach the handler too, as [`super::login::Principal::Guest`].
    Guests,
    /// Every client is a guest, because only its task identifies it.
    TasksOnly,
    /// The node itself may read the path, in order to fetch files for its tasks.
    Fetchable,
}

/// A path and its endpoints.
pub(crate) struct Resource {
    pub(crate) path: &'static str,
    pub(crate) served_by: ServedBy,
    pub(crate) behavior: PathBehavior,
    pub(crate) endpoints: &'static [Endpoint],
}

/// One method of a path.
pub(crate) struct Endpoint {
    pub(crate) method: Method,
    pub(crate) format: ResponseFormat,
    pub(crate) requirement: Requirement,
    /// Whether the handler changes nothing if the query has `dryRun=true`.
    pub(crate) has_dry_run: bool,
    #[cfg(test)]
    pub(crate) summary: &'static str,
    pub(crate) handler: Handler,
}

/// The resource that matches a request's path, and the variable parts of the path.
#[derive(Clone)]
pub(crate) struct RouteMatch {
    pub(crate) resource: &'static Resource,
    pub(crate) params: PathParams,
}

/// Returns the resource that matches a request path, if any.
pub(crate) fn find(method: &Method, path: &str) -> Option<RouteMatch> {
    let mut segments = path::segments(path);
    // Before version 3, Chronos' paths had no `/v1` prefix.
    if segments.first().is_some_and(|first| first == "scheduler") {
        segments.insert(0, "v1".into());
    }
    mesos_alias(&mut segments);
    // Docker's clients may name any version of the API.
    if matches!(&segments[..], [first, version, ..] if first == "docker" && version.starts_with("v1."))
    {
        segments.remove(1);
    }
    let mut candidates = endpoints::all().filter(|resource| {
        resource.behavior != PathBehavior::OwnMethodsOnly || resource.endpoint(method).is_some()
    });
    candidates.find_map(|resource| {
        let params = path::match_pattern(resource.path, &segments)?;
        Some(RouteMatch { resource, params })
    })
}

/// Removes the prefix under which DC/OS' Admin Router serves Marathon or Chronos. The request is then one for the
/// target, with its permissions, and a leader of an earlier version understands it too.
pub(crate) fn strip_service_prefix(uri: &Uri) -> Option<Uri> {
    const MARATHON: &[&str] =
        &["", "ui", "v2", "ping", "metrics", "logging", "help", "api-console"];
    let services = [
        ("/marathon", MARATHON),
        ("/service/marathon", MARATHON),
        ("/service/chronos", &["", "v1/scheduler", "scheduler", "ping"]),
    ];
    services.into_iter().find_map(|(prefix, targets)| {
        let rest = uri.path().strip_prefix(prefix)?;
        let path = if rest.is_empty() { rest } else { rest.strip_prefix('/')? };
        let is_below = |target: &&str| {
            path == *target || !target.is_empty() && path.starts_with(&format!("{target}/"))
        };
        let query = uri.query().map(|query| format!("?{query}")).unwrap_or_default();
        targets.iter().any(is_below).then(|| format!("/{path}{query}").parse().ok())?
    })
}

/// Mesos serves the endpoints of a master with and without `/master`, and DC/OS adds `/mesos`.
fn mesos_alias(segments: &mut Vec<String>) {
    let path = segments.join("/");
    let name = path.trim_start_matches("mesos/").trim_start_matches("master/");
    let is_state = ["state.json", "state-summary", "slaves", "frameworks", "tasks", "tasks.json"]
        .contains(&&*path);
    let own = [
        "health",
        "redirect",
        "teardown",
        "roles",
        "version",
        "metrics/snapshot",
        "api/v1/scheduler",
    ];
    if is_state {
        segments.insert(0, "master".into());
    } else if own.contains(&name) {
        *segments = name.split('/').map(String::from).collect();
    }
}

impl Resource {
    fn endpoint(&self, method: &Method) -> Option<&'static Endpoint> {
        let matches_method = |endpoint: &&Endpoint| match *method {
            Method::HEAD => {
                endpoint.method == Method::GET && endpoint.format != ResponseFormat::Stream
            }
            _ => endpoint.method == *method,
        };
        self.endpoints.iter().find(matches_method)
    }
}

impl RouteMatch {
    pub(crate) fn endpoint(&self, method: &Method) -> Option<&'static Endpoint> {
        self.resource.endpoint(method)
    }

    /// Returns the value of the `Allow` header for this path.
    pub(crate) fn allow(&self) -> String {
        let methods = self.resource.endpoints.iter().map(|endpoint| endpoint.method.as_str());
        let head = self.endpoint(&Method::HEAD).map(|_| "HEAD");
        let mut all: Vec<&str> = methods.chain(head).chain(["OPTIONS"]).collect();
        all.sort_unstable();
        all.join(", ")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn matched_pattern(method: &str, path: &str) -> String {
        let method: Method = method.parse().expect("a method");
        find(&method, path).map_or_else(String::new, |matched| matched.resource.path.into())
    }

    #[test]
    fn suffixes_match_subresources_only_for_their_methods() {
        for (method, path, pattern) in [
            ("GET", "/v2/apps/tasks", "/v2/apps/{app+}"),
            ("PUT", "/v2/apps/a/tasks", "/v2/apps/{app+}/tasks"),
            ("POST", "/v2/apps/a/b/restart", "/v2/apps/{app+}/restart"),
            ("GET", "/v2/apps/a/restart", "/v2/apps/{app+}"),
            ("DELETE", "/v2/apps/a/b/restart", "/v2/apps/{app+}"),
            ("GET", "/v2/apps/g/*/tasks", "/v2/apps/{group*}/*/tasks"),
            ("GET", "/v2/groups/versions/t", "/v2/groups/{group*}/versions/{version}"),
            ("PUT", "/v2/groups/a/versions/t", "/v2/groups/{group*}"),
            ("GET", "/v2/pods/::status", "/v2/pods/::status"),
            ("GET", "/v1/bramble/agents/os", "/v1/bramble/agents/{agent+}"),
            ("GET", "/v1/bramble/agents/pi-1/os", "/v1/bramble/agents/{agent+}/os"),
            ("GET", "/v1/bramble/why", ""),
            ("GET", "/v1/bramble/tasks/logs", ""),
            ("GET", "/ui/x", "/ui/{path*}"),
            ("GET", "/scheduler/jobs", "/v1/scheduler/jobs"),
            ("PUT", "/scheduler/job/a", "/v1/scheduler/job/{job}"),
            ("PUT", "/v1/scheduler/job/success/a", "/v1/scheduler/job/success/{job}"),
            ("GET", "/v2", ""),
        ] {
            assert_eq!(matched_pattern(method, path), pattern, "{method} {path}");
        }
    }

    #[test]
    fn paths_are_unique_and_writes_require_more_than_view() {
        let mut paths: Vec<&str> = endpoints::all().map(|resource| resource.path).collect();
        paths.sort_unstable();
        paths.dedup();
        assert_eq!(paths.len(), endpoints::all().count());
        for resource in endpoints::all() {
            for endpoint in resource.endpoints {
                let reads = endpoint.method == Method::GET;
                // Plugin paths and unknown Docker paths reject every method.
                let valid = reads
                    || endpoint.requirement > Requirement::ViewAll
                    || resource.path.contains("plugin")
                    || resource.path == "/docker/{path*}";
                assert!(valid, "{} {}", endpoint.method, resource.path);
            }
        }
    }

    #[test]
    fn the_id_of_a_volume_may_contain_encoded_slashes() {
        let found = find(&Method::GET, "/v1/bramble/volumes/db%23%2Fvar%2Fdb%231/archive").unwrap();
        assert_eq!(found.resource.path, "/v1/bramble/volumes/{volume}/archive");
        assert_eq!(found.params.text(0), "db#/var/db#1");
    }
}

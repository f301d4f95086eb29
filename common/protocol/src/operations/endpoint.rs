//! The declaration of a path and its methods.

use super::Parameter;
use http::Method;

/// The node that serves requests for a path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ServedBy {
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
pub enum Requirement {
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

/// The format of a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ResponseFormat {
    /// JSON; clients that do not accept it are refused.
    Json,
    /// The handler chooses.
    Any,
    /// A streaming response. HEAD is not supported.
    Stream,
}

/// Special properties of a path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PathBehavior {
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
    /// Clients without access reach the handler too, as guests.
    Guests,
    /// Every client is a guest, because only its task identifies it.
    TasksOnly,
    /// The node itself may read the path, in order to fetch files for its tasks.
    Fetchable,
}

/// A path and its endpoints.
pub struct Resource {
    pub path: &'static str,
    pub served_by: ServedBy,
    pub behavior: PathBehavior,
    pub endpoints: &'static [&'static Endpoint],
}

/// One method of a path.
pub struct Endpoint {
    /// The name of the operation's type.
    pub name: &'static str,
    pub summary: &'static str,
    pub method: Method,
    /// The pattern of the path.
    pub path: &'static str,
    pub requirement: Requirement,
    pub format: ResponseFormat,
    pub query: &'static [Parameter],
    /// The status codes of success.
    pub statuses: &'static [u16],
}

impl Endpoint {
    pub fn parameter(&self, name: &str) -> Option<&Parameter> {
        self.query.iter().find(|parameter| parameter.name() == name)
    }

    /// Whether this is one of bramble's own operations, whose declaration is complete.
    pub fn is_native(&self) -> bool {
        self.path.starts_with(super::NATIVE_PREFIX)
    }
}

impl Resource {
    pub fn endpoint(&self, method: &Method) -> Option<&'static Endpoint> {
        let matches_method = |endpoint: &&Endpoint| match *method {
            Method::HEAD => {
                endpoint.method == Method::GET && endpoint.format != ResponseFormat::Stream
            }
            _ => endpoint.method == *method,
        };
        self.endpoints.iter().copied().find(matches_method)
    }
}

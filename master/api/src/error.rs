//! API errors, with the statuses and bodies that Marathon's clients expect (Marathon's contract,
//! section 1.3), and conversions from the errors of other modules.
//!
//! Messages that start with an upper-case letter are Marathon's own, or follow its style.

mod rejection;
mod remedy;

use super::access::ProxyEvidence;
use super::local_access::LocalClient;
use super::relay::NOT_LEADER_HEADER;
use super::transport::reply::{self, Reply};
use crate::artifact_store::ArtifactError;
use bramble_core::command::Rejection;
use bramble_core::model::{AppId, DeploymentId, GroupId, JobName, Time};
use bramble_core::remedy::Remedy;
use bramble_master::membership::administration::AdministrationError;
use bramble_master::propose::ProposeError;
use bramble_master::streams::StreamError;
use bramble_master::vault::VaultError;
use bramble_protocol::native::ErrorResponse;
use bramble_protocol::rest::error::{ErrorBody, FieldError};
use bramble_protocol::settings::turn_on;
use bramble_protocol::timestamp;
use http::{HeaderValue, StatusCode, header};
use std::net::IpAddr;
use thiserror::Error;

#[derive(Debug, Error)]
pub(crate) enum ApiError {
    #[error("Invalid JSON")]
    MalformedJson { details: String },
    #[error("Failed to parse body into Call protobuf: {0}")]
    MalformedProtobuf(String),
    #[error("Please specify data in JSON format")]
    NoJson { details: String },
    #[error("the body must be multipart/form-data with a file in the field 'file': {0}")]
    Multipart(String),
    #[error("Invalid JSON")]
    WrongType { details: Vec<FieldError> },
    #[error("Object is not valid")]
    NotValid { details: Vec<FieldError> },
    /// An invalid argument outside the body, such as a timestamp, a selector or a combination of
    /// query parameters.
    #[error("{0}")]
    Argument(String),
    #[error(
        "the test failed: {0}. Nothing was changed. To skip the test, use --force (force=true)"
    )]
    TestFailed(String),
    #[error("You cannot use scale and wipe at the same time.")]
    ScaleAndWipe,
    #[error(
        "Invalid task id '{0}'. [Expected the form of this cluster: <app>.instance-<uuid>._app.<n>]"
    )]
    TaskIdUnparsable(String),
    #[error("App '{0}' does not exist")]
    AppUnknown(AppId),
    #[error("App '{0}' does not exist in version {at}", at = timestamp::format(*.1))]
    VersionUnknown(AppId, Time),
    #[error("Pod '{0}' does not exist")]
    PodUnknown(AppId),
    #[error("Pod '{0}' does not exist in version {at}", at = timestamp::format(*.1))]
    PodVersionUnknown(AppId, Time),
    #[error("'{path}' does not match definition's id ('{own}')")]
    PodIdMismatch { path: AppId, own: AppId },
    #[error("Instance '{0}' does not exist")]
    InstanceUnknown(String),
    #[error("App '{0}' is stopped")]
    Stopped(AppId),
    #[error("Job '{0}' not found")]
    JobUnknown(JobName),
    #[error("Group '{0}' does not exist")]
    GroupUnknown(String),
    #[error("Group '{0}' does not exist in version {at}", at = timestamp::format(*.1))]
    GroupVersionUnknown(GroupId, Time),
    #[error("Task '{0}' does not exist")]
    TaskUnknown(String),
    #[error("DeploymentPlan {0} does not exist")]
    DeploymentUnknown(DeploymentId),
    #[error("Application {0} not found in tasks queue.")]
    NotQueued(AppId),
    #[error("Agent '{0}' does not exist")]
    AgentUnknown(String),
    #[error("secret '{0}' does not exist")]
    SecretUnknown(String),
    #[error("volume '{0}' does not exist")]
    VolumeUnknown(String),
    /// A volume's state does not allow the request, or its node could not serve it.
    #[error("{0}")]
    Volume(String),
    #[error(transparent)]
    Translate(#[from] bramble_compose::TranslateError),
    /// A project cannot be deployed as it is now.
    #[error("{0}")]
    Project(String),
    #[error("{0}")]
    Retryable(String),
    /// A node's state does not allow a request about its OS.
    #[error("{0}")]
    Node(String),
    #[error("image '{0}' not found on any connected agent")]
    ImageUnknown(String),
    /// An error of the Docker API, whose clients decide by the status.
    #[error("{1}")]
    Docker(StatusCode, String),
    #[error("There is no leader")]
    NoLeader,
    /// Signals to the forwarding node that nothing was changed and that it must retry on the
    /// leader.
    #[error("this master is no longer the leader. Retry the request")]
    NotLeader,
    #[error("{0}")]
    NoMaster(String),
    #[error(
        "the leader was lost while processing the request. The change may have been \
         applied: check before retrying"
    )]
    LeaderLost,
    #[error("Detected forwarding loop.")]
    ForwardingLoop,
    #[error("failed to create the support bundle: {0}")]
    SupportBundle(std::io::Error),
    #[error(transparent)]
    Notification(#[from] bramble_master::notifications::NotificationError),
    #[error("Plugin '{0}' does not exist")]
    PluginUnknown(String),
    #[error("the artifact store is disabled on this node; {}", turn_on("artifact-store"))]
    NoArtifactStore,
    #[error("this node has no join token")]
    NoToken,
    #[error("{}", bramble_protocol::rest::error::NO_ROUTE)]
    NoRoute,
    #[error("Method Not Allowed")]
    MethodNotAllowed,
    #[error("Not Acceptable")]
    NotAcceptable,
    #[error("Unsupported Media Type")]
    MediaType,
    #[error("the request body exceeds the limit of {limit} bytes")]
    BodyTooLarge { limit: usize },
    #[error("the value exceeds the limit of {limit} bytes. Mount larger files as a volume")]
    SecretTooLarge { limit: usize },
    #[error("timed out reading the request body")]
    BodyTimeout,
    #[error("the request body is truncated")]
    BodyTruncated,
    #[error("this endpoint requires a connection upgrade to {0}")]
    UpgradeNeeded(&'static str),
    #[error("requests from {peer} are not allowed without a login")]
    AccessDenied { peer: IpAddr },
    #[error(
        "the framework is not authenticated. Send a user's credentials, or connect to 127.0.0.1 \
         from an app with the label BRAMBLE_FRAMEWORK=true"
    )]
    FrameworkUnauthenticated,
    #[error(
        "{} may not use this API, because it grants root access to the cluster",
        describe_local_client(*who)
    )]
    UntrustedLocal { who: LocalClient },
    #[error(
        "this request must authenticate because {}, so it may come from another host through a \
         proxy",
        describe_proxy_evidence(*evidence)
    )]
    Proxied { evidence: ProxyEvidence },
    #[error(
        "requests from {peer} are not allowed: over IPv6, open-api only admits this host's \
         own networks unless http is also set ([::]:8080 admits everyone)"
    )]
    ExternalNetwork { peer: IpAddr },
    #[error(
        "this request needs a user's password or token, because the cluster has an administrator. Root on a \
         master can use the local socket instead: the CLI without --url, or `curl --unix-socket RUN_DIR/bramble.sock`, by default in /run/bramble"
    )]
    LoginRequired,
    #[error(
        "without credentials, 127.0.0.1 can manage apps, but not users, tokens, nodes or settings"
    )]
    SetupRequired,
    #[error("this node is an agent, whose root sees only the cluster's status and its own tasks")]
    AgentDenied,
    #[error(
        "credentials are not accepted over plain HTTP from another host, where anyone on the network can read them. \
         Use https:// on the same port"
    )]
    PlainCredentials,
    /// A master's refusal of the client of an agent.
    #[error("{message}")]
    RefusedByMaster { status: StatusCode, message: String, challenges: bool },
    #[error("invalid user name, password or token")]
    InvalidCredentials,
    #[error("too many failed logins from your address. Try again in {seconds} s")]
    TooManyLogins { seconds: u64 },
    #[error("permission denied: {user} needs the '{needed}' role on {place}")]
    PermissionDenied { user: String, needed: &'static str, place: String },
    #[error(
        "permission denied: network '{network}' is in use outside the groups that {user} may \
         operate. Choose another network, or ask an administrator"
    )]
    NetworkDenied { user: String, network: String },
    #[error("the role deploy does not allow this: {reasons}")]
    NotGranted { reasons: String, group: String, grants: Vec<String> },
    #[error(
        "the image {name} would get the cluster's own secrets, but a user who is not an administrator \
         has loaded it"
    )]
    UntrustedImage { name: String },
    #[error(
        "changing network-range restarts all tasks on networks ({tasks} at present). To change it \
         anyway, use --force (force=true)"
    )]
    RangeInUse { tasks: usize },
    #[error("{}", bramble_protocol::chronos::NO_METRONOME)]
    NoMetronome,
    #[error("{0}")]
    Forbidden(&'static str),
    #[error("{0} require all masters to be upgraded and the update-grace period to expire")]
    UpgradeFirst(&'static str),
    #[error(
        "it has changed since you read it. Read it again, or overwrite that change with force=true"
    )]
    ChangedMeanwhile,
    #[error("the cluster already has an administrator. Log in instead")]
    HasUsers,
    #[error("{user} already has a token named {name}, which may be in use")]
    TokenExists { user: String, name: String },
    #[error("this endpoint is only available at the local socket of a master")]
    NodeOnly,
    #[error("cross-origin changes from {origin} are not allowed")]
    ForeignOrigin { origin: String },
    #[error("too many concurrent requests. Try again")]
    TooManyRequests,
    #[error("too many open log, exec and image streams. Try again after one closes")]
    TooManyStreams,
    #[error("{max} event streams are already open. Try again after one closes")]
    TooManyEventStreams { max: usize },
    /// `away` lists the unreachable candidates, which are the nodes that the user most likely wants
    /// to remove.
    #[error("'{name}' could be any of: {}", format_candidates(candidates, away))]
    Ambiguous { name: String, candidates: Vec<String>, away: Vec<String> },
    #[error("task {0} is not running")]
    NotRunning(String),
    #[error("no agent is connected")]
    NoAgent,
    #[error("the change was not committed in time but may still be applied. Check /v2/deployments")]
    ProposeTimeout,
    #[error("timed out waiting for the agent")]
    AgentTimeout,
    #[error(transparent)]
    Administration(AdministrationError),
    #[error(transparent)]
    Artifact(#[from] ArtifactError),
    #[error("backups contain all keys of the cluster")]
    SocketOnly,
    #[error("failed to create backup: {0}")]
    Backup(String),
    #[error(transparent)]
    Vault(VaultError),
    #[error(transparent)]
    Propose(#[from] ProposeError),
    #[error("image {name} is in use by {app}")]
    ImageInUse { name: String, app: AppId },
    #[error("{name} {}", match seconds {
        0 => "is unreachable".to_string(),
        _ => format!("has been unreachable for {seconds} s"),
    })]
    AgentUnreachable { name: String, seconds: u64 },
    #[error(transparent)]
    Stream(#[from] StreamError),
    #[error("{0}")]
    WithRemedy(Box<ApiError>, Remedy),
}

impl ApiError {
    pub(crate) fn with_remedy(self, remedy: Remedy) -> Self {
        Self::WithRemedy(self.into(), remedy)
    }

    pub(crate) fn status(&self) -> StatusCode {
        use ApiError as E;
        match self {
            E::ChangedMeanwhile => StatusCode::PRECONDITION_FAILED,
            E::MalformedJson { .. }
            | E::MalformedProtobuf(_)
            | E::NoJson { .. }
            | E::Multipart(_)
            | E::ScaleAndWipe
            | E::TaskIdUnparsable(_)
            | E::PodIdMismatch { .. }
            | E::BodyTruncated => StatusCode::BAD_REQUEST,
            E::WrongType { .. }
            | E::NotValid { .. }
            | E::Argument(_)
            | E::Translate(_)
            | E::TestFailed(_) => StatusCode::UNPROCESSABLE_ENTITY,
            E::AppUnknown(_)
            | E::VersionUnknown(..)
            | E::PodUnknown(_)
            | E::PodVersionUnknown(..)
            | E::InstanceUnknown(_)
            | E::JobUnknown(_)
            | E::GroupUnknown(_)
            | E::GroupVersionUnknown(..)
            | E::TaskUnknown(_)
            | E::DeploymentUnknown(_)
            | E::NotQueued(_)
            | E::AgentUnknown(_)
            | E::SecretUnknown(_)
            | E::VolumeUnknown(_)
            | E::ImageUnknown(_)
            | E::NoLeader
            | E::NoToken
            | E::PluginUnknown(_)
            | E::NoArtifactStore
            | E::NoRoute => StatusCode::NOT_FOUND,
            E::Volume(_) | E::Project(_) | E::Node(_) => StatusCode::CONFLICT,
            E::MethodNotAllowed => StatusCode::METHOD_NOT_ALLOWED,
            E::NotAcceptable => StatusCode::NOT_ACCEPTABLE,
            E::MediaType => StatusCode::UNSUPPORTED_MEDIA_TYPE,
            E::BodyTooLarge { .. } | E::SecretTooLarge { .. } => StatusCode::PAYLOAD_TOO_LARGE,
            E::BodyTimeout => StatusCode::REQUEST_TIMEOUT,
            E::UpgradeNeeded(_) => StatusCode::UPGRADE_REQUIRED,
            E::AccessDenied { .. }
            | E::UntrustedLocal { .. }
            | E::Proxied { .. }
            | E::FrameworkUnauthenticated
            | E::ExternalNetwork { .. }
            | E::LoginRequired
            | E::InvalidCredentials => StatusCode::UNAUTHORIZED,
            E::NoMetronome => StatusCode::NOT_FOUND,
            E::TooManyLogins { .. } => StatusCode::TOO_MANY_REQUESTS,
            E::PermissionDenied { .. }
            | E::NetworkDenied { .. }
            | E::NotGranted { .. }
            | E::UntrustedImage { .. }
            | E::Forbidden(_)
            | E::NodeOnly
            | E::SetupRequired
            | E::AgentDenied
            | E::PlainCredentials
            | E::SocketOnly
            | E::ForeignOrigin { .. } => StatusCode::FORBIDDEN,
            E::UpgradeFirst(_)
            | E::HasUsers
            | E::TokenExists { .. }
            | E::Ambiguous { .. }
            | E::Stopped(_)
            | E::RangeInUse { .. }
            | E::NotRunning(_)
            | E::Notification(_)
            | E::ImageInUse { .. } => StatusCode::CONFLICT,
            E::SupportBundle(_) => StatusCode::INTERNAL_SERVER_ERROR,
            E::LeaderLost | E::ForwardingLoop => StatusCode::BAD_GATEWAY,
            E::NotLeader
            | E::NoMaster(_)
            | E::Retryable(_)
            | E::TooManyRequests
            | E::TooManyStreams
            | E::TooManyEventStreams { .. }
            | E::NoAgent
            | E::ProposeTimeout
            | E::AgentTimeout => StatusCode::SERVICE_UNAVAILABLE,
            E::Docker(status, _) | E::RefusedByMaster { status, .. } => *status,
            E::WithRemedy(error, _) => error.status(),
            E::Artifact(error) => artifact_status(error),
            E::Administration(error) => administration_status(error),
            E::Vault(_) | E::Backup(_) => StatusCode::INTERNAL_SERVER_ERROR,
            E::Propose(ProposeError::Rejected(rejection)) => rejection::status(rejection),
            E::Propose(ProposeError::TooLarge { .. }) => StatusCode::PAYLOAD_TOO_LARGE,
            E::Propose(ProposeError::NotLeader | ProposeError::Unavailable(_)) => {
                StatusCode::SERVICE_UNAVAILABLE
            }
            E::AgentUnreachable { .. }
            | E::Stream(
                StreamError::AgentNotConnected(_)
                | StreamError::Failed(_)
                | StreamError::NoResponse { .. }
                | StreamError::ConnectionLost,
            ) => StatusCode::SERVICE_UNAVAILABLE,
            E::Stream(StreamError::NotFound(_)) => StatusCode::NOT_FOUND,
        }
    }

    /// Returns the error message for the client.
    pub(crate) fn message(&self) -> String {
        match self {
            // Its message names the remedy.
            ApiError::Translate(error) => error.to_string(),
            ApiError::Propose(ProposeError::Rejected(rejection)) => {
                self.remedy().after(rejection::message(rejection))
            }
            other => other.remedy().after(other),
        }
    }

    fn body(&self) -> ErrorResponse {
        ErrorResponse { message: self.message(), steps: self.remedy(), ..<_>::default() }
    }

    /// Builds the HTTP response.
    pub(crate) fn reply(&self) -> Reply {
        let status = self.status();
        let mut response = match self {
            ApiError::MalformedJson { details } => {
                reply::json(status, &ErrorBody::malformed_json(details))
            }
            ApiError::NoJson { details } => reply::json(status, &ErrorBody::not_json(details)),
            ApiError::WrongType { details } => {
                reply::json(status, &ErrorBody::invalid_json(details.clone()))
            }
            ApiError::NotValid { details } => {
                reply::json(status, &ErrorBody::validation_failed(details.clone()))
            }
            ApiError::Propose(ProposeError::Rejected(Rejection::Locked(ids))) => {
                reply::json(status, &ErrorBody::locked(ids))
            }
            ApiError::Propose(ProposeError::Rejected(Rejection::DependencyCycle)) => {
                let cyclic = FieldError::new("/", "Dependency graph has cyclic dependencies.");
                reply::json(status, &ErrorBody::validation_failed(vec![cyclic]))
            }
            ApiError::Ambiguous { candidates, .. } => reply::json(
                status,
                &ErrorResponse { candidates: candidates.clone(), ..self.body() },
            ),
            ApiError::TestFailed(reason) => reply::json(
                status,
                &ErrorResponse { failed_test: Some(reason.clone()), ..self.body() },
            ),
            _ => reply::json(status, &self.body()),
        };
        match if let ApiError::WithRemedy(cause, _) = self { cause } else { self } {
            ApiError::UpgradeNeeded(protocol) => {
                response.headers_mut().insert(header::UPGRADE, HeaderValue::from_static(protocol));
            }
            ApiError::AccessDenied { .. }
            | ApiError::UntrustedLocal { .. }
            | ApiError::Proxied { .. }
            | ApiError::FrameworkUnauthenticated
            | ApiError::LoginRequired
            | ApiError::RefusedByMaster { challenges: true, .. }
            | ApiError::InvalidCredentials => {
                let challenge =
                    HeaderValue::from_static("Basic realm=\"bramble\", charset=\"UTF-8\"");
                response.headers_mut().insert(header::WWW_AUTHENTICATE, challenge);
            }
            ApiError::TooManyLogins { seconds } => {
                response.headers_mut().insert(header::RETRY_AFTER, HeaderValue::from(*seconds));
            }
            ApiError::NotLeader => {
                let headers = response.headers_mut();
                headers.insert(NOT_LEADER_HEADER, HeaderValue::from_static("true"));
                headers.insert(header::RETRY_AFTER, HeaderValue::from_static("1"));
            }
            ApiError::NoMaster(_)
            | ApiError::TooManyRequests
            | ApiError::TooManyStreams
            | ApiError::TooManyEventStreams { .. } => {
                response.headers_mut().insert(header::RETRY_AFTER, HeaderValue::from_static("1"));
            }
            _ => {}
        }
        response
    }
}

fn format_candidates(candidates: &[String], unreachable: &[String]) -> String {
    let label = |id: &String| {
        if unreachable.contains(id) { format!("{id} (unreachable)") } else { id.clone() }
    };
    candidates.iter().map(label).collect::<Vec<_>>().join(", ")
}

fn artifact_status(error: &ArtifactError) -> StatusCode {
    match error {
        ArtifactError::Path(_) => StatusCode::UNPROCESSABLE_ENTITY,
        ArtifactError::TooLarge => StatusCode::PAYLOAD_TOO_LARGE,
        ArtifactError::Full => StatusCode::INSUFFICIENT_STORAGE,
        ArtifactError::Unknown(_) => StatusCode::NOT_FOUND,
        ArtifactError::Taken(_) => StatusCode::CONFLICT,
        ArtifactError::Io { .. } => StatusCode::INTERNAL_SERVER_ERROR,
    }
}

fn administration_status(error: &AdministrationError) -> StatusCode {
    match error {
        AdministrationError::Unknown(_) => StatusCode::NOT_FOUND,
        AdministrationError::Refused(_) => StatusCode::CONFLICT,
        _ => StatusCode::SERVICE_UNAVAILABLE,
    }
}

impl From<AdministrationError> for ApiError {
    fn from(error: AdministrationError) -> Self {
        match error {
            AdministrationError::Propose(error) => ApiError::Propose(error),
            AdministrationError::Ambiguous { name, candidates } => {
                ApiError::Ambiguous { name, candidates, away: Vec::new() }
            }
            error => ApiError::Administration(error),
        }
    }
}

impl From<VaultError> for ApiError {
    fn from(error: VaultError) -> Self {
        match error {
            VaultError::Propose(error) => ApiError::Propose(error),
            error => ApiError::Vault(error),
        }
    }
}

/// Describes a rejected local client.
fn describe_local_client(client: LocalClient) -> String {
    match client {
        LocalClient::Task => "a task".into(),
        LocalClient::Node => "a download, check or callback".into(),
        LocalClient::User(uid) => format!("local user {uid}"),
        LocalClient::Trusted | LocalClient::Unknown => "a process that has exited".into(),
    }
}

fn describe_proxy_evidence(evidence: ProxyEvidence) -> String {
    match evidence {
        ProxyEvidence::Header(name) => format!("it has the header {name}"),
        ProxyEvidence::Host => "its Host header is not localhost or a loopback address".into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bramble_core::command::ProjectRejection;
    use http_body_util::BodyExt;

    async fn text(error: ApiError) -> (u16, String) {
        let reply = error.reply();
        let status = reply.status().as_u16();
        let body = reply.into_body().collect().await.unwrap().to_bytes();
        (status, String::from_utf8(body.to_vec()).unwrap())
    }

    #[tokio::test]
    async fn errors_match_marathons_format() {
        let app = || AppId::new("/x");
        let field = || vec![FieldError::new("/id", "e")];
        let rejected = |r| ApiError::Propose(ProposeError::Rejected(r));
        let rows: Vec<(ApiError, u16, &str)> = vec![
            (
                ApiError::MalformedJson { details: "EOF".into() },
                400,
                r#"{"message":"Invalid JSON","details":"EOF"}"#,
            ),
            (
                ApiError::WrongType { details: field() },
                422,
                r#"{"message":"Invalid JSON","details":[{"path":"/id","errors":["e"]}]}"#,
            ),
            (
                ApiError::NotValid { details: field() },
                422,
                r#"{"message":"Object is not valid","details":[{"path":"/id","errors":["e"]}]}"#,
            ),
            (ApiError::AppUnknown(app()), 404, r#"{"message":"App '/x' does not exist"}"#),
            (
                ApiError::VersionUnknown(app(), Time(0)),
                404,
                r#"{"message":"App '/x' does not exist in version 1970-01-01T00:00:00.000Z"}"#,
            ),
            (ApiError::NoRoute, 404, r#"{"message":"URI not found"}"#),
            (ApiError::MethodNotAllowed, 405, r#"{"message":"Method Not Allowed"}"#),
            (ApiError::NotAcceptable, 406, r#"{"message":"Not Acceptable"}"#),
            (
                rejected(Rejection::AppExists(app())),
                409,
                r#"{"message":"An app with id [/x] already exists."}"#,
            ),
            (
                rejected(Rejection::Locked(vec![DeploymentId::new("d1")])),
                409,
                r#"{"message":"App is locked by one or more deployments. Override with the option '?force=true'. View details at '/v2/deployments/<DEPLOYMENT_ID>'.","deployments":[{"id":"d1"}]}"#,
            ),
            (
                rejected(Rejection::ServicePortsExhausted { begin: 1, end: 2 }),
                500,
                r#"{"message":"All ports in the range [1-2] are already in use"}"#,
            ),
            (
                ApiError::Propose(ProposeError::Unavailable("no space left on device".into())),
                503,
                r#"{"message":"failed to commit the change: no space left on device"}"#,
            ),
            (
                rejected(ProjectRejection::HasServices("shop".into()).into()),
                409,
                r#"{"message":"the project shop has services. Remove them first: `bramble compose -p shop down`","steps":[{"step":"run","purpose":"remove them first","operation":{"kind":"project-down","project":"shop"}}]}"#,
            ),
            (
                ApiError::Propose(ProposeError::NotLeader),
                503,
                r#"{"message":"this master is not the leader"}"#,
            ),
            (
                ApiError::Ambiguous {
                    name: "a".into(),
                    candidates: vec!["a1".into(), "a2".into()],
                    away: vec!["a2".into()],
                },
                409,
                r#"{"message":"'a' could be any of: a1, a2 (unreachable)","candidates":["a1","a2"]}"#,
            ),
        ];
        for (error, status, body) in rows {
            assert_eq!(text(error).await, (status, body.to_string()));
        }
    }
}

//! The request pipeline: access check, limits, routing, handler and common headers, in that order.

use super::access::{self, Peer};
use super::audit::AuditGuard;
use super::edit_locks::EditLocks;
use super::endpoint::{self, RouteMatch};
use super::error::ApiError;
use super::limits::{REQUESTS_MAX, STREAMS_MAX};
use super::local_access::{ConnectionTask, LocalClient};
use super::login::revocation::{self, Access};
use super::login::{self, Credentials, Principal};
use super::relay::{self, Claim, Forwarded, LeaderlessSince, Origin};
use super::transport::query::Query;
use super::transport::reply::{self, Reply};
use super::transport::{accept, body, compress, cors};
use super::{
    Api, ApiConfig, authorization, dry_run, handlers, native, transition, warnings, web_ui,
};
use crate::call::Content;
use crate::call::Counts;
use crate::call::Hangup;
use crate::call::RequestContext;
use crate::call::Shared;
use axum::Router;
use axum::body::Body;
use axum::extract;
use bramble_core::model::TaskId;
use bramble_net::CloseReason;
use bramble_protocol::mesos::TASK_HEADER;
use bramble_protocol::operations::{Endpoint, PathBehavior, ResponseFormat};
use http::{HeaderMap, HeaderValue, Method, Request, StatusCode, Uri, header};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

const METRONOME_PATHS: [&str; 2] = ["/v1/jobs", "/service/metronome"];

/// Builds the router for the whole API.
pub(crate) fn router(
    api: Api,
    config: &ApiConfig,
    http: SocketAddr,
    shutdown: CancellationToken,
) -> Router {
    let shared = Shared {
        api,
        open_api: config.open_api,
        is_trial: config.is_trial,
        setup_code: config.setup_code.clone(),
        local_access: config.local_access.clone(),
        allow_origins: config.allow_origins.clone(),
        artifacts: config.artifacts.clone(),
        settings: config.settings.clone(),
        usage_source: config.measured.clone(),
        bind_paths: config.bind_paths.clone(),
        recovery: config.recovery.clone(),
        web_ui: <_>::default(),
        hostname: config.hostname.clone(),
        port: http.port(),
        started: Instant::now(),
        shutdown,
        streams: Arc::new(Semaphore::new(STREAMS_MAX)),
        docker_streams: <_>::default(),
        edit_locks: EditLocks::default(),
        definitions: <_>::default(),
        leaderless_since: LeaderlessSince::default(),
        logins: <_>::default(),
        requests: Semaphore::new(REQUESTS_MAX),
        counts: Counts::default(),
    };
    let shared = Arc::new(shared);
    if shared.api.control_plane.is_some() {
        let restorer = crate::native::projects::restore_revisions(shared.clone());
        tokio::spawn(shared.shutdown.clone().run_until_cancelled_owned(restorer));
    }
    Router::new().fallback(handle_request).with_state(shared)
}

async fn handle_request(
    extract::State(shared): extract::State<Arc<Shared>>,
    request: Request<Body>,
) -> Reply {
    shared.counts.requests.fetch_add(1, Ordering::Relaxed);
    let method = request.method().clone();
    let path = request.uri().path().to_string();
    let headers = request.headers().clone();
    let is_forwarded =
        request.extensions().get::<Origin>().is_some_and(|o| o.forward_target.is_some());
    let service_prefix = endpoint::strip_service_prefix(request.uri()).map(|(prefix, _)| prefix);
    let outcome = admit(shared.clone(), body::discard_when_dropped(request)).await;
    let mut response = outcome.unwrap_or_else(|error| error.reply());
    let status = response.status();
    if let Some(prefix) = service_prefix.filter(|_| status.is_success()) {
        endpoint::restore_service_prefix(prefix, response.headers_mut());
    }
    if status.is_client_error() {
        shared.counts.refused.fetch_add(1, Ordering::Relaxed);
    } else if status.is_server_error() {
        shared.counts.failed.fetch_add(1, Ordering::Relaxed);
    }
    tracing::debug!(%method, path, status = status.as_u16(), "request handled");
    let leader = shared.is_leader().then(|| format!("http://{}", shared.advertised_address()));
    reply::add_common_headers(response.headers_mut(), leader.as_deref());
    // CORS is decided by the node that the browser contacted.
    if !is_forwarded {
        cors::allow(&shared.allow_origins, &headers, response.headers_mut());
    }
    // A HEAD response has no body, but reports the uncompressed length.
    let skip_compression =
        method == Method::HEAD || response.extensions().get::<Forwarded>().is_some();
    if skip_compression { response } else { compress::gzip(&headers, response).await }
}

async fn admit(shared: Arc<Shared>, mut request: Request<Body>) -> Result<Reply, ApiError> {
    // A request without an origin did not come through `listen`, so it gets no permissions.
    let mut origin = request.extensions().get::<Origin>().cloned().ok_or(ApiError::NoRoute)?;
    if let Some(agent) = origin.agent.as_ref().filter(|agent| agent.is_restricted) {
        let (method, path) = (request.method(), request.uri().path());
        shared
            .api
            .store
            .read(|state| authorization::check_restricted(state, &agent.id, method, path))?;
        (origin.peer, origin.claim) = (Peer::Unix, Claim::Trusted);
        login::remove_credentials(request.headers_mut());
    }
    if let Some((_, uri)) = endpoint::strip_service_prefix(request.uri()) {
        *request.uri_mut() = uri;
    }
    if let Some(response) = web_ui::redirect_to_https(&shared, &origin, &request) {
        return Ok(response);
    }
    let stripped_uri = web_ui::strip_api_prefix(request.uri());
    // A browser would show its own login dialog, and cache those credentials indefinitely.
    let omits_challenge = stripped_uri.is_some()
        || (shared.api.is_master()
            && transition::is_closed(&shared)
            && !login::accepts_credentials(&shared, origin.channel));
    if let Some(stripped_uri) = stripped_uri {
        *request.uri_mut() = stripped_uri;
    }
    let to_login = web_ui::redirect_to_login(&request);
    let form_language = web_ui::form_language(&request);
    let is_rejected = *shared.api.dismissal.borrow() == Some(CloseReason::Removed);
    let mut reply = match (serve(shared, origin, request).await, form_language) {
        (Err(error), Some(language)) if error.status() == StatusCode::SERVICE_UNAVAILABLE => {
            web_ui::unavailable(language, &error, is_rejected)
        }
        (result, _) => result.unwrap_or_else(|error| error.reply()),
    };
    if is_rejected {
        reply
            .headers_mut()
            .insert(bramble_protocol::REJECTED_HEADER, header::HeaderValue::from_static("true"));
    }
    if reply.status() != StatusCode::UNAUTHORIZED {
        return Ok(reply);
    }
    if omits_challenge {
        reply.headers_mut().remove(header::WWW_AUTHENTICATE);
    }
    Ok(to_login.unwrap_or(reply))
}

/// Returns who has sent a request to a path with this behavior.
async fn identify(
    shared: &Arc<Shared>,
    origin: &Origin,
    behavior: Option<PathBehavior>,
    (method, headers): (&Method, &HeaderMap),
    connection: &ConnectionTask,
) -> Result<Principal, ApiError> {
    let peer = origin.peer;
    let admits_guests = matches!(behavior, Some(PathBehavior::Guests | PathBehavior::TasksOnly));
    let is_own_download = behavior == Some(PathBehavior::Fetchable)
        && is_read(method)
        && matches!(peer, Peer::UntrustedLocal(_, LocalClient::Node));
    // Handlers of public paths do not depend on the client's identity.
    if behavior == Some(PathBehavior::Public) {
        access::check(peer, method, headers, shared.open_api, true)?;
        return Ok(Principal::Trusted);
    }
    if shared.api.is_master() && Credentials::of(headers).is_some() {
        login::check_channel(shared, peer, origin.channel)?;
    }
    let principal = match origin.forward_target {
        None if is_own_download => Principal::Trusted,
        None if behavior == Some(PathBehavior::TasksOnly) => {
            guest(shared, peer, (method, headers), connection).await?
        }
        None => match login::authenticate(shared, peer, method, headers).await {
            Err(
                ApiError::AccessDenied { .. }
                | ApiError::UntrustedLocal { .. }
                | ApiError::Proxied { .. }
                | ApiError::LoginRequired,
            ) if admits_guests => guest(shared, peer, (method, headers), connection).await?,
            // The master's settings decide about a remote client.
            Err(ApiError::AccessDenied { .. })
                if !shared.api.is_master() && matches!(peer, Peer::Tcp(_)) =>
            {
                access::check(peer, method, headers, false, true)?;
                Principal::Unverified
            }
            principal => principal?,
        },
        Some(_) => login::authenticate_relayed(shared, origin, headers).await?,
    };
    match principal {
        Principal::Guest(_) if !admits_guests => Err(ApiError::InvalidCredentials),
        Principal::Agent(_) if admits_guests && transition::is_closed(shared) => {
            Ok(Principal::Guest(None))
        }
        principal => Ok(principal),
    }
}

async fn serve(
    shared: Arc<Shared>,
    origin: Origin,
    mut request: Request<Body>,
) -> Result<Reply, ApiError> {
    let (method, headers) = (request.method(), request.headers());
    let target = endpoint::find(method, request.uri().path());
    let behavior = target.as_ref().map(|matched| matched.resource.behavior);
    let connection = request.extensions().get::<ConnectionTask>().cloned().unwrap_or_default();
    let principal = identify(&shared, &origin, behavior, (method, headers), &connection).await?;
    let Origin { peer, forward_target, channel, agent, .. } = origin;
    // An agent's word about its client's address only chooses among rights that the agent has anyway.
    let peer = match &agent {
        Some(agent) if principal.agent().is_none() && transition::is_closed(&shared) => {
            Peer::remote(agent.address)
        }
        _ => peer,
    };
    let target = target.ok_or_else(|| {
        let is_metronome =
            METRONOME_PATHS.iter().any(|path| request.uri().path().starts_with(path));
        if is_metronome { ApiError::NoMetronome } else { ApiError::NoRoute }
    })?;
    let _permit = shared.requests.try_acquire().map_err(|_| ApiError::TooManyRequests)?;
    let upgrade = request.extensions_mut().remove::<hyper::upgrade::OnUpgrade>();
    let hangup = request.extensions_mut().remove::<Hangup>().unwrap_or_default();
    let (parts, body) = request.into_parts();
    let call = RequestContext {
        shared: shared.clone(),
        api_override: None,
        is_partial: false,
        channel,
        contacted_agent: agent.filter(|_| forward_target.is_none()).map(|agent| agent.id),
        peer,
        principal,
        forward_target,
        query: Query::of(&parts.uri),
        path: parts.uri.path().to_string(),
        uri: origin_form(parts.uri),
        hangup: hangup.0,
        access: Access::new(&shared.shutdown),
        warnings: Arc::default(),
        audit: <_>::default(),
        method: parts.method,
        headers: parts.headers,
    };
    if let Some(endpoint) = target.endpoint(&call.method).filter(|_| !is_read(&call.method)) {
        dry_run::check(endpoint, &call.query)?;
    }
    revocation::watch(&call);
    let own_removal = native::own_removal(&call, &target);
    let reply = relay::route_request(target, &call, Content { body, upgrade }).await;
    let mut reply = match own_removal {
        Some(node) if reply.is_err() && call.api().dismissal() == Some(CloseReason::Removed) => {
            reply::json(StatusCode::OK, &node)
        }
        _ => reply?,
    };
    for warning in call.warnings.get().into_iter().flatten() {
        reply.headers_mut().append(header::WARNING, warning.clone());
    }
    Ok(call.access.attach(reply))
}

async fn guest(
    shared: &Shared,
    peer: Peer,
    (method, headers): (&Method, &HeaderMap),
    connection: &ConnectionTask,
) -> Result<Principal, ApiError> {
    access::check(peer, method, headers, shared.open_api, true)?;
    Ok(Principal::Guest(match peer {
        Peer::UntrustedLocal(address, _) => shared.local_access.task_of(address, connection).await,
        Peer::Unix => headers.get(TASK_HEADER).and_then(|task| task.to_str().ok()).map(TaskId::new),
        _ => None,
    }))
}

/// Strips the scheme and host from a URI. Proxy-style requests include this node's scheme and host.
fn origin_form(uri: Uri) -> Uri {
    uri.path_and_query().cloned().map_or(Uri::from_static("/"), Uri::from)
}

/// Serves a request with this node's own handlers.
pub(crate) async fn serve_locally(
    target: &RouteMatch,
    call: &RequestContext,
    content: Content,
) -> Result<Reply, ApiError> {
    let response = match target.endpoint(&call.method) {
        Some(endpoint) => {
            let context;
            let call = match call.principal {
                // Only a node without the cluster state serves an unverified request locally, so a
                // master must verify the credentials.
                Principal::Unverified => {
                    context = RequestContext {
                        principal: login::verify_on_master(call).await?,
                        ..call.clone()
                    };
                    revocation::watch(&context);
                    &context
                }
                _ => call,
            };
            let audit = AuditGuard::begin(call, target, endpoint);
            let result = authorize_and_handle(endpoint, target, call, content).await;
            audit.finish(&result);
            result
        }
        None => Err(ApiError::MethodNotAllowed),
    };
    match response {
        Err(ApiError::MethodNotAllowed) => {
            let mut response = match call.method {
                Method::OPTIONS => reply::empty(StatusCode::OK),
                _ => ApiError::MethodNotAllowed.reply(),
            };
            if let Ok(allow) = HeaderValue::from_str(&target.allow()) {
                response.headers_mut().insert(header::ALLOW, allow);
            }
            Ok(response)
        }
        other => other,
    }
}

async fn authorize_and_handle(
    endpoint: &Endpoint,
    target: &RouteMatch,
    call: &RequestContext,
    content: Content,
) -> Result<Reply, ApiError> {
    let filtered = match authorization::check(endpoint, target, call) {
        checked
            if matches!(call.principal, Principal::Loopback | Principal::Agent(_))
                && !transition::is_closed(&call.shared) =>
        {
            let call = transition::with_old_rights(call, checked.err());
            authorization::check(endpoint, target, &call)?;
            Some(call)
        }
        checked => checked?,
    };
    let call = filtered.as_ref().unwrap_or(call);
    if endpoint.format == ResponseFormat::Json {
        accept::require_json_accepted(&call.headers)?;
    }
    let handler = handlers::of(endpoint).ok_or(ApiError::NoRoute)?;
    handler(call, &target.params, content).await.map(|mut reply| {
        for warning in
            [warnings::of_query(endpoint, &call.query), warnings::of_scope(call)].concat()
        {
            reply.headers_mut().append(header::WARNING, warning);
        }
        reply
    })
}

/// Returns whether the method is read-only. HEAD is handled as a GET whose body hyper omits.
pub(crate) fn is_read(method: &Method) -> bool {
    matches!(*method, Method::GET | Method::HEAD)
}

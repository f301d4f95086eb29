//! `/api/v1/scheduler` and `/api/v1/executor`: checks who calls, and responds as Mesos does.

use super::stream::Subscription;
use crate::access::Peer;
use crate::authorization;
use crate::call::RequestContext;
use crate::change::with_propose_timeout;
use crate::error::ApiError;
use crate::login::{self, Principal, revocation};
use crate::transport::reply::{self, Reply};
use crate::transport::{accept, body};
use axum::body::Body;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bramble_core::model::{FrameworkId, Role, role_at};
use bramble_master::frameworks::{CallError, Calls};
use bramble_master::propose::ProposeError;
use bramble_protocol::mesos::call::{self, ExecutorCall, SchedulerRequest};
use bramble_protocol::mesos::encoding::{Api, is_protobuf};
use bramble_protocol::mesos::{Invalid, VERSION};
use http::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE};
use http::{HeaderName, HeaderValue, StatusCode};
use http_body_util::Limited;
use serde_json::{Value, json};
use std::net::Ipv4Addr;
use uuid::Uuid;

/// Maximum size of a call whose client has not been identified yet.
const GUEST_BYTES_MAX: usize = 64 * 1024;
const STREAM_ID: HeaderName = HeaderName::from_static("mesos-stream-id");

fn calls(call: &RequestContext) -> Result<Calls, ApiError> {
    let api = call.api();
    let master = api.master()?;
    Ok(Calls {
        frameworks: master.frameworks.clone(),
        store: api.store.clone(),
        propose: master.propose.clone(),
        leader_state: api.leader_state.clone(),
    })
}

fn refusal(status: StatusCode, message: impl ToString) -> Reply {
    reply::typed(status, accept::TEXT, message.to_string())
}

fn malformed(error: &Invalid) -> Reply {
    refusal(StatusCode::BAD_REQUEST, format!("Failed to validate the call: {error}"))
}

fn respond(result: Result<Reply, CallError>) -> Result<Reply, ApiError> {
    result.or_else(|error| match error {
        CallError::WrongStream => Ok(refusal(StatusCode::BAD_REQUEST, error)),
        CallError::NotSubscribed
        | CallError::NotExecutor
        | CallError::Propose(ProposeError::Rejected(_)) => {
            Ok(refusal(StatusCode::FORBIDDEN, error))
        }
        CallError::Propose(error) => Err(error.into()),
    })
}

async fn read(call: &RequestContext, api: Api, body: Body) -> Result<Value, ApiError> {
    if !is_protobuf(call.headers.get(ACCEPT)) {
        accept::require_json_accepted(&call.headers)?;
    }
    if !is_protobuf(call.headers.get(CONTENT_TYPE)) {
        return body::any_json(&call.headers, body).await;
    }
    let decoded = api.decode_call(&body::read(&call.headers, body).await?, usize::MAX);
    decoded.map_err(|error| ApiError::MalformedProtobuf(error.to_string()))
}

/// Returns the error for a guest that a handler does not admit.
pub(super) fn denied(call: &RequestContext) -> ApiError {
    match call.peer {
        Peer::UntrustedLocal(_, who) => ApiError::UntrustedLocal { who },
        Peer::Proxied(_, evidence) => ApiError::Proxied { evidence },
        peer if peer.is_local() => ApiError::LoginRequired,
        peer => {
            ApiError::AccessDenied { peer: peer.address().unwrap_or(Ipv4Addr::LOCALHOST.into()) }
        }
    }
}

/// `POST /api/v1/scheduler`.
pub(crate) async fn scheduler(call: &RequestContext, body: Body) -> Result<Reply, ApiError> {
    let frameworks = &call.api().master()?.frameworks;
    let is_known =
        call.headers.get(STREAM_ID).is_some_and(|id| frameworks.has_stream(id.as_bytes()));
    let body = match call.principal {
        Principal::Guest(_) if !is_known => Body::new(Limited::new(body, GUEST_BYTES_MAX)),
        _ => body,
    };
    let body = read(call, Api::Scheduler, body).await?;
    let (id, request) = match call::scheduler(&body) {
        Ok(SchedulerRequest::Subscribe(subscription)) => {
            return subscribe(call, subscription).await;
        }
        Ok(SchedulerRequest::Call(id, request)) => (id, request),
        Err(error) => return Ok(malformed(&error)),
    };
    let Some(stream_id) = call.headers.get(STREAM_ID).and_then(|id| id.to_str().ok()) else {
        let message = "All non-subscribe calls should include the 'Mesos-Stream-Id' header";
        return Ok(refusal(StatusCode::BAD_REQUEST, message));
    };
    let result = with_propose_timeout(calls(call)?.scheduler(&id, stream_id, request)).await?;
    respond(result.map(|()| reply::empty(StatusCode::ACCEPTED)))
}

/// Returns the call as that of the client whom its body or its task identifies.
async fn identify(
    call: &RequestContext,
    credentials: Option<(String, String)>,
) -> Result<RequestContext, ApiError> {
    let Principal::Guest(task) = &call.principal else { return Ok(call.clone()) };
    let is_granted = call.api().store.read(|state| {
        let instance = task.as_ref().and_then(|task| state.task(task));
        instance
            .and_then(|entry| state.app_of(entry.0))
            .is_some_and(|app| app.policy().may_run_frameworks())
    });
    let mut call = call.clone();
    match credentials {
        _ if is_granted => {}
        Some((name, secret)) => {
            let (login, _) = login::verify_submitted(&call, &name, &secret).await?;
            let basic = format!("Basic {}", BASE64_STANDARD.encode(format!("{name}:{secret}")));
            call.headers.extend(HeaderValue::from_str(&basic).map(|value| (AUTHORIZATION, value)));
            call.principal = Principal::User(login);
            revocation::watch(&call);
        }
        None => return Err(ApiError::FrameworkUnauthenticated),
    }
    Ok(call)
}

async fn subscribe(
    call: &RequestContext,
    subscription: call::Subscription,
) -> Result<Reply, ApiError> {
    let call::Subscription { id, mut info, suppressed_roles, credentials } = subscription;
    let call = &identify(call, credentials).await?;
    authorization::permit_name(call, "/")?;
    let id = id.unwrap_or_else(|| FrameworkId::new(Uuid::new_v4().to_string()));
    let user = call.principal.user();
    info.principal = user.map(|login| login.name.clone());
    if let Some(owner) =
        call.api().store.read(|state| Some(state.framework(&id)?.info.principal.clone()))
    {
        let is_admin = match &call.principal {
            Principal::User(login) => role_at(&login.permissions, "/") >= Some(Role::Admin),
            principal => *principal == Principal::Trusted,
        };
        if owner != info.principal && !is_admin {
            return Err(ApiError::Forbidden(
                "another user has registered the framework with this id",
            ));
        }
        info.principal = owner;
    }
    let address = call.shared.advertised_address();
    let (host, port) = (address.rsplit_once(':').unwrap_or_default().0, call.shared.port);
    let master = json!({
        "id": call.api().node_id,
        "hostname": host,
        "ip": 0,
        "port": port,
        "version": VERSION,
        "address": { "hostname": host, "ip": host, "port": port },
    });
    let (stream, stream_id, calls) =
        (Subscription::new(call, Api::Scheduler), Uuid::new_v4().to_string(), calls(call)?);
    let subscribing = calls.subscribe(
        (&id, info),
        &suppressed_roles,
        (stream_id.clone(), stream.outbox.clone()),
        master,
    );
    respond(with_propose_timeout(subscribing).await?.map(|()| {
        let mut response = stream.into_reply();
        response.headers_mut().extend(HeaderValue::from_str(&stream_id).map(|id| (STREAM_ID, id)));
        response
    }))
}

/// `POST /api/v1/executor`.
pub(crate) async fn executor(call: &RequestContext, body: Body) -> Result<Reply, ApiError> {
    let Principal::Guest(Some(task)) = &call.principal else {
        return respond(Err(CallError::NotExecutor));
    };
    let body = read(call, Api::Executor, body).await?;
    let request = match call::executor(&body) {
        Ok(request) => request,
        Err(error) => return Ok(malformed(&error)),
    };
    let stream = matches!(request.2, ExecutorCall::Subscribe { .. })
        .then(|| Subscription::new(call, Api::Executor));
    let outbox = stream.as_ref().map(|stream| stream.outbox.clone()).unwrap_or_default();
    let result = with_propose_timeout(calls(call)?.executor(task, request, &outbox)).await?;
    respond(result.map(|()| {
        stream.map_or_else(|| reply::empty(StatusCode::ACCEPTED), Subscription::into_reply)
    }))
}

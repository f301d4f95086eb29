//! `kv`: the key-value store for operators. Requests take etcd's parameters in the query, and
//! responses have etcd's format.

use super::stream_permit;
use crate::authorization::permit_key_space;
use crate::call::RequestContext;
use crate::change;
use crate::error::ApiError;
use crate::transport::body;
use crate::transport::response::Typed;
use axum::body::Body;
use bramble_core::command::{Command, KeyError, KvCommand};
use bramble_core::event::Event;
use bramble_core::kv::{KeyFilter, normalize};
use bramble_core::model::{Role, SpaceId};
use bramble_master::propose::ProposeError;
use bramble_protocol::etcd::{Parameters, Response, SpaceView};
use bramble_protocol::operations as op;
use bramble_protocol::operations::content::Lines;
use futures_util::StreamExt;
use http::Method;

impl From<KeyError> for ApiError {
    fn from(error: KeyError) -> Self {
        ProposeError::Rejected(error.into()).into()
    }
}

/// Returns a key space, if the client has `role` for it.
fn space(call: &RequestContext, name: &str, role: Role) -> Result<SpaceId, ApiError> {
    let space = SpaceId::parse(name).ok_or_else(|| {
        let forms = "host, network:NAME, group:/ or group:/NAME for a top-level group";
        ApiError::Argument(format!("space must be {forms}"))
    })?;
    permit_key_space(call, &space, role)?;
    Ok(space)
}

/// The conditions have etcd's names and errors, so the parser of its endpoint reads them.
fn target(
    call: &RequestContext,
    (name, key): (&str, &str),
    role: Role,
) -> Result<(SpaceId, String, Parameters), ApiError> {
    let (space, key) = (space(call, name, role)?, normalize(key));
    Ok((space, key, Parameters::parse(call.query.pairs(), call.method == Method::GET)?))
}

pub(crate) fn spaces(call: &RequestContext) -> Vec<SpaceView> {
    let spaces = call.shared.api.store.read(|state| state.kv.spaces.clone());
    let visible = spaces.iter().filter(|(id, _)| permit_key_space(call, id, Role::View).is_ok());
    let views = visible.map(|(id, space)| SpaceView {
        space: id.to_string(),
        keys: space.keys.len() as u64,
        bytes: space.bytes,
        index: space.index,
    });
    views.collect::<Vec<_>>()
}

pub(crate) async fn remove_space(call: &RequestContext, name: &str) -> Result<(), ApiError> {
    commit(call, KvCommand::RemoveSpace(space(call, name, Role::Operate)?)).await?;
    Ok(())
}

pub(crate) fn get(call: &RequestContext, op: &op::GetKey) -> Result<Response, ApiError> {
    let ((space, key, parameters), store) = (
        target(call, (&op.space, op.key.as_deref().unwrap_or_default()), Role::View)?,
        &call.shared.api.store,
    );
    let node = store.read(|state| state.kv.space(&space).get(&key, parameters.recursive))?;
    Ok(Response::of_read(&node, store.now()))
}

/// `PUT` and `DELETE kv/keys?space=&key=`. The body is the value.
pub(crate) async fn write(
    call: &RequestContext,
    key: (&str, &str),
    body: Body,
) -> Result<Response, ApiError> {
    let (space, key, mut parameters) = target(call, key, Role::Operate)?;
    let value = String::from_utf8(body::read(&call.headers, body).await?);
    let value = value.map_err(|_| ApiError::Argument("the value must be UTF-8 text".into()))?;
    if !value.is_empty() {
        parameters.content.value = value.into();
    }
    let write = parameters.into_write(call.method.as_str(), key);
    write.check_size()?;
    let events = commit(call, KvCommand::Write { space, write }).await?;
    let Some(Event::KeyChanged { change, .. }) = events.first() else {
        return Err(ApiError::ProposeTimeout);
    };
    Ok(Response::of_change(change, call.api().store.now()))
}

async fn commit(call: &RequestContext, command: KvCommand) -> Result<Vec<Event>, ApiError> {
    Ok(change::commit(call, Command::Kv(command)).await?.events)
}

/// `GET kv/watch?space=&key=`: one change per line. The `X-Etcd-Index` header is the index before
/// the first change.
pub(crate) fn watch(
    call: &RequestContext,
    op: &op::WatchKeys,
) -> Result<Typed<Lines<Response>>, ApiError> {
    let (space, key, parameters) =
        target(call, (&op.space, op.key.as_deref().unwrap_or_default()), Role::View)?;
    let (permit, store) = (stream_permit(&call.shared)?, call.shared.api.store.clone());
    let since = match parameters.wait_index {
        0 => store.read(|state| state.kv.space(&space).index) + 1,
        since => since,
    };
    let filter = KeyFilter { key, recursive: parameters.recursive, since, is_replay: false };
    store.read(|state| state.kv.space(&space).first_change(&filter))?;
    let changes =
        futures_util::stream::unfold((store, space, filter, permit), |mut watch| async move {
            let (store, space, filter, _) = &mut watch;
            let change = store.key_change(space, filter).await.ok()?;
            filter.since = change.index() + 1;
            let line = serde_json::to_string(&Response::of_change(&change, store.now()));
            Some((line.map(|line| line + "\n"), watch))
        });
    let body =
        Body::from_stream(changes.take_until(call.shared.shutdown.clone().cancelled_owned()));
    let mut response = Typed::stream(body);
    response.headers_mut().insert("x-etcd-index", (since - 1).into());
    Ok(response)
}

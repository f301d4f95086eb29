//! Web UI fragments that need data from agents or masters.

use super::views::key;
use super::{language, page};
use crate::call::RequestContext;
use crate::error::ApiError;
use crate::native;
use crate::transport::body;
use crate::transport::query::Query;
use crate::transport::reply::{self, Reply};
use axum::body::Body;
use bramble_core::model::{AgentId, AppId, TokenRole};
use bramble_protocol::native::{NEVER_EXPIRES, ProjectSelector, Target};
use bramble_protocol::operations as op;
use bramble_protocol::usage::{Span, UsageStep};
use bramble_ui::parts::{self, NodeSystem, UsageOf};
use http::header::{CACHE_CONTROL, CONTENT_DISPOSITION};
use http::{HeaderValue, StatusCode};
use qrcodegen::{QrCode, QrCodeEcc};
use std::collections::BTreeMap;

pub(crate) async fn what_if(call: &RequestContext, node: Option<&str>) -> Result<Reply, ApiError> {
    let (losses, key) = (native::losses(call, node).await?, key(call, "machines"));
    Ok(page(
        StatusCode::OK,
        call.api().store.read(|state| parts::what_if(key.request(), state, &losses)),
    ))
}

pub(crate) fn drain(call: &RequestContext, agent: &str) -> Result<Reply, ApiError> {
    Ok(page(StatusCode::OK, parts::drain(language(&call.headers), &native::drain(call, agent)?)))
}

/// `steps` is the remedy of an error response.
pub(crate) fn remedy(call: &RequestContext, steps: &str) -> Result<Reply, ApiError> {
    let remedy = serde_json::from_str(steps)
        .map_err(|error| ApiError::Argument(format!("steps: {error}")))?;
    let key = key(call, "");
    Ok(page(
        StatusCode::OK,
        call.api().store.read(|state| parts::remedy(key.request(), state, &remedy)),
    ))
}

/// Renders the plan that protects an app or a project.
pub(crate) async fn protection(call: &RequestContext, name: &str) -> Result<Reply, ApiError> {
    let id = AppId::new(format!("/{name}"));
    let target = if call.api().store.read(|state| state.apps.contains_key(&id)) {
        Target::Apps([id].into())
    } else {
        Target::Project(Box::new(ProjectSelector { name: Some(name.into()), ..<_>::default() }))
    };
    let mut plan =
        native::projects::protect(call, op::ProtectServices::new().dry_run(true), target).await?;
    plan.warnings.extend(native::projects::uncopied_paths(&plan));
    Ok(page(StatusCode::OK, parts::protection(language(&call.headers), &plan)))
}

pub(crate) async fn backups(call: &RequestContext) -> Result<Reply, ApiError> {
    let stored = native::backups::stored_backups(call).await?;
    let (items, omitted) = (
        call.api().store.read(bramble_protocol::native::DataItemList::of),
        native::backups::omitted(call),
    );
    Ok(page(
        StatusCode::OK,
        parts::stored_backups(language(&call.headers), &stored, &items, &omitted),
    ))
}

pub(crate) async fn images(call: &RequestContext) -> Result<Reply, ApiError> {
    let images = native::all_images(call).await;
    let names: BTreeMap<String, String> = call.api().store.read(|state| {
        state.agents.values().map(|agent| (agent.id.to_string(), agent.name.clone())).collect()
    });
    Ok(page(StatusCode::OK, parts::images(key(call, "images").request(), &images, &names)))
}

pub(crate) async fn volumes(call: &RequestContext, id: Option<&str>) -> Result<Reply, ApiError> {
    let volumes = match id {
        Some(id) => Vec::from_iter(native::volumes::measured(call, id).await),
        None => native::volume_views(call).await,
    };
    Ok(page(StatusCode::OK, parts::volumes(key(call, "volumes").request(), &volumes)))
}

pub(crate) fn masters(call: &RequestContext) -> Result<Reply, ApiError> {
    let masters = native::master_views(call)?;
    Ok(page(StatusCode::OK, parts::masters(language(&call.headers), &masters)))
}

pub(crate) fn certificates(call: &RequestContext) -> Result<Reply, ApiError> {
    let certificates = (call.api().master()?.certificates)();
    Ok(page(StatusCode::OK, parts::certificates(language(&call.headers), &certificates)))
}

/// Renders the instructions for joining another node.
pub(crate) async fn join(call: &RequestContext, is_agent: bool) -> Result<Reply, ApiError> {
    let token = native::join_tokens::issue(call, role_of(is_agent), None).await?.token;
    let qr_modules = QrCode::encode_text(&token, QrCodeEcc::Low).map(|code| {
        let side = code.size();
        (0..side).map(|y| (0..side).map(|x| code.get_module(x, y)).collect()).collect()
    });
    let qr_modules: Vec<Vec<bool>> = qr_modules.unwrap_or_default();
    Ok(page(StatusCode::OK, parts::join(language(&call.headers), (&token, is_agent), &qr_modules)))
}

fn role_of(is_agent: bool) -> TokenRole {
    if is_agent { TokenRole::Agent } else { TokenRole::Master }
}

/// `GET /ui/vendor-data?from=&checksum=`: downloads the script with which cloud-init installs a node and joins it.
pub(crate) async fn vendor_data(
    call: &RequestContext,
    op: &op::UiVendorData,
) -> Result<Reply, ApiError> {
    const TEMPLATE: &str = include_str!("../../../../cross/packaging/vendor-data.sh");
    let from = op.from.trim();
    // It becomes a part of a shell script.
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "._~:/%@+-".contains(c);
    let is_url = ["http://", "https://"].iter().any(|scheme| from.starts_with(scheme));
    let is_valid = from.is_empty() || (is_url && from.chars().all(is_allowed));
    if !is_valid {
        let hint =
            "from must be the URL of a release's directory, such as https://example.org/bramble";
        return Err(ApiError::Argument(hint.into()));
    }
    let checksum = op.checksum.split_whitespace().next().unwrap_or_default().to_ascii_lowercase();
    let is_sha256 = checksum.len() == 64 && checksum.bytes().all(|byte| byte.is_ascii_hexdigit());
    let is_unneeded = from.is_empty() && checksum.is_empty();
    if !is_sha256 && !is_unneeded {
        return Err(ApiError::Argument(
            "checksum must be the output of `sha256sum SHA256SUMS` in the release's directory"
                .into(),
        ));
    }
    let ttl = op.lasting.then_some(NEVER_EXPIRES);
    let token = native::join_tokens::issue(call, role_of(op.agent), ttl).await?.token;
    let script = TEMPLATE
        .replacen("@CHECKSUM@", &checksum, 1)
        .replacen("token=''", &format!("token='{token}'"), 1)
        .replacen("@BASE_URL@", from, 1);
    let mut response =
        reply::typed(StatusCode::OK, "application/octet-stream", script.into_bytes());
    let name = HeaderValue::from_static("attachment; filename=\"vendor-data\"");
    response.headers_mut().insert(CONTENT_DISPOSITION, name);
    response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    Ok(response)
}

/// Renders a node's OS and disks, or nothing if it does not run from a node image.
pub(crate) async fn os(call: &RequestContext, agent: &str) -> Result<Reply, ApiError> {
    let id = AgentId::new(agent);
    let Ok(slots) = native::os::slots(call, &id).await else {
        return Ok(page(StatusCode::OK, String::new()));
    };
    let disks = native::os::disks(call, &id).await.map_err(|error| error.to_string());
    let name = call.api().store.read(|state| state.agent_name(&id));
    let system = NodeSystem { id: &id, name: &name, slots: &slots, disks: &disks };
    Ok(page(StatusCode::OK, parts::system(key(call, "os").request(), &system)))
}

pub(crate) async fn os_log(
    call: &RequestContext,
    agent: &str,
    saved: bool,
) -> Result<Reply, ApiError> {
    let text = native::os::log(call, agent, saved).await?;
    Ok(page(StatusCode::OK, parts::system_log(language(&call.headers), &text)))
}

pub(crate) async fn usage_of_app(
    call: &RequestContext,
    id: &AppId,
    name: Option<&str>,
) -> Result<Reply, ApiError> {
    let record = call.api().store.read(|state| state.apps.get(id).cloned());
    let record = record.ok_or_else(|| ApiError::AppUnknown(id.clone()))?;
    Ok(charts(
        call,
        UsageOf::App(&record),
        span(name),
        &native::steps_of_app(call, id, span(name)).await,
    ))
}

pub(crate) async fn usage_of_node(
    call: &RequestContext,
    agent: &str,
    name: Option<&str>,
) -> Result<Reply, ApiError> {
    let agent = AgentId::new(agent);
    let steps = native::steps_of_node(call, &agent, span(name)).await?;
    let total = call.api().store.read(|state| state.agents.get(&agent).map(|agent| agent.total));
    Ok(charts(call, UsageOf::Node(total.unwrap_or_default()), span(name), &steps))
}

fn span(name: Option<&str>) -> Span {
    if name == Some("day") { Span::Day } else { Span::Hour }
}

fn charts(call: &RequestContext, of: UsageOf<'_>, span: Span, steps: &[UsageStep]) -> Reply {
    let now_s = call.shared.api.store.date().0 / 1000;
    page(StatusCode::OK, parts::usage(language(&call.headers), of, span, steps, now_s))
}

/// `POST /ui/backup`: downloads a backup encrypted with the form's passphrase.
pub(crate) async fn backup(call: &RequestContext, body: Body) -> Result<Reply, ApiError> {
    let bytes = body::read(&call.headers, body).await?;
    let form = Query::from_form(&String::from_utf8_lossy(&bytes));
    let sealed =
        native::backups::encrypted_backup(call, form.get("passphrase").unwrap_or_default()).await?;
    let mut response = reply::typed(StatusCode::OK, "application/octet-stream", sealed);
    let name = HeaderValue::from_static("attachment; filename=\"bramble.backup\"");
    response.headers_mut().insert(CONTENT_DISPOSITION, name);
    Ok(response)
}

//! Renders the pages of the web UI from the cluster state.

use super::shared::Key;
use super::{POLICY, language, page, usage};
use crate::call::RequestContext;
use crate::error::ApiError;
use crate::login::{self, Principal};
use crate::native;
use crate::transport::reply::Reply;
use bramble_core::model::{State, shows_variables};
use bramble_ui::{ClusterSnapshot, Page};
use http::StatusCode;
use http::header::{ACCEPT, CONTENT_SECURITY_POLICY, HOST};

/// `GET /ui/...`.
pub(crate) async fn view(call: &RequestContext, path: &str) -> Result<Reply, ApiError> {
    let Page { html, is_found, needs_inline_styles } = render(call, &key(call, path)).await;
    let accept = call.headers.get(ACCEPT).and_then(|accept| accept.to_str().ok());
    if !is_found && !accept.is_some_and(|accept| accept.contains("text/html")) {
        return Err(ApiError::NoRoute);
    }
    let mut response = page(if is_found { StatusCode::OK } else { StatusCode::NOT_FOUND }, html);
    let relaxed =
        || POLICY.replace("style-src 'self'", "style-src 'self' 'unsafe-inline'").parse().ok();
    if let Some(policy) = needs_inline_styles.then(relaxed).flatten() {
        response.headers_mut().insert(CONTENT_SECURITY_POLICY, policy);
    }
    Ok(response)
}

pub(super) fn key(call: &RequestContext, path: &str) -> Key {
    let host = call.headers.get(HOST).and_then(|host| host.to_str().ok()).unwrap_or("localhost");
    let port = host.rfind(':').filter(|at| !host[*at..].contains(']')).unwrap_or(host.len());
    Key {
        path: path.into(),
        query: call.query.pairs().iter().cloned().collect(),
        host: host[..port].into(),
        language: language(&call.headers),
        needs_setup: call.principal == Principal::Loopback,
        session: login::token_name(call),
        user: call.principal.user().map(|login| (login.name.clone(), login.permissions.clone())),
    }
}

pub(super) async fn render(call: &RequestContext, key: &Key) -> Page {
    let (request, shared) = (key.request(), &call.shared);
    let limited = request.user.filter(|(_, permissions)| !shows_variables(permissions, "/"));
    let filtered = limited.map(|(name, permissions)| call.for_reader(name, permissions));
    let visible = filtered.as_ref().unwrap_or(call);
    usage::refresh(visible, request);
    let alerts = visible.alerts().await;
    let (mut networks, mut volumes) = (Vec::new(), Vec::new());
    let (mut frameworks, mut roles) = (Vec::new(), Vec::new());
    match request.segments().0 {
        "frameworks" => {
            frameworks = native::frameworks::views(visible);
            roles = visible.api().store.read(native::frameworks::role_views);
        }
        "networks" | "create" => networks = native::networks::views(visible, |_| true),
        "volumes" => volumes.extend(native::volumes::recorded(visible, None).into_values()),
        _ => {}
    }
    let events = match bramble_ui::events_query(request) {
        Some((filter, limit)) => native::events::query(call, filter, limit).await,
        None => Vec::new(),
    };
    let (offers, is_leader) = (call.api().leader_state().offers.current(), shared.is_leader());
    let render = |state: &State, unfiltered: &State| {
        let snapshot = ClusterSnapshot {
            state,
            unfiltered,
            leader: is_leader.then_some(&shared.api.node_id),
            offers: &offers,
            alerts: &alerts,
            usage: &shared.web_ui.usage.borrow(),
            events: &events,
            networks: &networks,
            volumes: &volumes,
            frameworks: &frameworks,
            roles: &roles,
            now: shared.api.store.now(),
        };
        bramble_ui::render(snapshot, request)
    };
    call.api().store.read(|all| match &filtered {
        Some(filtered) => filtered.api().store.read(|state| render(state, all)),
        None => render(all, all),
    })
}

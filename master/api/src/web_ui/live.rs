//! Sends a page to the browser over a WebSocket whenever it changes.
//!
//! A binary message is the page, compressed with gzip. A text message is a heartbeat: `live`, or
//! `stale` while the cluster has no leader.

use super::shared::{Key, Rendered};
use super::views;
use crate::call::RequestContext;
use crate::error::ApiError;
use crate::transport::compress;
use crate::transport::response::Typed;
use crate::transport::websocket::{Handshake, WebSocket};
use bramble_master::masters::LeaderRoute;
use bramble_protocol::operations::content::Empty;
use bytes::Bytes;
use futures_util::{SinkExt, StreamExt};
use hyper::upgrade::OnUpgrade;
use std::time::Duration;
use tokio::time::{Instant, interval, sleep_until, timeout};
use tokio_tungstenite::tungstenite::Message;

const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(2);
/// A page is rendered again after this time, because it also depends on the clock and on reports
/// from agents.
const PAGE_AGE_MAX: Duration = Duration::from_secs(10);
/// The delay after a change, because a deployment makes many changes in quick succession.
const DEBOUNCE: Duration = Duration::from_millis(10);
/// The pause after a rendering, as a multiple of its duration. It bounds the share of the time for
/// which a page holds the state's lock.
const PAUSE_FACTOR: u32 = 4;
/// The time after which a browser without a leader reconnects, to look for one again.
const STALE_SESSION_MAX: Duration = Duration::from_secs(10);
const SEND_TIMEOUT: Duration = Duration::from_secs(30);
const CACHED_PAGES_MAX: usize = 64;

/// `GET /ui/live/...`.
pub(crate) fn live(
    call: &RequestContext,
    path: &str,
    upgrade: Option<OnUpgrade>,
) -> Result<Typed<Empty>, ApiError> {
    let handshake = Handshake::of(call, upgrade)?;
    let permit = call.shared.web_ui.sockets.clone().try_acquire_owned();
    let permit = permit.map_err(|_| ApiError::TooManyStreams)?;
    let (key, session_call) = (views::key(call, path), call.clone());
    Ok(handshake.accept(call, move |socket| {
        Box::pin(async move {
            let _permit = permit;
            follow(socket, &session_call, &key).await;
        })
    }))
}

/// Returns when the browser disconnects, or when it must reconnect to reach the current leader.
async fn follow(socket: &mut WebSocket, call: &RequestContext, key: &Key) -> Option<()> {
    let (mut changes, mut usage) =
        (call.shared.api.store.watch(), call.shared.web_ui.usage.subscribe());
    let (mut route, mut heartbeats) =
        (call.api().masters.leader_route(), interval(HEARTBEAT_INTERVAL));
    let mut journal = call.api().master().ok()?.journal.watch();
    let shows_events = bramble_ui::events_query(key.request()).is_some();
    // Without a leader, the request has a copy of the last known state.
    let is_stale = call.is_partial;
    let serves = |route: &LeaderRoute| is_stale || matches!(route, LeaderRoute::Local { .. });
    if !serves(&route.borrow_and_update()) {
        return None;
    }
    let opened = Instant::now();
    let (mut sent, mut not_before) = (Bytes::new(), opened);
    while !is_stale || opened.elapsed() < STALE_SESSION_MAX {
        let page = current(call, key, not_before).await?;
        if page.gzip != sent {
            timeout(SEND_TIMEOUT, socket.send(Message::Binary(page.gzip.clone())))
                .await
                .ok()?
                .ok()?;
        }
        sent = page.gzip;
        let has_changed = tokio::select! {
            // The browser sends only its close frame.
            _ = socket.next() => return None,
            _ = route.changed() => return None,
            changed = changes.changed() => changed.is_ok().then_some(true)?,
            changed = usage.changed() => changed.is_ok().then_some(true)?,
            Ok(()) = journal.changed(), if shows_events => true,
            _ = heartbeats.tick() => false,
        };
        not_before = Instant::now();
        if has_changed {
            let rested = page.finished + (page.finished - page.started) * PAUSE_FACTOR;
            sleep_until(rested.max(not_before + DEBOUNCE)).await;
        } else {
            let heartbeat = Message::text(if is_stale { "stale" } else { "live" });
            timeout(SEND_TIMEOUT, socket.send(heartbeat)).await.ok()?.ok()?;
            not_before = not_before.checked_sub(PAGE_AGE_MAX).unwrap_or(not_before);
        }
    }
    None
}

/// Returns a rendering of the page that began at `not_before` or later.
async fn current(call: &RequestContext, key: &Key, not_before: Instant) -> Option<Rendered> {
    let mut pages = call.shared.web_ui.pages.lock().await;
    let cached = pages.iter().find(|(other, page)| page.started >= not_before && other == key);
    if let Some((_, page)) = cached {
        return Some(page.clone());
    }
    let started = Instant::now();
    let gzip = compress::encode(views::render(call, key).await.html.as_bytes()).ok()?.into();
    let page = Rendered { gzip, started, finished: Instant::now() };
    pages.retain(|(other, page)| other != key && started - page.started < PAGE_AGE_MAX);
    if pages.len() < CACHED_PAGES_MAX {
        pages.push((key.clone(), page.clone()));
    }
    Some(page)
}

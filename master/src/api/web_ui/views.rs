//! Web UI views that update with the cluster state. Each is rendered once and shared by all
//! browsers that request it.

use super::{page, texts};
use crate::api::call::RequestContext;
use crate::api::error::ApiError;
use crate::api::transport::query::Query;
use crate::api::transport::reply::Reply;
use crate::store::Store;
use bramble_core::model::{GroupId, Permissions, State};
use bramble_ui::{ClusterSnapshot, Request, View};
use bytes::Bytes;
use http::header::{ACCEPT, HOST};
use http::{StatusCode, Uri};
use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Maximum duration of a long poll.
const LONG_POLL_TIMEOUT: Duration = Duration::from_secs(20);
/// Minimum time between two updates, because a deployment makes many changes in quick succession.
const DEBOUNCE: Duration = Duration::from_millis(100);
/// Interval at which a view is rendered again without a state change, for example because instances
/// have been pending for too long.
const REFRESH_INTERVAL: Duration = Duration::from_secs(5);
/// Maximum number of cached views.
const VIEWS_MAX: usize = 32;

/// Cache of rendered views.
#[derive(Default)]
pub(crate) struct ViewCache(Mutex<Vec<CacheEntry>>);

/// The inputs of a view other than the state.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Key {
    path: String,
    search: String,
    page: usize,
    host: String,
    language: &'static str,
    user: Option<(String, Permissions)>,
}

/// The revision of a view's inputs: state, offers and time slot.
type Revision = (u64, u64, u64);

struct CacheEntry {
    key: Key,
    revision: Revision,
    view: Arc<RenderedView>,
}

struct RenderedView {
    view: View,
    hash: String,
}

/// Returns whether a request is a long poll.
pub(crate) fn is_long_poll(uri: &Uri) -> bool {
    uri.path().starts_with("/ui/") && Query::of(uri).get("after").is_some()
}

/// `GET /ui/...`. With `after`, waits until the view's hash differs from that value or the long
/// poll times out.
pub(crate) async fn view(call: &RequestContext, path: &str) -> Result<Reply, ApiError> {
    let (after, mut until) = (call.query.get("after"), Instant::now() + LONG_POLL_TIMEOUT);
    // Watch the shared store: a filtered state is a copy and would never change.
    let store = match call.shared.api.has_state {
        true => &call.shared.api.store,
        false => &call.api().store,
    };
    let key = key(call, path);
    let mut changes = store.watch();
    loop {
        changes.mark_unchanged();
        let Some(rendered) = current(call, store, &key) else {
            let accept = call.headers.get(ACCEPT).and_then(|accept| accept.to_str().ok());
            if !accept.is_some_and(|accept| accept.contains("text/html")) {
                return Err(ApiError::NoRoute);
            }
            let user = key.user.as_ref().map(|(name, permissions)| (name.as_str(), permissions));
            let request = request(call, &key, user);
            let html = bramble_ui::frame(&bramble_ui::not_found(request.texts), request, "gone");
            return Ok(page(StatusCode::NOT_FOUND, Bytes::from(html)));
        };
        if after != Some(rendered.hash.as_str()) || Instant::now() >= until {
            let user = key.user.as_ref().map(|(name, permissions)| (name.as_str(), permissions));
            let html = bramble_ui::frame(&rendered.view, request(call, &key, user), &rendered.hash);
            return Ok(page(StatusCode::OK, Bytes::from(html)));
        }
        tokio::select! {
            () = tokio::time::sleep_until(until) => {}
            () = sleep(REFRESH_INTERVAL) => {}
            // The browser retries and reaches another node, or this one after its restart.
            () = call.shared.shutdown.cancelled() => until = Instant::now(),
            changed = changes.changed() => match changed {
                Ok(()) => sleep(DEBOUNCE).await,
                Err(_) => until = Instant::now(),
            }
        }
    }
}

fn key(call: &RequestContext, path: &str) -> Key {
    let host = call.headers.get(HOST).and_then(|host| host.to_str().ok()).unwrap_or("localhost");
    let port = host.rfind(':').filter(|at| !host[*at..].contains(']')).unwrap_or(host.len());
    Key {
        path: path.into(),
        search: call.query.get("q").unwrap_or_default().into(),
        page: call.query.number("page").unwrap_or(1),
        host: host[..port].into(),
        language: texts(&call.headers).language.code(),
        user: call.principal.user().map(|login| (login.name.clone(), login.permissions.clone())),
    }
}

fn request<'a>(
    call: &RequestContext,
    key: &'a Key,
    user: Option<(&'a str, &'a Permissions)>,
) -> Request<'a> {
    Request {
        path: &key.path,
        search: &key.search,
        page: key.page,
        host: &key.host,
        texts: texts(&call.headers),
        user,
    }
}

/// Returns the current view, from the cache if it was rendered since the last change.
fn current(call: &RequestContext, store: &Store, key: &Key) -> Option<Arc<RenderedView>> {
    let offers = *call.api().offers.watch().borrow();
    let revision =
        (*store.watch().borrow(), offers, store.now().0 / REFRESH_INTERVAL.as_millis() as u64);
    let views = &call.shared.view_cache.0;
    let cached = {
        let is_current = |cached: &&CacheEntry| cached.revision == revision && cached.key == *key;
        let views = views.lock().unwrap_or_else(PoisonError::into_inner);
        views.iter().find(is_current).map(|cached| cached.view.clone())
    };
    if cached.is_some() {
        return cached;
    }
    let view = store.read(|state| render(call, key, state))?;
    let hash = hash(&view);
    let rendered = Arc::new(RenderedView { view, hash });
    let mut views = views.lock().unwrap_or_else(PoisonError::into_inner);
    views.retain(|cached| cached.key != *key);
    if views.len() >= VIEWS_MAX {
        views.remove(0);
    }
    views.push(CacheEntry { key: key.clone(), revision, view: rendered.clone() });
    Some(rendered)
}

fn render(call: &RequestContext, key: &Key, state: &State) -> Option<View> {
    let user = key.user.as_ref().map(|(name, permissions)| (name.as_str(), permissions));
    let filtered = user.filter(|(_, permissions)| !permissions.contains_key(&GroupId::root()));
    let filtered = filtered.map(|(name, permissions)| state.filtered_for_user(name, permissions));
    let offers = call.api().offers.current();
    let vitals: BTreeMap<_, _> =
        offers.iter().map(|offer| (offer.agent_id.clone(), offer.vitals.clone())).collect();
    let snapshot = ClusterSnapshot {
        state: filtered.as_ref().unwrap_or(state),
        unfiltered: state,
        leader: call.shared.is_leader().then_some(&call.shared.api.node_id),
        offers: &offers,
        vitals: &vitals,
        now: call.shared.api.store.now(),
    };
    bramble_ui::view(snapshot, request(call, key, user))
}

fn hash(view: &View) -> String {
    let mut hasher = DefaultHasher::new();
    (&view.title, &view.html).hash(&mut hasher);
    format!("{:016x}", hasher.finish())
}

//! The views that follow the cluster's state. Each is rendered once for all browsers that look at the same.

use super::{page, texts};
use crate::api::call::Call;
use crate::api::error::ApiError;
use crate::api::query::Query;
use crate::api::reply::Reply;
use crate::store::Store;
use bramble_core::model::{GroupId, Rights, State};
use bramble_ui::{Request, Seen, View};
use bytes::Bytes;
use http::header::{ACCEPT, HOST};
use http::{StatusCode, Uri};
use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Longest wait until a view differs.
const WAIT_MAX: Duration = Duration::from_secs(20);
/// Shortest time between two views: a deployment changes many things one after the other.
const PAUSE: Duration = Duration::from_millis(100);
/// Time after which a view may differ without a change of the state, as instances wait for too long.
const LOOK_EVERY: Duration = Duration::from_secs(5);
/// Views that are remembered.
const VIEWS_MAX: usize = 32;

/// See the module.
#[derive(Default)]
pub(crate) struct Views(Mutex<Vec<Known>>);

/// What a view depends on besides the state.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Key {
    path: String,
    search: String,
    page: usize,
    host: String,
    language: &'static str,
    user: Option<(String, Rights)>,
}

/// The moment of a view: the state, the offers, and the time.
type Moment = (u64, u64, u64);

struct Known {
    key: Key,
    moment: Moment,
    shown: Arc<Shown>,
}

struct Shown {
    view: View,
    hash: String,
}

/// Whether a request waits until a view differs.
pub(crate) fn waits(uri: &Uri) -> bool {
    uri.path().starts_with("/ui/") && Query::of(uri).get("after").is_some()
}

/// `GET /ui/...`. With `after`, the answer comes when the view is another one than that, or after a while.
pub(crate) async fn view(call: &Call, path: &str) -> Result<Reply, ApiError> {
    let (after, mut until) = (call.query.get("after"), Instant::now() + WAIT_MAX);
    // A part of the state is a copy, which would never change.
    let store = match call.shared.api.has_state {
        true => &call.shared.api.store,
        false => &call.api().store,
    };
    let key = key(call, path);
    let mut changes = store.watch();
    loop {
        changes.mark_unchanged();
        let Some(shown) = current(call, store, &key) else {
            let accept = call.headers.get(ACCEPT).and_then(|accept| accept.to_str().ok());
            if !accept.is_some_and(|accept| accept.contains("text/html")) {
                return Err(ApiError::NoRoute);
            }
            let user = key.user.as_ref().map(|(name, rights)| (name.as_str(), rights));
            let request = request(call, &key, user);
            let html = bramble_ui::frame(&bramble_ui::gone(request.texts), request, "gone");
            return Ok(page(StatusCode::NOT_FOUND, Bytes::from(html)));
        };
        if after != Some(shown.hash.as_str()) || Instant::now() >= until {
            let user = key.user.as_ref().map(|(name, rights)| (name.as_str(), rights));
            let html = bramble_ui::frame(&shown.view, request(call, &key, user), &shown.hash);
            return Ok(page(StatusCode::OK, Bytes::from(html)));
        }
        tokio::select! {
            () = tokio::time::sleep_until(until) => {}
            () = sleep(LOOK_EVERY) => {}
            // The browser asks again, and finds another node or the same one anew.
            () = call.shared.shutdown.cancelled() => until = Instant::now(),
            changed = changes.changed() => match changed {
                Ok(()) => sleep(PAUSE).await,
                Err(_) => until = Instant::now(),
            }
        }
    }
}

fn key(call: &Call, path: &str) -> Key {
    let host = call.headers.get(HOST).and_then(|host| host.to_str().ok()).unwrap_or("localhost");
    let port = host.rfind(':').filter(|at| !host[*at..].contains(']')).unwrap_or(host.len());
    Key {
        path: path.into(),
        search: call.query.get("q").unwrap_or_default().into(),
        page: call.query.number("page").unwrap_or(1),
        host: host[..port].into(),
        language: texts(&call.headers).language.code(),
        user: call.who.user().map(|login| (login.name.clone(), login.rights.clone())),
    }
}

fn request<'a>(call: &Call, key: &'a Key, user: Option<(&'a str, &'a Rights)>) -> Request<'a> {
    Request {
        path: &key.path,
        search: &key.search,
        page: key.page,
        host: &key.host,
        texts: texts(&call.headers),
        user,
    }
}

/// The view as it is now, rendered only if nobody has asked for the same since the last change.
fn current(call: &Call, store: &Store, key: &Key) -> Option<Arc<Shown>> {
    let offers = *call.api().offers.watch().borrow();
    let moment = (*store.watch().borrow(), offers, store.now().0 / LOOK_EVERY.as_millis() as u64);
    let views = &call.shared.shown.0;
    let known = {
        let same = |known: &&Known| known.moment == moment && known.key == *key;
        let views = views.lock().unwrap_or_else(PoisonError::into_inner);
        views.iter().find(same).map(|known| known.shown.clone())
    };
    if known.is_some() {
        return known;
    }
    let view = store.read(|state| render(call, key, state))?;
    let hash = hash(&view);
    let shown = Arc::new(Shown { view, hash });
    let mut views = views.lock().unwrap_or_else(PoisonError::into_inner);
    views.retain(|known| known.key != *key);
    if views.len() >= VIEWS_MAX {
        views.remove(0);
    }
    views.push(Known { key: key.clone(), moment, shown: shown.clone() });
    Some(shown)
}

fn render(call: &Call, key: &Key, state: &State) -> Option<View> {
    let user = key.user.as_ref().map(|(name, rights)| (name.as_str(), rights));
    let part = user.filter(|(_, rights)| !rights.contains_key(&GroupId::root()));
    let part = part.map(|(name, rights)| state.seen_by(name, rights));
    let offers = call.api().offers.current();
    let vitals: BTreeMap<_, _> =
        offers.iter().map(|offer| (offer.agent_id.clone(), offer.vitals.clone())).collect();
    let seen = Seen {
        state: part.as_ref().unwrap_or(state),
        whole: state,
        leader: call.shared.leads().then_some(&call.shared.api.node_id),
        offers: &offers,
        vitals: &vitals,
        now: call.shared.api.store.now(),
    };
    bramble_ui::view(seen, request(call, key, user))
}

fn hash(view: &View) -> String {
    let mut hasher = DefaultHasher::new();
    (&view.title, &view.html).hash(&mut hasher);
    format!("{:016x}", hasher.finish())
}

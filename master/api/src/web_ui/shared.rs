//! The web UI's data that all browsers share.

use crate::limits::VIEWS_MAX;
use bramble_core::model::{AgentId, Permissions};
use bramble_master::store::Store;
use bramble_ui::{Language, Query, Request, Transition, Usage};
use bytes::Bytes;
use parking_lot::Mutex;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use tokio::sync::broadcast::error::RecvError;
use tokio::sync::{Semaphore, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

const TRANSITIONS_MAX: usize = 500;

pub(crate) struct WebUi {
    /// Limits the number of pages that receive updates.
    pub(super) sockets: Arc<Semaphore>,
    /// The latest rendering of each page that receives updates. It is locked while a page is
    /// rendered, so that other browsers wait for the result.
    pub(super) pages: tokio::sync::Mutex<Vec<(Key, Rendered)>>,
    pub(super) usage: watch::Sender<Usage>,
    /// When the usage of all nodes (`None`), or of a node's tasks, was last requested.
    pub(super) usage_requested: Mutex<BTreeMap<Option<AgentId>, Instant>>,
    pub(super) transitions: Arc<Mutex<VecDeque<Transition>>>,
}

/// The inputs of a page that come from its request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Key {
    pub path: String,
    pub query: Query,
    pub host: String,
    pub language: Language,
    pub user: Option<(String, Permissions)>,
}

impl Key {
    pub fn request(&self) -> Request<'_> {
        let user = self.user.as_ref().map(|(name, permissions)| (name.as_str(), permissions));
        Request {
            path: &self.path,
            query: &self.query,
            host: &self.host,
            language: self.language,
            user,
        }
    }
}

#[derive(Clone)]
pub(super) struct Rendered {
    pub gzip: Bytes,
    pub started: Instant,
    pub finished: Instant,
}

impl WebUi {
    /// Starts recording transitions. Every master does, so a new leader has them too.
    pub(crate) fn start(store: &Store, shutdown: CancellationToken) -> Self {
        let transitions: Arc<Mutex<VecDeque<Transition>>> = Arc::default();
        let (mut changes, recorded) = (store.events(), transitions.clone());
        tokio::spawn(shutdown.run_until_cancelled_owned(async move {
            loop {
                let published = match changes.recv().await {
                    Ok(published) => published,
                    Err(RecvError::Lagged(_)) => continue,
                    Err(RecvError::Closed) => return,
                };
                let mut recorded = recorded.lock();
                recorded.extend(
                    published.events.iter().filter_map(|event| Transition::of(event, published.at)),
                );
                let excess = recorded.len().saturating_sub(TRANSITIONS_MAX);
                recorded.drain(..excess);
            }
        }));
        Self {
            sockets: Arc::new(Semaphore::new(VIEWS_MAX)),
            pages: <_>::default(),
            usage: <_>::default(),
            usage_requested: <_>::default(),
            transitions,
        }
    }
}

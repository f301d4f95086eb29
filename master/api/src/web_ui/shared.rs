//! The web UI's data that all browsers share.

use crate::limits::VIEWS_MAX;
use bramble_core::model::{AgentId, Permissions};
use bramble_ui::{Language, Query, Request, Usage};
use bytes::Bytes;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::{Semaphore, watch};
use tokio::time::Instant;

pub(crate) struct WebUi {
    /// Limits the number of pages that receive updates.
    pub(super) sockets: Arc<Semaphore>,
    /// The latest rendering of each page that receives updates. It is locked while a page is
    /// rendered, so that other browsers wait for the result.
    pub(super) pages: tokio::sync::Mutex<Vec<(Key, Rendered)>>,
    pub(super) usage: watch::Sender<Usage>,
    /// When the usage of all nodes (`None`), or of a node's tasks, was last requested.
    pub(super) usage_requested: Mutex<BTreeMap<Option<AgentId>, Instant>>,
}

/// The inputs of a page that come from its request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Key {
    pub path: String,
    pub query: Query,
    pub host: String,
    pub language: Language,
    pub user: Option<(String, Permissions)>,
    pub needs_setup: bool,
    pub session: Option<String>,
}

impl Key {
    pub fn request(&self) -> Request<'_> {
        let user = self.user.as_ref().map(|(name, permissions)| (name.as_str(), permissions));
        Request {
            path: &self.path,
            query: &self.query,
            host: &self.host,
            language: self.language,
            needs_setup: self.needs_setup,
            session: self.session.as_deref(),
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

impl Default for WebUi {
    fn default() -> Self {
        Self {
            sockets: Arc::new(Semaphore::new(VIEWS_MAX)),
            pages: <_>::default(),
            usage: <_>::default(),
            usage_requested: <_>::default(),
        }
    }
}

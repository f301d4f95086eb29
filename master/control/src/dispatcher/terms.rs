//! Gives each term of leadership a dispatcher of its own.
//!
//! The dispatcher and its [`LeaderState`] hold everything that a leader knows besides the replicated state. None of it
//! is valid in a later term, so all of it is dropped together instead of being reset field by field.

use super::Dispatcher;
use crate::consensus::Leadership;
use crate::leader::{LeaderState, LeaderStateSource};
use crate::streams::{OpenStream, StreamFuture};
use bramble_core::model::AgentId;
use bramble_protocol::message::StreamRequest;
use parking_lot::Mutex;
use std::sync::Arc;
use tokio::sync::watch;

pub struct Terms {
    leadership: watch::Receiver<Leadership>,
    create: Box<dyn Fn() -> Dispatcher + Send + Sync>,
    current: Mutex<Term>,
}

#[derive(Clone)]
struct Term {
    /// `None` while this master is not the leader. That dispatcher only redirects agents.
    number: Option<u64>,
    dispatcher: Arc<Dispatcher>,
}

impl Terms {
    pub fn new(
        leadership: watch::Receiver<Leadership>,
        create: impl Fn() -> Dispatcher + Send + Sync + 'static,
    ) -> Arc<Self> {
        let current = Mutex::new(Term { number: None, dispatcher: Arc::new(create()) });
        Arc::new(Self { leadership, create: Box::new(create), current })
    }

    /// The first call after a change of leadership ends the previous dispatcher's sessions.
    fn term(&self) -> Term {
        let mut current = self.current.lock();
        let number = {
            let leadership = self.leadership.borrow();
            leadership.is_leader.then_some(leadership.term)
        };
        if current.number != number {
            current.dispatcher.close_all_sessions();
            *current = Term { number, dispatcher: Arc::new((self.create)()) };
        }
        current.clone()
    }

    pub fn dispatcher(&self) -> Arc<Dispatcher> {
        self.term().dispatcher
    }

    pub fn leader_state(self: &Arc<Self>) -> LeaderStateSource {
        let terms = self.clone();
        Arc::new(move || terms.dispatcher().leader_state.clone())
    }

    /// Waits until this master is the leader. Returns `None` once it has shut down.
    pub async fn elected(&self) -> Option<Arc<Dispatcher>> {
        let mut leadership = self.leadership.clone();
        loop {
            if let Term { number: Some(_), dispatcher } = self.term() {
                return Some(dispatcher);
            }
            leadership.changed().await.ok()?;
        }
    }

    /// Waits until the term of `dispatcher` has ended.
    pub async fn ended(&self, dispatcher: &Arc<Dispatcher>) {
        let mut leadership = self.leadership.clone();
        while Arc::ptr_eq(&self.dispatcher(), dispatcher) {
            if leadership.changed().await.is_err() {
                // The master is shutting down, and the caller is about to be stopped.
                std::future::pending::<()>().await;
            }
        }
    }
}

impl Dispatcher {
    pub fn leader_state(&self) -> &Arc<LeaderState> {
        &self.leader_state
    }
}

impl OpenStream for Terms {
    fn open(&self, agent: &AgentId, request: StreamRequest) -> StreamFuture<'_> {
        let (dispatcher, agent) = (self.dispatcher(), agent.clone());
        Box::pin(async move { dispatcher.open_stream(agent, request).await })
    }

    fn trusted(&self) -> Vec<AgentId> {
        self.dispatcher().trusted()
    }

    fn connected(&self) -> Vec<AgentId> {
        self.dispatcher().connected()
    }
}

//! Test support for this crate and the API: an in-memory log, and prepared states.

pub mod state;

use crate::propose::{Committed, Propose, ProposeError, ProposeFuture};
use crate::store::Store;
use bramble_core::command::{Command, Entry, Requester};
use bramble_core::state_machine;
use parking_lot::Mutex;
use std::sync::Arc;
use tokio::sync::Semaphore;

/// An in-memory log that applies every command immediately.
pub struct MemoryLog {
    store: Arc<Store>,
    /// The next proposal returns this error instead of being applied.
    pub fail_next: Mutex<Option<ProposeError>>,
    pub commands: Mutex<Vec<Command>>,
    pub requesters: Mutex<Vec<Requester>>,
    /// Proposals block while the gate has no permits. Each proposal adds a permit to `arrived`.
    pub gate: Semaphore,
    pub arrived: Semaphore,
}

impl MemoryLog {
    pub fn new(store: Arc<Store>) -> Self {
        Self {
            store,
            fail_next: Mutex::default(),
            commands: Mutex::default(),
            requesters: Mutex::default(),
            gate: Semaphore::new(Semaphore::MAX_PERMITS),
            arrived: Semaphore::new(0),
        }
    }
}

impl Propose for MemoryLog {
    fn propose_for(&self, command: Command, requester: Option<Requester>) -> ProposeFuture<'_> {
        Box::pin(async move {
            self.arrived.add_permits(1);
            let _open = self.gate.acquire().await.expect("the gate is never closed");
            let failure = self.fail_next.lock().take();
            if let Some(error) = failure {
                return Err(error);
            }
            self.commands.lock().push(command.clone());
            self.requesters.lock().extend(requester.clone());
            let now = self.store.now();
            self.store.write(|state| {
                let entry = Entry {
                    index: state.applied_index + 1,
                    now,
                    command: command.into(),
                    requester: requester.map(Into::into),
                };
                match state_machine::apply(state, &entry) {
                    Ok(events) => {
                        (Ok(Committed { index: entry.index, events: events.clone() }), events)
                    }
                    Err(rejection) => (Err(ProposeError::Rejected(rejection)), Vec::new()),
                }
            })
        })
    }
}

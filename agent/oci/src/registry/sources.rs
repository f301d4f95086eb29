//! The order in which an image's mirrors and its registry are asked.
//!
//! A mirror gets one short attempt while the registry remains. If the registry then cannot be reached, the
//! mirrors that were too slow are the only sources left, and get as much time as a registry.

use super::PullError;
use super::connect::{Endpoint, Patience};
use super::history::{History, Purpose};
use parking_lot::Mutex;
use std::collections::VecDeque;

pub(super) struct Sources<'a> {
    current: Endpoint,
    remaining: VecDeque<Endpoint>,
    last_resorts: Vec<Endpoint>,
    /// Reported if all sources fail.
    registry_error: Option<PullError>,
    purpose: Purpose,
    history: &'a Mutex<History>,
}

impl<'a> Sources<'a> {
    pub fn new(
        registry: Endpoint,
        mirrors: Vec<Endpoint>,
        purpose: Purpose,
        history: &'a Mutex<History>,
    ) -> Self {
        let (last_resorts, mut first): (Vec<_>, Vec<_>) =
            mirrors.into_iter().partition(|mirror| history.lock().is_down(mirror.name()));
        let (current, remaining) = if first.is_empty() {
            (registry, VecDeque::new())
        } else {
            (first.remove(0), first.into_iter().chain([registry]).collect())
        };
        Self { current, remaining, last_resorts, registry_error: None, purpose, history }
    }

    pub fn current(&self) -> &Endpoint {
        &self.current
    }

    /// Turns to the next source after the current one has failed.
    ///
    /// # Errors
    /// No source remains, or no other could help.
    pub fn advance(&mut self, error: PullError) -> Result<(), PullError> {
        if matches!(&error, PullError::Store(error) if error.is_out_of_space()) {
            return Err(error);
        }
        if !self.current.is_mirror() {
            if error.is_transient() || matches!(error, PullError::BackingOff { .. }) {
                self.remaining.extend(self.last_resorts.drain(..));
            }
            self.registry_error = Some(error);
        } else if self.registry_error.is_none() && error.is_transient() {
            tracing::warn!(%error, "skipping a registry mirror");
            self.history.lock().mark_down(self.current.name());
            // A user waits for a lookup, and would get a timeout instead of the cause.
            if self.purpose == Purpose::Pull {
                self.last_resorts.push(self.current.clone());
            }
        }
        let Some(next) = self.remaining.pop_front() else {
            return Err(self.registry_error.take().unwrap_or(PullError::Stopped));
        };
        self.current = next;
        if self.registry_error.is_some() && self.purpose == Purpose::Pull {
            self.current.patience = Patience::Long;
        }
        Ok(())
    }
}

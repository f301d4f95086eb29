//! What this master knows about leaders and elections. It is held in memory, so that it stays
//! current while openraft waits for the disk.

use super::election_timing::Profile;
use super::types::Vote;
use parking_lot::{Mutex, MutexGuard};
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::sync::watch;
use tokio::time::Instant;

#[derive(Default)]
pub(super) struct ElectionState {
    /// The highest vote that this master has begun to save, or has received from a leader.
    vote: watch::Sender<Option<Vote>>,
    /// When this master last heard from a leader, acted as the leader, or finished saving a vote.
    active_at: Mutex<Option<Instant>>,
    profile: Mutex<Profile>,
    abstains: AtomicBool,
    /// Set while the master belongs to a membership that a recovery has replaced.
    pub is_superseded: AtomicBool,
}

impl ElectionState {
    pub fn highest_vote(&self) -> Option<Vote> {
        *self.vote.borrow()
    }

    pub fn watch_highest_vote(&self) -> watch::Receiver<Option<Vote>> {
        self.vote.subscribe()
    }

    /// Records a vote, and returns the highest vote.
    pub fn observe(&self, vote: Vote) -> Vote {
        let mut highest = vote;
        self.vote.send_if_modified(|known| {
            highest = known.filter(|known| *known > vote).unwrap_or(vote);
            known.replace(highest) != Some(highest)
        });
        highest
    }

    /// Restarts the election timeout.
    pub fn record_activity(&self) {
        *lock(&self.active_at) = Some(Instant::now());
    }

    /// Returns when the election timeout expires, or `None` if there has been no activity.
    pub fn expires_at(&self) -> Option<Instant> {
        let timeout = self.profile().election_timeout();
        lock(&self.active_at).map(|at| at + timeout)
    }

    pub fn has_expired(&self) -> bool {
        self.expires_at().is_none_or(|at| at <= Instant::now())
    }

    pub fn profile(&self) -> Profile {
        *lock(&self.profile)
    }

    pub fn set_profile(&self, profile: Profile) {
        *lock(&self.profile) = profile;
    }

    /// Stops (`true`) or resumes (`false`) campaigning.
    pub fn abstain(&self, enabled: bool) {
        self.abstains.store(enabled, Ordering::Relaxed);
    }

    pub fn abstains(&self) -> bool {
        self.abstains.load(Ordering::Relaxed)
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock()
}

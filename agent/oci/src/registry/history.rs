//! Manifests, partial blobs and failures of earlier pulls, so that a restarted task repeats no request.

use super::PullError;
use crate::digest::Digest;
use crate::store::AsyncSession;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// How long an image's record lasts after its last attempt.
const RETENTION: Duration = Duration::from_secs(60 * 60);
/// The delay after a repository's second failure in a row. It doubles with each further one.
const BACKOFF_MIN: Duration = Duration::from_secs(2);
const BACKOFF_MAX: Duration = Duration::from_secs(5 * 60);
/// Docker Hub's limit applies to this period.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(6 * 60 * 60);

/// How long a mirror that has failed is asked only if its registry fails too.
const MIRROR_PAUSE: Duration = Duration::from_secs(60);

/// Identifies a repository and the credentials for it, so that a new login is tried at once.
pub(super) type Account = (String, u64);

#[derive(Default)]
pub(super) struct History {
    /// By reference.
    images: BTreeMap<String, (Instant, Unfinished)>,
    backoffs: BTreeMap<Account, Backoff>,
    /// When each mirror has last been unreachable or too slow.
    mirror_failures: BTreeMap<String, Instant>,
}

/// An image whose manifest is known, but which is not in the store.
#[derive(Default)]
pub(super) struct Unfinished {
    /// Holds the layers that are complete.
    pub session: Option<AsyncSession>,
    /// The manifest that did not fit the disk, and the bytes that were available.
    pub too_large: Option<(Digest, u64)>,
}

struct Backoff {
    until: Instant,
    next_delay: Duration,
    /// Whether the registry has asked for the delay.
    is_requested: bool,
    reason: String,
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Purpose {
    /// A user's command, which waits only if the registry has asked for that.
    Lookup,
    Pull,
}

impl History {
    pub fn knows(&self, reference: &str) -> bool {
        self.images.contains_key(reference)
    }

    pub fn image(&mut self, reference: &str) -> &mut Unfinished {
        let now = Instant::now();
        let entry = self.images.entry(reference.into());
        let (attempted_at, image) = entry.or_insert_with(|| (now, Unfinished::default()));
        *attempted_at = now;
        image
    }

    pub fn mark_down(&mut self, mirror: &str) {
        self.mirror_failures.insert(mirror.into(), Instant::now());
    }

    pub fn is_down(&self, mirror: &str) -> bool {
        self.mirror_failures.get(mirror).is_some_and(|at| at.elapsed() < MIRROR_PAUSE)
    }

    pub fn finish(&mut self, reference: &str) -> Option<AsyncSession> {
        self.images.remove(reference)?.1.session
    }

    /// Forgets old records, and returns the sessions to close.
    pub fn expire(&mut self, needs_space: bool) -> Vec<AsyncSession> {
        self.backoffs.retain(|_, backoff| backoff.until.elapsed() < RETENTION);
        let mut sessions = Vec::new();
        self.images.retain(|_, (attempted_at, image)| {
            let is_recent = attempted_at.elapsed() < RETENTION;
            sessions.extend(image.session.take_if(|_| needs_space || !is_recent));
            is_recent
        });
        sessions
    }

    /// Fails at once instead of waiting, so that the caller can turn to other nodes.
    pub fn check(&self, account: &Account, purpose: Purpose) -> Result<(), PullError> {
        let Some(backoff) = self.backoffs.get(account) else { return Ok(()) };
        let remaining = backoff.until.saturating_duration_since(Instant::now());
        if remaining.is_zero() || (purpose == Purpose::Lookup && !backoff.is_requested) {
            return Ok(());
        }
        Err(PullError::BackingOff { reason: backoff.reason.clone(), remaining })
    }

    pub fn record(&mut self, account: &Account, error: Option<&PullError>) {
        let earlier = self.backoffs.remove(account);
        let Some(error) = error.filter(|error| error.needs_backoff()) else { return };
        let own_delay = earlier.map_or(Duration::ZERO, |backoff| backoff.next_delay);
        let requested = error.retry_after().map(|delay| delay.min(RETRY_AFTER_MAX));
        let backoff = Backoff {
            until: Instant::now() + requested.unwrap_or(own_delay),
            next_delay: (own_delay * 2).clamp(BACKOFF_MIN, BACKOFF_MAX),
            is_requested: requested.is_some(),
            reason: error.to_string(),
        };
        self.backoffs.insert(account.clone(), backoff);
    }
}

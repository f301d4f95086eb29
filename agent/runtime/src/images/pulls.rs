//! Deduplicates pulls: one pull runs per reference, and concurrent callers share its result.
//!
//! A hundred tasks of one app cause a single registry pull, even if that pull fails.

use super::{ImageError, Progress};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

/// The result of the last completed pull of a reference.
type Outcome = Result<(), Arc<ImageError>>;

#[derive(Default)]
struct Slot {
    /// Number of finished pulls. A caller that waited and sees a higher number uses `last`.
    finished: AtomicU64,
    last: tokio::sync::Mutex<Option<Outcome>>,
}

#[derive(Default)]
pub(super) struct Pulls {
    slots: Mutex<HashMap<String, Weak<Slot>>>,
}

impl Pulls {
    /// Runs `pull`, unless a concurrent pull of the same reference completes while this call waits.
    ///
    /// A cancelled pull produces no result, so the next caller runs its own.
    pub(super) async fn once<F>(
        &self,
        reference: &str,
        progress: Progress<'_>,
        pull: impl FnOnce() -> F,
    ) -> Result<(), ImageError>
    where
        F: Future<Output = Result<(), ImageError>>,
    {
        let slot = self.slot(reference);
        let finished_before = slot.finished.load(Ordering::Acquire);
        let mut last = match slot.last.try_lock() {
            Ok(last) => last,
            Err(_) => {
                progress(format!("{reference}: waiting for a pull in progress"));
                slot.last.lock().await
            }
        };
        if slot.finished.load(Ordering::Acquire) != finished_before
            && let Some(outcome) = &*last
        {
            return outcome.clone().map_err(ImageError::Shared);
        }
        let outcome = pull().await.map_err(Arc::new);
        *last = Some(outcome.clone());
        slot.finished.fetch_add(1, Ordering::Release);
        outcome.map_err(ImageError::Shared)
    }

    fn slot(&self, reference: &str) -> Arc<Slot> {
        let mut slots = self.slots.lock();
        slots.retain(|_, slot| slot.strong_count() > 0);
        if let Some(slot) = slots.get(reference).and_then(Weak::upgrade) {
            return slot;
        }
        let slot = Arc::new(Slot::default());
        slots.insert(reference.to_owned(), Arc::downgrade(&slot));
        slot
    }
}

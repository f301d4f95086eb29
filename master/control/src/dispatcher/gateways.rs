//! Tracks which service table each gateway has applied.

use std::collections::BTreeMap;
use tokio::sync::watch;

/// The number of gateways that have applied each table, by table number.
pub(super) type Counts = BTreeMap<u64, usize>;

/// Returns the table of the slowest gateway, or `None` if there are no gateways.
pub(super) fn slowest(counts: &Counts) -> Option<u64> {
    counts.keys().next().copied()
}

#[derive(Default)]
pub(super) struct Gateways(watch::Sender<Counts>);

impl Gateways {
    /// The receiver is notified only when the [`slowest`] table changes.
    pub fn watch(&self) -> watch::Receiver<Counts> {
        self.0.subscribe()
    }

    pub fn count(&self) -> usize {
        self.0.borrow().values().sum()
    }

    /// Counts a gateway until the result is dropped.
    pub fn add(&self) -> Gateway<'_> {
        self.update(None, Some(0));
        Gateway { all: self, applied: watch::Sender::new(0) }
    }

    fn update(&self, from: Option<u64>, to: Option<u64>) {
        self.0.send_if_modified(|counts| {
            let before = slowest(counts);
            if let Some(number) = to {
                *counts.entry(number).or_default() += 1;
            }
            if let Some(number) = from {
                _ = counts.entry(number).and_modify(|n| *n -= 1);
            }
            counts.retain(|_, count| *count > 0);
            slowest(counts) != before
        });
    }
}

pub(super) struct Gateway<'a> {
    all: &'a Gateways,
    applied: watch::Sender<u64>,
}

impl Gateway<'_> {
    pub fn set_applied(&self, number: u64) {
        self.all.update(Some(self.applied.send_replace(number)), Some(number));
    }

    pub async fn has_applied(&self, number: u64) {
        // The sender outlives this call.
        _ = self.applied.subscribe().wait_for(|applied| *applied >= number).await;
    }
}

impl Drop for Gateway<'_> {
    fn drop(&mut self) {
        self.all.update(Some(*self.applied.borrow()), None);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_change_of_the_slowest_table_is_announced() {
        let gateways = Gateways::default();
        let (first, second) = (gateways.add(), gateways.add());
        let counts = gateways.watch();
        first.set_applied(7);
        assert!(!counts.has_changed().unwrap());
        drop(second);
        assert!(counts.has_changed().unwrap());
        assert_eq!((slowest(&counts.borrow()), gateways.count()), (Some(7), 1));
    }
}

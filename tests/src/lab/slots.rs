//! Limits how many hosts run at once, over all tests of a process.

use std::sync::{Condvar, Mutex, MutexGuard};

/// Maximum number of hosts that run at once. With more, two cores are so slow that timeouts expire.
const HOSTS_MAX: usize = 8;

static TAKEN: Mutex<usize> = Mutex::new(0);
static RELEASED: Condvar = Condvar::new();

/// Slots for a number of hosts, released on drop.
pub struct HostSlots(usize);

/// Ignores lock poisoning, because the count stays valid if a test panics while holding the lock.
fn taken() -> MutexGuard<'static, usize> {
    TAKEN.lock().unwrap_or_else(|poisoned| poisoned.into_inner())
}

impl HostSlots {
    /// Waits for a free slot for each host. A lab with more hosts than slots runs alone.
    pub fn take(hosts: usize) -> Self {
        let hosts = hosts.min(HOSTS_MAX);
        let full = |taken: &mut usize| *taken + hosts > HOSTS_MAX;
        let waited = RELEASED.wait_while(taken(), full);
        let mut taken = waited.unwrap_or_else(|poisoned| poisoned.into_inner());
        *taken += hosts;
        Self(hosts)
    }
}

impl Drop for HostSlots {
    fn drop(&mut self) {
        *taken() -= self.0;
        RELEASED.notify_all();
    }
}

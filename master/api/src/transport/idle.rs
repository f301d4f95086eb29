//! Exempts the connections of Mesos frameworks from the idle timeout. Their clients reuse a connection after any
//! pause, and lose the call if it was closed. TCP keepalives still end a connection whose client is gone.

use http::StatusCode;
use hyper::rt::{Sleep, Timer};
use hyper_util::rt::TokioTimer;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

const NEVER: Duration = Duration::from_secs(365 * 24 * 3600);

/// The timer of one connection.
#[derive(Clone, Default)]
pub(super) struct IdleTimer {
    is_exempt: Arc<AtomicBool>,
}

impl IdleTimer {
    /// Only a subscribed scheduler or an executor gets this response, whichever node has produced it.
    pub fn observe(&self, path: &str, status: StatusCode) {
        if status == StatusCode::ACCEPTED
            && ["/api/v1/scheduler", "/api/v1/executor"].iter().any(|api| path.ends_with(api))
        {
            self.is_exempt.store(true, Ordering::Relaxed);
        }
    }
}

impl Timer for IdleTimer {
    fn sleep(&self, duration: Duration) -> Pin<Box<dyn Sleep>> {
        self.sleep_until(self.now() + duration)
    }

    fn sleep_until(&self, deadline: Instant) -> Pin<Box<dyn Sleep>> {
        TokioTimer::new().sleep_until(if self.is_exempt.load(Ordering::Relaxed) {
            deadline + NEVER
        } else {
            deadline
        })
    }

    fn now(&self) -> Instant {
        TokioTimer::new().now()
    }
}

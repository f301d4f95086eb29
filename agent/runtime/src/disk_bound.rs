//! Runs code that may wait for the disk without stalling the runtime's other tasks.
//!
//! On an SD card, even `mkdir` can take seconds, and the runtime has only two worker threads. Prefer
//! `spawn_blocking` for work that owns its data. These functions are for short file operations between
//! `await`s. They still block the calling task, so do not use them in the session or the reconciler's
//! event loop.

use std::future::poll_fn;
use tokio::runtime::{Handle, RuntimeFlavor};

/// Runs `work` after handing this worker thread's tasks to another thread.
pub(crate) fn call<T>(work: impl FnOnce() -> T) -> T {
    match Handle::try_current().map(|runtime| runtime.runtime_flavor()) {
        Ok(RuntimeFlavor::MultiThread) => tokio::task::block_in_place(work),
        _ => work(),
    }
}

/// Polls `future` through [`call`].
pub(crate) fn run<F: Future>(future: F) -> impl Future<Output = F::Output> {
    let mut future = Box::pin(future);
    poll_fn(move |context| call(|| future.as_mut().poll(context)))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn other_tasks_run_while_a_future_blocks() {
        let (sender, receiver) = std::sync::mpsc::channel();
        let blocked = tokio::spawn(super::run(async move {
            tokio::task::yield_now().await;
            tokio::spawn(async move { sender.send(()) });
            receiver.recv_timeout(Duration::from_secs(30))
        }));
        assert_eq!(blocked.await.unwrap(), Ok(()));
    }
}

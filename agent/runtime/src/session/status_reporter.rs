//! Sends the status updates that this session has not sent yet.

use super::SessionError;
use crate::reconciler::Outbox;
use bramble_core::model::{TaskState, TaskStatus};
use bramble_net::write_frame;
use bramble_protocol::message::{StatusKey, ToMaster};
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::io::AsyncWrite;
use tokio::sync::watch;
use tokio::time::Instant;

/// How long a `Starting` status waits for the next status, so that the masters commit both at once.
const HOLD: Duration = Duration::from_secs(1);
const HELD_MAX: usize = 256;

pub(super) struct StatusReporter<'a> {
    outbox: &'a Outbox,
    added: watch::Receiver<()>,
    taken: BTreeSet<StatusKey>,
    held: Vec<TaskStatus>,
    held_until: Option<Instant>,
}

impl<'a> StatusReporter<'a> {
    pub fn new(outbox: &'a Outbox) -> Self {
        let added = outbox.watch();
        Self { outbox, added, taken: BTreeSet::new(), held: Vec::new(), held_until: None }
    }

    pub async fn send_updates(
        &mut self,
        send: &mut (impl AsyncWrite + Unpin),
    ) -> Result<(), SessionError> {
        self.added.mark_unchanged();
        while let Some(statuses) = self.next_frame() {
            write_frame(send, &ToMaster::Statuses(statuses)).await?;
        }
        Ok(())
    }

    /// Returns when there may be something to send.
    pub async fn changed(&mut self) {
        let until = self.held_until;
        tokio::select! {
            Ok(()) = self.added.changed() => {}
            () = tokio::time::sleep_until(until.unwrap_or_else(Instant::now)), if until.is_some() => {}
            else => std::future::pending().await,
        }
    }

    fn next_frame(&mut self) -> Option<Vec<TaskStatus>> {
        self.held.extend(self.outbox.take_unsent(&mut self.taken));
        if self.held.is_empty() {
            return None;
        }
        let until = *self.held_until.get_or_insert(Instant::now() + HOLD);
        let only_starting = self.held.iter().all(|status| status.state == TaskState::Starting);
        if only_starting && self.held.len() < HELD_MAX && Instant::now() < until {
            return None;
        }
        self.held_until = None;
        Some(std::mem::take(&mut self.held))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::reconciler::key_of;
    use bramble_core::model::TaskId;

    fn status(sequence: u32, state: TaskState) -> TaskStatus {
        TaskStatus::new(TaskId::new("a"), sequence, state)
    }

    #[tokio::test(start_paused = true)]
    async fn starting_shares_a_frame_with_the_status_that_supersedes_it() {
        let (starting, running) = (status(1, TaskState::Starting), status(2, TaskState::Running));
        let outbox = Outbox::new(<_>::default());
        let mut reporter = StatusReporter::new(&outbox);
        outbox.put(&[], starting.clone());
        assert_eq!(reporter.next_frame(), None);
        outbox.put(&[key_of(&starting)], running.clone());
        assert_eq!(reporter.next_frame(), Some(vec![starting, running]));
        assert_eq!(reporter.next_frame(), None);
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_start_is_reported_by_itself() {
        let starting = status(1, TaskState::Starting);
        let outbox = Outbox::new([(key_of(&starting), starting.clone())].into());
        let mut reporter = StatusReporter::new(&outbox);
        assert_eq!(reporter.next_frame(), None);
        reporter.changed().await;
        assert_eq!(reporter.next_frame(), Some(vec![starting]));
    }
}

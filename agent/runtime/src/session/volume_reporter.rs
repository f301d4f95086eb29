//! Sends the changes in this node's volume reports to the leader.

use super::SessionError;
use crate::volumes::Reports;
use bramble_net::write_frame;
use bramble_protocol::message::ToMaster;
use bramble_protocol::volume::{REPORTS_PER_FRAME_MAX, VolumeReportUpdate};
use tokio::io::AsyncWrite;
use tokio::sync::watch;

pub(super) struct VolumeReporter {
    reports: watch::Receiver<Reports>,
    /// Whether the leader has assigned volumes in this session. Earlier reports would describe outdated roles.
    is_assigned: watch::Receiver<bool>,
    sent: Reports,
}

impl VolumeReporter {
    pub fn new(
        reports: Option<watch::Receiver<Reports>>,
        is_assigned: watch::Receiver<bool>,
    ) -> Self {
        let reports = reports.unwrap_or_else(|| watch::channel(Reports::new()).1);
        Self { reports, is_assigned, sent: Reports::new() }
    }

    pub async fn send_updates(
        &mut self,
        send: &mut (impl AsyncWrite + Unpin),
    ) -> Result<(), SessionError> {
        if !*self.is_assigned.borrow_and_update() {
            return Ok(());
        }
        let update: VolumeReportUpdate = {
            let reports = self.reports.borrow_and_update();
            let changed = reports.iter().filter(|(id, report)| self.sent.get(id) != Some(report));
            let changed = changed.map(|(id, report)| (id.clone(), Some(report.clone())));
            let withdrawn = self.sent.keys().filter(|id| !reports.contains_key(id));
            changed.chain(withdrawn.map(|id| (id.clone(), None))).collect()
        };
        for chunk in update.chunks(REPORTS_PER_FRAME_MAX) {
            write_frame(send, &ToMaster::Volumes(chunk.to_vec())).await?;
        }
        for (id, report) in update {
            match report {
                Some(report) => self.sent.insert(id, report),
                None => self.sent.remove(&id),
            };
        }
        Ok(())
    }

    /// Resolves when there may be something new to send.
    pub async fn changed(&mut self) {
        tokio::select! {
            Ok(()) = self.reports.changed() => {}
            Ok(()) = self.is_assigned.changed() => {}
            else => std::future::pending().await,
        }
    }
}

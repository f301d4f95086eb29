//! The leader's unreplicated state, and its access to the store and the agents.

mod access;
pub mod alert_board;
pub mod backup_activity;
pub mod diagnostics;
pub mod image_locations;
mod image_removal;
pub mod offers;
pub mod pull_claims;
pub mod queue;
pub mod volume_reports;

pub use access::{Directory, DirectorySource, Leader, LeaderError};

use bramble_core::model::AgentId;
use std::sync::Arc;
use tokio::sync::watch;

/// Returns the state of the current term. Callers must not keep it beyond their request.
pub type LeaderStateSource = Arc<dyn Fn() -> Arc<LeaderState> + Send + Sync>;

/// The state that is not replicated. Each term starts with a new one, which the leader fills from the agents'
/// reports.
#[derive(Default)]
pub struct LeaderState {
    pub offers: offers::OfferBook,
    pub volumes: volume_reports::VolumeReportBook,
    pub images: image_locations::ImageLocations,
    pub pull_claims: pull_claims::PullClaims,
    pub backup: backup_activity::BackupActivity,
    pub pauses: backup_activity::Pauses,
    pub diagnostics: diagnostics::LoopDiagnostics,
    pub alerts: alert_board::AlertBoard,
    /// Why the history of ACME orders cannot be stored. No order starts until it can.
    pub acme_storage_error: watch::Sender<Option<String>>,
    /// The API clients that will be refused once the feature level has risen, each with what it must change.
    pub closing_clients: parking_lot::Mutex<std::collections::BTreeMap<String, String>>,
}

impl LeaderState {
    /// Offers older than generation `floor` predate the session, and are ignored.
    pub(crate) fn begin_session(&self, agent_id: &AgentId, floor: u64) {
        self.offers.open(agent_id, floor);
        self.volumes.clear(agent_id);
    }

    /// Drops everything that an agent has reported.
    pub(crate) fn end_session(&self, agent_id: &AgentId) {
        self.volumes.clear(agent_id);
        self.offers.close(agent_id);
        self.images.close(agent_id);
        self.pull_claims.close(agent_id);
    }
}

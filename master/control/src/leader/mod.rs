//! The leader's unreplicated state, and its access to the store and the agents.

mod access;
pub mod alert_board;
pub mod backup_activity;
pub mod diagnostics;
pub mod image_locations;
pub mod offers;
pub mod pull_claims;
pub mod queue;
pub mod volume_reports;

pub use access::{Directory, DirectorySource, Leader, LeaderError};

use bramble_core::model::AgentId;

/// The state that is not replicated. A new leader rebuilds it from the agents' reports, and it is empty on all
/// other nodes.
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

//! The leader's control loops. Each loop is level-triggered: a notification only starts a new pass
//! over the state. A new leader therefore needs no handover, and the next notification makes up for
//! any that was missed.

mod autopilot;
mod autoscale;
mod backups;
mod clocks;
mod deployer;
mod frameworks;
mod image_updates;
mod jobs;
mod key_expiry;
mod level;
mod load;
mod metric;
mod offer_cache;
mod prefetch;
mod projects;
mod protection;
mod scheduler;
mod volumes;

pub use key_expiry::count_ttls;

use crate::backup::BackupSource;
use crate::frameworks::Frameworks;
use crate::leader::{Leader, LeaderState};
use crate::peer_contacts::PeerContacts;
use crate::propose::Propose;
use crate::raft_members::Membership;
use crate::store::Store;
use crate::streams::OpenStream;
use crate::vault::Vault;
use bramble_core::model::NodeId;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// State shared by the control loops.
#[derive(Clone)]
pub struct Control {
    pub store: Arc<Store>,
    pub propose: Arc<dyn Propose>,
    pub leader_state: Arc<LeaderState>,
    pub frameworks: Arc<Frameworks>,
    /// Used to query agents for the resource usage of apps, and to make them pull images.
    pub streams: Arc<dyn OpenStream>,
    pub vault: Arc<Vault>,
    pub backup: BackupSource,
    /// This master's id.
    pub node_id: NodeId,
    pub membership: Arc<dyn Membership>,
    pub contacts: Arc<dyn PeerContacts>,
}

impl Control {
    pub fn leader(&self) -> Leader {
        let Self { store, propose, streams, leader_state, vault, .. } = self.clone();
        Leader { store, propose, streams, leader_state, vault }
    }
}

/// Runs all control loops until `stop` is cancelled.
pub async fn run(control: Control, stop: CancellationToken) {
    tokio::join!(
        clocks::run(&control, &stop),
        deployer::run(&control, &stop),
        scheduler::run(&control, &stop),
        autopilot::run(&control, &stop),
        level::run(&control, &stop),
        autoscale::run(&control, &stop),
        frameworks::run(&control, &stop),
        jobs::run(&control, &stop),
        projects::run(&control, &stop),
        protection::run(&control, &stop),
        key_expiry::run(&control, &stop),
        volumes::run(&control, &stop),
        backups::run(&control, &stop),
        image_updates::run(&control, &stop),
    );
}

/// Sleeps for `pause`, or forever if it is `None`.
async fn sleep_or_never(pause: Option<Duration>) {
    match pause {
        Some(pause) => tokio::time::sleep(pause).await,
        None => std::future::pending().await,
    }
}

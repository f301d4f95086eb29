//! The leader's loops. Each one is level-triggered: a notification only starts a new pass over the
//! state, so a new leader needs no hand-over, and a missed notification does no harm once the next
//! one arrives.

mod autopilot;
mod autoscale;
mod deployer;
mod findings;
mod jobs;
mod level;
mod load;
mod metric;
mod scheduler;

pub use findings::LoopDiagnostics;

use crate::offers::OfferBook;
use crate::peer_contacts::PeerContacts;
use crate::propose::Propose;
use crate::raft_members::Membership;
use crate::store::Store;
use crate::streams::OpenStream;
use bramble_core::model::NodeId;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// The data that the loops share.
#[derive(Clone)]
pub struct Control {
    pub store: Arc<Store>,
    pub propose: Arc<dyn Propose>,
    pub offers: Arc<OfferBook>,
    pub view: Arc<LoopDiagnostics>,
    /// Used to query agents for the resource usage of apps.
    pub streams: Arc<dyn OpenStream>,
    /// Whether tasks move onto agents that arrived recently, only to balance the load.
    pub rebalance: bool,
    /// This master.
    pub own: NodeId,
    pub membership: Arc<dyn Membership>,
    pub contacts: Arc<dyn PeerContacts>,
    /// How long a voter may be unreachable before another master replaces it.
    pub voter_grace: Duration,
    /// How long all masters must run a new version before the cluster enables its features. Until
    /// then the update can be rolled back.
    pub update_grace: Duration,
}

/// Milliseconds before a loop retries a failed proposal, so that a full disk does not make it spin.
const RETRY_MS: u64 = 500;

/// Run every loop until `stop`.
pub async fn run(control: Control, stop: CancellationToken) {
    tokio::join!(
        deployer::run(&control, &stop),
        scheduler::run(&control, &stop),
        autopilot::run(&control, &stop),
        level::run(&control, &stop),
        autoscale::run(&control, &stop),
        jobs::run(&control, &stop),
    );
}

/// Sleep for `pause`, or for ever if there is none.
async fn sleep_or_never(pause: Option<Duration>) {
    match pause {
        Some(pause) => tokio::time::sleep(pause).await,
        None => std::future::pending().await,
    }
}

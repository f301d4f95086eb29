//! A simulated agent: the real reconciler and session code, with an in-memory ledger and a
//! simulated host. Only the connection loop is reimplemented, because there is no QUIC here.

use crate::disk::DiskSpeed;
use crate::host::SimulatedHost;
use crate::host_data::DataDisk;
use crate::net::{Net, NodeIndex, Packet};
use crate::planted::{self, Planted};
use crate::port::Port;
use crate::volumes::{SimulatedPeers, Storage, serve};
use crate::world::{MASTERS, node_id};
use bramble_agent::disk_identity::DiskIdentity;
use bramble_agent::ledger::simulated::MemoryStorage;
use bramble_agent::reconciler::{Reconciler, ReconcilerHandle};
use bramble_agent::session::SessionError;
use bramble_agent::session::simulated::run_session;
use bramble_agent::volumes::Volumes;
use bramble_core::model::{Agent, NodeId};
use bramble_net::Directory;
use parking_lot::Mutex;
use rand::RngExt;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::split;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

/// Minimum and maximum reconnect delay, as in `agent::session`.
const REDIAL_MIN: Duration = Duration::from_millis(50);
const REDIAL_MAX: Duration = Duration::from_secs(2);

/// The state that survives an agent crash.
#[derive(Clone)]
pub struct AgentNode {
    pub record: Agent,
    pub ledger_disk: MemoryStorage,
    pub host: SimulatedHost,
    /// Handles to the running agent, for the invariants to read.
    pub handles: Arc<Mutex<Option<ReconcilerHandle>>>,
}

impl AgentNode {
    pub fn new(
        record: Agent,
        disk: &DiskSpeed,
        data: Option<DataDisk>,
        planted: Option<Planted>,
    ) -> Self {
        let ledger_disk = MemoryStorage::new(disk.sync_time());
        let (host, handles) =
            (SimulatedHost::new(planted::extra_lease(planted), data), Arc::default());
        Self { record, ledger_disk, host, handles }
    }

    pub fn reconciling(&self) -> Option<ReconcilerHandle> {
        self.handles.lock().clone()
    }

    /// Runs until the runtime is dropped.
    pub async fn run(
        self,
        net: Net,
        node_index: NodeIndex,
        masters: Arc<Vec<NodeId>>,
        storage: Option<Storage>,
        planted: Option<Planted>,
    ) {
        let port = Port::new(net, node_index);
        let data = self.host.data_disk().map(|disk| disk.volumes);
        let identity = data.as_ref().map(|disk| {
            DiskIdentity::start(&disk.data_dir(), "simulation").expect("the disk is writable")
        });
        let disk = data.or_else(|| Some(storage.as_ref()?.disks[node_index - MASTERS].1.clone()));
        let volumes = disk.map(|disk| {
            let volumes = Volumes::open(&disk.data_dir(), &disk.run_dir(), disk.clone(), None);
            let volumes = volumes.expect("the directories can be created");
            if let Some(storage) = storage {
                volumes.connect(Arc::new(SimulatedPeers(port.clone(), storage)));
            }
            if planted == Some(Planted::UnpinnedTarget) {
                tokio::spawn(planted::expire_pinned_snapshots(volumes.clone(), disk));
            }
            volumes
        });
        self.host.set_volumes(volumes.clone());
        let (sender, mut inbox) = mpsc::unbounded_channel();
        port.net.connect(node_index, sender);
        let (ledger, contents) = self.ledger_disk.open().expect("its own ledger is readable");
        let (driver, boot_id) = (Arc::new(self.host.clone()), self.host.boot_id());
        let (reconciler, reconciling) =
            Reconciler::recover(driver, ledger, contents, boot_id).await;
        *self.handles.lock() = Some(reconciling.clone());
        tokio::spawn(reconciler.run(CancellationToken::new()));
        tokio::spawn(maintain_session(
            (self.record, identity),
            reconciling,
            volumes.clone(),
            port.clone(),
            masters,
            planted,
        ));
        while let Some(packet) = inbox.recv().await {
            let Some(Packet::Open { line, from }) = port.take(packet) else { continue };
            match volumes.clone() {
                Some(volumes) => {
                    let peer = (from >= MASTERS).then(|| node_id(from));
                    tokio::spawn(serve(volumes, port.attach(line).0, peer));
                }
                None => port.net.finish(line, node_index),
            }
        }
    }
}

/// Maintains a session with one master at a time, like `agent::session::maintain_session`.
async fn maintain_session(
    (record, disk): (Agent, Option<DiskIdentity>),
    reconciling: ReconcilerHandle,
    volumes: Option<Volumes>,
    port: Arc<Port>,
    masters: Arc<Vec<NodeId>>,
    planted: Option<Planted>,
) {
    let mut pause = REDIAL_MIN;
    let mut master_index = rand::rng().random_range(0..masters.len());
    // Addresses are unused: the masters come from the world's list.
    let directory = Directory::default();
    loop {
        let mut stream = port.dial(master_index);
        if planted == Some(Planted::RunTwice) {
            stream = planted::ignore_removals(stream, reconciling.clone());
        }
        let (receive, send) = split(stream);
        let mut welcomed = false;
        let result = run_session(
            (&record, disk.as_ref()),
            &reconciling,
            (&directory, volumes.as_ref()),
            send,
            receive,
            || welcomed = true,
        )
        .await;
        tracing::debug!(me = port.me, master = master_index, welcomed, ?result, "session ended");
        if welcomed {
            reconciling.set_connected(false).await;
            pause = REDIAL_MIN;
        }
        master_index = (master_index + 1) % masters.len();
        if let Err(SessionError::NotLeading { leader: Some(leader), .. }) = result {
            pause = REDIAL_MIN;
            master_index = masters.iter().position(|id| *id == leader).unwrap_or(master_index);
        }
        let jittered = pause.mul_f64(rand::rng().random_range(0.5..1.0));
        tokio::time::sleep(jittered).await;
        pause = (pause * 2).min(REDIAL_MAX);
    }
}

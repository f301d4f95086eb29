//! Opens a master's log and snapshots, and sets them aside if they are damaged.

use super::ConsensusConfig;
use super::disk::Disk;
use super::error::ConsensusError;
use super::log_store::LogStore;
use super::snapshot::{Contents, Snapshots};
use super::state_machine::{Apply, Position, StateMachine};
use super::watermark::{self, Watermark};
use crate::store::Store;
use bramble_core::model::State;
use bramble_storage::{WatermarkFile, remove_derived_files, set_aside};
use std::error::Error;
use std::io;
use std::path::Path;
use std::sync::Arc;

pub(super) const LOG_DIR: &str = "log";
pub(super) const SNAPSHOTS_DIR: &str = "snapshots";
/// Holds the most recent damaged log for inspection.
pub(super) const DAMAGED_DIR: &str = "damaged";

pub(super) struct Stores {
    pub disk: Arc<Disk>,
    pub snapshots: Arc<Snapshots>,
    pub store: Arc<Store>,
    pub state_machine: StateMachine,
}

/// Opens the stores. With a watermark file, damaged stores are replaced with empty stores that are
/// marked as lost. Without a watermark file, damage is an error.
pub(super) fn open(config: &ConsensusConfig, apply: Apply) -> Result<Stores, ConsensusError> {
    let Some(path) = &config.watermark else { return open_verified(config, apply, None) };
    let opened = config.space().reserve.create(|| WatermarkFile::open::<Watermark>(path));
    let (mut file, stored) = opened.map_err(io_error(path))?;
    let mut mark_lost = |reason| {
        let watermark = Watermark { lost: reason, ..Watermark::default() };
        // Only the most recent damaged log is retained.
        let _absent = std::fs::remove_dir_all(config.dir.join(DAMAGED_DIR));
        // Write both slots, because this is the only record that the log was lost.
        let marked = file.write(&watermark).and_then(|()| file.write(&watermark));
        marked.and_then(|()| file.sync()).map(|()| watermark).map_err(io_error(path))
    };
    let stores = match stored {
        // The log was still in use when the master found that it had gone back in time.
        Some(Watermark { lost: reason @ Some(_), last: Some(_), .. }) => {
            start_empty(config, apply, mark_lost(reason)?)?
        }
        Some(watermark @ Watermark { lost: Some(_), .. }) => start_empty(config, apply, watermark)?,
        stored => match open_or_rebuild(config, apply, stored) {
            Err(error) if error.is_damage() => {
                let cause = std::iter::successors(Some(&error as &dyn Error), |&e| e.source());
                start_empty(config, apply, mark_lost(cause.last().map(ToString::to_string))?)?
            }
            stores => stores?,
        },
    };
    stores.disk.record_in(file).map_err(io_error(path))?;
    Ok(stores)
}

/// Opens the stores. If sled's settings or its own snapshots are damaged, rebuilds them from sled's
/// log, provided that there is a watermark to verify the result against.
fn open_or_rebuild(
    config: &ConsensusConfig,
    apply: Apply,
    stored: Option<Watermark>,
) -> Result<Stores, ConsensusError> {
    match open_verified(config, apply, stored.clone()) {
        Err(error @ ConsensusError::OpenLog(_)) if error.is_damage() && stored.is_some() => {
            tracing::warn!(error = &error as &dyn Error, "rebuilding the index of the Raft log");
            let log = config.dir.join(LOG_DIR);
            remove_derived_files(&log).map_err(io_error(&log))?;
            open_verified(config, apply, stored)
        }
        stores => stores,
    }
}

fn start_empty(
    config: &ConsensusConfig,
    apply: Apply,
    watermark: Watermark,
) -> Result<Stores, ConsensusError> {
    let aside = config.dir.join(DAMAGED_DIR);
    tracing::error!(
        reason = watermark.lost,
        kept_in = %aside.display(),
        "the Raft log is damaged; this master rejoins when the others have a quorum, and otherwise \
         waits for `bramble restore`"
    );
    for name in [LOG_DIR, SNAPSHOTS_DIR] {
        let path = config.dir.join(name);
        set_aside(&path, &aside.join(name)).map_err(io_error(&path))?;
    }
    #[cfg(feature = "simulation")]
    super::simulated::fake_disk(&config.dir.join(LOG_DIR)).inspect(|disk| disk.erase());
    open_verified(config, apply, Some(watermark))
}

fn open_verified(
    config: &ConsensusConfig,
    apply: Apply,
    stored: Option<Watermark>,
) -> Result<Stores, ConsensusError> {
    let _opening = bramble_storage::OpeningStore::new(&config.dir.join(LOG_DIR));
    let disk = Disk::open(&config.dir.join(LOG_DIR), config.reserve());
    let disk = Arc::new(disk.map_err(ConsensusError::OpenLog)?);
    let dir = config.dir.join(SNAPSHOTS_DIR);
    let (snapshots, newest) = Snapshots::open(&dir).map_err(ConsensusError::OpenSnapshots)?;
    let snapshots = Arc::new(snapshots);
    let last = newest.as_ref().and_then(|contents| contents.last_applied);
    let verified =
        watermark::verify(&LogStore::new(disk.clone()), last, stored.unwrap_or_default());
    let verified = verified.map_err(ConsensusError::ReadLog)?;
    if let Some(purged) = verified.purged.filter(|purged| last < Some(*purged)) {
        let (purged, snapshot) = (purged.index, last.map(|id| id.index));
        return Err(ConsensusError::SnapshotMissing { dir, purged, snapshot });
    }
    disk.mark(|watermark| *watermark = verified);
    let (state, position) = match newest {
        Some(Contents { last_applied, membership, state }) => {
            (state, Position { last_applied, membership })
        }
        None => (State::default(), Position::default()),
    };
    let store = Arc::new(Store::with_wall_clock(state, config.wall.clone()));
    let state_machine = StateMachine::new(store.clone(), snapshots.clone(), apply, position);
    Ok(Stores { disk, snapshots, store, state_machine })
}

pub(super) fn io_error(path: &Path) -> impl FnOnce(io::Error) -> ConsensusError + use<> {
    let path = path.to_path_buf();
    move |source| ConsensusError::Write { path, source }
}

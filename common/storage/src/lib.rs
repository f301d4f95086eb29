//! Local resources of a node: durable files, paced writes, the safeguards around
//! sled stores, heap trimming, sync statistics, and timers that tests can shorten.

mod ballast;
mod durable;
mod memory;
mod pacer;
mod prepare_store;
mod reserve;
mod shadow_dir;
mod spare_copy;
mod statistics;
mod store_file;
mod store_panic;
mod timer;
mod watermark;

pub use ballast::{Ballast, inodes};
pub use durable::{DurableError, write_private};
pub use memory::{page_bytes, total_memory, trim_memory};
pub use pacer::{Pacer, write_and_sync};
pub use prepare_store::{is_read_failure, prepare_store, remove_derived_files, set_aside};
pub use reserve::Reserve;
pub use spare_copy::BackupCopy;
pub use statistics::{SYNC_BUCKETS_MS, Statistics, SyncTimer, record_leader_change};
pub use store_file::StoreFile;
pub use store_panic::{OpeningStore, restart_on_unreadable_store};
pub use timer::Timer;
pub use watermark::{WatermarkFile, record_checksum};

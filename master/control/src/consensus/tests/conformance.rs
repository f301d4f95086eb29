//! Runs openraft's storage test suite against this crate's log store and state machine.

use super::*;
use crate::consensus::log_store::LogStore;
use crate::consensus::state_machine::StateMachine;
use openraft::StorageError;
use openraft::testing::log::{StoreBuilder, Suite};
use tempfile::TempDir;

struct InTempDir;

impl StoreBuilder<TypeConfig, LogStore, StateMachine, TempDir> for InTempDir {
    async fn build(&self) -> Result<(TempDir, LogStore, StateMachine), StorageError<TypeConfig>> {
        let dir = tempfile::tempdir().expect("a directory");
        let stores = stores::open(&config(dir.path(), 0), APPLY).expect("opens");
        Ok((dir, LogStore::new(stores.disk), stores.state_machine))
    }
}

#[tokio::test]
async fn the_stores_keep_openrafts_contract() {
    Suite::test_all(InTempDir).await.expect("conforms");
}

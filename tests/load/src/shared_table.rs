//! One copy of the service table for all agents, which would each need megabytes for their own.

use bramble_core::services::ServiceTable;
use bramble_protocol::message::{ServiceUpdate, ServiceUpdateAssembler, TableDigest};
use parking_lot::Mutex;
use std::sync::LazyLock;

#[derive(Default)]
struct Shared {
    assembler: ServiceUpdateAssembler,
    table: ServiceTable,
    /// The number and the digest of the last table whose digest an agent asked for.
    digest: Option<(u64, TableDigest)>,
    number: u64,
}

static SHARED: LazyLock<Mutex<Shared>> = LazyLock::new(Mutex::default);

/// Applies an update that the first agent has received.
pub fn apply(update: &ServiceUpdate) {
    let shared = &mut *SHARED.lock();
    if let Some(table) = shared.assembler.push(&shared.table, update.clone()) {
        (shared.table, shared.number) = (table, update.number);
    }
}

/// Returns the digest of the table with this number, if it is known.
pub fn digest(number: u64) -> Option<TableDigest> {
    let shared = &mut *SHARED.lock();
    let is_cached = shared.digest.as_ref().is_some_and(|(cached, _)| *cached == number);
    if !is_cached && shared.number == number {
        shared.digest = TableDigest::of(&shared.table).map(|digest| (number, digest));
    }
    shared.digest.clone().filter(|(cached, _)| *cached == number).map(|(_, digest)| digest)
}

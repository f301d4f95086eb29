//! The service table of a simulated agent. Agents with the same table share it, because each copy takes megabytes.

use bramble_core::services::ServiceTable;
use bramble_protocol::message::{ServiceUpdate, ServiceUpdateAssembler, TableDigest};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock, Weak};

#[derive(Default)]
struct Table {
    content: ServiceTable,
    digest: OnceLock<Option<TableDigest>>,
}

/// The tables that some agent has, by their numbers.
static TABLES: Mutex<BTreeMap<u64, Weak<Table>>> = Mutex::new(BTreeMap::new());

#[derive(Default)]
pub struct SharedTable {
    current: Option<Arc<Table>>,
    /// The result of the update that is being received, once any agent has assembled it.
    next: Option<Arc<Table>>,
    assembler: ServiceUpdateAssembler,
}

impl SharedTable {
    pub fn apply(&mut self, update: &ServiceUpdate) {
        let mut tables = TABLES.lock();
        self.next = self.next.take().or_else(|| tables.get(&update.number)?.upgrade());
        if self.next.is_none() {
            let current = self.current.clone().unwrap_or_default();
            if let Some(content) = self.assembler.push(&current.content, update.clone()) {
                let table = self.next.insert(Arc::new(Table { content, digest: OnceLock::new() }));
                tables.retain(|_, table| table.strong_count() > 0);
                tables.insert(update.number, Arc::downgrade(table));
            }
        }
        if !update.more {
            *self = Self { current: self.next.take(), ..Self::default() };
        }
    }

    /// Drops an incomplete update.
    pub fn disconnect(&mut self) {
        *self = Self { current: self.current.take(), ..Self::default() };
    }

    pub fn digest(&self) -> Option<TableDigest> {
        let table = self.current.as_ref()?;
        table.digest.get_or_init(|| TableDigest::of(&table.content)).clone()
    }
}

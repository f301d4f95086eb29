//! The commands that change the records of items, and restore their data.

use crate::model::{DataItem, PathUse, RestoreOutcome, RestoreSource};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ItemChange {
    Track(BTreeSet<PathUse>),
    /// Lets an item's apps start with whatever their node has, and cancels its restore.
    GiveUp(DataItem),
    /// Makes the leader restore items. The client sends the data of those without a source. If there
    /// are several, their apps wait until all their items are back.
    Restore {
        items: BTreeMap<DataItem, Option<RestoreSource>>,
        /// Skips the items that do not wait, because an earlier request has restored them since.
        resumes: bool,
    },
    /// Releases a path that has been replaced, and ends its restore.
    PathRestored {
        item: DataItem,
        previous: Option<String>,
    },
    /// Ends the restore with this ID.
    EndRestore {
        item: DataItem,
        id: u64,
        outcome: RestoreOutcome,
    },
    /// Forgets the outcomes of the restores with this ID, which a client has received.
    Dismiss {
        id: u64,
    },
}

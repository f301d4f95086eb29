//! The condition of an [item](super::DataItem)'s data, its transitions, and whether a task may use it.

use super::{DataItem, VolumeConflict};
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ItemState {
    /// No disk is known to have data, so the first task starts empty.
    #[default]
    New,
    /// A disk has the data. If it is missing there, that is an error.
    Present,
    /// The disk went back in time, and a replica has newer data.
    Reverted,
    /// The disk went back in time, and only a backup can have newer data.
    Stale,
    /// No disk has the data.
    Lost,
    /// A disk has data that a restore is to replace.
    Superseded,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ItemEvent {
    /// A node has created the data.
    Provision,
    /// Another node's copy has become the data.
    Promote,
    /// A replica proves that the disk went back in time.
    Revert,
    /// The disk's own stamp proves that.
    Rewind,
    /// Tasks must wait for a restore.
    Hold,
    /// The data is gone, and tasks must wait for a restore.
    Lose,
    /// The item leaves its disk.
    Detach,
    /// The data has been restored, or the user has given it up.
    Release,
}

impl ItemState {
    pub const fn after(self, event: ItemEvent) -> Self {
        use ItemEvent::{Detach, Hold, Lose, Promote, Provision, Release, Revert, Rewind};
        use ItemState::{Lost, New, Present, Reverted, Stale, Superseded};
        match (self, event) {
            (New, Provision | Promote) | (Reverted, Promote) => Present,
            (Lost, Provision | Promote) | (Present | Reverted, Hold) => Superseded,
            (New | Present, Revert) => Reverted,
            (Present, Rewind) => Stale,
            (_, Lose) | (New, Hold) | (Stale | Superseded, Detach) => Lost,
            (Present | Reverted, Detach) | (Lost, Release) => New,
            (Stale | Superseded, Release) => Present,
            _ => self,
        }
    }

    pub(crate) fn apply(&mut self, event: ItemEvent) {
        *self = self.after(event);
    }

    /// Whether a disk has data, current or not.
    pub const fn is_provisioned(self) -> bool {
        !matches!(self, Self::New | Self::Lost)
    }

    pub const fn awaits_restore(self) -> bool {
        matches!(self, Self::Stale | Self::Lost | Self::Superseded)
    }

    pub const fn is_reverted(self) -> bool {
        matches!(self, Self::Reverted)
    }

    /// Returns why no task may start with an item in this state.
    pub fn obstacle(self, item: impl FnOnce() -> DataItem) -> Option<VolumeConflict> {
        match self {
            Self::New | Self::Present => None,
            Self::Reverted => Some(VolumeConflict::Reverted { volume: item().to_string() }),
            Self::Stale | Self::Lost | Self::Superseded => {
                Some(VolumeConflict::AwaitsRestore(item()))
            }
        }
    }
}

impl ItemState {
    /// Reads the fields `provisioned`, `awaits_restore` and `is_reverted` of a stored record.
    pub(super) const fn from_stored(flags: [bool; 3]) -> Self {
        match flags {
            [false, false, false] => Self::New,
            [true, false, false] => Self::Present,
            [_, false, true] => Self::Reverted,
            [true, true, true] => Self::Stale,
            [false, true, _] => Self::Lost,
            [true, true, false] => Self::Superseded,
        }
    }

    pub(super) const fn to_stored(self) -> [bool; 3] {
        [self.is_provisioned(), self.awaits_restore(), matches!(self, Self::Reverted | Self::Stale)]
    }
}

/// Declares a record with the additional field `state`, which snapshots and backups have as three flags.
/// `serde(flatten)` would hide the record's fields from the tests that generate stored values.
macro_rules! with_item_state {
    ($(#[$meta:meta])* pub struct $name:ident {
        $($(#[doc = $doc:literal])* $(#[serde($($serde:tt)*)])? pub $field:ident: $kind:ty,)+
    }) => {
        $(#[$meta])*
        #[derive(Serialize, Deserialize)]
        #[serde(from = "Stored", into = "Stored")]
        pub struct $name {
            pub state: ItemState,
            $($(#[doc = $doc])* pub $field: $kind,)+
        }

        #[derive(Serialize, Deserialize)]
        struct Stored {
            $($(#[serde($($serde)*)])? $field: $kind,)+
            #[serde(default)]
            provisioned: bool,
            #[serde(default)]
            awaits_restore: bool,
            #[serde(default, skip_serializing_if = "std::ops::Not::not")]
            is_reverted: bool,
        }

        impl From<Stored> for $name {
            fn from(stored: Stored) -> Self {
                let flags = [stored.provisioned, stored.awaits_restore, stored.is_reverted];
                Self { state: ItemState::from_stored(flags), $($field: stored.$field,)+ }
            }
        }

        impl From<$name> for Stored {
            fn from(record: $name) -> Self {
                let [provisioned, awaits_restore, is_reverted] = record.state.to_stored();
                Self { provisioned, awaits_restore, is_reverted, $($field: record.$field,)+ }
            }
        }
    };
}
pub(super) use with_item_state;

#[cfg(test)]
mod tests {
    use super::ItemEvent::*;
    use super::ItemState::*;
    use super::*;

    const STATES: [ItemState; 6] = [New, Present, Reverted, Stale, Lost, Superseded];

    #[test]
    fn each_state_survives_a_snapshot() {
        assert_eq!(STATES.map(|state| ItemState::from_stored(state.to_stored())), STATES);
    }

    #[test]
    fn only_a_release_ends_the_wait_for_a_restore() {
        for state in STATES.into_iter().filter(|state| state.awaits_restore()) {
            for event in [Provision, Promote, Revert, Rewind, Hold, Lose, Detach] {
                assert!(state.after(event).awaits_restore(), "{state:?} {event:?}");
            }
            assert!(!state.after(Release).awaits_restore(), "{state:?}");
        }
    }
}

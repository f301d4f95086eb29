//! Decides what a full backup contains, and where its contents go in a new cluster.

mod contents;
mod error;
mod placement;
mod restore;

pub use contents::{
    BackupPlan, CopyMethod, CopySet, Hook, PauseTarget, PlannedItem, paths_to_survey, plan_backup,
};
pub use error::{ItemError, RestorePlanError, UndecidedCopies};
pub use placement::RestoreRequest;
pub(crate) use placement::repin;
pub use restore::{RestorePlan, plan_restore};

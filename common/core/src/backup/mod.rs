//! Decides what a full backup contains, and where its contents go in a new cluster.

mod contents;
mod error;
mod placement;
mod restore;

pub use contents::{
    BackupPlan, CopyMethod, DirectorySet, Hook, PlannedVolume, VolumeSet, plan_backup,
};
pub use error::{BackupPlanError, RestorePlanError};
pub use placement::RestoreRequest;
pub use restore::{RestorePlan, plan_restore};

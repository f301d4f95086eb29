//! Commands that deploy definitions and manage their rollouts.

pub(super) mod build;
mod compose_files;
mod definition;
pub(super) mod deploy;
pub(super) mod deployments;
pub(super) mod docker;
mod dry_run;
mod files_image;
pub(super) mod project;
mod resources;
pub(super) mod rollback;
pub(super) mod rollouts;
mod translation;

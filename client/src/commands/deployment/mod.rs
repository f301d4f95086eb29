//! Commands that deploy definitions and manage their rollouts.

pub(super) mod build;
pub(super) mod compose;
mod compose_args;
mod compose_files;
mod compose_list;
mod compose_run;
mod definition;
pub(super) mod deploy;
pub(super) mod deployments;
pub(super) mod docker;
mod dry_run;
mod file_updates;
mod files_image;
mod local_paths;
pub(super) mod project;
pub(super) mod resources;
pub(super) mod rollback;
pub(super) mod rollouts;
mod translation;
pub(super) mod updates;

//! Commands that deploy definitions and manage their rollouts.

pub(super) mod definition;
pub(super) mod deploy;
pub(super) mod deployments;
pub(super) mod docker;
pub(super) mod project;
pub(super) mod rollback;
pub(super) mod rollouts;
mod translation;

//! Commands for monitoring and troubleshooting.

pub(super) mod doctor;
pub(super) mod events;
mod journal;
pub(super) mod notifications;
pub(super) mod support;
pub(super) mod top;
pub(super) mod why;

//! Instances and tasks: their assignments, status and history.

pub(super) mod assignment;
pub(super) mod exit_reason;
pub(super) mod history;
pub(super) mod instance;
pub(super) mod layer;
pub mod lease;
pub(super) mod owner;
pub(super) mod pod_status;
pub(super) mod probing;
pub(super) mod reservation;
pub(super) mod table;
pub(super) mod unreachable;

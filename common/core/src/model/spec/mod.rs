//! Definitions of apps and pods, as users submit them.

pub(super) mod app;
pub(super) mod check;
pub(super) mod container;
pub(super) mod defaults;
pub(super) mod device;
pub(super) mod permission;
pub(super) mod pod;
pub(super) mod ports;
pub(super) mod resources;
pub(super) mod size;

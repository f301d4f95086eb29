//! Commands for images and volumes.

pub(super) mod images;
pub(super) mod volumes;

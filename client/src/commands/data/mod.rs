//! Commands for images, volumes and keys.

pub(super) mod images;
pub(super) mod kv;
pub(super) mod project_files;
pub(super) mod volumes;

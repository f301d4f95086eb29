//! Commands for images, volumes and keys.

mod image_layers;
pub(super) mod images;
pub(super) mod kv;
pub(super) mod project_files;
pub(super) mod upload;
pub(super) mod volumes;

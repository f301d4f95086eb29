//! Builds node images from distribution packages without root, configures them and flashes them.
//!
//! [`build`] creates an image, [`configure`] changes its settings, [`flash`] writes it to an SD
//! card, and [`card`] combines the two for the CLI. [`vagrant`] and [`manifest`] package images for
//! other tools. The `init` crate runs on the node, and [`bramble_image_format`] holds the shared
//! formats.

mod apt;
pub mod board;
pub mod bramble;
pub mod build;
pub mod card;
pub mod cluster;
pub mod configure;
mod cpio;
mod data;
mod device_tree;
mod elf;
pub mod error;
mod fat;
pub mod flash;
pub mod format;
mod grub;
mod hardware;
mod initramfs;
pub mod manifest;
mod mbr;
mod modules;
mod notices;
mod parts;
mod pi;
pub mod progress;
mod root;
pub mod settings;
pub mod tool;
mod unset;
mod update;
pub mod vagrant;
mod wireless;
pub mod work;

pub use error::DiskError;

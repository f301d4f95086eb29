//! Images of nodes: built from a distribution's packages without root, configured, written to
//! cards.
//!
//! [`build`] creates an image, [`configure`] changes the settings in one, [`flash`] writes it to a
//! card, [`card`] does both as the user orders, [`vagrant`] and [`manifest`] prepare it for other
//! programs. `init` has the part that runs on a node, [`bramble_image_format`] what both have in
//! common.

mod apt;
pub mod board;
pub mod bramble;
pub mod build;
pub mod card;
pub mod cluster;
pub mod configure;
mod cpio;
mod data;
mod elf;
pub mod error;
mod fat;
pub mod flash;
pub mod format;
mod grub;
mod initramfs;
pub mod manifest;
mod mbr;
mod modules;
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

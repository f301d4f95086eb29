//! Formats shared by the image builder and the node: the disk layout, file names, the node's
//! `bramble.toml`, the boot choice and slot contents.
//!
//! This crate only converts text and bytes. All I/O happens in the image builder (`disk`) and in
//! the node's PID 1 (`init`).

pub mod boot;
pub mod config;
pub mod control;
pub mod layout;
pub mod name;
pub mod release;
pub mod update;

pub use boot::Slot;
pub use config::NodeConfig;
pub use release::Release;

/// Reads text in the encodings of different editors. The file is shared, because `bramble-init`
/// must not depend on the whole crate that has it.
#[path = "../../../core/src/text.rs"]
pub mod text;

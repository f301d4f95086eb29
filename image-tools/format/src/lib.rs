//! Formats shared by the image builder and the node: the disk layout, file names, the node's
//! `bramble.toml`, the choice of A/B boot slot, and slot contents.
//!
//! This crate only converts text and bytes. All I/O happens in the image builder (`disk`) and in
//! the node's PID 1 (`init`).

pub mod boot;
pub mod boot_text;
pub mod commands;
pub mod config;
pub mod control;
pub mod layout;
pub mod modalias;
pub mod name;
pub mod pi_settings;
pub mod release;
pub mod sysctl;
pub mod update;

pub use boot::Slot;
pub use config::NodeConfig;
pub use release::Release;

// These source files are included by path, so that `bramble-init` does not depend on the whole core crate.
#[path = "../../../common/core/src/error_chain.rs"]
pub mod error_chain;
#[path = "../../../common/core/src/text.rs"]
pub mod text;
#[path = "../../../common/core/src/units.rs"]
pub mod units;

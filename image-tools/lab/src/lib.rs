//! Runs the VMs ("machines", in Vagrant's terms) in a `VagrantConfig.yaml` directly in QEMU, on an
//! isolated network.
//!
//! The lab is for hosts without Vagrant and uses the same file, settings and addresses as
//! `tests/lab`. A lab is a directory, and its commands are [`up`], [`status`], [`ssh`] and
//! [`destroy`]. There is no daemon: only QEMU keeps running, and its processes are found by their
//! command lines.
//!
//! - [`config`] parses the file, [`selection`] selects machines, [`settings`] writes their
//!   settings;
//! - [`lab_dir`] manages the lab directory, [`keys`] its keys, [`disks`] its images;
//! - [`network`] manages the namespace, the bridge and the link to the host;
//! - [`machine`] runs one VM, [`accel`] selects the QEMU accelerator;
//! - [`api`] sends requests to nodes, [`interrupt`] catches Ctrl-C, [`command`] is the CLI.

mod accel;
mod api;
pub mod command;
mod config;
mod destroy;
mod disks;
mod error;
mod interrupt;
mod keys;
mod lab_dir;
mod machine;
mod network;
mod roles;
mod selection;
mod settings;
mod ssh;
mod status;
mod up;
mod wait;

pub use error::LabError;

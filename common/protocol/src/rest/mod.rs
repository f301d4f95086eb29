//! Request parsing and response types of the Marathon-compatible REST API.
//!
//! This module defines only the JSON formats. The master's `normalize` sets defaults and
//! `core::validate` checks the rules; nothing here uses state or a clock.

pub mod app;
pub mod classic;
pub mod deployment;
pub mod error;
pub mod event;
pub mod group;
pub mod number;
pub mod parse;
pub mod pod;
pub mod probing;
pub mod queue;
pub mod system;
pub mod task;
pub mod update;
pub mod version;

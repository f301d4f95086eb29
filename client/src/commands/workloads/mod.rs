//! Commands that list, inspect and control apps, pods and tasks.

pub(super) mod apps;
pub(super) mod cp;
pub(super) mod exec;
pub(super) mod groups;
pub(super) mod history;
pub(super) mod inspect;
pub(super) mod logs;
pub(super) mod names;
pub(super) mod not_found_hints;
pub(super) mod pods;
pub(super) mod ps;
mod ps_filter;
mod ps_format;
pub(super) mod stale;
pub(super) mod versions;

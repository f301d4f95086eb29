//! `/v2/apps` (Marathon's contract, section 2.1).

mod change;
mod embed;
mod read;
mod stats;

pub(crate) use change::{create, delete, patch, patch_many, put, put_many, replacements, restart};
pub(crate) use embed::{AppInfo, Embed, app_info};
pub(crate) use read::{below, get, group_exists, list, version, versions};

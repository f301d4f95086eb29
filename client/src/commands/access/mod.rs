//! Commands for logins, users, secrets and certificates.

pub(super) mod ca;
pub(super) mod certificates;
pub(super) mod grant;
pub(super) mod login;
pub(super) mod middleware;
pub(super) mod registry;
pub(super) mod secret;
mod servers;
pub(super) mod user;

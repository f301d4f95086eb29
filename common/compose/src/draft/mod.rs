//! The second stage: reads each service or `docker run` command into an `AppDraft`, without the cluster's other apps.

pub(crate) mod app;
pub(crate) mod apply_option;
pub(crate) mod build;
pub(crate) mod compose;
pub(crate) mod declaration;
pub(crate) mod declared_networks;
pub(crate) mod deploy;
pub(crate) mod extension;
pub(crate) mod file;
pub(crate) mod health;
pub(crate) mod long_syntax;
pub(crate) mod membership;
pub(crate) mod options;
pub(crate) mod parameters;
pub(crate) mod run;
pub(crate) mod service;
pub(crate) mod volumes;

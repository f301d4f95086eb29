//! Parsers of single values and of YAML. They know nothing of apps.

pub(crate) mod amounts;
pub(crate) mod ids;
pub(crate) mod mount;
pub(crate) mod ports;
pub(crate) mod words;
pub(crate) mod yaml;
pub(crate) mod yaml_limits;
pub(crate) mod yaml_repair;

//! The cluster's settings for pulls.

use crate::secret::Secret;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Registries are named as by [`bramble_core::model::RegistryName`]. An agent keeps this only in memory.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RegistryAccess {
    /// `USER:PASSWORD`, by registry.
    pub logins: BTreeMap<String, Secret>,
    /// PEM certificates, by registry.
    pub cas: BTreeMap<String, Secret>,
    /// Each registry with the URL of a mirror, in the order in which they are tried.
    pub mirrors: Vec<(String, String)>,
    /// A URL, which may include a password.
    pub proxy: Option<Secret>,
    pub no_proxy: Vec<String>,
}

impl RegistryAccess {
    /// A restricted agent gets no credentials, and is not on the network of the mirrors and the proxy.
    pub fn for_restricted_agent(&self) -> Self {
        Self { cas: self.cas.clone(), ..Self::default() }
    }
}

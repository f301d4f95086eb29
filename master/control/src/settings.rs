//! The values of the settings that masters read: this master's own, or else the cluster's, or else the default.

use bramble_core::model::ClusterSettings;
use bramble_protocol::settings::{ACME, ACME_HOSTS, Declaration, Setting};
use std::collections::BTreeMap;

/// The values in a master's own configuration.
pub type OwnSettings = BTreeMap<&'static str, String>;

#[derive(Clone, Copy)]
pub struct Settings<'a> {
    pub own: Option<&'a OwnSettings>,
    pub cluster: &'a ClusterSettings,
}

impl Settings<'_> {
    pub fn is_own(&self, setting: &Declaration) -> bool {
        self.own.is_some_and(|own| own.contains_key(setting.name))
    }

    /// Returns the hosts that get an ACME certificate even without a route.
    pub fn acme_hosts(&self) -> Vec<String> {
        self.get(ACME).map(|_| self.get(ACME_HOSTS)).unwrap_or_default()
    }

    /// Values are checked when they are set. One that only a later release accepts is skipped.
    pub fn get<T: Default>(&self, setting: Setting<T>) -> T {
        let own = self.own.and_then(|own| own.get(setting.name));
        let values = own.into_iter().chain(self.cluster.masters.get(setting.name));
        values
            .map(String::as_str)
            .chain([setting.default])
            .find_map(|text| (setting.parse)(text).ok())
            .unwrap_or_default()
    }
}

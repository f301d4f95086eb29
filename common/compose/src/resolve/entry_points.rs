//! Traefik's entry points, which decide where and with which protocol a router is served.

use crate::error::TranslateError;
use bramble_core::model::LABEL_ENTRY_POINTS;
use bramble_core::services::traefik_list as list;
use std::collections::BTreeMap;

/// How a router is served, from the most to the least restricted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Exposure {
    Unpublished,
    HttpsOnly,
    Http,
}

/// The names that Traefik's documentation uses for ports 80 and 443.
const KNOWN: [(&str, Exposure); 4] = [
    ("web", Exposure::Http),
    ("http", Exposure::Http),
    ("websecure", Exposure::HttpsOnly),
    ("https", Exposure::HttpsOnly),
];

/// The entry points that one service's routers may use.
pub(crate) struct EntryPoints<'a> {
    service: &'a str,
    by_name: BTreeMap<String, Exposure>,
}

impl<'a> EntryPoints<'a> {
    /// Adds the service's own mappings to the known names.
    pub fn parse(service: &'a str, mappings: &str) -> Result<Self, TranslateError> {
        let mut by_name =
            BTreeMap::from(KNOWN.map(|(name, exposure)| (name.to_string(), exposure)));
        for mapping in list(mappings) {
            let (name, value) = mapping.split_once('=').unwrap_or_default();
            let exposure = match value.trim() {
                "http" => Exposure::Http,
                "https" => Exposure::HttpsOnly,
                "none" => Exposure::Unpublished,
                _ => {
                    let problem = format!(
                        "{LABEL_ENTRY_POINTS} has '{mapping}'; expected NAME=http, NAME=https or NAME=none"
                    );
                    return Err(TranslateError::at(service, problem));
                }
            };
            by_name.insert(name.trim().to_lowercase(), exposure);
        }
        Ok(Self { service, by_name })
    }

    /// Returns the widest exposure among a router's entry points. A router without any listens on all.
    pub fn exposure(&self, router: &str, names: &str) -> Result<Exposure, TranslateError> {
        let mut widest = None;
        for name in list(names) {
            let Some(exposure) = self.by_name.get(&name.to_lowercase()) else {
                let problem = format!(
                    "the router {router} uses the unknown entry point '{name}'. Routes are open to all \
                     clients of ports 80 and 443, so add an ipallowlist middleware if it is private. Then add \
                     the label {LABEL_ENTRY_POINTS} with the value {name}=https or {name}=http, or \
                     {name}=none to leave the router out"
                );
                return Err(TranslateError::at(self.service, problem));
            };
            widest = widest.max(Some(*exposure));
        }
        Ok(widest.unwrap_or(Exposure::Http))
    }
}

//! Parses arbitrary text as labels, one `NAME=VALUE` per line. Nothing may panic, and a route must
//! match its own paths.

use bramble_core::model::{AppPolicy, label_warning};
use bramble_core::services::HttpRoute;
use std::collections::BTreeMap;

/// Parses `data` as the labels of an app.
pub fn labels(data: &[u8]) {
    let Ok(text) = std::str::from_utf8(data) else { return };
    let lines = text.lines().filter_map(|line| line.split_once('='));
    let labels: BTreeMap<String, String> =
        lines.map(|(name, value)| (name.to_string(), value.to_string())).collect();
    for (name, value) in &labels {
        let _ = label_warning(name, value);
    }
    for index in 0..2 {
        let Some(route) = HttpRoute::of(AppPolicy::of(&labels).for_port(index, &labels)) else {
            continue;
        };
        assert!(!route.hosts.is_empty() && route.hosts.iter().all(|host| !host.is_empty()));
        for path in &route.paths {
            assert!(route.matches(path) >= Some(path.len()), "{path:?}");
        }
        let _ = route.matches(text);
    }
}

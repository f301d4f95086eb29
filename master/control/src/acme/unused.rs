//! Finds the certificates of removed routes, which would otherwise fill the secret store.

use bramble_core::date::DAY_MS;
use bramble_core::model::{State, Time};
use bramble_core::services::routes;
use bramble_protocol::acme_certificate_secret;
use std::collections::BTreeSet;

/// A route that returns within the usual lifetime of its certificate needs no new order.
const RETENTION_MS: u64 = 90 * DAY_MS;

/// Returns the names of their secrets. `listed_hosts` get a certificate without a route.
pub(super) fn certificates(state: &State, listed_hosts: &[String], now: Time) -> Vec<String> {
    let routed =
        state.apps.values().flat_map(|record| routes(&record.app)).flat_map(|route| route.hosts);
    let hosts = routed.chain(listed_hosts.iter().cloned());
    let needed: BTreeSet<String> = hosts.map(|host| acme_certificate_secret(&host)).collect();
    let prefix = acme_certificate_secret("");
    let unused = state.secrets.iter().filter(|(name, secret)| {
        name.starts_with(&prefix)
            && now.since_ms(secret.changed_at) > RETENTION_MS
            && !needed.contains(*name)
            && state.secret_users(name) == Default::default()
    });
    unused.map(|(name, _)| name.clone()).collect()
}

//! Finds the restricted routers whose requests would reach the route of another service instead.

use crate::error::TranslateError;
use crate::resolve::traefik::{Labels, Router};
use std::collections::BTreeSet;

pub(super) struct Service<'a> {
    pub name: String,
    pub labels: &'a Labels,
    pub routers: Vec<Router<'a>>,
}

/// Returns the first bypass, with the index of the service that has the restricted router.
pub(super) fn find(
    services: &[Service<'_>],
    defined: &BTreeSet<String>,
) -> Option<(usize, TranslateError)> {
    for (at, Service { name, labels, routers }) in services.iter().enumerate() {
        for router in routers.iter().filter(|router| labels.guards(router, defined)) {
            for other in services.iter().filter(|other| other.name != *name) {
                let bypass = other.routers.iter().find(|route| {
                    router.loses_requests_to(route)
                        && other.labels.middlewares(route) != labels.middlewares(router)
                });
                let Some(bypass) = bypass else { continue };
                let problem = format!(
                    "its requests would bypass its middlewares and reach the router {} of {}. Give it the same \
                     Host and a longer PathPrefix, and use only middlewares that are defined",
                    bypass.name, other.name
                );
                let place = format!("{name}: traefik.http.routers.{}", router.name);
                return Some((at, TranslateError::at(&place, problem)));
            }
        }
    }
    None
}

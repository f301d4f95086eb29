//! The claims of apps on the hosts of HTTP routes.

use super::ports::{oldest_version, routes};
use crate::model::{App, AppId, State};
use std::collections::{BTreeMap, BTreeSet};

/// A route that gets no requests, because an older app has the same one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShadowedRoute<'a> {
    pub app: &'a AppId,
    /// The host and the path.
    pub url: String,
    pub owner: &'a AppId,
}

pub(crate) fn hosts(app: &App) -> BTreeSet<String> {
    routes(app).flat_map(|route| route.hosts).collect()
}

impl State {
    /// Returns the other apps from which a definition would take requests for a host that it did not have.
    pub fn host_owners(&self, old: Option<&App>, new: &App) -> Vec<&AppId> {
        let added = &hosts(new) - &old.map(hosts).unwrap_or_default();
        let wildcards =
            added.iter().filter_map(|host| Some(format!("*.{}", host.split_once('.')?.1)));
        let claimed: BTreeSet<String> = wildcards.chain(added.iter().cloned()).collect();
        let apps = self.apps.values().filter(|_| !claimed.is_empty()).map(|record| &*record.app);
        apps.filter(|app| app.id != new.id && !hosts(app).is_disjoint(&claimed))
            .map(|app| &app.id)
            .collect()
    }

    pub fn shadowed_routes(&self) -> Vec<ShadowedRoute<'_>> {
        let mut claims: BTreeMap<(String, i32), BTreeSet<_>> = BTreeMap::new();
        // The colours of marathon-lb's blue/green deployments share their routes on purpose.
        let apps = self
            .apps
            .iter()
            .filter(|(_, record)| !record.app.policy().has("HAPROXY_DEPLOYMENT_GROUP"));
        for (id, record) in apps {
            for mut route in routes(&record.app) {
                route.paths.extend(route.paths.is_empty().then(String::new));
                for (host, path) in route
                    .hosts
                    .iter()
                    .flat_map(|host| route.paths.iter().map(move |path| (host, path)))
                {
                    let claim = claims.entry((format!("{host}{path}"), route.weight));
                    claim.or_default().insert((oldest_version(self, id), id));
                }
            }
        }
        let mut shadowed = Vec::new();
        for ((url, _), mut apps) in claims {
            let Some((_, owner)) = apps.pop_first() else { continue };
            shadowed.extend(apps.into_iter().map(|(_, app)| ShadowedRoute {
                app,
                url: url.clone(),
                owner,
            }));
        }
        shadowed
    }
}

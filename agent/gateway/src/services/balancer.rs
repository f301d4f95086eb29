//! Selects the backend for each connection.

use super::plan::{ResolvedBackend, Target};
use bramble_core::model::AppId;
use bramble_core::services::Balance;
use parking_lot::Mutex;
use rand::seq::SliceRandom;
use std::collections::hash_map::DefaultHasher;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::hash::{Hash, Hasher};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

/// Open connection counts per backend, and per app that can scale to zero.
#[derive(Clone, Default)]
pub(super) struct Connections(Arc<Mutex<ConnectionCounts>>);

#[derive(Default)]
struct ConnectionCounts {
    servers: BTreeMap<SocketAddr, usize>,
    apps: HashMap<AppId, AppUsage>,
    /// The apps that local clients reach at a VIP. They may have neither a port nor a route.
    vip_apps: HashSet<AppId>,
}

/// Connection counts of an app.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct AppUsage {
    /// Currently open connections.
    pub open: u64,
    /// Total connections since the gateway started.
    pub total: u64,
}

/// Counts a connection as open until the guard is dropped.
pub(super) struct ConnectionGuard {
    server: SocketAddr,
    app: Option<AppId>,
    all: Connections,
}

impl Connections {
    /// Counts a connection to a backend of `target`.
    pub fn count(&self, target: &Target, server: SocketAddr) -> ConnectionGuard {
        let app = target.app.clone().filter(|_| target.options.wakes);
        let mut state = self.0.lock();
        *state.servers.entry(server).or_default() += 1;
        if let Some(app) = &app {
            let usage = state.apps.entry(app.clone()).or_default();
            (usage.open, usage.total) = (usage.open + 1, usage.total + 1);
        }
        ConnectionGuard { server, app, all: self.clone() }
    }

    /// Returns the usage of each app that can scale to zero.
    pub fn usage(&self) -> Vec<(AppId, AppUsage)> {
        let state = self.0.lock();
        state.apps.iter().map(|(app, usage)| (app.clone(), *usage)).collect()
    }

    /// Sets the apps whose counts [`Connections::retain_apps`] always retains.
    pub fn set_vip_apps(&self, apps: HashSet<AppId>) {
        self.0.lock().vip_apps = apps;
    }

    /// Drops the counts of deleted apps that have no open connections.
    pub fn retain_apps(&self, exists: impl Fn(&AppId) -> bool) {
        let mut state = self.0.lock();
        let ConnectionCounts { apps, vip_apps, .. } = &mut *state;
        apps.retain(|app, usage| usage.open > 0 || exists(app) || vip_apps.contains(app));
    }

    /// Returns the backends of a target in order of preference for this client.
    pub fn ranked(&self, target: &Target, client: IpAddr) -> Vec<ResolvedBackend> {
        let mut servers = target.servers.clone();
        // Shuffle so that equally ranked backends share the load.
        if servers.iter().all(|server| server.weight == 1) {
            servers.shuffle(&mut rand::rng());
        } else {
            // Weighted random order (Efraimidis and Spirakis): a larger weight draws smaller keys.
            let random_key = |server: &ResolvedBackend| {
                -rand::random::<f64>().max(f64::MIN_POSITIVE).ln() / f64::from(server.weight)
            };
            let mut keyed: Vec<(f64, ResolvedBackend)> =
                servers.iter().map(|backend| (random_key(backend), *backend)).collect();
            keyed.sort_by(|(backend, _), (other, _)| backend.total_cmp(other));
            servers = keyed.into_iter().map(|(_, server)| server).collect();
        }
        match target.options.balance {
            Balance::Random => {}
            Balance::LeastConnections => {
                let state = self.0.lock();
                let state = &state.servers;
                servers
                    .sort_by_key(|server| state.get(&server.address).copied().unwrap_or_default());
            }
            // Rendezvous hashing: adding or removing a task only remaps that task's own clients.
            Balance::Client => servers.sort_by_key(|server| {
                let mut hasher = DefaultHasher::new();
                (client, server.task).hash(&mut hasher);
                hasher.finish()
            }),
        }
        servers
    }
}

impl Drop for ConnectionGuard {
    fn drop(&mut self) {
        let mut state = self.all.0.lock();
        if let Some(count) = state.servers.get_mut(&self.server) {
            *count -= 1;
            if *count == 0 {
                state.servers.remove(&self.server);
            }
        }
        if let Some(usage) = self.app.as_ref().and_then(|app| state.apps.get_mut(app)) {
            usage.open -= 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bramble_core::services::PortOptions;

    fn target(balance: Balance) -> Target {
        let server = |last: u8| ResolvedBackend {
            address: SocketAddr::from(([10, 0, 0, last], 80)),
            task: u64::from(last),
            weight: 1,
        };
        let servers = (1..=5).map(server).collect();
        let options = PortOptions { balance, ..PortOptions::default() };
        Target { app: Some(AppId::new("/web")), options, servers, ..Target::default() }
    }

    #[test]
    fn the_task_with_the_fewest_connections_is_first() {
        let (connections, target) = (Connections::default(), target(Balance::LeastConnections));
        let client = IpAddr::from([192, 0, 2, 1]);
        let guards: Vec<ConnectionGuard> = target.servers[1..]
            .iter()
            .map(|server| connections.count(&target, server.address))
            .collect();
        assert_eq!(connections.ranked(&target, client)[0], target.servers[0]);
        drop(guards);
        assert!(connections.0.lock().servers.is_empty());
    }

    #[test]
    fn connections_to_a_scale_to_zero_app_are_counted() {
        let (connections, mut target) = (Connections::default(), target(Balance::Random));
        let server = target.servers[0].address;
        drop(connections.count(&target, server));
        assert_eq!(connections.usage(), []);
        target.options.wakes = true;
        let guard = connections.count(&target, server);
        drop(connections.count(&target, server));
        let web = AppId::new("/web");
        assert_eq!(connections.usage(), [(web.clone(), AppUsage { open: 1, total: 2 })]);
        connections.retain_apps(|_| false);
        drop(guard);
        connections.set_vip_apps([web.clone()].into());
        connections.retain_apps(|_| false);
        assert_eq!(connections.usage(), [(web, AppUsage { open: 0, total: 2 })]);
        connections.set_vip_apps(HashSet::new());
        connections.retain_apps(|_| false);
        assert_eq!(connections.usage(), []);
    }

    #[test]
    fn a_client_keeps_its_backend_when_another_backend_is_removed() {
        let (connections, mut target) = (Connections::default(), target(Balance::Client));
        let clients = (0..100).map(|last| IpAddr::from([192, 0, 2, last]));
        let before: Vec<_> =
            clients.clone().map(|client| connections.ranked(&target, client)[0]).collect();
        assert!(target.servers.iter().all(|server| before.contains(server)));
        let removed = target.servers.remove(2);
        for (client, before) in clients.zip(before) {
            let now = connections.ranked(&target, client)[0];
            assert_eq!(now == before, before != removed, "{client}");
        }
    }

    #[test]
    fn connections_follow_the_weights() {
        let (connections, mut target) = (Connections::default(), target(Balance::Random));
        target.servers.truncate(2);
        target.servers[0].weight = 9;
        let client = IpAddr::from([192, 0, 2, 1]);
        let first = |_: &u32| connections.ranked(&target, client)[0] == target.servers[0];
        let share = (0..10_000).filter(first).count();
        assert!((8_700..9_300).contains(&share), "{share} of 10,000");
    }
}

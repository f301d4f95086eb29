//! Translates Traefik labels and nginx-proxy variables into marathon-lb labels, which every node
//! uses to route HTTP requests.

use crate::app::{AppDraft, PortMapping};
use crate::cluster::{Cluster, DeployedApp};
use crate::entry_points::{EntryPoints, Exposure};
use crate::notes::Topic;
use crate::ports::exposed;
use crate::traefik::{self, Restrictions, Router};
use bramble_core::model::LABEL_ENTRY_POINTS;
use std::collections::BTreeMap;

const PRIVATE_NETWORKS: &str = "127.0.0.0/8 10.0.0.0/8 172.16.0.0/12 192.168.0.0/16";
/// Maximum number of Traefik routers per container, each of which is compared with all the others.
const ROUTERS_MAX: usize = 32;

struct Route {
    hosts: Vec<String>,
    paths: Vec<String>,
    port: Option<u16>,
    restrictions: Restrictions,
    exposure: Exposure,
    stripped_prefix: Option<String>,
}

/// Adds marathon-lb labels for the apps' hostnames and their access restrictions.
pub(crate) fn add_all(drafts: &mut [AppDraft], cluster: &Cluster) {
    let others =
        cluster.apps.iter().filter(|app| drafts.iter().all(|draft| app["id"] != draft.id()));
    let deployed = others.filter_map(|app| serde_json::from_value(app["labels"].clone()).ok());
    let deployed = deployed.map(|labels: BTreeMap<String, String>| traefik::Labels::of(&labels));
    let shared = traefik::Labels::shared(
        deployed.chain(drafts.iter().map(|draft| traefik::Labels::of(&draft.labels))),
    );
    for draft in drafts {
        draft.image_port = image_port(draft, cluster);
        draft.add_routes(&shared);
    }
}

/// Returns port 80 if the image exposes it, and otherwise the lowest one, as Traefik does.
fn image_port(draft: &AppDraft, cluster: &Cluster) -> Option<u16> {
    match cluster.images.get(&draft.image).filter(|image| !image.ports.is_empty()) {
        Some(image) => image.ports.iter().copied().min_by_key(|port| (*port != 80, *port)),
        // A failed lookup must not change the route.
        None => {
            let deployed =
                cluster.app(&draft.id()).filter(|app| DeployedApp(app).image() == draft.image)?;
            deployed["container"]["portMappings"][0]["containerPort"].as_u64()?.try_into().ok()
        }
    }
}

impl AppDraft {
    fn add_routes(&mut self, shared: &traefik::Labels) {
        let traefik = traefik::Labels::of(&self.labels).with(shared);
        if let Some(label) = traefik.stream_router() {
            let name = &self.name;
            self.notes.add(format!("{name}: {label} is ignored: publish the port instead"));
        }
        let mappings = self.labels.get(LABEL_ENTRY_POINTS).map_or("", String::as_str);
        let routers = match EntryPoints::parse(&self.name, mappings)
            .and_then(|known| traefik.routers(&known))
        {
            Ok(routers) => routers,
            Err(error) => {
                self.route_error = Some(error);
                return;
            }
        };
        let routes = if routers.is_empty() {
            Vec::from_iter(self.nginx_route())
        } else {
            self.traefik_routes(&traefik, &routers)
        };
        for route in routes {
            if self.is_host_network() {
                self.note_unpublished(&route.hosts, "the app uses the host's network")
            } else {
                self.add_route(route)
            }
        }
    }

    fn traefik_routes(&mut self, labels: &traefik::Labels, routers: &[Router<'_>]) -> Vec<Route> {
        let mut routes: Vec<Route> = Vec::new();
        if routers.len() > ROUTERS_MAX {
            let name = &self.name;
            self.notes.add(format!("{name}: not routed: it has more than {ROUTERS_MAX} routers"));
            return routes;
        }
        let published = routers.iter().filter(|router| router.exposure != Exposure::Unpublished);
        for router in published {
            let Router { name, hosts, paths, .. } = router;
            if hosts.is_empty() {
                self.notes.add(format!(
                    "{}: the router {name} is not published: its rule needs a Host matcher, such \
                     as Host(`example.com`) or Host(`*.example.com`)",
                    self.name
                ));
                continue;
            }
            let own_port = labels.port(router).and_then(port_number);
            let is_repeated = |route: &&mut Route| (&route.hosts, &route.paths) == (hosts, paths);
            if let Some(route) =
                routes.iter_mut().find(is_repeated).filter(|_| router.is_supported())
            {
                if route.port.zip(own_port).is_some_and(|(port, own)| port != own) {
                    self.notes.add(format!(
                        "{}: the router {name} is ignored: another one has the same rule",
                        self.name
                    ));
                }
                route.port = route.port.or(own_port);
                route.exposure = route.exposure.max(router.exposure);
                continue;
            }
            // A request that another router guards must not pass through this route instead.
            let is_separate = |name: &str| {
                routers.iter().any(|other| other.name == name && !other.overlaps(router))
            };
            let included = |name: &str| !is_separate(name);
            match labels.restrictions(router, &included) {
                Ok(restrictions) => {
                    let own = labels.restrictions(router, &|other| other == *name);
                    if own.is_ok_and(|own| own != restrictions) {
                        self.notes.add(format!(
                            "{}: the route for the router {name} also gets the access \
                             restrictions of the service's other routers",
                            self.name
                        ));
                    }
                    let (hosts, paths) = (hosts.clone(), paths.clone());
                    routes.push(Route {
                        hosts,
                        paths,
                        port: own_port,
                        restrictions,
                        exposure: router.exposure,
                        stripped_prefix: self.stripped_prefix(labels, router),
                    });
                }
                Err(reason) => self.note_unpublished(hosts, &reason),
            }
        }
        routes
    }

    /// Returns the nginx-proxy route. `NETWORK_ACCESS=internal` limits it to private networks.
    fn nginx_route(&self) -> Option<Route> {
        let hosts = self.variable_text("VIRTUAL_HOST")?.split(',').map(str::to_string).collect();
        let internal = self.variable_text("NETWORK_ACCESS") == Some("internal");
        let networks = internal.then(|| PRIVATE_NETWORKS.into());
        let restrictions = Restrictions { networks, ..<_>::default() };
        Some(Route {
            hosts,
            paths: Vec::new(),
            port: None,
            restrictions,
            exposure: Exposure::Http,
            stripped_prefix: None,
        })
    }

    /// Returns the prefix that a router strips, and notes its middlewares that have no effect.
    fn stripped_prefix(&mut self, labels: &traefik::Labels, router: &Router<'_>) -> Option<String> {
        let mut prefix = None;
        for (setting, value) in labels.middleware_settings(router) {
            let kind = setting.split('.').next().unwrap_or_default();
            if setting == "stripprefix.prefixes" && !value.contains(',') && prefix.is_none() {
                prefix = Some(value.into());
            } else if traefik::NON_RESTRICTING_MIDDLEWARES.contains(&kind)
                && kind != "redirectscheme"
            {
                self.notes.ignore(
                    format!("{setting} of the router {}", router.name),
                    "Only Traefik itself has this middleware.",
                );
            }
        }
        prefix
    }

    fn variable_text(&self, name: &str) -> Option<&str> {
        self.env.get(name).map(String::as_str)
    }

    fn note_unpublished(&mut self, hosts: &[String], reason: &str) {
        self.notes.add(format!("{}: {} is not published: {reason}", self.name, hosts.join(",")));
    }

    fn add_route(
        &mut self,
        Route { hosts, paths, port, restrictions, exposure, stripped_prefix }: Route,
    ) {
        let port = port.unwrap_or_else(|| self.default_route_port());
        // Each route gets its own mapping, because its restrictions would close a published port.
        let at = self.port_mappings.len();
        self.port_mappings.push(PortMapping::unpublished(port, "tcp"));
        let hosts = hosts.join(",");
        self.notes.list(Topic::Routed, format!("{hosts} ({})", self.name));
        self.labels.insert(format!("HAPROXY_{at}_VHOST"), hosts);
        if exposure == Exposure::HttpsOnly {
            self.labels
                .entry(format!("HAPROXY_{at}_REDIRECT_TO_HTTPS"))
                .or_insert_with(|| "true".into());
        }
        let Restrictions { auth, networks, forward_auth, identity_headers } = restrictions;
        let path = (!paths.is_empty()).then(|| paths.join(" "));
        for (name, value) in [
            ("PATH", path),
            ("HTTP_BACKEND_PROXYPASS_PATH", stripped_prefix),
            ("AUTH", auth),
            ("BACKEND_NETWORK_ALLOWED_ACL", networks),
            ("FORWARD_AUTH", forward_auth),
            ("FORWARD_AUTH_HEADERS", identity_headers),
        ] {
            self.labels.extend(value.map(|value| (format!("HAPROXY_{at}_{name}"), value)));
        }
    }

    /// Returns the port from the proxy's settings, or else the app's first port, or else 80, like
    /// nginx-proxy.
    fn default_route_port(&mut self) -> u16 {
        let label = self.labels.iter().find(|(key, _)| key.ends_with(".loadbalancer.server.port"));
        let configured =
            label.map(|(_, port)| port.as_str()).or(self.variable_text("VIRTUAL_PORT"));
        let mapped = self.port_mappings.first().map(|mapping| mapping.container_port);
        let exposed = self.exposed.first().map(|port| port.container_port);
        configured.and_then(port_number).or(mapped).or(exposed).or(self.image_port).unwrap_or_else(
            || {
                self.notes.add(format!(
                "{}: no port is known for its hostname, so requests go to container port 80. Use \
                 `expose` to choose another",
                self.name
            ));
                80
            },
        )
    }
}

fn port_number(text: &str) -> Option<u16> {
    Some(exposed(text).ok()?.pop()?.container_port)
}

//! Translates Traefik labels and nginx-proxy variables into marathon-lb labels, which every node
//! uses to route HTTP requests.

mod backend;
mod bypasses;
mod owners;

use crate::cluster::Cluster;

use crate::draft::app::{AppDraft, PortMapping};
use crate::notes::Topic;
use crate::resolve::entry_points::{EntryPoints, Exposure};
use crate::resolve::traefik::{self, Restrictions, Router};
use crate::syntax::ports::exposed;
use backend::Backend;
use bramble_core::model::{LABEL_ENTRY_POINTS, LABEL_MIDDLEWARES, Middleware};
use std::collections::BTreeSet;

const PRIVATE_NETWORKS: [&str; 4] =
    ["127.0.0.0/8", "10.0.0.0/8", "172.16.0.0/12", "192.168.0.0/16"];
/// Maximum number of Traefik routers per container, each of which is compared with all the others.
pub(super) const ROUTERS_MAX: usize = 32;

struct Route {
    hosts: Vec<String>,
    paths: Vec<String>,
    backend: Backend,
    restrictions: Restrictions,
    exposure: Exposure,
    stripped_prefix: Option<String>,
}

/// The names that the routers of all services can use.
struct Context<'a> {
    /// The middlewares that services define for each other.
    shared: traefik::Labels,
    /// The middlewares of the cluster.
    defined: &'a BTreeSet<String>,
    services: BTreeSet<String>,
    /// The gateway of the previous release lets `/x/../admin` pass as a path of the route for `/`.
    is_upgrading: bool,
}

/// Adds marathon-lb labels for the apps' hostnames and their access restrictions.
pub(crate) fn add_all(drafts: &mut [AppDraft], cluster: &Cluster) {
    let others = cluster.apps.iter().filter(|app| drafts.iter().all(|draft| app.id != draft.id()));
    let deployed = others.map(|app| traefik::Labels::of(&app.labels).logins());
    let defined = &cluster.projects.middlewares;
    let shared = traefik::Labels::shared(
        deployed.chain(drafts.iter().map(|draft| traefik::Labels::of(&draft.labels))),
        defined,
    );
    let services =
        drafts.iter().flat_map(AppDraft::names).map(|name| name.to_lowercase()).collect();
    let context =
        Context { shared, defined, services, is_upgrading: cluster.projects.is_upgrading };
    let labels = owners::assign(drafts, cluster).into_iter();
    let labels = Vec::from_iter(labels.map(|own| own.with(&context.shared)));
    let mut services = Vec::new();
    for (draft, labels) in drafts.iter_mut().zip(&labels) {
        draft.image_port = image_port(draft, cluster);
        let routers = draft.add_routes(labels, &context);
        services.push(bypasses::Service { name: draft.name.clone(), labels, routers });
    }
    if let Some((at, error)) = bypasses::find(&services, defined) {
        drafts[at].route_error.get_or_insert(error);
    }
}

/// Returns port 80 if the image exposes it, and otherwise the lowest one, as Traefik does.
fn image_port(draft: &AppDraft, cluster: &Cluster) -> Option<u16> {
    match cluster.images.get(&draft.image).filter(|image| !image.ports.is_empty()) {
        Some(image) => image.ports.iter().copied().min_by_key(|port| (*port != 80, *port)),
        // A failed lookup must not change the route.
        None => {
            let deployed = cluster.app(&draft.id()).filter(|app| app.image() == draft.image)?;
            let mapped = deployed.port_mappings().next().and_then(|mapping| mapping.container_port);
            mapped.or_else(|| deployed.port_definitions.as_ref()?.first()?.port)
        }
    }
}

impl AppDraft {
    /// Returns the service's routers.
    fn add_routes<'a>(
        &mut self,
        traefik: &'a traefik::Labels,
        context: &Context<'_>,
    ) -> Vec<Router<'a>> {
        if let Some(label) = traefik.stream_router() {
            let name = &self.name;
            self.notes.add(format!("{name}: {label} is ignored: publish the port instead"));
        }
        let mappings = self.labels.get(LABEL_ENTRY_POINTS).map_or("", String::as_str);
        let mut routers = match EntryPoints::parse(&self.name, mappings)
            .and_then(|known| traefik.routers(&known))
        {
            Ok(routers) => routers,
            Err(error) => {
                self.route_error = Some(error);
                return Vec::new();
            }
        };
        let routes = if routers.is_empty() {
            Vec::from_iter(self.nginx_route())
        } else {
            // A router's paths are guarded by its own route only if that is published.
            let may_separate = routers.len() > 1
                && !self.is_host_network()
                && !context.is_upgrading
                && self.clone().traefik_routes(traefik, &routers, context, true).1;
            self.traefik_routes(traefik, &routers, context, may_separate).0
        };
        let mut mapped = Vec::new();
        for route in routes {
            let port = route.backend.port.unwrap_or_else(|| self.default_route_port());
            let is_taken =
                |(at, _): &(usize, Route)| self.port_mappings[*at].container_port == port;
            if self.is_host_network() && mapped.iter().any(is_taken) {
                let (name, hosts) = (&self.name, route.hosts.join(","));
                self.notes.add(format!("{name}: {hosts} is not published: on the host's network, a port has only one route"));
                continue;
            }
            // Each route gets its own mapping, because its restrictions would close a published port.
            mapped.push((self.port_mappings.len(), route));
            self.port_mappings.push(PortMapping::unpublished(port, "tcp"));
        }
        for router in routers.iter_mut().filter(|router| router.is_supported()) {
            let rule = (&router.hosts, &router.paths);
            router.is_routed = mapped.iter().any(|(_, route)| (&route.hosts, &route.paths) == rule);
        }
        for (at, route) in mapped {
            self.add_route(self.port_index(at), route);
        }
        routers
    }

    /// With `separates`, routers on one host keep their own restrictions where their paths tell them apart. Also
    /// returns whether every router has a route.
    fn traefik_routes(
        &mut self,
        labels: &traefik::Labels,
        routers: &[Router<'_>],
        context: &Context<'_>,
        separates: bool,
    ) -> (Vec<Route>, bool) {
        let mut routes: Vec<Route> = Vec::new();
        let mut is_complete = true;
        if routers.len() > ROUTERS_MAX {
            let name = &self.name;
            self.notes.add(format!("{name}: not routed: it has more than {ROUTERS_MAX} routers"));
            return (routes, false);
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
            let backend = match self.backend(labels, router, &context.services) {
                Ok(backend) => backend,
                Err(reason) => {
                    self.note_unpublished(router, &reason);
                    is_complete = false;
                    continue;
                }
            };
            let is_repeated = |route: &&mut Route| (&route.hosts, &route.paths) == (hosts, paths);
            if let Some(route) = routes.iter_mut().find(is_repeated)
                && router.is_supported()
            {
                if route.backend.port.zip(backend.port).is_some_and(|(port, own)| port != own) {
                    self.notes.add(format!(
                        "{}: the router {name} is ignored: another one has the same rule",
                        self.name
                    ));
                }
                if route.backend.port.is_none() && backend.port.is_some() {
                    route.backend = backend;
                }
                route.exposure = route.exposure.max(router.exposure);
                continue;
            }
            // A request that another router guards must not pass through this route instead.
            let is_separate = |name: &str| {
                routers.iter().any(|other| {
                    other.name == name
                        && (!other.overlaps(router)
                            || (separates && router.is_told_apart_from(other)))
                })
            };
            let included = |name: &str| !is_separate(name);
            match labels.restrictions(router, &included, context.defined) {
                Ok(restrictions) => {
                    let own = labels.restrictions(router, &|other| other == *name, context.defined);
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
                        backend,
                        restrictions,
                        exposure: router.exposure,
                        stripped_prefix: self.stripped_prefix(labels, router),
                    });
                }
                Err(reason) => {
                    self.note_unpublished(router, &reason);
                    is_complete = false;
                }
            }
        }
        (routes, is_complete)
    }

    /// Returns the nginx-proxy route. `NETWORK_ACCESS=internal` limits it to private networks.
    fn nginx_route(&self) -> Option<Route> {
        let hosts = self.variable_text("VIRTUAL_HOST")?.split(',').map(str::to_string).collect();
        let internal = self.variable_text("NETWORK_ACCESS") == Some("internal");
        let source_ranges =
            if internal { PRIVATE_NETWORKS.map(String::from).into() } else { Vec::new() };
        let restrictions =
            Restrictions { own: Middleware { source_ranges, ..<_>::default() }, ..<_>::default() };
        Some(Route {
            hosts,
            paths: Vec::new(),
            backend: Backend {
                is_tls: self.variable_text("VIRTUAL_PROTO") == Some("https"),
                ..<_>::default()
            },
            restrictions,
            exposure: Exposure::Http,
            stripped_prefix: None,
        })
    }

    /// Returns the prefix that a router strips, and notes its middlewares that have no effect.
    fn stripped_prefix(&mut self, labels: &traefik::Labels, router: &Router<'_>) -> Option<String> {
        let mut prefix = None;
        for (setting, value) in labels.middleware_settings(router) {
            if setting == "stripprefix.prefixes" && !value.contains(',') && prefix.is_none() {
                prefix = Some(value.into());
            } else if Middleware::is_non_restricting(setting)
                && !setting.starts_with("redirectscheme")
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

    fn note_unpublished(&mut self, router: &Router<'_>, reason: &str) {
        let paths = router.paths.iter().chain(&router.exact_paths).map(String::as_str);
        let requests = router.hosts.join(",") + &Vec::from_iter(paths).join(",");
        self.notes.add(format!("{}: {requests} is not published: {reason}", self.name));
    }

    fn add_route(
        &mut self,
        at: usize,
        Route { hosts, paths, backend, restrictions, exposure, stripped_prefix }: Route,
    ) {
        let hosts = hosts.join(",");
        if self.is_host_network() && restrictions != Restrictions::default() {
            self.notes.add(format!(
                "{}: the middlewares of {hosts} do not apply to clients of its port, because it uses the host's network",
                self.name
            ));
        }
        self.notes.list(Topic::Routed, format!("{hosts} ({})", self.name));
        self.labels.insert(format!("HAPROXY_{at}_VHOST"), hosts);
        if exposure == Exposure::HttpsOnly {
            self.labels
                .entry(format!("HAPROXY_{at}_REDIRECT_TO_HTTPS"))
                .or_insert_with(|| "true".into());
        }
        let shared = Vec::from_iter(restrictions.shared);
        let optional = [
            ("PATH", (!paths.is_empty()).then(|| paths.join(" "))),
            ("HTTP_BACKEND_PROXYPASS_PATH", stripped_prefix),
            (LABEL_MIDDLEWARES, (!shared.is_empty()).then(|| shared.join(","))),
            ("BACKEND_SCHEME", backend.is_tls.then(|| "https".into())),
            ("BACKEND_URL", backend.external_url),
        ];
        let given = optional.into_iter().filter_map(|(name, value)| Some((name, value?)));
        for (name, value) in given.chain(restrictions.own.route_labels()) {
            self.labels.insert(format!("HAPROXY_{at}_{name}"), value);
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

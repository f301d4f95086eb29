//! Translates access control in Traefik labels. A route is published only if all of its
//! restrictions can be enforced.

mod router;

pub(super) use router::Router;

use crate::error::TranslateError;
use crate::resolve::entry_points::{EntryPoints, Exposure};
use bramble_core::model::Middleware;
use bramble_core::services::{MiddlewareError, middleware_name, traefik_list as list};
use std::collections::{BTreeMap, BTreeSet};

/// The prefix of the labels of HTTP routers.
const ROUTERS: &str = "traefik.http.routers.";
const MIDDLEWARES: &str = "traefik.http.middlewares.";
const SERVICES: &str = "traefik.http.services.";
const SECTIONS: [&str; 4] = [ROUTERS, MIDDLEWARES, SERVICES, "traefik.http.serverstransports."];
const ROUTER_OPTIONS: [&str; 8] = [
    "rule",
    "rulesyntax",
    "entrypoints",
    "middlewares",
    "service",
    "priority",
    "tls",
    "observability",
];

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Restrictions {
    /// The combination of the middlewares that labels define.
    pub own: Middleware,
    /// The names of the cluster's middlewares.
    pub shared: BTreeSet<String>,
}

/// Traefik's labels, whose names are case-insensitive.
pub(super) struct Labels(BTreeMap<String, String>);

impl Labels {
    pub fn of<'a>(labels: impl IntoIterator<Item = (&'a String, &'a String)>) -> Self {
        let labels =
            labels.into_iter().map(|(key, value)| (key.to_lowercase(), value.trim().into()));
        Self(labels.filter(|(key, _)| key.starts_with("traefik.")).collect())
    }

    /// Keeps only the `forwardauth` middlewares, which a server usually defines for other projects.
    pub fn logins(mut self) -> Self {
        self.0.retain(|key, _| key.contains(".forwardauth."));
        self
    }

    /// Returns the middlewares that services define for each other. One that has several definitions is left out, as
    /// in Traefik, and no app can override one that the cluster has `defined`.
    pub fn shared(all: impl Iterator<Item = Labels>, defined: &BTreeSet<String>) -> Labels {
        let mut shared = BTreeMap::new();
        let mut ambiguous =
            BTreeSet::from_iter(defined.iter().map(|name| format!("{MIDDLEWARES}{name}.")));
        for (key, value) in all.flat_map(|labels| labels.0) {
            let named = key.strip_prefix(MIDDLEWARES).and_then(|rest| rest.split_once('.'));
            let Some((middleware, _)) = named else { continue };
            let prefix = format!("{MIDDLEWARES}{middleware}.");
            if shared.insert(key, value.clone()).is_some_and(|other| other != value) {
                ambiguous.insert(prefix);
            }
        }
        shared.retain(|key, _| !ambiguous.iter().any(|prefix| key.starts_with(prefix)));
        Labels(shared)
    }

    /// Adds the settings that these labels lack.
    pub fn with(mut self, shared: &Labels) -> Labels {
        for (key, value) in &shared.0 {
            self.0.entry(key.clone()).or_insert_with(|| value.clone());
        }
        self
    }

    /// Returns the routers that have a rule.
    ///
    /// # Errors
    /// A router that could be published has an unknown entry point.
    pub fn routers(
        &self,
        entry_points: &EntryPoints<'_>,
    ) -> Result<Vec<Router<'_>>, TranslateError> {
        let router = |(label, rule)| {
            let name = router_name(label);
            let router = Router::new(name, rule, self.router_setting(name, "priority"));
            let is_candidate = !router.hosts.is_empty() && !self.is_disabled();
            let names = if is_candidate { self.router_setting(name, "entrypoints") } else { None };
            let mut exposure = entry_points.exposure(name, names.unwrap_or_default())?;
            if self.requires_tls(name) {
                exposure = exposure.min(Exposure::HttpsOnly);
            }
            // Traefik answers such requests itself.
            if self.router_setting(name, "service") == Some("noop@internal") {
                exposure = Exposure::Unpublished;
            }
            Ok(Router { exposure, ..router })
        };
        let mut routers: Vec<Router<'_>> =
            self.router_labels(".rule").map(router).collect::<Result<_, TranslateError>>()?;
        let can_widen = |router: &Router<'_>| {
            router.can_widen(&routers, |other| {
                let setting = |router: &Router<'_>, key| self.router_setting(router.name, key);
                setting(other, "middlewares").is_none()
                    && setting(other, "service") == setting(router, "service")
            })
        };
        let widened =
            Vec::from_iter(routers.iter().take(super::routes::ROUTERS_MAX).map(can_widen));
        for (router, _) in routers.iter_mut().zip(widened).filter(|(_, can_widen)| *can_widen) {
            router.paths.append(&mut router.exact_paths);
        }
        Ok(routers)
    }

    /// Returns the routers that name a service which these labels do not define, each with that name.
    pub fn foreign_services(&self) -> Vec<(String, String)> {
        let named = self.router_labels(".service").map(|(label, service)| {
            (
                router_name(label).to_string(),
                service.to_lowercase().trim_end_matches("@docker").to_string(),
            )
        });
        named.filter(|(_, service)| !self.is_disabled() && !self.defines_service(service)).collect()
    }

    pub fn defines_service(&self, name: &str) -> bool {
        let prefix = format!("{SERVICES}{name}.");
        !self.is_disabled() && self.0.keys().any(|key| key.starts_with(&prefix))
    }

    /// Removes a router, and returns its labels with the middlewares that it may use.
    pub fn take_router(&mut self, name: &str) -> Labels {
        let prefix = format!("{ROUTERS}{name}.");
        let mut taken =
            BTreeMap::from_iter(self.0.extract_if(.., |key, _| key.starts_with(&prefix)));
        taken.extend(self.0.clone().into_iter().filter(|(key, _)| key.starts_with(MIDDLEWARES)));
        Labels(taken)
    }

    /// Adds another container's labels. Returns false if one of them has another value here.
    pub fn adopt(&mut self, other: Labels) -> bool {
        other.0.into_iter().all(|(key, value)| *self.0.entry(key).or_insert(value.clone()) == value)
    }

    /// Returns the settings of a router's middlewares, including those of chains.
    pub fn middleware_settings(&self, router: &Router<'_>) -> Vec<(&str, &str)> {
        let settings = |name: &str| self.options(name);
        let own = list(self.router_setting(router.name, "middlewares").unwrap_or_default())
            .flat_map(settings);
        own.flat_map(|setting| match setting {
            ("chain.middlewares", names) => list(names).flat_map(settings).collect(),
            other => vec![other],
        })
        .collect()
    }

    pub fn middlewares(&self, router: &Router<'_>) -> Option<&str> {
        self.router_setting(router.name, "middlewares")
    }

    /// Returns whether a router restricts the requests for a host or a path, as far as its middlewares are known.
    pub fn guards(&self, router: &Router<'_>, defined: &BTreeSet<String>) -> bool {
        let restricts = |name: &str| {
            let mut found = Restrictions::default();
            self.add(name, &mut found, defined, false).is_err() || found != Restrictions::default()
        };
        let is_served = match self.router_setting(router.name, "service") {
            // Traefik's dashboard has no counterpart.
            Some("api@internal") => false,
            Some("noop@internal") => true,
            _ => router.exposure != Exposure::Unpublished,
        };
        is_served
            && !self.is_disabled()
            && (!router.hosts.is_empty() || router.rule.contains("Path"))
            && list(self.middlewares(router).unwrap_or_default()).any(restricts)
    }

    /// Returns a label that Traefik would reject, or that makes a router depend on another. It may be a restriction.
    fn unknown_label(&self) -> Option<&String> {
        self.0.keys().filter(|key| key.starts_with("traefik.http.")).find(|key| {
            match key.strip_prefix(ROUTERS).map(|rest| rest.split('.').nth(1)) {
                Some(option) => option.is_none_or(|option| !ROUTER_OPTIONS.contains(&option)),
                None => !SECTIONS.iter().any(|section| key.starts_with(section)),
            }
        })
    }

    /// Returns the options of a middleware that these labels define.
    fn options(&self, middleware: &str) -> Vec<(&str, &str)> {
        let name = middleware.to_lowercase();
        let prefix = format!("{MIDDLEWARES}{}.", name.trim_end_matches("@docker"));
        let all = self.0.iter();
        all.filter_map(|(key, value)| Some((key.strip_prefix(&prefix)?, value.as_str()))).collect()
    }

    fn is_disabled(&self) -> bool {
        self.0.get("traefik.enable").is_some_and(|value| !is_true(value))
    }

    fn router_setting(&self, router: &str, key: &str) -> Option<&str> {
        self.0.get(&format!("{ROUTERS}{router}.{key}")).map(String::as_str)
    }

    /// Returns whether a router passes no plain HTTP request to its service.
    fn requires_tls(&self, router: &str) -> bool {
        let tls_options = format!("{ROUTERS}{router}.tls.");
        let has_tls_options = || self.0.keys().any(|key| key.starts_with(&tls_options));
        let setting = |middleware: &str, key: &str| {
            let name = middleware.trim_end_matches("@docker").to_lowercase();
            self.0.get(&format!("{MIDDLEWARES}{name}.{key}")).map_or("", String::as_str)
        };
        let redirects = |middleware: &str| {
            setting(middleware, "redirectscheme.scheme").eq_ignore_ascii_case("https")
                || is_true(setting(middleware, "headers.sslredirect"))
                || (setting(middleware, "redirectregex.regex").starts_with("^http://")
                    && setting(middleware, "redirectregex.replacement").starts_with("https://"))
        };
        let mut middlewares = list(self.router_setting(router, "middlewares").unwrap_or_default());
        self.router_setting(router, "tls")
            .map_or_else(has_tls_options, |tls| tls.is_empty() || is_true(tls))
            || middlewares.any(|name| {
                redirects(name) || list(setting(name, "chain.middlewares")).any(redirects)
            })
    }

    /// Returns the label of a TCP or UDP router, if there is one.
    pub fn stream_router(&self) -> Option<&String> {
        let prefixes = ["traefik.tcp.routers.", "traefik.udp.routers."];
        self.0.keys().find(|key| prefixes.iter().any(|prefix| key.starts_with(prefix)))
    }

    /// Returns the port of the service that a router names.
    pub fn port(&self, router: &Router<'_>) -> Option<&str> {
        self.router_setting(router.name, "service")?;
        self.load_balancer(router, "server.port")
    }

    /// Returns a setting of the service that a router names, or else of the first service.
    pub fn load_balancer(&self, router: &Router<'_>, key: &str) -> Option<&str> {
        let suffix = format!(".loadbalancer.{key}");
        let value = match self.router_setting(router.name, "service").map(str::to_lowercase) {
            Some(name) => {
                self.0.get(&format!("{SERVICES}{}{suffix}", name.trim_end_matches("@docker")))
            }
            None => {
                let is_setting =
                    |label: &str| label.starts_with(SERVICES) && label.ends_with(&suffix);
                self.0.iter().find_map(|(label, value)| is_setting(label).then_some(value))
            }
        };
        value.map(String::as_str)
    }

    /// Returns the router's service if one of Traefik's own files defines it.
    pub fn file_service(&self, router: &Router<'_>) -> Option<&str> {
        self.router_setting(router.name, "service").filter(|name| name.ends_with("@file"))
    }

    /// Returns the combined restrictions of the routers that are `included`, for the route that
    /// replaces `router`. `defined` has the names of the cluster's middlewares.
    ///
    /// # Errors
    /// The route must not be published. The message gives the reason and the label.
    pub fn restrictions(
        &self,
        router: &Router<'_>,
        included: &dyn Fn(&str) -> bool,
        defined: &BTreeSet<String>,
    ) -> Result<Restrictions, String> {
        if self.is_disabled() {
            return Err("traefik.enable is false".into());
        }
        if let Some(label) = self.unknown_label() {
            return Err(format!("the label {label} is unknown. Correct or remove it"));
        }
        let labels = |suffix: &'static str| {
            self.router_labels(suffix).filter(|(label, _)| included(router_name(label)))
        };
        if let Some((label, _)) = labels(".tls.options").next() {
            return Err(format!("{label} may require client certificates"));
        }
        if !router.is_supported() {
            return Err(format!(
                "{ROUTERS}{}.rule has a negation, or matchers other than Host and PathPrefix",
                router.name
            ));
        }
        let mut restrictions = Restrictions::default();
        for (label, names) in labels(".middlewares") {
            for name in list(names) {
                self.add(name, &mut restrictions, defined, false).map_err(|problem| {
                    let remedy = match problem {
                        MiddlewareError::Undefined => {
                            ". Define it with `bramble middleware set`, and deploy again"
                        }
                        _ => "",
                    };
                    format!("{label} uses '{name}', which {problem}{remedy}")
                })?;
            }
        }
        Ok(restrictions)
    }

    fn router_labels(&self, suffix: &'static str) -> impl Iterator<Item = (&str, &str)> {
        let all = self.0.iter().map(|(key, value)| (key.as_str(), value.as_str()));
        all.filter(move |(key, _)| key.starts_with(ROUTERS) && key.ends_with(suffix))
    }

    fn add(
        &self,
        name: &str,
        restrictions: &mut Restrictions,
        defined: &BTreeSet<String>,
        is_in_chain: bool,
    ) -> Result<(), MiddlewareError> {
        let mut options = self.options(name);
        if options.is_empty() {
            let shared = defined.get(&middleware_name(name)).ok_or(MiddlewareError::Undefined)?;
            restrictions.shared.insert(shared.clone());
        }
        let is_chain =
            |(option, _): &mut (&str, &str)| *option == "chain.middlewares" && !is_in_chain;
        for member in options.extract_if(.., is_chain).flat_map(|(_, names)| list(names)) {
            self.add(member, restrictions, defined, true)?;
        }
        restrictions.own.merge(Middleware::restricting(&options)?)
    }
}

fn router_name(label: &str) -> &str {
    label.trim_start_matches(ROUTERS).split('.').next().unwrap_or_default()
}

fn is_true(value: &str) -> bool {
    ["true", "t", "1"].contains(&value.to_lowercase().as_str())
}

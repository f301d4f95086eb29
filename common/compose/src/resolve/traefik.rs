//! Translates access control in Traefik labels. A route is published only if all of its
//! restrictions can be enforced.

use crate::error::TranslateError;
use crate::resolve::entry_points::{EntryPoints, Exposure};
use bramble_core::model::Middleware;
use bramble_core::services::{MiddlewareError, middleware_name, traefik_list as list};
use std::collections::{BTreeMap, BTreeSet};

/// The prefix of the labels of HTTP routers.
const ROUTERS: &str = "traefik.http.routers.";
const MIDDLEWARES: &str = "traefik.http.middlewares.";
const SERVICES: &str = "traefik.http.services.";
/// Matchers whose omission would let a route accept more requests than its rule does.
const RESTRICTING_MATCHERS: [&str; 8] =
    ["!", "ClientIP(", "Header", "Method(", "Path(", "PathRegexp(", "Query", "HostRegexp("];

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Restrictions {
    /// The combination of the middlewares that labels define.
    pub own: Middleware,
    /// The names of the cluster's middlewares.
    pub shared: BTreeSet<String>,
}

/// An HTTP router, with the arguments of its `Host` and `PathPrefix` matchers.
pub(super) struct Router<'a> {
    pub name: &'a str,
    pub rule: &'a str,
    pub hosts: Vec<String>,
    pub paths: Vec<String>,
    pub exposure: Exposure,
}

impl Router<'_> {
    /// Returns whether a route can match exactly the requests that the rule does.
    pub fn is_supported(&self) -> bool {
        !RESTRICTING_MATCHERS.iter().any(|matcher| self.rule.contains(matcher))
    }

    /// Returns whether one request may match both routers.
    pub fn overlaps(&self, other: &Router<'_>) -> bool {
        let is_open = |router: &Router<'_>| {
            router.hosts.is_empty()
                || router.hosts.iter().any(|host| host.contains('*'))
                || ["!Host", "!(", "! ", "HostRegexp("]
                    .iter()
                    .any(|matcher| router.rule.contains(matcher))
        };
        let is_shared =
            |host: &String| other.hosts.iter().any(|own| own.eq_ignore_ascii_case(host));
        is_open(self) || is_open(other) || self.hosts.iter().any(is_shared)
    }
}

/// Traefik's labels, whose names are case-insensitive.
pub(super) struct Labels(BTreeMap<String, String>);

impl Labels {
    pub fn of<'a>(labels: impl IntoIterator<Item = (&'a String, &'a String)>) -> Self {
        let labels =
            labels.into_iter().map(|(key, value)| (key.to_lowercase(), value.trim().into()));
        Self(labels.filter(|(key, _)| key.starts_with("traefik.")).collect())
    }

    /// Returns the `forwardauth` middlewares, which a server usually defines for other services. One that has
    /// several definitions is left out, as in Traefik, and no app can override one that the cluster has `defined`.
    pub fn shared(all: impl Iterator<Item = Labels>, defined: &BTreeSet<String>) -> Labels {
        let mut shared = BTreeMap::new();
        let mut ambiguous =
            BTreeSet::from_iter(defined.iter().map(|name| format!("{MIDDLEWARES}{name}.")));
        for (key, value) in all.flat_map(|labels| labels.0) {
            let Some((middleware, _)) = key.split_once(".forwardauth.") else { continue };
            let prefix = format!("{middleware}.");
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
            let hosts = arguments(rule, "Host(");
            let names = self.router_setting(name, "entrypoints");
            let names = names.filter(|_| !hosts.is_empty() && !self.is_disabled());
            let mut exposure = entry_points.exposure(name, names.unwrap_or_default())?;
            if self.requires_tls(name) {
                exposure = exposure.min(Exposure::HttpsOnly);
            }
            // Traefik answers such requests itself.
            if self.router_setting(name, "service") == Some("noop@internal") {
                exposure = Exposure::Unpublished;
            }
            Ok(Router { name, hosts, paths: arguments(rule, "PathPrefix("), rule, exposure })
        };
        self.router_labels(".rule").map(router).collect()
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
                        MiddlewareError::Undefined => ". Define it with `bramble middleware set`",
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

/// Returns the arguments of a matcher in a Traefik rule, such as `a` and `b` in ``Host(`a`, `b`)``.
fn arguments(rule: &str, function: &str) -> Vec<String> {
    let calls = rule.split(function).skip(1);
    let argument_lists = calls.filter_map(|call| call.split(')').next());
    let quoted = argument_lists.flat_map(|list| list.split(','));
    let mut texts: Vec<String> =
        quoted.map(|text| text.trim_matches([' ', '`', '"', '\'']).to_string()).collect();
    texts.retain(|text| !text.is_empty());
    texts.dedup();
    texts
}

fn is_true(value: &str) -> bool {
    ["true", "t", "1"].contains(&value.to_lowercase().as_str())
}

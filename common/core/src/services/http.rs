//! HTTP routes, configured by marathon-lb labels.

use super::ForwardAuth;
use crate::model::{AppId, AppPolicy, BackendUrl, Time};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The rules that match and rewrite requests on ports 80 and 443 for one service port.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct HttpRoute {
    /// Lowercase host names; never empty. `*.example.com` matches one label in place of the `*`.
    pub hosts: Vec<String>,
    /// Path prefixes; empty matches any path.
    pub paths: Vec<String>,
    /// Match `paths` case-insensitively.
    pub any_case: bool,
    /// Routes with a higher weight are tried first.
    pub weight: i32,
    /// Redirect plain HTTP requests to HTTPS.
    pub to_https: bool,
    /// Pin each client to a task with a cookie.
    pub sticky: bool,
    /// Send an HSTS header, so that browsers keep using TLS.
    pub hsts: bool,
    pub user: Option<HttpUser>,
    /// A gateway of the previous release admits only `user`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub other_users: Vec<HttpUser>,
    /// `None` for plain HTTP to the app's tasks.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub backend: Option<Arc<RouteBackend>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub forward_auth: Option<ForwardAuth>,
    /// The prefix to strip from the request path.
    pub strip: Option<String>,
    /// The replacement for the task's redirects to its own host, in which `\1` is the original
    /// scheme and host, `\2` the port and `\3` the path.
    pub location: Option<String>,
    /// The redirect target for requests to `/`.
    pub start: Option<String>,
    /// The secret with the certificate for HTTPS.
    pub certificate: Option<String>,
    /// The allowed client networks, unparsed; empty allows all.
    pub clients: Vec<String>,
    /// How long a request may make no progress before its response starts; `None` for the default.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub timeout_ms: Option<u64>,
    /// The age of the app. Of two routes that match equally well, the older one wins.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub since: Option<Time>,
}

/// How gateways reach the servers of a route.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct RouteBackend {
    pub tls: bool,
    /// The host that gets the requests in place of the tasks.
    pub external: Option<ExternalHost>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ExternalHost {
    pub host: String,
    pub port: u16,
    /// The SHA-256 hashes of the certificates that need no trusted CA, in hexadecimal.
    pub fingerprints: Vec<String>,
}

impl RouteBackend {
    fn of(port: AppPolicy<'_>) -> Option<Self> {
        let Some(BackendUrl { tls, host, port: number }) = port.backend_url() else {
            return port.has_tls_backend().then_some(Self { tls: true, external: None });
        };
        let external =
            ExternalHost { host, port: number, fingerprints: port.backend_fingerprints() };
        Some(Self { tls, external: Some(external) })
    }
}

/// The data with which gateways respond to an ACME HTTP challenge (RFC 8555, section 8.3).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AcmeChallenge {
    pub host: String,
    /// The thumbprint of the cluster's ACME account key.
    pub thumbprint: String,
}

impl AcmeChallenge {
    /// Returns the response to a request, if it is this challenge.
    pub fn respond(&self, host: &str, path: &str) -> Option<String> {
        let token = path.strip_prefix("/.well-known/acme-challenge/")?;
        let is_token_char = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_');
        let is_challenge =
            host == self.host && !token.is_empty() && token.chars().all(is_token_char);
        is_challenge.then(|| format!("{token}.{}", self.thumbprint))
    }
}

/// The basic authentication credentials of a route.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct HttpUser {
    pub realm: String,
    pub name: String,
    /// The hash in crypt(3) format.
    pub password: String,
}

impl HttpRoute {
    /// Returns the route of a port, if it has one.
    pub fn of(port: AppPolicy<'_>) -> Option<HttpRoute> {
        let hosts = Some(port.hosts()).filter(|hosts| !hosts.is_empty() && !port.is_disabled())?;
        let mut paths = port.paths().into_iter().peekable();
        let any_case = paths.next_if(|word| word == "-i").is_some();
        let paths: Vec<String> = paths.collect();
        let forward_auth = ForwardAuth::of(port);
        let mut users = port.credentials().into_iter().flat_map(users);
        Some(HttpRoute {
            hosts,
            // A route with a path takes precedence over a route for the whole host.
            weight: if port.weight() == 0 && !paths.is_empty() { 1 } else { port.weight() },
            paths,
            any_case,
            to_https: port.redirects_to_https(),
            sticky: port.is_sticky(),
            hsts: port.hsts(),
            user: users.next().or(forward_auth.as_ref().map(|_| ForwardAuth::lock())),
            other_users: users.collect(),
            backend: RouteBackend::of(port).map(Arc::new),
            forward_auth,
            strip: port.stripped_prefix().map(Into::into),
            location: port.location_rewrite().map(Into::into),
            start: port.root_redirect().map(Into::into),
            certificate: port.certificate().map(Into::into),
            clients: port.allowed_clients(),
            timeout_ms: port.http_timeout_ms(),
            since: None,
        })
    }

    pub fn users(&self) -> impl Iterator<Item = &HttpUser> {
        self.user.iter().chain(&self.other_users)
    }

    pub fn external_host(&self) -> Option<&ExternalHost> {
        self.backend.as_ref()?.external.as_ref()
    }

    /// Returns the length of the matched path prefix; `None` if the route does not match.
    pub fn matches(&self, path: &str) -> Option<usize> {
        let has_prefix = |prefix: &&String| {
            if self.any_case {
                path.get(..prefix.len()).is_some_and(|begin| begin.eq_ignore_ascii_case(prefix))
            } else {
                path.starts_with(prefix.as_str())
            }
        };
        if self.paths.is_empty() {
            Some(0)
        } else {
            self.paths.iter().filter(has_prefix).map(String::len).max()
        }
    }
}

/// Parses `realm:name:hash,name:hash`, and returns at least one user. A malformed value denies everybody, because the
/// label shows that the app is not public.
fn users(text: &str) -> impl Iterator<Item = HttpUser> {
    let (realm, entries) = text.split_once(':').unwrap_or((text, ""));
    entries.split(',').map(move |entry| {
        let (name, hash) = entry.trim().split_once(':').unwrap_or((entry, ""));
        HttpUser { realm: realm.into(), name: name.into(), password: hash.into() }
    })
}

/// A route with its app and target.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RouteEntry<T> {
    pub route: Arc<HttpRoute>,
    pub app: AppId,
    pub target: T,
}

/// The routes of a cluster by host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HttpRoutes<T> {
    exact: BTreeMap<String, Vec<RouteEntry<T>>>,
    /// The routes of wildcard hosts, keyed by the domain after `*.`.
    wildcard: BTreeMap<String, Vec<RouteEntry<T>>>,
}

impl HttpRoute {
    fn is_restricted(&self) -> bool {
        self.user.is_some() || self.forward_auth.is_some() || !self.clients.is_empty()
    }
}

/// Decodes a path, and resolves its dot segments and repeated slashes. Returns `None` if it can have none.
fn canonical_path(path: &str) -> Option<String> {
    if !path.contains(['%', '\\', ';']) && !path.contains("//") && !path.contains("/.") {
        return None;
    }
    let decoded = percent_encoding::percent_decode_str(path).decode_utf8_lossy();
    let mut segments = Vec::new();
    // Java servers drop a segment's parameters.
    for segment in decoded.split(['/', '\\']).map(|it| it.split(';').next().unwrap_or(it)) {
        match segment {
            "" | "." => {}
            ".." => drop(segments.pop()),
            name => segments.push(name),
        }
    }
    let is_directory = !segments.is_empty() && decoded.ends_with(['/', '.']);
    Some(format!("/{}{}", segments.join("/"), if is_directory { "/" } else { "" }))
}

impl<T> Default for HttpRoutes<T> {
    fn default() -> Self {
        Self { exact: BTreeMap::new(), wildcard: BTreeMap::new() }
    }
}

impl<T: Clone> HttpRoutes<T> {
    pub fn add(&mut self, entry: &RouteEntry<T>) {
        for host in &entry.route.hosts {
            let routes = match host.strip_prefix("*.") {
                Some(domain) => self.wildcard.entry(domain.to_string()),
                None => self.exact.entry(host.clone()),
            };
            routes.or_default().push(entry.clone());
        }
    }

    /// Sorts the routes by priority. Must be called after the last route is added.
    pub fn sort(&mut self) {
        for routes in self.exact.values_mut().chain(self.wildcard.values_mut()) {
            routes.sort_by(|first, other| {
                (other.route.weight, first.route.since, &first.app).cmp(&(
                    first.route.weight,
                    other.route.since,
                    &other.app,
                ))
            });
        }
    }

    pub fn is_empty(&self) -> bool {
        self.exact.is_empty() && self.wildcard.is_empty()
    }

    pub fn targets(&self) -> impl Iterator<Item = &T> {
        self.exact.values().chain(self.wildcard.values()).flatten().map(|entry| &entry.target)
    }

    pub fn has_host(&self, host: &str) -> bool {
        self.exact.contains_key(host) || self.wildcard_routes(host).is_some()
    }

    /// Finds the route for a request. An exact host wins over a wildcard, then the highest weight,
    /// then the longest path prefix. A path has none if a server may read it as that of another, restricted route.
    pub fn find(&self, host: &str, path: &str) -> Option<&RouteEntry<T>> {
        let found = self.find_literally(host, path)?;
        let meant = canonical_path(path).and_then(|path| self.find_literally(host, &path));
        let evades =
            meant.is_some_and(|meant| meant.route.is_restricted() && meant.route != found.route);
        (!evades).then_some(found)
    }

    fn find_literally(&self, host: &str, path: &str) -> Option<&RouteEntry<T>> {
        let exact = self.exact.get(host).and_then(|routes| Self::best_match(routes, path));
        exact.or_else(|| Self::best_match(self.wildcard_routes(host)?, path))
    }

    /// A wildcard stands for exactly one label, as it does in a certificate.
    fn wildcard_routes(&self, host: &str) -> Option<&Vec<RouteEntry<T>>> {
        let (_, domain) = host.split_once('.').filter(|(label, _)| !label.is_empty())?;
        self.wildcard.get(domain)
    }

    fn best_match<'a>(routes: &'a [RouteEntry<T>], path: &str) -> Option<&'a RouteEntry<T>> {
        let mut best: Option<(&RouteEntry<T>, usize)> = None;
        for entry in routes {
            let Some(length) = entry.route.matches(path) else { continue };
            match best {
                Some((current, _)) if current.route.weight > entry.route.weight => break,
                Some((_, current)) if current >= length => {}
                _ => best = Some((entry, length)),
            }
        }
        best.map(|(entry, _)| entry)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn route(labels: &[(&str, &str)]) -> Option<HttpRoute> {
        let labels =
            labels.iter().map(|(name, value)| (format!("HAPROXY_0_{name}"), (*value).into()));
        HttpRoute::of(AppPolicy::of(&labels.collect()).for_port(0, &BTreeMap::new()))
    }

    #[test]
    fn labels_are_parsed_as_in_marathon_lb() {
        let found = route(&[
            ("VHOST", " Shop.example.com, b.com"),
            ("PATH", "-i /Api /v2"),
            ("STICKY", "Y"),
            ("REDIRECT_TO_HTTPS", "1"),
            ("AUTH", "shop:joe:$6$salt$hash"),
        ]);
        let user =
            HttpUser { realm: "shop".into(), name: "joe".into(), password: "$6$salt$hash".into() };
        let want = HttpRoute {
            hosts: vec!["shop.example.com".into(), "b.com".into()],
            paths: vec!["/Api".into(), "/v2".into()],
            any_case: true,
            weight: 1,
            sticky: true,
            user: Some(user),
            ..HttpRoute::default()
        };
        assert_eq!(found, Some(want));
        for labels in
            [&[][..], &[("PATH", "/")], &[("VHOST", " ,")], &[("VHOST", "a"), ("ENABLED", "no")]]
        {
            assert_eq!(route(labels), None, "{labels:?}");
        }
        // A malformed label yields an empty hash, so every login is rejected.
        let secret = route(&[("VHOST", "a"), ("AUTH", "joe")]).expect("a route");
        assert_eq!(secret.user.expect("a user").password, "");
    }

    #[test]
    fn another_spelling_of_a_restricted_path_has_no_route() {
        let mut routes = HttpRoutes::default();
        for (app, labels) in
            [("/site", &[][..]), ("/admin", &[("PATH", "/admin"), ("AUTH", "joe")])]
        {
            let route = route(&[&[("VHOST", "a.com")], labels].concat()).expect("a route").into();
            routes.add(&RouteEntry { route, app: AppId::new(app), target: () });
        }
        let app = |path| routes.find("a.com", path).map(|entry| entry.app.as_str());
        for path in [
            "/%61dmin",
            "//admin",
            "/x/../admin/y",
            "/./admin",
            "/x/%2e%2e/admin",
            "/x/..;/admin",
            "/\\admin",
        ] {
            assert_eq!(app(path), None, "{path}");
        }
        assert_eq!(
            ["/a%20b", "/.well-known", "/admin/../x"].map(app),
            ["/site", "/site", "/admin"].map(Some)
        );
    }

    #[test]
    fn the_most_specific_route_wins() {
        let mut routes = HttpRoutes::default();
        let mut add = |app: &str, labels: &[(&str, &str)]| {
            let labels = [&[("VHOST", "a.com")], labels].concat();
            let route = route(&labels).expect("a route").into();
            routes.add(&RouteEntry { route, app: AppId::new(app), target: () });
        };
        add("/all", &[]);
        add("/a", &[("PATH", "/")]);
        add("/b", &[("PATH", "/api")]);
        add("/c", &[("PATH", "/api")]);
        add("/first", &[("PATH", "/api/v2"), ("BACKEND_WEIGHT", "5")]);
        routes.sort();
        let app =
            |host: &str, path: &str| routes.find(host, path).map(|entry| entry.app.to_string());
        for (path, want) in [
            ("/", "/a"),
            ("/x", "/a"),
            ("/api", "/b"),
            ("/apiary", "/b"),
            ("/api/v2/x", "/first"),
            ("*", "/all"),
        ] {
            assert_eq!(app("a.com", path).as_deref(), Some(want), "{path}");
        }
        assert_eq!(app("b.com", "/"), None);
    }

    #[test]
    fn a_wildcard_matches_one_label_and_loses_to_an_exact_host() {
        let mut routes = HttpRoutes::default();
        for (app, labels) in [
            ("/any", &[("VHOST", "*.W.test"), ("BACKEND_WEIGHT", "9")][..]),
            ("/exact", &[("VHOST", "a.w.test")]),
            ("/api", &[("VHOST", "b.w.test"), ("PATH", "/api")]),
        ] {
            let route = route(labels).expect("a route").into();
            routes.add(&RouteEntry { route, app: AppId::new(app), target: () });
        }
        routes.sort();
        for (host, path, want) in [
            ("x.w.test", "/", Some("/any")),
            ("a.w.test", "/", Some("/exact")),
            ("b.w.test", "/api", Some("/api")),
            ("b.w.test", "/", Some("/any")),
            ("w.test", "/", None),
            (".w.test", "/", None),
            ("x.y.w.test", "/", None),
            ("xw.test", "/", None),
        ] {
            assert_eq!(routes.find(host, path).map(|entry| entry.app.as_str()), want, "{host}");
            assert_eq!(routes.has_host(host), want.is_some(), "{host}");
        }
        assert_eq!(routes.targets().count(), 3);
    }
}

//! Reads Traefik's middleware options, and applies the cluster's middlewares to the routes that name them.

use super::{Cidr, ForwardAuth};
use crate::model::{App, AppId, LABEL_MIDDLEWARES, Label, Labels, Middleware, State};
use std::borrow::Cow;
use thiserror::Error;

/// The types that modify requests or responses, but do not restrict access.
const NON_RESTRICTING_TYPES: [&str; 14] = [
    "addprefix",
    "buffering",
    "circuitbreaker",
    "compress",
    "contenttype",
    "errors",
    "headers",
    "inflightreq",
    "ratelimit",
    "redirectregex",
    "redirectscheme",
    "retry",
    "stripprefix",
    "stripprefixregex",
];
/// SHA-256, SHA-512 and bcrypt.
const HASH_PREFIXES: [&str; 5] = ["$5$", "$6$", "$2a$", "$2b$", "$2y$"];

/// Each message follows the name of a middleware.
#[derive(Clone, Debug, Error, PartialEq, Eq)]
pub enum MiddlewareError {
    #[error("is not defined in the service or for the cluster, and may restrict access")]
    Undefined,
    #[error("has an invalid source range")]
    SourceRange,
    #[error("has an invalid address")]
    Address,
    #[error("has a user whose hash bramble cannot verify. Create it with `htpasswd -nB USER`")]
    Hash,
    #[error("cannot be combined with another of its kind")]
    Conflict,
    #[error("has the option {0}, which bramble cannot enforce")]
    Unenforced(String),
    #[error("has the option {0}, which belongs in the labels of a service")]
    OnlyInLabels(String),
}

/// Splits a list in one of Traefik's options.
pub fn traefik_list(text: &str) -> impl Iterator<Item = &str> {
    text.split(',').map(str::trim).filter(|item| !item.is_empty())
}

/// Returns the name of a middleware without its provider, such as `@file`.
pub fn middleware_name(reference: &str) -> String {
    reference.split_once('@').map_or(reference, |(name, _)| name).to_lowercase()
}

fn merge_field<T: Default + PartialEq>(own: &mut T, other: T) -> Result<(), MiddlewareError> {
    if *own == T::default() {
        *own = other;
    } else if other != T::default() && other != *own {
        return Err(MiddlewareError::Conflict);
    }
    Ok(())
}

impl Middleware {
    /// Whether a lowercase option, such as `headers.framedeny`, keeps no client out.
    pub fn is_non_restricting(option: &str) -> bool {
        NON_RESTRICTING_TYPES.contains(&option.split('.').next().unwrap_or_default())
    }

    /// Returns the restrictions in the options of one middleware. Their names are in lowercase.
    ///
    /// # Errors
    /// A route with this middleware must not be published.
    pub fn restricting(options: &[(&str, &str)]) -> Result<Self, MiddlewareError> {
        let has = |wanted: &str| options.iter().any(|(option, _)| *option == wanted);
        let mut middleware = Self::default();
        for &(option, value) in options {
            let items = Vec::from_iter(traefik_list(value).map(String::from));
            match option {
                "basicauth.users" => {
                    let has_known_hash = |user: &String| {
                        let hash = user.split_once(':').map_or("", |(_, hash)| hash);
                        HASH_PREFIXES.iter().any(|prefix| hash.starts_with(prefix))
                    };
                    if items.is_empty() || !items.iter().all(has_known_hash) {
                        return Err(MiddlewareError::Hash);
                    }
                    middleware.users = items;
                }
                "basicauth.realm" | "basicauth.removeheader" if has("basicauth.users") => {}
                "ipallowlist.sourcerange" | "ipwhitelist.sourcerange" => {
                    if items.is_empty() || items.iter().any(|net| Cidr::parse(net).is_none()) {
                        return Err(MiddlewareError::SourceRange);
                    }
                    merge_field(&mut middleware.source_ranges, items)?;
                }
                "forwardauth.address" => {
                    ForwardAuth::parse(value).map_err(|_| MiddlewareError::Address)?;
                    middleware.forward_auth = Some(value.into());
                }
                "forwardauth.authresponseheaders" if has("forwardauth.address") => {
                    middleware.response_headers = Some(value.into());
                }
                "forwardauth.trustforwardheader" | "forwardauth.maxresponsebodysize"
                    if has("forwardauth.address") => {}
                _ if Self::is_non_restricting(option) => {}
                _ => return Err(MiddlewareError::Unenforced(option.into())),
            }
        }
        Ok(middleware)
    }

    /// Like [`Self::restricting`], for a middleware of the cluster.
    ///
    /// # Errors
    /// An option is invalid, or changes the path. Routes that share a host also share such a middleware.
    pub fn for_cluster(options: &[(&str, &str)]) -> Result<Self, MiddlewareError> {
        let mut middleware = Self::restricting(options)?;
        for &(option, value) in options.iter().filter(|(name, _)| Self::is_non_restricting(name)) {
            match option.split_once('.').unwrap_or((option, "")) {
                ("stripprefix" | "stripprefixregex" | "addprefix", _) => {
                    return Err(MiddlewareError::OnlyInLabels(option.into()));
                }
                ("redirectscheme", "scheme") if value.eq_ignore_ascii_case("https") => {
                    middleware.redirects_to_https = true;
                }
                ("redirectscheme", "permanent") => {}
                _ => middleware.ignored.push(option.into()),
            }
        }
        Ok(middleware)
    }

    /// Adds the restrictions of another middleware.
    ///
    /// # Errors
    /// Both have different ones of the same kind.
    pub fn merge(&mut self, other: Self) -> Result<(), MiddlewareError> {
        merge_field(&mut self.users, other.users)?;
        merge_field(&mut self.source_ranges, other.source_ranges)?;
        merge_field(&mut self.forward_auth, other.forward_auth)?;
        merge_field(&mut self.response_headers, other.response_headers)
    }

    /// Returns the route labels with the same effect, without their prefix.
    pub fn route_labels(&self) -> impl Iterator<Item = (&'static str, String)> {
        let users = (!self.users.is_empty()).then(|| format!("traefik:{}", self.users.join(",")));
        let clients = (!self.source_ranges.is_empty()).then(|| self.source_ranges.join(" "));
        let labels = [
            ("AUTH", users),
            ("BACKEND_NETWORK_ALLOWED_ACL", clients),
            ("FORWARD_AUTH", self.forward_auth.clone()),
            ("FORWARD_AUTH_HEADERS", self.response_headers.clone()),
        ];
        labels.into_iter().filter_map(|(name, value)| Some((name, value?)))
    }

    fn apply(&self, labels: &mut Labels, prefix: &str) -> Result<(), MiddlewareError> {
        for (name, value) in self.route_labels() {
            merge_field(labels.entry(format!("{prefix}{name}")).or_default(), value)?;
        }
        if self.redirects_to_https {
            labels.insert(format!("{prefix}REDIRECT_TO_HTTPS"), "true".into());
        }
        Ok(())
    }
}

/// Returns the middlewares that an app names, each with the prefix of its route's labels.
fn references(app: &App) -> impl Iterator<Item = (&str, String)> {
    let lists = app.labels.iter().filter_map(|(label, names)| {
        let prefix = label.strip_suffix(LABEL_MIDDLEWARES)?;
        Label::named(label).map(|_| (prefix, names))
    });
    lists.flat_map(|(prefix, names)| {
        traefik_list(names).map(move |name| (prefix, middleware_name(name)))
    })
}

/// An app in whose labels the cluster's middlewares are written out.
pub(crate) struct ResolvedRoutes<'a> {
    pub app: Cow<'a, App>,
    /// A middleware because of which a route is disabled.
    pub failure: Option<(String, MiddlewareError)>,
}

impl State {
    pub(crate) fn resolve_middlewares<'a>(&self, app: &'a App) -> ResolvedRoutes<'a> {
        let mut resolved = ResolvedRoutes { app: Cow::Borrowed(app), failure: None };
        for (prefix, name) in references(app) {
            let labels = &mut resolved.app.to_mut().labels;
            let middleware = self.middlewares.get(&name).ok_or(MiddlewareError::Undefined);
            if let Err(error) = middleware.and_then(|found| found.apply(labels, prefix)) {
                labels.insert(format!("{prefix}ENABLED"), "false".into());
                resolved.failure = Some((name, error));
            }
        }
        resolved
    }

    /// Returns the apps with a route that names a middleware.
    pub fn middleware_users(&self, name: &str) -> impl Iterator<Item = &AppId> {
        let apps = self.apps.values().map(|record| &record.app);
        apps.filter(move |app| references(app).any(|(_, own)| own == name)).map(|app| &app.id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::services::HttpRoute;

    const USERS: (&str, &str) = ("basicauth.users", "ann:$2y$05$a, joe:$6$s$b");

    fn route(state: &State, labels: &[(&str, &str)]) -> Option<HttpRoute> {
        let mut app = App::with_defaults(AppId::new("/web"));
        for (name, value) in [("VHOST", "a.test")].iter().chain(labels) {
            app.labels.insert(format!("HAPROXY_0_{name}"), (*value).into());
        }
        HttpRoute::of(state.resolve_middlewares(&app).app.policy().for_port(0, &[].into()))
    }

    #[test]
    fn a_route_has_all_of_its_middlewares_or_is_disabled() {
        let mut state = State::default();
        let lan = [("ipallowlist.sourcerange", "10.0.0.0/8"), ("redirectscheme.scheme", "https")];
        for (name, options) in [("lan", &lan[..]), ("login", &[USERS])] {
            state.middlewares.insert(name.into(), Middleware::for_cluster(options).unwrap());
        }
        let both = route(&state, &[("MIDDLEWARES", "LAN@file, login")]).unwrap();
        assert_eq!(Vec::from_iter(both.users().map(|user| &user.name)), ["ann", "joe"]);
        assert_eq!((both.clients, both.to_https), (vec!["10.0.0.0/8".into()], true));
        assert_eq!(route(&state, &[("MIDDLEWARES", "lan,other")]), None);
        assert_eq!(route(&state, &[("MIDDLEWARES", "login"), ("AUTH", "r:eve:$6$s$c")]), None);
    }

    #[test]
    fn an_option_is_enforced_refused_or_listed_as_ignored() {
        let unenforced = |option: &str| MiddlewareError::Unenforced(option.into());
        for (option, error) in [
            (("basicauth.users", "ann:$2y$05$a,joe:$apr1$s$b"), MiddlewareError::Hash),
            (("basicauth.users", ""), MiddlewareError::Hash),
            (("basicauth.realm", "home"), unenforced("basicauth.realm")),
            (("ipallowlist.sourcerange", "lan"), MiddlewareError::SourceRange),
            (("forwardauth.address", "auth:9091"), MiddlewareError::Address),
            (("chain.middlewares", "a,b"), unenforced("chain.middlewares")),
            (("addprefix.prefix", "/a"), MiddlewareError::OnlyInLabels("addprefix.prefix".into())),
        ] {
            assert_eq!(Middleware::for_cluster(&[option]), Err(error));
        }
        let middleware = Middleware::for_cluster(&[USERS, ("compress", "true")]).unwrap();
        assert_eq!(middleware.ignored, ["compress"]);
    }
}

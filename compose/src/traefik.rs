//! Translates access control in Traefik labels. A route is published only if all of its
//! restrictions can be enforced.

use bramble_core::services::Cidr;
use std::collections::BTreeMap;

/// Middlewares that modify requests or responses but do not restrict access.
const NON_RESTRICTING_MIDDLEWARES: [&str; 14] = [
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
/// Matchers whose omission would let a route accept more requests than its rule does.
const RESTRICTING_MATCHERS: [&str; 8] =
    ["!", "ClientIP(", "Header", "Method(", "Path(", "PathRegexp(", "Query", "HostRegexp("];

/// The restrictions of a route, as values of marathon-lb's labels.
#[derive(Debug, Default)]
pub(super) struct Restrictions {
    pub auth: Option<String>,
    pub networks: Option<String>,
}

/// Traefik's labels, whose names are case-insensitive.
pub(super) struct Labels(BTreeMap<String, String>);

impl Labels {
    pub fn of<'a>(labels: impl IntoIterator<Item = (&'a String, &'a String)>) -> Self {
        let labels =
            labels.into_iter().map(|(key, value)| (key.to_lowercase(), value.trim().into()));
        Self(labels.filter(|(key, _)| key.starts_with("traefik.")).collect())
    }

    /// Returns the rule of the first router.
    pub fn rule(&self) -> Option<&str> {
        self.router_labels(".rule").next().map(|(_, rule)| rule)
    }

    /// Returns the combined restrictions of all routers, because a single route replaces them.
    ///
    /// # Errors
    /// The route must not be published. The message gives the reason and the label.
    pub fn restrictions(&self) -> Result<Restrictions, String> {
        let enabled = self.0.get("traefik.enable");
        if enabled.is_some_and(|value| !["true", "t", "1"].contains(&value.to_lowercase().as_str()))
        {
            return Err("traefik.enable is false".into());
        }
        if let Some((label, _)) = self.router_labels(".tls.options").next() {
            return Err(format!("{label} may require client certificates"));
        }
        let rule = self.router_labels(".rule").next();
        if let Some((label, _)) =
            rule.filter(|(_, rule)| RESTRICTING_MATCHERS.iter().any(|m| rule.contains(m)))
        {
            return Err(format!("{label} has matchers other than Host and PathPrefix"));
        }
        let mut restrictions = Restrictions::default();
        for (label, names) in self.router_labels(".middlewares") {
            for name in list(names) {
                let added = self.add(&name.to_lowercase(), &mut restrictions, 0);
                added.map_err(|problem| format!("{label} uses '{name}', which {problem}"))?;
            }
        }
        Ok(restrictions)
    }

    fn router_labels(&self, suffix: &'static str) -> impl Iterator<Item = (&str, &str)> {
        let all = self.0.iter().map(|(key, value)| (key.as_str(), value.as_str()));
        all.filter(move |(key, _)| {
            key.starts_with("traefik.http.routers.") && key.ends_with(suffix)
        })
    }

    fn add(
        &self,
        name: &str,
        restrictions: &mut Restrictions,
        depth: u8,
    ) -> Result<(), &'static str> {
        let prefix = format!("traefik.http.middlewares.{}.", name.trim_end_matches("@docker"));
        let settings =
            self.0.iter().filter_map(|(key, value)| Some((key.strip_prefix(&prefix)?, value)));
        let mut settings = settings.peekable();
        if settings.peek().is_none() {
            return Err("is defined outside this service and may restrict access");
        }
        for (setting, value) in settings {
            match setting {
                "basicauth.users" => set(&mut restrictions.auth, basic_auth(value)?)?,
                "basicauth.realm" | "basicauth.removeheader"
                    if self.0.contains_key(&format!("{prefix}basicauth.users")) => {}
                "ipallowlist.sourcerange" | "ipwhitelist.sourcerange" => {
                    let networks: Vec<&str> = list(value).collect();
                    if networks.is_empty() || networks.iter().any(|net| Cidr::parse(net).is_none())
                    {
                        return Err("has an invalid source range");
                    }
                    set(&mut restrictions.networks, networks.join(" "))?;
                }
                "chain.middlewares" if depth == 0 => {
                    list(value)
                        .try_for_each(|name| self.add(&name.to_lowercase(), restrictions, 1))?;
                }
                _ if NON_RESTRICTING_MIDDLEWARES
                    .contains(&setting.split('.').next().unwrap_or_default()) => {}
                _ => return Err("bramble cannot enforce"),
            }
        }
        Ok(())
    }
}

fn list(text: &str) -> impl Iterator<Item = &str> {
    text.split(',').map(str::trim).filter(|item| !item.is_empty())
}

fn set(slot: &mut Option<String>, value: String) -> Result<(), &'static str> {
    match slot.replace(value.clone()) {
        Some(previous) if previous != value => Err("cannot be combined with another of its kind"),
        _ => Ok(()),
    }
}

fn basic_auth(users: &str) -> Result<String, &'static str> {
    match users.split_once(':') {
        Some((_, hash))
            if !users.contains(',') && (hash.starts_with("$5$") || hash.starts_with("$6$")) =>
        {
            Ok(format!("traefik:{users}"))
        }
        _ => Err("bramble can enforce only with one user and a hash from `openssl passwd -6`"),
    }
}

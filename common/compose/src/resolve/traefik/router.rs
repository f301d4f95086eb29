//! The rule of a Traefik router, and its relation to the other routers of a service.

use crate::resolve::entry_points::Exposure;

/// Matchers whose omission would let a route accept more requests than its rule does.
const RESTRICTING_MATCHERS: [&str; 7] =
    ["!", "ClientIP(", "Header", "Method(", "PathRegexp(", "Query", "HostRegexp("];

/// An HTTP router, with the arguments of its `Host` and `PathPrefix` matchers.
pub(crate) struct Router<'a> {
    pub name: &'a str,
    pub rule: &'a str,
    pub hosts: Vec<String>,
    pub paths: Vec<String>,
    /// The arguments of `Path`, unless they are among `paths`.
    pub exact_paths: Vec<String>,
    pub priority: i64,
    pub exposure: Exposure,
    /// Whether a route stands for the router.
    pub is_routed: bool,
}

impl<'a> Router<'a> {
    pub fn new(name: &'a str, rule: &'a str, priority: Option<&str>) -> Self {
        let priority = priority.and_then(|text| text.parse().ok()).filter(|number| *number != 0);
        Self {
            name,
            rule,
            hosts: arguments(rule, "Host("),
            paths: arguments(rule, "PathPrefix("),
            exact_paths: arguments(rule, "Path("),
            priority: priority.unwrap_or(rule.len() as i64),
            exposure: Exposure::Unpublished,
            is_routed: false,
        }
    }

    /// Returns whether a route can stand for the rule.
    pub fn is_supported(&self) -> bool {
        self.exact_paths.is_empty() && !self.has_restricting_matcher()
    }

    fn has_restricting_matcher(&self) -> bool {
        RESTRICTING_MATCHERS.iter().any(|matcher| self.rule.contains(matcher))
    }

    fn is_open(&self) -> bool {
        self.hosts.is_empty()
            || self.hosts.iter().any(|host| host.contains('*'))
            || ["!Host", "!(", "! ", "HostRegexp("]
                .iter()
                .any(|matcher| self.rule.contains(matcher))
    }

    /// Returns whether the routers have a host in common.
    pub fn overlaps(&self, other: &Router<'_>) -> bool {
        let is_shared =
            |host: &String| other.hosts.iter().any(|own| own.eq_ignore_ascii_case(host));
        self.is_open() || other.is_open() || self.hosts.iter().any(is_shared)
    }

    /// Returns whether the rule matches each of its paths on each of its hosts, as a route does.
    fn is_plain(&self) -> bool {
        let is_grouped =
            |term: &str| !term.contains("||") || (term.starts_with('(') && term.ends_with("))"));
        let is_one_kind = |term: &str| term.contains("Host(") != term.contains("Path");
        let terms = Vec::from_iter(self.rule.split("&&").map(str::trim));
        let has_one_of_each = match terms[..] {
            [only] => is_one_kind(only),
            [first, second] => {
                [first, second].into_iter().all(|term| is_grouped(term) && is_one_kind(term))
                    && first.contains("Host(") != second.contains("Host(")
            }
            _ => false,
        };
        has_one_of_each && !self.is_open() && !self.has_restricting_matcher()
    }

    fn prefixes(&self) -> impl Iterator<Item = &str> {
        self.paths.iter().map(String::as_str).chain(self.paths.is_empty().then_some(""))
    }

    /// Returns whether the longest prefix selects between the two routes as Traefik does between the routers.
    pub fn is_told_apart_from(&self, other: &Router<'_>) -> bool {
        let is_apart =
            |own: &str, theirs: &str| match (own.starts_with(theirs), theirs.starts_with(own)) {
                (false, false) => true,
                (true, true) => false,
                (true, false) => self.priority > other.priority,
                (false, true) => {
                    other.priority > self.priority && other.exposure != Exposure::Unpublished
                }
            };
        [self, other].iter().all(|router| router.is_plain() && router.is_supported())
            && self.prefixes().all(|own| other.prefixes().all(|theirs| is_apart(own, theirs)))
    }

    /// Returns whether Traefik gives this router requests for which the gateway chooses the route of `other`.
    pub fn loses_requests_to(&self, other: &Router<'_>) -> bool {
        let mut paths = Vec::from_iter(self.paths.iter().chain(&self.exact_paths).map(|it| &**it));
        if paths.is_empty() || self.rule.contains('!') {
            paths = vec![""];
        }
        let meets = |wins_if_longer: bool| {
            let mut pairs = paths.iter().flat_map(|own| other.prefixes().map(move |it| (own, it)));
            pairs.any(|(own, theirs)| {
                theirs.starts_with(own) || (own.starts_with(theirs) && !wins_if_longer)
            })
        };
        let covers = |pattern: &str, host: &str| {
            pattern.strip_prefix('*').is_some_and(|suffix| host.ends_with(suffix))
        };
        let mut hosts = Vec::from_iter(self.hosts.iter().map(|host| host.to_lowercase()));
        if hosts.is_empty() {
            hosts.push("*".into());
        }
        let loses_on = |theirs: String| {
            hosts.iter().any(|own| {
                (*own == theirs && meets(self.is_routed))
                    || (*own != theirs && covers(own, &theirs) && meets(false))
                    || (covers(&theirs, own) && !self.is_routed && meets(false))
            })
        };
        other.is_routed
            && self.priority >= other.priority
            && other.hosts.iter().map(|host| host.to_lowercase()).any(loses_on)
    }

    /// Returns whether the exact paths can be matched as prefixes. That is safe if the further requests would
    /// otherwise go to a router for which `is_unrestricted` holds.
    pub fn can_widen(
        &self,
        all: &[Router<'_>],
        is_unrestricted: impl Fn(&Router<'_>) -> bool,
    ) -> bool {
        let others = || all.iter().filter(|other| other.name != self.name && other.overlaps(self));
        let covers = |other: &&Router<'_>| {
            let is_below = |path: &String| other.prefixes().any(|prefix| path.starts_with(prefix));
            self.exact_paths.iter().any(is_below) && other.exact_paths.is_empty()
        };
        let is_fallback = |other: &Router<'_>| {
            other.hosts == self.hosts
                && other.is_plain()
                && other.exposure >= self.exposure
                && is_unrestricted(other)
        };
        self.is_plain()
            && self.exact_paths.iter().all(|path| !path.contains('{'))
            && others().any(|other| other.paths.is_empty() && covers(&other))
            && others().filter(covers).all(is_fallback)
    }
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

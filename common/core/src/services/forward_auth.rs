//! Forward authentication: a route asks another app whether to admit each request.

use super::{HttpUser, Members, Service};
use crate::model::{AppId, AppPolicy};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The headers in which Authelia names the user.
const DEFAULT_HEADERS: [&str; 4] = ["remote-user", "remote-groups", "remote-email", "remote-name"];
const AUTHENTIK_PREFIX: &str = "x-authentik-";

/// The default value names no server, and so rejects every request.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ForwardAuth {
    /// In lowercase.
    pub host: String,
    pub port: Option<u16>,
    /// With the query.
    pub path: String,
    /// The lowercase names of the response headers that the task gets.
    pub headers: Vec<String>,
}

impl ForwardAuth {
    /// # Errors
    /// The text is not an HTTP URL without credentials.
    pub fn parse(url: &str) -> Result<ForwardAuth, String> {
        let parse = || {
            let rest = url.strip_prefix("http://").or_else(|| url.strip_prefix("https://"))?;
            let (authority, path) = rest.split_at(rest.find(['/', '?']).unwrap_or(rest.len()));
            let (host, port) = match authority.split_once(':') {
                Some((host, port)) => (host, Some(port.parse().ok()?)),
                None => (authority, None),
            };
            let is_valid = !host.is_empty()
                && host.chars().all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c))
                && path.chars().all(|c| c.is_ascii_graphic() && !"#\"<>`".contains(c));
            let path = format!("/{}", path.trim_start_matches('/'));
            is_valid.then(|| ForwardAuth {
                host: host.to_ascii_lowercase(),
                port,
                path,
                headers: Vec::new(),
            })
        };
        parse().ok_or_else(|| {
            "must be a URL, such as http://authelia:9091/api/authz/forward-auth".into()
        })
    }

    pub(super) fn of(port: AppPolicy<'_>) -> Option<ForwardAuth> {
        let auth = ForwardAuth::parse(port.forward_auth()?).unwrap_or_default();
        let listed = port.forward_auth_headers();
        let names = if listed.is_empty() { DEFAULT_HEADERS.into() } else { listed };
        Some(ForwardAuth {
            headers: names.into_iter().map(str::to_ascii_lowercase).collect(),
            ..auth
        })
    }

    /// Returns the credentials with which a gateway that does not know forward authentication rejects everyone.
    pub fn lock() -> HttpUser {
        HttpUser {
            realm: "forward authentication needs a newer bramble".into(),
            ..HttpUser::default()
        }
    }

    /// Returns whether a task might take a lowercase request header for the user's identity. CGI and its
    /// successors do not distinguish `_` from `-`.
    pub fn is_identity(&self, header: &str) -> bool {
        let header = header.replace('_', "-");
        DEFAULT_HEADERS.contains(&header.as_str())
            || header.starts_with(AUTHENTIK_PREFIX)
            || self.headers.iter().any(|name| name.replace('_', "-") == header)
    }

    /// Returns the server's app and the index of its port: a published port of a member of one of `networks`,
    /// or else the port with a route for the host. Of several apps, the one with the oldest route wins.
    pub fn server<'a>(
        &self,
        networks: &[String],
        (services, members): (&'a BTreeMap<AppId, Arc<Service>>, &Members),
    ) -> Option<(&'a AppId, usize)> {
        let has_name = |id: &AppId| {
            let mut attachments = members
                .get(id)
                .into_iter()
                .flat_map(|groups| groups.iter())
                .flat_map(|group| &group.attachments);
            attachments.any(|on| networks.contains(&on.network) && on.names.contains(&self.host))
        };
        let ports = || {
            services.iter().flat_map(|(id, service)| {
                let published =
                    service.ports.iter().enumerate().filter(|(_, port)| port.is_published());
                published.map(move |(at, port)| (id, service, at, port))
            })
        };
        let age = |port: &super::ServicePort| port.http.as_ref().map(|route| route.since);
        let by_name = ports().filter(|(id, service, at, _)| {
            let mut own =
                service.backends.iter().filter_map(|task| task.overlay.as_ref()?.ports.get(*at));
            has_name(id) && own.any(|port| *port == self.port.unwrap_or(80))
        });
        let by_route = ports().filter(|(.., port)| {
            let matches = |route: &&Arc<super::HttpRoute>| {
                route.hosts.contains(&self.host) && route.matches(&self.path).is_some()
            };
            port.http.as_ref().filter(matches).is_some()
        });
        let length = |port: &super::ServicePort| {
            port.http.as_ref().and_then(|route| route.matches(&self.path))
        };
        let found =
            by_name.min_by_key(|(.., port)| (age(port).is_none(), age(port))).or_else(|| {
                by_route.min_by_key(|(.., port)| (std::cmp::Reverse(length(port)), age(port)))
            });
        found.map(|(id, _, at, _)| (id, at))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_plain_urls_are_accepted() {
        let auth = ForwardAuth::parse("http://Auth:9091?rd=https://a.test/").unwrap();
        assert_eq!(
            (&*auth.host, auth.port, &*auth.path),
            ("auth", Some(9091), "/?rd=https://a.test/")
        );
        for url in
            ["auth:9091", "http://", "http://a:b@auth/", "http://auth:99999", "http://auth/a b"]
        {
            assert!(ForwardAuth::parse(url).is_err(), "{url}");
        }
    }
}

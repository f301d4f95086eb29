//! Chooses the proxy for outgoing requests. As in Docker, loopback addresses never use one.

use reqwest::{NoProxy, Proxy, Url};
use std::collections::BTreeSet;

const LOOPBACK: &str = "localhost,127.0.0.0/8,::1";

/// A proxy for all schemes.
#[derive(Clone, Copy)]
pub struct HttpProxy<'a> {
    pub url: &'a str,
    /// Entries as in `NO_PROXY`.
    pub exceptions: &'a [String],
}

/// Returns the proxies of the environment, or else `fallback`. The first that matches applies.
pub(super) fn proxies(
    environment: impl Fn(&str) -> Option<String>,
    fallback: Option<HttpProxy<'_>>,
) -> Vec<Proxy> {
    let variable = |name: &str| environment(name).or_else(|| environment(&name.to_lowercase()));
    let named = [(Some("http"), "HTTP_PROXY"), (Some("https"), "HTTPS_PROXY"), (None, "ALL_PROXY")];
    let mut urls = Vec::from_iter(named.into_iter().filter_map(|(scheme, name)| {
        Some((scheme, variable(name).filter(|url| Proxy::all(url).is_ok())?))
    }));
    let mut exceptions = variable("NO_PROXY").unwrap_or_default();
    if urls.is_empty()
        && let Some(fallback) = fallback
    {
        urls.push((None, fallback.url.into()));
        exceptions = fallback.exceptions.join(",");
    }
    // Docker takes `*.lan` for `.lan`.
    let exceptions = format!("{LOOPBACK},{}", exceptions.replace("*.", "."));
    let entries = Vec::from_iter(exceptions.split(',').map(|entry| split_port(entry.trim())));
    // reqwest's exceptions have no ports, so each port that they name gets a proxy of its own.
    let ports = BTreeSet::from_iter(entries.iter().map(|(_, port)| *port));
    let mut proxies = Vec::new();
    for ((scheme, url), port) in
        urls.iter().flat_map(|url| ports.iter().map(move |port| (url, *port)))
    {
        let hosts = entries.iter().filter(|(_, own)| own.is_none() || *own == port);
        let hosts = Vec::from_iter(hosts.map(|(host, _)| *host)).join(",");
        let (scheme, url, ports) = (*scheme, url.clone(), ports.clone());
        let proxy = Proxy::custom(move |target: &Url| {
            let listed = target.port_or_known_default().filter(|port| ports.contains(&Some(*port)));
            (listed == port && scheme.is_none_or(|scheme| scheme == target.scheme()))
                .then(|| url.clone())
        });
        proxies.push(proxy.no_proxy(NoProxy::from_string(&hosts)));
    }
    proxies
}

/// Returns the hosts of an entry in reqwest's syntax, and its port.
fn split_port(entry: &str) -> (&str, Option<u16>) {
    let with_port =
        entry.rsplit_once(':').filter(|(host, _)| host.ends_with(']') || !host.contains(':'));
    let (host, port) = with_port
        .and_then(|(host, port)| Some((host, Some(port.parse().ok()?))))
        .unwrap_or((entry, None));
    (if host == "*" { "*,0.0.0.0/0,::/0" } else { host.trim_matches(['[', ']']) }, port)
}

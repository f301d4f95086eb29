//! Chooses the proxy for outgoing requests. As in Docker, loopback addresses never use one.

use reqwest::{NoProxy, Proxy};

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
    let named = [
        variable("HTTP_PROXY").map(Proxy::http),
        variable("HTTPS_PROXY").map(Proxy::https),
        variable("ALL_PROXY").map(Proxy::all),
    ];
    let mut proxies: Vec<Proxy> = named.into_iter().flatten().flatten().collect();
    let mut exceptions = variable("NO_PROXY").unwrap_or_default();
    if let Some(fallback) = fallback.filter(|_| proxies.is_empty()) {
        proxies.extend(Proxy::all(fallback.url));
        exceptions = fallback.exceptions.join(",");
    }
    // Docker takes `*.lan` for `.lan`.
    let exceptions = NoProxy::from_string(&format!("{LOOPBACK},{}", exceptions.replace("*.", ".")));
    proxies.into_iter().map(|proxy| proxy.no_proxy(exceptions.clone())).collect()
}

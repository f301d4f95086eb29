//! Finds the marathon-lb labels that may restrict access, but that bramble does not apply.

use super::{AppPolicy, Label, ROUTE_PREFIX};

/// The group of the load balancers that serve clients outside the cluster.
const EXTERNAL_GROUP: &str = "external";

/// The labels whose value never restricts clients, without their prefix and port index.
const HARMLESS_LABELS: [&str; 9] = [
    "APP_ID",
    "BACKEND_HEALTHCHECK_PORT_INDEX",
    "BACKEND_HSTS_OPTIONS",
    "BACKEND_REDIRECT_HTTP_TO_HTTPS",
    "BACKEND_REDIRECT_HTTP_TO_HTTPS_WITH_PATH",
    "BALANCE",
    "MODE",
    "PORT",
    "VHOST",
];

/// The beginnings of the HAProxy directives that set only headers, timeouts, checks or the choice of a server.
const HARMLESS_DIRECTIVES: [&str; 34] = [
    "backend",
    "balance",
    "capture",
    "check",
    "compression",
    "cookie",
    "default-server",
    "errorfile",
    "frontend",
    "hash-type",
    "http-check",
    "http-request add-header",
    "http-request del-header",
    "http-request replace-header",
    "http-request replace-value",
    "http-request set-header",
    "http-response add-header",
    "http-response del-header",
    "http-response replace-header",
    "http-response replace-value",
    "http-response set-header",
    "log",
    "maxconn",
    "mode",
    "no option",
    "option",
    "reqadd",
    "reqidel",
    "retries",
    "rspadd",
    "rspidel",
    "server",
    "tcp-check",
    "timeout",
];

/// Splits a label into its port index, if it has one, and the rest.
fn split(name: &str) -> Option<(Option<usize>, &str)> {
    let rest = name.strip_prefix(ROUTE_PREFIX)?;
    let indexed =
        rest.split_once('_').and_then(|(index, rest)| Some((Some(index.parse().ok()?), rest)));
    Some(indexed.unwrap_or((None, rest)))
}

fn is_harmless_line(line: &str) -> bool {
    let words: Vec<&str> = line.split_whitespace().collect();
    let begins_with = |directive: &&str| words.starts_with(&Vec::from_iter(directive.split(' ')));
    match words[..] {
        [] | ["use_backend", "{backend}"] => true,
        ["bind", address] => address.starts_with("{bindAddr}"),
        [first, ..] => first.starts_with('#') || HARMLESS_DIRECTIVES.iter().any(begins_with),
    }
}

/// Returns whether a label has no effect in bramble, although a load balancer may keep clients out with it.
pub(super) fn may_restrict(name: &str, value: &str) -> bool {
    let Some((_, key)) = split(name) else { return false };
    match key {
        _ if Label::named(name).is_some() || value.trim().is_empty() => false,
        "GROUP" => value.split(',').all(|group| group.trim() != EXTERNAL_GROUP),
        "BIND_ADDR" => !matches!(value.trim(), "*" | "0.0.0.0" | "::"),
        // These can demand a client certificate.
        "SSL_CERT" | "BIND_OPTIONS" => value.contains("verify"),
        _ if HARMLESS_LABELS.contains(&key) || key.starts_with("DEPLOYMENT_") => false,
        _ => !value.lines().all(is_harmless_line),
    }
}

impl<'a> AppPolicy<'a> {
    /// Returns a label that may restrict this port, unless the definition says who can connect.
    pub fn unenforced_restriction(self) -> Option<&'a str> {
        if self.service().is_some() {
            return None;
        }
        let (port, _) = self.port?;
        let applies = |name: &str| match split(name) {
            Some((None, key)) => !self.has(&format!("{ROUTE_PREFIX}{port}_{key}")),
            Some((index, _)) => index == Some(port),
            None => false,
        };
        let mut labels = self.labels.iter();
        let (name, _) = labels.find(|(name, value)| may_restrict(name, value) && applies(name))?;
        Some(name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn restriction(labels: &[(&str, &str)]) -> Option<String> {
        let labels =
            labels.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect();
        AppPolicy::of(&labels).for_port(0, &[].into()).unenforced_restriction().map(String::from)
    }

    #[test]
    fn only_labels_that_may_keep_clients_out_count() {
        const OPTIONS: &str = "HAPROXY_0_BACKEND_HTTP_OPTIONS";
        for (name, value, restricts) in [
            (OPTIONS, "  option forwardfor\n  http-request deny unless { src 10.0.0.0/8 }\n", true),
            (OPTIONS, "  http-request set-header X-Port %[dst_port]\n  timeout tunnel 1h\n", false),
            ("HAPROXY_GROUP", "internal", true),
            ("HAPROXY_GROUP", "external", false),
            ("HAPROXY_0_GROUP", "internal,external", false),
            ("HAPROXY_0_BACKEND_NETWORK_ALLOWED_ACLS", "10.0.0.0/8", true),
            ("HAPROXY_0_BACKEND_NETWORK_ALLOWED_ACL", "10.0.0.0/8", false),
            ("HAPROXY_AUTH", "realm:joe:hash", true),
            ("HAPROXY_1_GROUP", "internal", false),
            ("HAPROXY_0_SSL_CERT", "/a.pem ca-file /ca.pem verify required", true),
            ("HAPROXY_0_SSL_CERT", "/a.pem", false),
            ("HAPROXY_0_BIND_ADDR", "127.0.0.1", true),
            ("HAPROXY_DEPLOYMENT_GROUP", "shop", false),
            ("OTHER", "http-request deny", false),
        ] {
            assert_eq!(restriction(&[(name, value)]).is_some(), restricts, "{name}={value}");
        }
    }

    #[test]
    fn a_more_specific_label_decides() {
        let internal = ("HAPROXY_GROUP", "internal");
        assert_eq!(restriction(&[internal, ("HAPROXY_0_GROUP", "external")]), None);
        assert_eq!(restriction(&[internal, ("BRAMBLE_SERVICE", "network")]), None);
    }
}

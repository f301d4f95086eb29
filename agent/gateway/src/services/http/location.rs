//! Rewrites a task's redirects to its own host, as marathon-lb does for `REVPROXY_PATH`.

/// Returns `template` with its backreferences expanded, or `None` if the location is relative or
/// names another host.
///
/// marathon-lb matches `(https?://HOST(:[0-9]+)?)?(/.*)`, so `\1` is the scheme, host and port,
/// `\2` is the port and `\3` is the path with its query.
pub(super) fn rewrite(
    location: &str,
    template: &str,
    is_own_host: impl Fn(&str) -> bool,
) -> Option<String> {
    let after_scheme = ["http://", "https://", "//"].iter().find_map(|scheme| {
        let (start, rest) = location.split_at_checked(scheme.len())?;
        start.eq_ignore_ascii_case(scheme).then_some(rest)
    });
    let (port, path) = match after_scheme {
        Some(rest) => {
            let (authority, path) = rest.split_at(rest.find(['/', '?', '#']).unwrap_or(rest.len()));
            let colon = authority.rfind(':').filter(|_| !authority.ends_with(']'));
            let (host, port) = authority.split_at(colon.unwrap_or(authority.len()));
            is_own_host(host).then_some((port, path))?
        }
        None => location.starts_with('/').then_some(("", location))?,
    };
    let origin = location.strip_suffix(path)?;
    let mut parts = template.split('\\');
    let mut rewritten = parts.next()?.to_string();
    for part in parts {
        rewritten.extend(match part.split_at_checked(1) {
            Some(("1", rest)) => [origin, "", rest],
            Some(("2", rest)) => [port, "", rest],
            Some(("3", rest)) => [if path.starts_with('/') { "" } else { "/" }, path, rest],
            _ => ["\\", "", part],
        });
    }
    Some(rewritten)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backreferences_are_expanded_for_the_own_host() {
        for (location, template, want) in [
            ("/login?to=/x", r"/sub\3", Some("/sub/login?to=/x")),
            ("/login", "/sub", Some("/sub")),
            ("https://A.com:8443/x", r"/sub\3", Some("/sub/x")),
            ("https://a.com:8443/x", r"\1/sub\3", Some("https://a.com:8443/sub/x")),
            ("http://a.com:81/x", r"https://b.com\2\3", Some("https://b.com:81/x")),
            ("HTTP://a.com?q", r"/sub\3", Some("/sub/?q")),
            ("/x", r"\1/a\b\3\", Some(r"/a\b/x\")),
            (r"/\1", r"/sub\3", Some(r"/sub/\1")),
            ("https://b.com/x", r"/sub\3", None),
            ("https://a.com.b.com/x", r"/sub\3", None),
            ("//b.com/x", r"/sub\3", None),
            ("login", r"/sub\3", None),
            ("", r"/sub\3", None),
        ] {
            let rewritten = rewrite(location, template, |host| host.eq_ignore_ascii_case("a.com"));
            assert_eq!(rewritten.as_deref(), want, "{location} {template}");
        }
    }
}

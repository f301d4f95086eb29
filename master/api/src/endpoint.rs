//! Finds the operation for a request's method and path.

use bramble_protocol::operations::{
    self as op, Endpoint, PathBehavior, PathParams, Resource, path,
};
use http::header::LOCATION;
use http::{HeaderMap, HeaderValue, Method, Uri};

/// The resource that matches a request's path, and the variable parts of the path.
#[derive(Clone)]
pub(crate) struct RouteMatch {
    pub(crate) resource: &'static Resource,
    pub(crate) params: PathParams,
}

/// Returns the resource that matches a request path, if any.
pub(crate) fn find(method: &Method, path: &str) -> Option<RouteMatch> {
    let mut segments = path::segments(path);
    // Before version 3, Chronos' paths had no `/v1` prefix.
    if segments.first().is_some_and(|first| first == "scheduler") {
        segments.insert(0, "v1".into());
    }
    mesos_alias(&mut segments);
    // Docker's clients may name any version of the API.
    if matches!(&segments[..], [first, version, ..] if first == "docker" && version.starts_with("v1."))
    {
        segments.remove(1);
    }
    let mut candidates = op::resources().filter(|resource| {
        resource.behavior != PathBehavior::OwnMethodsOnly || resource.endpoint(method).is_some()
    });
    candidates.find_map(|resource| {
        let params = path::match_pattern(resource.path, &segments)?;
        Some(RouteMatch { resource, params })
    })
}

/// Removes the prefix under which DC/OS' Admin Router serves Marathon or Chronos. The request is then one for the
/// target, with its permissions.
pub(crate) fn strip_service_prefix(uri: &Uri) -> Option<(&'static str, Uri)> {
    const MARATHON: &[&str] =
        &["", "ui", "v2", "ping", "metrics", "logging", "help", "api-console"];
    let services = [
        ("/marathon", MARATHON),
        ("/service/marathon", MARATHON),
        ("/service/chronos", &["", "v1/scheduler", "scheduler", "ping"]),
    ];
    services.into_iter().find_map(|(prefix, targets)| {
        let rest = uri.path().strip_prefix(prefix)?;
        let path = if rest.is_empty() { rest } else { rest.strip_prefix('/')? };
        let is_below = |target: &&str| {
            path == *target || !target.is_empty() && path.starts_with(&format!("{target}/"))
        };
        let query = uri.query().map(|query| format!("?{query}")).unwrap_or_default();
        let target = targets.iter().any(is_below).then(|| format!("/{path}{query}").parse().ok());
        Some((prefix, target??))
    })
}

/// Puts the prefix of a request before the path of a created resource's URL. A client behind a proxy that passes on
/// only this prefix could not follow it otherwise. Redirects to the web UI stay, because its pages link to `/ui/`.
pub(crate) fn restore_service_prefix(prefix: &str, headers: &mut HeaderMap) {
    let url = headers.get(LOCATION).and_then(|location| location.to_str().ok());
    let prefixed = url.and_then(|url| {
        let (origin, path) = url.split_once("/v2/")?;
        HeaderValue::try_from(format!("{origin}{prefix}/v2/{path}")).ok()
    });
    if let Some(location) = prefixed {
        headers.insert(LOCATION, location);
    }
}

/// Mesos serves the endpoints of a master with and without `/master`, and DC/OS adds `/mesos`.
fn mesos_alias(segments: &mut Vec<String>) {
    let path = segments.join("/");
    let name = path.trim_start_matches("mesos/").trim_start_matches("master/");
    let is_state = ["state.json", "state-summary", "slaves", "frameworks", "tasks", "tasks.json"]
        .contains(&&*path);
    let own = [
        "health",
        "redirect",
        "teardown",
        "roles",
        "version",
        "metrics/snapshot",
        "api/v1/scheduler",
    ];
    if is_state {
        segments.insert(0, "master".into());
    } else if own.contains(&name) {
        *segments = name.split('/').map(String::from).collect();
    }
}

impl RouteMatch {
    pub(crate) fn endpoint(&self, method: &Method) -> Option<&'static Endpoint> {
        self.resource.endpoint(method)
    }

    /// Returns the value of the `Allow` header for this path.
    pub(crate) fn allow(&self) -> String {
        let methods = self.resource.endpoints.iter().map(|endpoint| endpoint.method.as_str());
        let head = self.endpoint(&Method::HEAD).map(|_| "HEAD");
        let mut all: Vec<&str> = methods.chain(head).chain(["OPTIONS"]).collect();
        all.sort_unstable();
        all.join(", ")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use op::Requirement;

    fn matched_pattern(method: &str, path: &str) -> String {
        let method: Method = method.parse().expect("a method");
        find(&method, path).map_or_else(String::new, |matched| matched.resource.path.into())
    }

    #[test]
    fn suffixes_match_subresources_only_for_their_methods() {
        for (method, path, pattern) in [
            ("GET", "/v2/apps/tasks", "/v2/apps/{app+}"),
            ("PUT", "/v2/apps/a/tasks", "/v2/apps/{app+}/tasks"),
            ("POST", "/v2/apps/a/b/restart", "/v2/apps/{app+}/restart"),
            ("GET", "/v2/apps/a/restart", "/v2/apps/{app+}"),
            ("DELETE", "/v2/apps/a/b/restart", "/v2/apps/{app+}"),
            ("GET", "/v2/apps/g/*/tasks", "/v2/apps/{group*}/*/tasks"),
            ("GET", "/v2/groups/versions/t", "/v2/groups/{group*}/versions/{version}"),
            ("PUT", "/v2/groups/a/versions/t", "/v2/groups/{group*}"),
            ("GET", "/v2/pods/::status", "/v2/pods/::status"),
            ("GET", "/v1/bramble/agents/os", "/v1/bramble/agents/{agent+}"),
            ("GET", "/v1/bramble/agents/pi-1/os", "/v1/bramble/agents/{agent+}/os"),
            ("GET", "/v1/bramble/why", ""),
            ("GET", "/v1/bramble/tasks/logs", ""),
            ("GET", "/ui/x", "/ui/{path*}"),
            ("GET", "/scheduler/jobs", "/v1/scheduler/jobs"),
            ("PUT", "/scheduler/job/a", "/v1/scheduler/job/{job}"),
            ("PUT", "/v1/scheduler/job/success/a", "/v1/scheduler/job/success/{job}"),
            ("GET", "/v2", ""),
        ] {
            assert_eq!(matched_pattern(method, path), pattern, "{method} {path}");
        }
    }

    #[test]
    fn paths_are_unique_and_writes_require_more_than_view() {
        let mut paths: Vec<&str> = op::resources().map(|resource| resource.path).collect();
        paths.sort_unstable();
        paths.dedup();
        assert_eq!(paths.len(), op::resources().count());
        for resource in op::resources() {
            for endpoint in resource.endpoints {
                let queries = ["FindProject", "AwaitOutcome"];
                let reads = endpoint.method == Method::GET || queries.contains(&endpoint.name);
                // Plugin paths and unknown Docker paths reject every method.
                let valid = reads
                    || endpoint.requirement > Requirement::ViewAll
                    || resource.path.contains("plugin")
                    || resource.path == "/docker/{path*}";
                assert!(valid, "{} {}", endpoint.method, resource.path);
            }
        }
    }

    #[test]
    fn the_id_of_a_volume_may_contain_encoded_slashes() {
        let found = find(&Method::GET, "/v1/bramble/volumes/db%23%2Fvar%2Fdb%231/archive").unwrap();
        assert_eq!(found.resource.path, "/v1/bramble/volumes/{volume}/archive");
        assert_eq!(found.params.first(), "db#/var/db#1");
    }
}

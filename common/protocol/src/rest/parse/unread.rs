//! Finds unknown keys in a definition, such as typos or keys meant for another tool. The API
//! ignores them, as Marathon does, but the author should be warned.

use super::read::Errors;
use super::{group, pod, read_app};
use serde_json::Value;

/// Keys that appear only in responses. They are not reported, so that a response can be deployed
/// again.
const RESPONSE_ONLY_KEYS: [&str; 12] = [
    "deployments",
    "instances",
    "lastTaskFailure",
    "readinessCheckResults",
    "status",
    "taskStats",
    "tasks",
    "tasksHealthy",
    "tasksRunning",
    "tasksStaged",
    "tasksUnhealthy",
    "versionInfo",
];

/// The kind of a definition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    App,
    Pod,
    Group,
}

/// Returns the paths of all keys in a definition that the parser ignores.
pub fn unread_keys(kind: Kind, definition: &Value) -> Vec<String> {
    let mut errors = Errors { unread: Some(Default::default()), ..Errors::default() };
    match kind {
        Kind::App => drop(read_app(&mut errors, "", definition)),
        Kind::Pod => drop(pod::pod(&mut errors, "", definition)),
        Kind::Group => drop(group::group(&mut errors, "", definition)),
    }
    // Skip keys under an invalid value. They were never read, and the API reports that value as an
    // error.
    let has_error = |path: &str| errors.found.iter().any(|error| path.starts_with(&error.path));
    let is_response_only =
        |path: &str| path.rsplit('/').next().is_some_and(|key| RESPONSE_ONLY_KEYS.contains(&key));
    let unread = errors.unread.iter().flatten();
    unread.filter(|path| !is_response_only(path) && !has_error(path)).cloned().collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn misspelt_keys_are_found_wherever_they_are() {
        let app = json!({"id": "a", "instnces": 3, "cmd": null, "labels": {"any": "name"},
            "container": {"docker": {"image": "a", "pull": true}},
            "healthChecks": [{"protocol": "TCP", "maxConsecutiveFails": 3}]});
        let unread =
            ["/container/docker/pull", "/healthChecks(0)/maxConsecutiveFails", "/instnces"];
        assert_eq!(unread_keys(Kind::App, &app), unread);
        let group = json!({"id": "g", "apps": [app], "groups": [{"id": "h", "pets": []}]});
        let found = unread_keys(Kind::Group, &group);
        assert_eq!(found.len(), 4, "{found:?}");
        assert!(found.contains(&"/groups(0)/pets".to_string()), "{found:?}");
        let pod = json!({"id": "p", "containers": [{"name": "c", "exec": {}, "imag": {}}]});
        assert_eq!(unread_keys(Kind::Pod, &pod), ["/containers(0)/imag"]);
    }

    #[test]
    fn response_only_keys_are_not_reported() {
        let app = json!({"id": "/a", "tasks": [], "tasksRunning": 1, "versionInfo": {"x": 1}});
        assert_eq!(unread_keys(Kind::App, &app), [""; 0]);
    }
}

//! Adds the defaults from a node's settings to a definition before it is parsed.

use serde_json::{Map, Value};

/// Applies `--default-network-name` to unnamed container networks. `definition` can be an app, a
/// pod, a group (processed recursively) or a list of these.
pub(crate) fn name_networks(definition: &mut Value, name: &str) {
    match definition {
        Value::Array(all) => all.iter_mut().for_each(|item| name_networks(item, name)),
        Value::Object(item) => {
            let networks = item.get_mut("networks").and_then(Value::as_array_mut);
            for network in networks.into_iter().flatten().filter_map(Value::as_object_mut) {
                let mode = network.get("mode").and_then(Value::as_str).unwrap_or("container");
                if mode.eq_ignore_ascii_case("container") {
                    fill(network, "name", name);
                }
            }
            if let Some(address) = item.get_mut("ipAddress").and_then(Value::as_object_mut) {
                fill(address, "networkName", name);
            }
            for key in ["apps", "groups"] {
                if let Some(child) = item.get_mut(key) {
                    name_networks(child, name);
                }
            }
        }
        _ => {}
    }
}

fn fill(object: &mut Map<String, Value>, key: &str, name: &str) {
    if object.get(key).is_none_or(Value::is_null) {
        object.insert(key.into(), name.into());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn only_networks_without_a_name_get_one() {
        let mut group = json!({"apps": [
            {"networks": [{"mode": "container"}, {"mode": "container", "name": "own"}, {}]},
            {"networks": [{"mode": "host"}, {"mode": "container/bridge"}]}
        ], "groups": [{"apps": [{"ipAddress": {}}, {"ipAddress": null}, 7]}]});
        name_networks(&mut group, "dcos");
        let expected = json!({"apps": [
            {"networks": [
                {"mode": "container", "name": "dcos"},
                {"mode": "container", "name": "own"},
                {"name": "dcos"}
            ]},
            {"networks": [{"mode": "host"}, {"mode": "container/bridge"}]}
        ], "groups": [{"apps": [{"ipAddress": {"networkName": "dcos"}}, {"ipAddress": null}, 7]}]});
        assert_eq!(group, expected);
    }
}

//! Reads the networks of a job: from `networks`, from Chronos' `networkInfos` or `networkName`, or
//! from Docker parameters.

use super::job_reader::Reader;
use bramble_core::docker::NETWORK_MODES;
use serde_json::{Map, Value, json};

/// Sets the networks in the app definition of a job. A job that names none keeps the mode from
/// `container.network`.
pub(super) fn apply(reader: &mut Reader<'_>, definition: &mut Value) {
    let kind = container_field(reader, "type").and_then(Value::as_str);
    // Chronos reads `network` only for Docker containers.
    let is_mesos = kind.is_some_and(|kind| kind.eq_ignore_ascii_case("MESOS"));
    let mode = container_field(reader, "network").filter(|_| !is_mesos);
    let mode = mode.map(|mode| mode.as_str().unwrap_or_default().to_ascii_uppercase());
    let allows = |wanted: &str| mode.as_ref().is_none_or(|mode| mode == wanted);
    let mut networks = listed(reader);
    if let Some(first) = networks.first() {
        let wanted = match first.get("mode").and_then(Value::as_str) {
            Some("host") => "HOST",
            Some("container/bridge") => "BRIDGE",
            _ => "USER",
        };
        if !allows(wanted) {
            let message = format!("conflicts with networks. Remove it, or set it to {wanted}");
            return reader.add_error("container/network", message);
        }
    } else if allows("USER") {
        networks = network_infos(reader);
    }
    if networks.is_empty() && has_network_parameter(definition) {
        if !allows("BRIDGE") && !allows("USER") {
            return;
        }
        networks.push(json!({ "mode": "container/bridge" }));
    }
    if networks.is_empty() {
        if mode.as_deref() == Some("USER") {
            let message = r#"must name a network in USER mode, as in [{"name": "backend"}]"#;
            reader.add_error("container/networkInfos", message);
            remove_mode(definition);
        }
        return;
    }
    remove_mode(definition);
    if let Some(container) = definition.get_mut("container").and_then(Value::as_object_mut) {
        // The default port mapping would open a host port.
        container.insert("portMappings".into(), json!([]));
    }
    definition["networks"] = networks.into();
}

fn remove_mode(definition: &mut Value) {
    let docker = definition.pointer_mut("/container/docker").and_then(Value::as_object_mut);
    if let Some(docker) = docker {
        docker.remove("network");
    }
}

fn container_field<'a>(reader: &Reader<'a>, key: &str) -> Option<&'a Value> {
    let container = reader.get("container")?;
    let field = |object: &'a Value| object.get(key).filter(|value| !value.is_null());
    field(container).or_else(|| field(container.get("docker")?))
}

/// Reads `networks`, whose items are names or entries in the format of apps.
fn listed(reader: &mut Reader<'_>) -> Vec<Value> {
    let entry = |item: &Value| match item {
        Value::String(name) => json!({ "mode": "container", "name": name }),
        entry => entry.clone(),
    };
    reader.items("networks").iter().map(entry).collect()
}

/// Reads `networkInfos`, or its predecessor `networkName`.
fn network_infos(reader: &mut Reader<'_>) -> Vec<Value> {
    let infos = match container_field(reader, "networkInfos") {
        Some(Value::Array(infos)) => infos.as_slice(),
        Some(other) => {
            reader.add_error("container/networkInfos", format!("must be a list, not {other}"));
            &[]
        }
        None => &[],
    };
    let name = container_field(reader, "networkName").filter(|name| *name != "");
    if let (Some(name), []) = (name, infos) {
        return vec![json!({ "mode": "container", "name": name })];
    }
    let pair = |label: &Value| {
        Some((label.get("key")?.as_str()?.to_string(), label.get("value")?.clone()))
    };
    let entry = |info: &Value| {
        let labels = match &info["labels"] {
            Value::Object(labels) => labels.clone(),
            labels => {
                labels.as_array().into_iter().flatten().filter_map(pair).collect::<Map<_, _>>()
            }
        };
        json!({ "mode": "container", "name": info["name"], "labels": labels })
    };
    infos.iter().map(entry).collect()
}

/// Returns whether a Docker parameter names a network.
fn has_network_parameter(definition: &Value) -> bool {
    let parameters = definition.pointer("/container/docker/parameters").and_then(Value::as_array);
    parameters.into_iter().flatten().any(|parameter| {
        let text = |key: &str| parameter.get(key).and_then(Value::as_str).unwrap_or_default();
        ["net", "network"].contains(&text("key").trim_start_matches('-'))
            && !NETWORK_MODES.contains(&text("value"))
    })
}

#[cfg(test)]
mod tests {
    use super::super::job::{Dialect, JobRequest, job};
    use super::super::job_fields::unknown;
    use crate::chronos::JobView;
    use bramble_core::model::{JobRecord, Time};
    use serde_json::{Value, json};

    fn parse(body: &Value) -> Result<JobRecord, String> {
        assert_eq!(unknown(body), []);
        let parsed = job(body, Dialect::Native, Time(1), |_| None);
        let JobRequest { job, next, left, counts } = parsed.map_err(|e| format!("{e:?}"))?;
        let (succeeded_parents, runs, skips) = Default::default();
        Ok(JobRecord { job, next, left, counts, succeeded_parents, runs, skips })
    }

    fn body(mut container: Value, networks: Value) -> Value {
        container["image"] = "tool".into();
        json!({"name": "a", "command": "true", "container": container, "networks": networks})
    }

    #[test]
    fn every_form_joins_its_networks_and_survives_a_round_trip() {
        let parameters = json!([{"key": "net", "value": "a"}]);
        let labels = json!([{"key": "BRAMBLE_ALIASES", "value": "x"}]);
        let infos = json!([{"name": "a", "labels": labels}, {"name": "b"}]);
        for (container, networks, want) in [
            (json!({"parameters": parameters}), json!(null), "a"),
            (json!({"network": "BRIDGE", "parameters": parameters}), json!(null), "a"),
            (json!({"network": "USER", "parameters": parameters}), json!(null), "a"),
            (json!({"network": "USER", "networkInfos": infos}), json!(null), "a=x b"),
            (json!({"network": "USER", "networkName": "a"}), json!(null), "a"),
            (json!({"type": "MESOS", "networkInfos": infos}), json!(null), "a=x b"),
            (json!({"network": "HOST", "networkInfos": infos}), json!(null), ""),
            (json!({}), json!(["a", {"name": "b", "labels": {"BRAMBLE_ALIASES": "y"}}]), "a b=y"),
            (json!({}), json!([]), ""),
        ] {
            let body = body(container, networks);
            let record = parse(&body).unwrap();
            let joined = record.job.app.attachments().into_iter().map(|attachment| {
                let parts = [attachment.network].into_iter().chain(attachment.names);
                parts.collect::<Vec<_>>().join("=")
            });
            assert_eq!(joined.collect::<Vec<_>>().join(" "), want, "{body}");
            assert!(record.job.app.port_mappings().is_empty(), "{body}");
            let again = parse(&json!(JobView::of(&record))).unwrap();
            assert_eq!(again.job.app, record.job.app, "{body}");
        }
    }

    #[test]
    fn errors_name_fields_of_the_job() {
        let parameters = json!([{"key": "network", "value": "a"}]);
        for (container, networks, want) in [
            (json!({"network": "USER"}), json!(null), "/container/networkInfos"),
            (json!({"networkInfos": [{"name": "a b"}]}), json!(null), "/container/networkInfos(0)"),
            (json!({"network": "HOST", "parameters": parameters}), json!(null), "Use BRIDGE"),
            (json!({"network": "HOST"}), json!(["a"]), "set it to USER"),
            (json!({}), json!("a"), "must be a list"),
            (json!({}), json!(["a b"]), "/networks(0)/name"),
        ] {
            let error = parse(&body(container, networks)).map(|_| ()).unwrap_err();
            assert!(error.contains(want), "{error}");
        }
    }
}

//! Reads definition files for `deploy`. A file contains an app, a pod, a group, an array of apps or
//! jobs, either written by hand or saved from an API response.

use super::compose_files::InputFile;
use crate::api::Client;
use crate::commands::workloads::groups::previous_count;
use crate::output::note;
use anyhow::{Context, Result, bail};
use bramble_core::model::{LABEL_AUTOSCALE_IDLE, LABEL_GLOBAL, LABEL_PROJECT, label_warning};
use bramble_core::services::Vip;
use bramble_protocol::json;
use bramble_protocol::rest::parse::{Kind, unread_keys};
use http::StatusCode;
use serde_json::Value;

/// The parsed contents of a definition file.
#[derive(Debug, PartialEq)]
pub enum Definition {
    One {
        kind: Kind,
        id: String,
        body: Value,
    },
    Apps(Value),
    /// Jobs in the Chronos JSON format.
    Jobs(Vec<Value>),
}

/// # Errors
/// The file cannot be parsed, or defines nothing. The error names the file and suggests a fix.
pub fn read(file: &InputFile) -> Result<Definition> {
    let source = file.source();
    let value =
        json::read(file.text.as_bytes()).with_context(|| format!("{source} is not JSON"))?;
    classify(strip_envelope(value)).with_context(|| source.to_string())
}

/// Returns a warning for each malformed VIP label of an app's ports.
fn vip_warnings(app: &Value) -> Vec<String> {
    let lists = ["/portDefinitions", "/container/portMappings", "/container/docker/portMappings"];
    let ports = lists.into_iter().filter_map(|list| app.pointer(list)?.as_array()).flatten();
    let labels = ports.filter_map(|port| port["labels"].as_object()).flatten();
    labels.filter_map(|(label, value)| Vip::label_warning(label, value.as_str()?)).collect()
}

/// Removes the `{"app": ...}` or `{"apps": [...]}` envelope of an API response.
fn strip_envelope(mut value: Value) -> Value {
    let only_key = value.as_object().filter(|all| all.len() == 1).and_then(|all| all.keys().next());
    match only_key.map(String::as_str) {
        Some("app") => value["app"].take(),
        Some("apps") => value["apps"].take(),
        _ => value,
    }
}

/// Returns whether a definition describes a job, based on keys that apps do not have.
fn is_job(value: &Value) -> bool {
    let has = |key: &str| value.get(key).is_some_and(|value| !value.is_null());
    has("name") && !has("id") && ["schedule", "parents", "command"].into_iter().any(has)
}

pub fn classify(value: Value) -> Result<Definition> {
    if value.get(0).unwrap_or(&value).get("run").is_some_and(Value::is_object) {
        bail!(bramble_protocol::chronos::NO_METRONOME);
    }
    match value {
        Value::Array(jobs) if !jobs.is_empty() && jobs.iter().all(is_job) => {
            let names: Vec<&Value> = jobs.iter().filter_map(|job| job.get("name")).collect();
            if let Some(at) = (1..names.len()).find(|at| names[..*at].contains(&names[*at])) {
                bail!("duplicate job name {}", names[at]);
            }
            return Ok(Definition::Jobs(jobs));
        }
        Value::Array(items) if items.iter().any(is_job) => {
            bail!("jobs cannot be mixed with other definitions; move them to a separate file")
        }
        job if is_job(&job) => return Ok(Definition::Jobs(vec![job])),
        _ => {}
    }
    let kind = match &value {
        Value::Array(items) => {
            for (i, item) in items.iter().enumerate() {
                if kind_of(item) != Kind::App {
                    bail!("array item {} is not an app; move it to a separate file", i + 1);
                }
                if item.get("id").and_then(Value::as_str).is_none() {
                    bail!("array item {} has no \"id\"", i + 1);
                }
            }
            return Ok(Definition::Apps(value));
        }
        Value::Object(_) => kind_of(&value),
        _ => bail!("expected an app, pod, group or array of apps"),
    };
    let Some(id) = value.get("id").and_then(Value::as_str).map(str::to_string) else {
        let noun = match kind {
            Kind::App => "app",
            Kind::Pod => "pod",
            Kind::Group => "group",
        };
        bail!("the {noun} has no \"id\"");
    };
    Ok(Definition::One { kind, id, body: value })
}

/// Infers the kind of a definition from the keys that are unique to each kind.
fn kind_of(value: &Value) -> Kind {
    if value.get("containers").is_some() {
        Kind::Pod
    } else if value.get("apps").is_some() || value.get("groups").is_some() {
        Kind::Group
    } else {
        Kind::App
    }
}

impl Definition {
    /// Prints the keys and labels that have no effect.
    pub fn warn(&mut self, source: &str) {
        for key in self.unknown_keys() {
            note!("warning: {source}: ignoring unknown key {key}");
        }
        for (id, app) in self.apps() {
            let labels = app.get("labels").and_then(Value::as_object).into_iter().flatten();
            let of_labels = labels.filter_map(|(name, value)| {
                label_warning(name, value.as_str().unwrap_or_default())
            });
            of_labels
                .chain(vip_warnings(app))
                .for_each(|warning| note!("warning: {source}: {id}: {warning}"));
        }
    }

    fn unknown_keys(&self) -> Vec<String> {
        match self {
            Definition::One { kind, body, .. } => unread_keys(*kind, body),
            Definition::Jobs(_) => Vec::new(),
            Definition::Apps(apps) => {
                let apps = apps.as_array().into_iter().flatten().enumerate();
                let keys = apps.map(|(i, app)| (i, unread_keys(Kind::App, app)));
                keys.flat_map(|(i, keys)| keys.into_iter().map(move |key| format!("/({i}){key}")))
                    .collect()
            }
        }
    }

    /// Returns every app in the definition, with its absolute ID.
    pub fn apps(&mut self) -> Vec<(String, &mut Value)> {
        match self {
            Definition::One { kind: Kind::App, id, body } => vec![(resolve_id("", id), body)],
            Definition::One { kind: Kind::Pod, .. } | Definition::Jobs(_) => Vec::new(),
            Definition::One { kind: Kind::Group, body, .. } => apps_of_group("", body),
            Definition::Apps(apps) => apps_in("", apps),
        }
    }

    /// Fills in the current instance count for apps without `instances`, because `scale` may have
    /// changed it after the file was written. A stopped service of a project starts again.
    ///
    /// # Errors
    /// The API request fails.
    pub async fn preserve_instance_counts(&mut self, client: &Client) -> Result<()> {
        for (id, app) in self.apps().into_iter().filter(|(_, app)| app["instances"].is_null()) {
            let labels = &app["labels"];
            let is_service = labels[LABEL_PROJECT].is_string()
                && labels[LABEL_AUTOSCALE_IDLE].is_null()
                && labels[LABEL_GLOBAL].is_null();
            match desired_instance_count(client, &id).await? {
                Some(0) if is_service => {
                    app["instances"] = previous_count(client, &id).await?.into()
                }
                Some(count) => app["instances"] = count.into(),
                None => {}
            }
        }
        Ok(())
    }
}

/// Returns an app's desired instance count, or `None` if the app does not exist.
async fn desired_instance_count(client: &Client, id: &str) -> Result<Option<u64>> {
    match client.app(id).await {
        Ok(response) => Ok(response.parse()?.app.map(|app| app.instances)),
        Err(error) if error.status() == Some(StatusCode::NOT_FOUND) => Ok(None),
        Err(error) => Err(error.into()),
    }
}

/// Resolves an ID relative to its group. `base` must not have a trailing slash.
fn resolve_id(base: &str, id: &str) -> String {
    if id.starts_with('/') { id.into() } else { format!("{base}/{id}") }
}

fn apps_in<'a>(base: &str, apps: &'a mut Value) -> Vec<(String, &'a mut Value)> {
    let apps = apps.as_array_mut().into_iter().flatten();
    let id = |app: &Value| app.get("id").and_then(Value::as_str).map(|id| resolve_id(base, id));
    apps.filter_map(|app| Some((id(app)?, app))).collect()
}

fn apps_of_group<'a>(base: &str, group: &'a mut Value) -> Vec<(String, &'a mut Value)> {
    let id = group.get("id").and_then(Value::as_str).unwrap_or_default();
    let base = resolve_id(base, id).trim_end_matches('/').to_string();
    let mut all = Vec::new();
    for (key, value) in group.as_object_mut().into_iter().flatten() {
        match key.as_str() {
            "apps" => all.extend(apps_in(&base, value)),
            "groups" => {
                let groups = value.as_array_mut().into_iter().flatten();
                all.extend(groups.flat_map(|group| apps_of_group(&base, group)));
            }
            _ => {}
        }
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn classifies_files_by_content() {
        let kind = |value: Value| match classify(strip_envelope(value)) {
            Ok(Definition::One { kind, id, .. }) => format!("{kind:?} {id}"),
            Ok(Definition::Apps(apps)) => format!("{}", apps.as_array().unwrap().len()),
            Ok(Definition::Jobs(jobs)) => {
                let names = jobs.iter().map(|job| job["name"].as_str().unwrap());
                format!("jobs {}", names.collect::<Vec<_>>().join(" "))
            }
            Err(error) => error.to_string(),
        };
        for (value, expected) in [
            (json!({"id": "a", "cmd": "x"}), "App a"),
            (json!({"app": {"id": "/a", "cmd": "x"}}), "App /a"),
            (json!({"id": "p", "containers": []}), "Pod p"),
            (json!({"id": "/g", "apps": []}), "Group /g"),
            (json!({"id": "/g", "groups": []}), "Group /g"),
            (json!([{"id": "a"}, {"id": "b"}]), "2"),
            (json!({"name": "a", "schedule": "@daily"}), "jobs a"),
            (
                json!([{"name": "c", "parents": ["b", "x"]}, {"name": "b", "parents": ["a"]},
                    {"name": "a", "schedule": "@daily"}]),
                "jobs c b a",
            ),
            (json!({"apps": [{"id": "a"}]}), "1"),
            (json!({"cmd": "x"}), "the app has no \"id\""),
            (json!([{"id": "a"}, {}]), "array item 2 has no \"id\""),
            (
                json!([{"id": "p", "containers": []}]),
                "array item 1 is not an app; move it to a separate file",
            ),
            (json!(3), "expected an app, pod, group or array of apps"),
        ] {
            assert_eq!(kind(value.clone()), expected, "{value}");
        }
    }

    #[test]
    fn apps_in_groups_have_absolute_ids() {
        let group = json!({"id": "shop", "apps": [{"id": "web"}, {"id": "/shop/db"}],
            "groups": [{"id": "in", "apps": [{"id": "a"}]}]});
        for (value, expected) in [
            (group, vec!["/shop/db", "/shop/in/a", "/shop/web"]),
            (json!({"id": "/", "apps": [{"id": "a"}]}), vec!["/a"]),
            (json!([{"id": "a"}, {"id": "/b/c"}]), vec!["/a", "/b/c"]),
        ] {
            let mut definition = classify(value).unwrap();
            let mut ids: Vec<String> = definition.apps().into_iter().map(|(id, _)| id).collect();
            ids.sort();
            assert_eq!(ids, expected);
        }
    }

    #[test]
    fn only_malformed_vips_get_a_warning() {
        let labels = json!({"VIP_0": "/db:5432", "VIP_1": "/db:99999", "other": "x"});
        let warnings = vip_warnings(&json!({"portDefinitions": [{"labels": labels}]}));
        assert!(matches!(&warnings[..], [only] if only.starts_with("VIP_1 ")), "{warnings:?}");
    }
}

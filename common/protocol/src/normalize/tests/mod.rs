//! Tests app id resolution, and definitions from other projects and from Marathon 0.7 (2015).

mod rules;

use super::*;
use crate::rest::app::canonical;
use crate::rest::classic::{classic, is_classic};
use crate::rest::parse::{app_update, app_updates};
use crate::timestamp;
use serde_json::{Value, json};
use std::path::PathBuf;

const NOW: Time = Time(1_423_136_731_026);

fn fixtures(kind: &str) -> Vec<(String, String)> {
    let folder =
        PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("src/normalize/fixtures").join(kind);
    let mut samples: Vec<(String, String)> = std::fs::read_dir(folder)
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .filter(|path| path.extension().is_some_and(|e| e == "json"))
        .map(|path| {
            let text = std::fs::read_to_string(&path).unwrap();
            (path.file_stem().unwrap().to_str().unwrap().to_string(), text)
        })
        .collect();
    samples.sort();
    assert!(!samples.is_empty());
    samples
}

fn create(body: &Value) -> Result<App, Vec<FieldError>> {
    let update = app_update(body)?;
    let id = resolve_id(update.id.given().expect("an id"), "/").map_err(|e| vec![e])?;
    normalize(&update, id, None, NOW)
}

fn change(base: &App, body: &Value) -> Result<App, Vec<FieldError>> {
    normalize(&app_update(body)?, base.id.clone(), Some(base), NOW.plus_ms(5))
}

/// Every app of a sample, also those inside groups and arrays, with its id resolved.
fn apps_of(value: &Value, group: &str) -> Vec<(String, Value)> {
    if let Some(list) = value.as_array() {
        return list.iter().flat_map(|v| apps_of(v, group)).collect();
    }
    let id = value["id"].as_str().unwrap();
    let is_group = value.get("apps").is_some() || value.get("groups").is_some();
    if !is_group {
        return vec![(resolve_id(id, group).unwrap().to_string(), value.clone())];
    }
    let path = resolve_id(id, group).unwrap().to_string();
    let members = ["apps", "groups"].into_iter().filter_map(|key| value[key].as_array());
    members.flatten().flat_map(|v| apps_of(v, &path)).collect()
}

#[test]
fn samples_are_valid_and_survive_a_round_trip() {
    let mut count = 0;
    for (name, text) in fixtures("samples") {
        let sample: Value = serde_json::from_str(&text).unwrap();
        if name == "raml-app-full" {
            assert!(create(&sample).is_err(), "{name} has mutually exclusive fields");
            continue;
        }
        for (id, body) in apps_of(&sample, "/") {
            let update = app_update(&body).unwrap_or_else(|e| panic!("{name}: {e:?}"));
            let app = normalize(&update, AppId::new(id), None, NOW)
                .unwrap_or_else(|e| panic!("{name}: {e:?}"));
            assert_eq!(validate::validate(&app), [], "{name}");
            let serialized = serde_json::to_value(canonical(&app)).unwrap();
            assert_eq!(create(&serialized).unwrap(), app, "{name}: {serialized}");
            assert_eq!(change(&app, &json!({})).unwrap().config(), app.config(), "{name}");
            assert_eq!(
                change(&app, &without_server_fields(&serialized)).unwrap().config(),
                app.config()
            );
            count += 1;
        }
    }
    assert_eq!(count, 26);
}

/// Removes the fields that the server sets, as a client does in a read-modify-write cycle.
fn without_server_fields(serialized: &Value) -> Value {
    let mut body = serialized.clone();
    for key in ["version", "versionInfo"] {
        body.as_object_mut().unwrap().remove(key);
    }
    body
}

#[test]
fn the_full_example_reports_all_conflicting_fields() {
    let (_, text) =
        fixtures("samples").into_iter().find(|(name, _)| name == "raml-app-full").unwrap();
    let errors = create(&serde_json::from_str(&text).unwrap()).unwrap_err();
    let actual: Vec<(&str, &str)> =
        errors.iter().map(|e| (e.path.as_str(), e.errors[0].as_str())).collect();
    assert_eq!(
        actual,
        [
            ("/", "cannot specify both an IP address and port"),
            ("/ipAddress", "ipAddress/discovery is not allowed for Docker containers"),
        ]
    );
}

#[test]
fn legacy_and_canonical_forms_are_equivalent() {
    let read = |name: &str| {
        let (_, text) = fixtures("samples").into_iter().find(|(n, _)| n == name).unwrap();
        create(&serde_json::from_str(&text).unwrap()).unwrap()
    };
    let (old, new) = (read("mlb-nginx-old"), read("mlb-nginx-15"));
    assert_eq!(old.networks, [Network::Bridge]);
    assert_eq!(old.networks, new.networks);
    assert_eq!(old.container, new.container);
    assert_eq!(old.port_definitions, new.port_definitions);
}

#[test]
fn classic_requests_get_the_old_form_byte_for_byte() {
    let mut count = 0;
    for (name, text) in fixtures("classic") {
        let request: Value = serde_json::from_str(&text).unwrap();
        assert!(is_classic(&request), "{name}");
        let app = create(&request).unwrap_or_else(|e| panic!("{name}: {e:?}"));
        // One definition uses an unsupported option, which must be rejected in every form.
        let errors = validate::validate(&app);
        let unknown = errors.iter().all(|error| error.message.contains("\"volumes-from\""));
        assert!(unknown && errors.len() <= 1, "{name}: {errors:?}");
        let folder =
            PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("src/normalize/fixtures/classic");
        let reply = std::fs::read_to_string(folder.join(format!("{name}.reply"))).unwrap();
        assert_eq!(classic(&app, &request), reply, "{name}");
        count += 1;
    }
    assert_eq!(count, 21);
}

#[test]
fn ids_resolve_as_paths() {
    let valid = [
        ("web", "/", "/web"),
        ("/web", "/prod", "/web"),
        ("web", "/prod", "/prod/web"),
        ("./web", "/prod", "/prod/web"),
        ("../web", "/prod/eu", "/prod/web"),
        ("//a//b/", "/", "/a/b"),
        ("a.b-c.1", "/", "/a.b-c.1"),
    ];
    for (text, base, expected) in valid {
        assert_eq!(resolve_id(text, base).unwrap().to_string(), expected);
    }
    let pattern = "must fully match regular expression \
        '^(([a-z0-9]|[a-z0-9][a-z0-9\\-]*[a-z0-9])\\.)*([a-z0-9]|[a-z0-9][a-z0-9\\-]*[a-z0-9])|(\\.|\\.\\.)$'";
    let long_id = "a".repeat(10_000);
    let invalid = [
        ("Web", pattern),
        ("a_b", pattern),
        ("-a", pattern),
        ("a-", pattern),
        ("a..b", pattern),
        ("a b", pattern),
        ("", "must not be root"),
        ("/", "must not be root"),
        ("a/../..", "must not be root"),
        ("a/restart", "must not end with any of: restart, tasks, versions"),
        ("versions", "must not end with any of: restart, tasks, versions"),
        (&long_id, "must be at most 180 characters long, but has 10000"),
    ];
    for (text, message) in invalid {
        let error = resolve_id(text, "/").unwrap_err();
        assert_eq!((error.path.as_str(), error.errors[0].as_str()), ("/id", message), "{text:.20}");
    }
}

//! Generates the OpenAPI description of `/v1/bramble` from the endpoint table, the table of
//! operations and the Rust types.

mod content;
mod operations;
mod validation;

pub(super) use validation::check_response;

use super::endpoint::{Endpoint, Requirement, Resource};
use super::endpoints;
use bramble_protocol::native::ErrorResponse;
use content::Content;
use http::StatusCode;
use operations::{OPERATIONS, Query};
use schemars::generate::SchemaSettings;
use schemars::transform::{RecursiveTransform, ReplaceBoolSchemas};
use schemars::{Schema, SchemaGenerator};
use serde_json::{Map, Value, json};
use std::collections::{BTreeMap, BTreeSet};

const PREFIX: &str = "/v1/bramble/";

/// Converts a pattern of the endpoint table to an OpenAPI path.
fn template(pattern: &str) -> String {
    pattern.replace(['+', '*'], "")
}

fn permission(endpoint: &Endpoint) -> &'static str {
    match endpoint.requirement {
        Requirement::View => {
            "Requires the view role. The response is filtered to the user's groups."
        }
        Requirement::ViewAll => "Requires the view role for the whole cluster.",
        Requirement::Own => "Available to every user.",
        Requirement::Change => "Requires the operate role for everything that the request changes.",
        Requirement::Operate => {
            "Requires the operate role for the resource's group, or for the whole cluster if it has none."
        }
        Requirement::Admin => "Requires the admin role.",
        Requirement::Trusted | Requirement::VerifiedAdmin => {
            "Requires the admin role or a local client, even with --open-api."
        }
        Requirement::LocalOnly => "Available only to clients on the node.",
        Requirement::Root => "Available only through the node's Unix socket.",
    }
}

fn operation(path: &str, endpoint: &Endpoint, generator: &mut SchemaGenerator) -> (String, Value) {
    let route = format!("{} /{}", endpoint.method, path.trim_start_matches(PREFIX));
    assert!(!endpoint.summary.is_empty(), "{route} needs a doc comment in endpoints.rs");
    let found = OPERATIONS.iter().find(|operation| operation.route == route);
    let described = found.unwrap_or_else(|| panic!("{route} is missing from operations.rs"));
    let mut operation = json!({
        "operationId": described.id,
        "summary": endpoint.summary.trim(),
        "description": permission(endpoint),
    });
    if !described.query.is_empty() {
        operation["parameters"] = described.query.iter().map(query_parameter).collect();
    }
    if let Some(content) = described.body.and_then(|describe| describe(generator)) {
        operation["requestBody"] = json!({"required": true, "content": content});
    }
    for (status, describe) in described.responses {
        let mut response =
            json!({"description": StatusCode::from_u16(*status).unwrap().canonical_reason()});
        if let Some(content) = describe(generator) {
            response["content"] = content;
        }
        operation["responses"][status.to_string()] = response;
    }
    operation["responses"]["default"] = json!({"$ref": "#/components/responses/Error"});
    (endpoint.method.as_str().to_lowercase(), operation)
}

fn query_parameter((name, kind): &(&str, Query)) -> Value {
    let schema = match kind {
        Query::Flag => json!({"type": "boolean"}),
        Query::Number => json!({"type": "integer", "minimum": 0}),
        Query::String | Query::Required => json!({"type": "string"}),
        Query::List => json!({"type": "array", "items": {"type": "string"}}),
    };
    json!({"name": name, "in": "query", "required": *kind == Query::Required, "schema": schema})
}

fn path_parameter(segment: &str) -> Option<Value> {
    let pattern = segment.strip_prefix('{')?.strip_suffix('}')?;
    let name = pattern.trim_end_matches(['+', '*']);
    let mut parameter =
        json!({"name": name, "in": "path", "required": true, "schema": {"type": "string"}});
    if name != pattern {
        parameter["description"] = json!("May contain slashes.");
    }
    Some(parameter)
}

/// Rewrites a derived schema for code generators.
fn simplify(schema: &mut Schema) {
    // A generated client would send the defaults, which a PATCH must omit.
    schema.remove("default");
    // The formats of Rust's integers are not standard.
    if schema.get("format").and_then(Value::as_str).is_some_and(|format| format.starts_with("uint"))
    {
        schema.insert("format".into(), "int64".into());
    }
    // An enum with documented variants is derived as one alternative for each of them.
    let names = |variant: &Value| match variant.get("const") {
        Some(name) => Some(vec![name.clone()]),
        None => variant.get("enum")?.as_array().cloned(),
    };
    let variants = schema.get("oneOf").and_then(Value::as_array);
    if let Some(all) = variants.and_then(|all| all.iter().map(names).collect::<Option<Vec<_>>>()) {
        schema.remove("oneOf");
        schema.insert("type".into(), "string".into());
        schema.insert("enum".into(), all.concat().into());
    }
}

fn resources() -> impl Iterator<Item = &'static Resource> {
    endpoints::all().filter(|resource| resource.path.starts_with(PREFIX))
}

fn document() -> Value {
    let settings = SchemaSettings::draft2020_12()
        .with(|settings| settings.definitions_path = "/components/schemas".into());
    // Some generators reject `true` as the schema of an arbitrary value.
    let mut any_value = ReplaceBoolSchemas::default();
    any_value.skip_additional_properties = true;
    let settings = settings.with_transform(RecursiveTransform(simplify)).with_transform(any_value);
    let mut generator = settings.into_generator();
    let mut paths = Map::new();
    for resource in resources() {
        let path = template(resource.path);
        let operations = resource.endpoints.iter();
        let mut item: Value =
            operations.map(|endpoint| operation(&path, endpoint, &mut generator)).collect();
        item["parameters"] = resource.path.split('/').filter_map(path_parameter).collect();
        paths.insert(path, item);
    }
    let error = ErrorResponse::describe(&mut generator);
    let schemas: BTreeMap<String, Value> = generator.take_definitions(true).into_iter().collect();
    json!({
        "openapi": "3.1.0",
        "info": {
            "title": "bramble API",
            "version": env!("CARGO_PKG_VERSION"),
            "description": "Generated from the source. bramble-api.md explains the query parameters.",
        },
        "servers": [{"url": "http://localhost:8080"}],
        "security": [{"token": []}, {"password": []}, {}],
        "paths": paths,
        "components": {
            "responses": {"Error": {"description": "Error", "content": error}},
            "schemas": schemas,
            "securitySchemes": {
                "token": {"type": "http", "scheme": "bearer"},
                "password": {"type": "http", "scheme": "basic"},
            },
        },
    })
}

#[test]
fn the_openapi_description_is_current() {
    let endpoints: usize = resources().map(|resource| resource.endpoints.len()).sum();
    let ids: BTreeSet<&str> = OPERATIONS.iter().map(|operation| operation.id).collect();
    assert_eq!(
        (OPERATIONS.len(), ids.len()),
        (endpoints, endpoints),
        "an operation is unused or repeated"
    );
    bramble_golden::check_generated("docs/reference/openapi.json", &format!("{:#}\n", document()));
}

//! Generates the OpenAPI description of `/v1/bramble` from the endpoint table.

use super::endpoint::{Endpoint, Requirement, ResponseFormat};
use super::endpoints::RESOURCES;
use serde_json::{Map, Value, json};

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

fn operation(endpoint: &Endpoint) -> (String, Value) {
    let mut success = json!({"description": "Success"});
    if endpoint.format == ResponseFormat::Json {
        success["content"] = json!({"application/json": {}});
    }
    let operation = json!({
        "summary": endpoint.summary.trim(),
        "description": permission(endpoint),
        "responses": {"2XX": success, "default": {"$ref": "#/components/responses/Error"}},
    });
    (endpoint.method.as_str().to_lowercase(), operation)
}

fn parameter(segment: &str) -> Option<Value> {
    let pattern = segment.strip_prefix('{')?.strip_suffix('}')?;
    let name = pattern.trim_end_matches('+');
    let mut parameter =
        json!({"name": name, "in": "path", "required": true, "schema": {"type": "string"}});
    if name != pattern {
        parameter["description"] = json!("May contain slashes.");
    }
    Some(parameter)
}

#[test]
fn the_openapi_description_is_current() {
    let mut paths = Map::new();
    for resource in RESOURCES.iter().filter(|resource| resource.path.starts_with("/v1/bramble/")) {
        let is_described = resource.endpoints.iter().all(|endpoint| !endpoint.summary.is_empty());
        assert!(is_described, "{} needs a doc comment for each method", resource.path);
        let mut item: Value = resource.endpoints.iter().map(operation).collect();
        item["parameters"] = resource.path.split('/').filter_map(parameter).collect();
        paths.insert(resource.path.replace('+', ""), item);
    }
    let error = json!({"type": "object", "properties": {"message": {"type": "string"}}});
    let document = json!({
        "openapi": "3.1.0",
        "info": {
            "title": "bramble API",
            "version": env!("CARGO_PKG_VERSION"),
            "description": "Generated from the endpoint table. bramble-api.md describes query parameters and bodies.",
        },
        "servers": [{"url": "http://localhost:8080"}],
        "security": [{"token": []}, {"password": []}, {}],
        "paths": paths,
        "components": {
            "responses": {"Error": {"description": "Error", "content": {"application/json": {"schema": error}}}},
            "securitySchemes": {
                "token": {"type": "http", "scheme": "bearer"},
                "password": {"type": "http", "scheme": "basic"},
            },
        },
    });
    bramble_golden::check_generated("docs/reference/openapi.json", &format!("{document:#}\n"));
}

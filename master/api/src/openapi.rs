//! Generates the OpenAPI description of `/v1/bramble` and its reference page from the table of operations.

mod validation;

pub(super) use validation::check_response;

use bramble_protocol::native::ErrorResponse;
use bramble_protocol::operations::content::Content;
use bramble_protocol::operations::path::template;
use bramble_protocol::operations::{
    self as op, Endpoint, NATIVE_PREFIX, Operation, Parameter, ParameterKind, Requirement, Visitor,
};
use http::StatusCode;
use schemars::generate::SchemaSettings;
use schemars::transform::{RecursiveTransform, ReplaceBoolSchemas};
use schemars::{Schema, SchemaGenerator};
use serde_json::{Value, json};
use std::collections::BTreeMap;

fn permission(endpoint: &Endpoint) -> &'static str {
    match endpoint.requirement {
        Requirement::View => {
            "Requires the view role. The response is filtered to the user's groups."
        }
        Requirement::ViewAll => "Requires the view role for the whole cluster.",
        Requirement::Own => "Available to every user.",
        Requirement::Change => {
            "Requires the deploy or operate role for everything that the request changes."
        }
        Requirement::Operate => {
            "Requires the deploy or operate role for the resource's group, or operate for the whole cluster if it has none."
        }
        Requirement::Admin => "Requires the admin role.",
        Requirement::Trusted | Requirement::VerifiedAdmin => {
            "Requires the admin role or the socket of a master, even with --open-api."
        }
        Requirement::LocalOnly => "Available only to clients on the node.",
        Requirement::Root => "Available only through the node's Unix socket.",
    }
}

struct Description {
    generator: SchemaGenerator,
    paths: Value,
}

impl Visitor for Description {
    fn operation<O: Operation>(&mut self) {
        let endpoint = O::ENDPOINT;
        assert!(
            !endpoint.summary.is_empty() && !endpoint.statuses.is_empty(),
            "{} needs a summary and a response",
            endpoint.name
        );
        let id = endpoint.name[..1].to_lowercase() + &endpoint.name[1..];
        let mut operation = json!({"operationId": id, "summary": endpoint.summary, "description": permission(endpoint)});
        if !endpoint.query.is_empty() {
            operation["parameters"] = endpoint.query.iter().map(query_parameter).collect();
        }
        if let Some(content) = O::Body::describe(&mut self.generator) {
            operation["requestBody"] = json!({"required": true, "content": content});
        }
        for status in endpoint.statuses {
            let mut response =
                json!({"description": StatusCode::from_u16(*status).unwrap().canonical_reason()});
            if let Some(content) =
                O::Response::describe(&mut self.generator).filter(|_| *status != 204)
            {
                response["content"] = content;
            }
            operation["responses"][status.to_string()] = response;
        }
        operation["responses"]["default"] = json!({"$ref": "#/components/responses/Error"});
        self.paths[template(endpoint.path)][endpoint.method.as_str().to_lowercase()] = operation;
    }
}

fn endpoints() -> impl Iterator<Item = &'static Endpoint> {
    op::resources()
        .flat_map(|resource| resource.endpoints)
        .copied()
        .filter(|endpoint| endpoint.is_native())
}

fn query_parameter(parameter: &Parameter) -> Value {
    let kind = parameter.kind;
    let schema = match kind {
        ParameterKind::Flag => json!({"type": "boolean"}),
        ParameterKind::Number => json!({"type": "integer", "minimum": 0}),
        ParameterKind::Text | ParameterKind::Required => json!({"type": "string"}),
        ParameterKind::List => json!({"type": "array", "items": {"type": "string"}}),
    };
    json!({"name": parameter.name(), "in": "query", "required": kind == ParameterKind::Required, "schema": schema})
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

fn document() -> Value {
    let settings = SchemaSettings::draft2020_12()
        .with(|settings| settings.definitions_path = "/components/schemas".into());
    // Some generators reject `true` as the schema of an arbitrary value.
    let mut any_value = ReplaceBoolSchemas::default();
    any_value.skip_additional_properties = true;
    let settings = settings.with_transform(RecursiveTransform(simplify)).with_transform(any_value);
    let mut description = Description { generator: settings.into_generator(), paths: json!({}) };
    op::visit_native(&mut description);
    let Description { mut generator, mut paths } = description;
    for Endpoint { path, .. } in endpoints() {
        paths[template(path)]["parameters"] = path.split('/').filter_map(path_parameter).collect();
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
    bramble_golden::check_generated("docs/reference/openapi.json", &format!("{:#}\n", document()));
}

#[test]
fn the_operations_reference_is_current() {
    let mut page = String::from(
        "# API operations\n\n<!-- Generated from the source: BRAMBLE_UPDATE_GOLDEN=1 make check -->\n\n\
         All paths are relative to `/v1/bramble`. The [bramble API](bramble-api.md) explains the parameters, and\n\
         [openapi.json](openapi.json) has the bodies.\n\n| Request | Summary | Query parameters | Access |\n|---|---|---|---|\n",
    );
    for endpoint in endpoints() {
        let path = template(endpoint.path.trim_start_matches(NATIVE_PREFIX));
        let query = Vec::from_iter(
            endpoint.query.iter().map(|parameter| format!("`{}`", parameter.name())),
        );
        let Endpoint { method, summary, .. } = endpoint;
        page += &format!(
            "| `{method} /{path}` | {summary} | {} | {} |\n",
            query.join(", "),
            permission(endpoint)
        );
    }
    bramble_golden::check_generated("docs/reference/operations.md", &page);
}

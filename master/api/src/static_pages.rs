//! Static API documentation: the list of paths and the schema of app definitions.

use super::transport::accept::{JSON, TEXT};
use super::transport::reply::{self, Reply};
use bramble_protocol::operations as op;
use http::{HeaderValue, StatusCode, header};

/// `/`: redirects to the web UI, which has the same path as in Marathon.
pub(crate) fn root() -> Reply {
    let mut response = reply::empty(StatusCode::FOUND);
    response.headers_mut().insert(header::LOCATION, HeaderValue::from_static("/ui/"));
    response
}

/// The JSON schema of an app's definition.
const APP_SCHEMA: &str = include_str!("app.schema.json");

/// `/v2/schemas/app`.
pub(crate) fn app_schema() -> Reply {
    reply::typed(StatusCode::OK, JSON, APP_SCHEMA)
}

pub(crate) fn help() -> Reply {
    let sections = op::APIS.map(|(title, resources)| {
        let lines = resources.iter().map(|resource| {
            let methods = resource.endpoints.iter().map(|endpoint| endpoint.method.as_str());
            format!(
                "{:<25} {}\n",
                Vec::from_iter(methods).join(" "),
                op::path::template(resource.path)
            )
        });
        format!("{title}\n\n{}", String::from_iter(lines))
    });
    reply::typed(StatusCode::OK, TEXT, sections.join("\n"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use bramble_protocol::rest::parse::{Kind, unread_keys};
    use serde_json::{Map, Value};

    /// Builds a sample object with every field of a schema and one element in each list.
    fn sample(schema: &Value) -> Value {
        if let Some(fields) = schema["properties"].as_object() {
            let all = fields.iter().map(|(key, field)| (key.clone(), sample(field)));
            return Value::Object(all.collect::<Map<_, _>>());
        }
        match schema["type"].as_str() {
            Some("array") => match schema["items"]["anyOf"].as_array() {
                Some(forms) => Value::Array(forms.iter().map(sample).collect()),
                None => Value::Array(vec![sample(&schema["items"])]),
            },
            Some("object") => Value::Object(Map::new()),
            Some("integer" | "number") => schema["minimum"].clone(),
            Some("boolean") => true.into(),
            Some(_) => "x".into(),
            None => schema["enum"][0].clone(),
        }
    }

    #[test]
    fn the_schema_lists_only_parsed_fields() {
        let schema: Value = serde_json::from_str(APP_SCHEMA).unwrap();
        assert!(schema["properties"].as_object().is_some_and(|fields| fields.len() > 30));
        assert_eq!(unread_keys(Kind::App, &sample(&schema)), [""; 0]);
    }
}

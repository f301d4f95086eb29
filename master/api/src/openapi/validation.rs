//! Checks real responses against the OpenAPI description. The tests' HTTP client passes every
//! response through [`check_response`].

use super::{NATIVE_PREFIX, document, template};
use crate::endpoint::find;
use crate::testing::client::TestResponse;
use boon::{Compiler, Schemas};
use serde_json::{Value, json};
use std::sync::LazyLock;

/// The description, in which objects allow only their listed properties. Published schemas are open,
/// because later versions add fields. Errors stay open, because they have Marathon's extra fields.
static STRICT: LazyLock<Value> = LazyLock::new(|| {
    let mut document = document();
    for (name, schema) in document["components"]["schemas"].as_object_mut().unwrap() {
        if schema.get("properties").is_some() && name != "ErrorResponse" {
            schema["additionalProperties"] = false.into();
        }
    }
    document
});

fn validate(schema: &Value, body: &Value) -> Result<(), String> {
    let (mut compiler, mut schemas) = (Compiler::new(), Schemas::new());
    let root = json!({"allOf": [schema], "components": STRICT["components"]});
    compiler.add_resource("urn:response", root).unwrap();
    let index = compiler.compile("urn:response", &mut schemas).unwrap();
    schemas.validate(body, index).map_err(|error| format!("{error:#}"))
}

fn mismatch(method: &str, target: &str, response: &TestResponse) -> Result<(), String> {
    let path = target.split('?').next().unwrap_or_default();
    let found = method.parse().ok().and_then(|method| find(&method, path));
    let Some(found) = found.filter(|found| found.resource.path.starts_with(NATIVE_PREFIX)) else {
        return Ok(());
    };
    let operation = &STRICT["paths"][template(found.resource.path)][method.to_lowercase()];
    let described = match response.status {
        // HEAD, OPTIONS, or a method that is not allowed.
        _ if operation.is_null() => return Ok(()),
        400.. => &STRICT["components"]["responses"]["Error"],
        status => operation["responses"].get(status.to_string()).ok_or("undescribed status")?,
    };
    let Some(content) = described.get("content") else {
        return response.text.is_empty().then_some(()).ok_or("undescribed body".into());
    };
    let media_type = response.header("Content-Type").split(';').next().unwrap_or_default();
    let schema =
        &content.get(media_type).ok_or(format!("undescribed type {media_type}"))?["schema"];
    match media_type {
        "application/json" => validate(schema, &response.json()),
        "application/x-ndjson" => {
            let mut lines = response.text.lines().filter(|line| !line.is_empty());
            lines.try_for_each(|line| validate(schema, &serde_json::from_str(line).unwrap()))
        }
        _ => Ok(()),
    }
}

/// Panics if the response of an endpoint under `/v1/bramble` does not match its description.
pub(crate) fn check_response(method: &str, target: &str, response: &TestResponse) {
    if let Err(reason) = mismatch(method, target, response) {
        panic!("{method} {target} does not match its declaration: {reason}\n{response:?}");
    }
}

#[test]
fn responses_that_differ_from_the_description_are_rejected() {
    let check = |status, text: &str| {
        let headers = [(http::header::CONTENT_TYPE, "application/json".parse().unwrap())];
        let response =
            TestResponse { status, headers: headers.into_iter().collect(), text: text.into() };
        mismatch("GET", "/v1/bramble/token?x=1", &response)
    };
    assert_eq!(check(200, r#"{"token": "a"}"#), Ok(()));
    assert_eq!(check(403, r#"{"message": "a"}"#), Ok(()));
    for body in ["{}", r#"{"token": 1}"#, r#"{"token": "a", "new": 1}"#] {
        assert!(check(200, body).is_err() && check(403, body).is_err(), "{body}");
    }
    assert!(check(201, r#"{"token": "a"}"#).is_err());
}

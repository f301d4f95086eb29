//! The media types and schemas of request and response bodies.

use schemars::{JsonSchema, SchemaGenerator};
use serde_json::{Value, json};
use std::marker::PhantomData;

/// Returns OpenAPI's `content` object, or `None` if there is no body.
pub(super) type Describe = fn(&mut SchemaGenerator) -> Option<Value>;

pub(super) trait Content {
    fn describe(generator: &mut SchemaGenerator) -> Option<Value>;
}

pub(super) struct Empty;
pub(super) struct Text;
pub(super) struct Binary;
pub(super) struct Tar;
/// One JSON value per line.
pub(super) struct Lines<T>(PhantomData<T>);

impl<T: JsonSchema> Content for T {
    fn describe(generator: &mut SchemaGenerator) -> Option<Value> {
        Some(json!({"application/json": {"schema": generator.subschema_for::<T>()}}))
    }
}

impl<T: JsonSchema> Content for Lines<T> {
    fn describe(generator: &mut SchemaGenerator) -> Option<Value> {
        Some(json!({"application/x-ndjson": {"schema": generator.subschema_for::<T>()}}))
    }
}

impl Content for Empty {
    fn describe(_: &mut SchemaGenerator) -> Option<Value> {
        None
    }
}

impl Content for Text {
    fn describe(_: &mut SchemaGenerator) -> Option<Value> {
        Some(json!({"text/plain": {"schema": {"type": "string"}}}))
    }
}

impl Content for Binary {
    fn describe(_: &mut SchemaGenerator) -> Option<Value> {
        Some(
            json!({"application/octet-stream": {"schema": {"type": "string", "format": "binary"}}}),
        )
    }
}

impl Content for Tar {
    fn describe(_: &mut SchemaGenerator) -> Option<Value> {
        Some(json!({"application/x-tar": {"schema": {"type": "string", "format": "binary"}}}))
    }
}

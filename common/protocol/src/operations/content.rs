//! The media types and schemas of request and response bodies.

use schemars::{JsonSchema, SchemaGenerator};
use serde_json::{Value, json};
use std::marker::PhantomData;

pub trait Content {
    /// Returns OpenAPI's `content` object, or `None` if there is no body.
    fn describe(generator: &mut SchemaGenerator) -> Option<Value>;
}

#[derive(serde::Deserialize)]
pub struct Empty;
pub struct Text;
pub struct Binary;
pub struct Tar;
/// One JSON value per line.
pub struct Lines<T>(PhantomData<T>);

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

/// A body that is not one JSON value.
pub trait MediaType {
    const NAME: &'static str;
}

impl<T> MediaType for Lines<T> {
    const NAME: &'static str = "application/x-ndjson";
}

impl MediaType for Text {
    const NAME: &'static str = "text/plain; charset=utf-8";
}

impl MediaType for Binary {
    const NAME: &'static str = "application/octet-stream";
}

impl MediaType for Tar {
    const NAME: &'static str = "application/x-tar";
}

//! The JSON of etcd's v2 keys API, and its request parameters.

use bramble_core::command::KeyErrorKind as Kind;
use bramble_core::command::{KeyCondition, KeyContent, KeyError, KeyOperation, KeyWrite};
use bramble_core::model::{KeyAction, KeyChange, KeyNode, Time};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(rename = "KeyResponse")]
pub struct Response {
    pub action: KeyAction,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<Node>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub prev_node: Option<Node>,
}

#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
#[schemars(rename = "KeyNode")]
pub struct Node {
    /// `None` for the root directory.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<Arc<str>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub value: Option<Arc<str>>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub dir: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expiration: Option<String>,
    /// The remaining seconds, rounded up.
    #[serde(skip_serializing_if = "is_zero")]
    pub ttl: u64,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub nodes: Vec<Node>,
    #[serde(skip_serializing_if = "is_zero")]
    pub modified_index: u64,
    #[serde(skip_serializing_if = "is_zero")]
    pub created_index: u64,
}

fn is_zero(number: &u64) -> bool {
    *number == 0
}

impl Node {
    fn of(node: &KeyNode, now: Time) -> Self {
        Self {
            key: Some(node.key.clone()).filter(|key| **key != *"/"),
            value: node.value.clone(),
            dir: node.is_dir,
            expiration: node.deadline.map(Time::to_timestamp),
            ttl: node.deadline.map_or(0, |deadline| deadline.since_ms(now).div_ceil(1000)),
            nodes: node.children.iter().map(|child| Self::of(child, now)).collect(),
            modified_index: node.modified,
            created_index: node.created,
        }
    }
}

impl Response {
    pub fn of_read(node: &KeyNode, now: Time) -> Self {
        Self { action: KeyAction::Get, node: Some(Node::of(node, now)), prev_node: None }
    }

    pub fn of_change(change: &KeyChange, now: Time) -> Self {
        let prev_node = change.previous.as_ref().map(|node| Node::of(node, now));
        Self { action: change.action, node: Some(Node::of(&change.node, now)), prev_node }
    }
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Error<'a> {
    error_code: u16,
    message: &'static str,
    #[serde(skip_serializing_if = "str::is_empty")]
    cause: &'a str,
    index: u64,
}

impl<'a> From<&'a KeyError> for Error<'a> {
    fn from(error: &'a KeyError) -> Self {
        let (error_code, _, message) = error.kind.describe();
        Self { error_code, message, cause: &error.cause, index: error.index }
    }
}

/// The parameters of a request.
#[derive(Debug)]
pub struct Parameters {
    pub content: KeyContent,
    pub condition: KeyCondition,
    pub recursive: bool,
    pub quorum: bool,
    pub wait: bool,
    pub wait_index: u64,
    pub stream: bool,
    pub no_value_on_success: bool,
}

impl Parameters {
    /// Parses the fields of a form or query. The first occurrence of a field counts.
    ///
    /// # Errors
    /// A field is invalid. The errors, and the order of the checks, are etcd's.
    pub fn parse<S: AsRef<str>>(fields: &[(S, S)], is_get: bool) -> Result<Self, KeyError> {
        let get = |name: &str| {
            fields.iter().find(|field| field.0.as_ref() == name).map(|field| field.1.as_ref())
        };
        let invalid = |kind: Kind, name: &str| kind.because(format!("invalid value for {name}"));
        let index = |name: &str| {
            let parsed = get(name).map_or(Ok(0), str::parse::<u64>);
            parsed.map_err(|_| invalid(Kind::IndexNotNumber, &format!("{name:?}")))
        };
        let optional = |name: &str, shown: &str| match get(name) {
            None => Ok(None),
            Some("1" | "t" | "T" | "true" | "True" | "TRUE") => Ok(Some(true)),
            Some("0" | "f" | "F" | "false" | "False" | "FALSE") => Ok(Some(false)),
            Some(_) => Err(invalid(Kind::InvalidField, shown)),
        };
        let flag = |name: &str| match get(name) {
            None => Ok(false),
            Some(_) => optional(name, &format!("{name:?}")).map(Option::unwrap_or_default),
        };
        let (prev_index, wait_index) = (index("prevIndex")?, index("waitIndex")?);
        // Listings are always sorted.
        let (recursive, _, wait) = (flag("recursive")?, flag("sorted")?, flag("wait")?);
        let (dir, quorum, stream) = (flag("dir")?, flag("quorum")?, flag("stream")?);
        if wait && !is_get {
            return Err(Kind::InvalidField.because("\"wait\" can only be used with GET requests"));
        }
        if get("prevValue") == Some("") {
            return Err(Kind::PrevValueRequired.because("\"prevValue\" cannot be empty"));
        }
        let no_value_on_success = flag("noValueOnSuccess")?;
        let ttl = get("ttl").filter(|ttl| !ttl.is_empty()).map(str::parse).transpose();
        let ttl = ttl.map_err(|error: std::num::ParseIntError| match error.kind() {
            std::num::IntErrorKind::PosOverflow => {
                Kind::TooLarge.because(format!("ttl is limited to {} seconds", u32::MAX))
            }
            _ => invalid(Kind::TtlNotNumber, "\"ttl\""),
        })?;
        let exists = optional("prevExist", "prevExist")?;
        let refresh = optional("refresh", "refresh")?.unwrap_or_default();
        let value = get("value").unwrap_or_default();
        if refresh && !value.is_empty() {
            return Err(Kind::RefreshWithValue.because("A value was provided on a refresh"));
        }
        if refresh && ttl.is_none() {
            return Err(Kind::RefreshWithoutTtl.because("No TTL value set"));
        }
        Ok(Self {
            content: KeyContent { value: value.into(), dir, ttl, refresh },
            condition: KeyCondition {
                exists,
                value: get("prevValue").map(String::from),
                index: Some(prev_index).filter(|index| *index > 0),
            },
            recursive,
            quorum,
            wait,
            wait_index,
            stream,
            no_value_on_success,
        })
    }

    /// Returns the write of a `PUT`, `POST` or `DELETE` request.
    pub fn into_write(self, method: &str, key: String) -> KeyWrite {
        let operation = match method {
            "DELETE" => KeyOperation::Delete { dir: self.content.dir, recursive: self.recursive },
            "POST" => KeyOperation::Append(self.content),
            _ => KeyOperation::Put(self.content),
        };
        KeyWrite { key, operation, condition: self.condition }
    }
}

/// An entry of `GET /v1/bramble/kv`.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct SpaceView {
    pub space: String,
    /// Including directories.
    pub keys: u64,
    pub bytes: u64,
    pub index: u64,
}

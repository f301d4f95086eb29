//! A successful API response, available both as the server's JSON and as a typed value.

use super::error::{ClientError, OTHER_RELEASE};
use crate::output::note;
use anyhow::{Result, anyhow};
use http::HeaderMap;
use serde::de::DeserializeOwned;
use serde_json::Value;

pub type ApiResult<T> = Result<ApiResponse<T>, ClientError>;

/// A response whose body is a `T`. The body is parsed on demand, so that `--json` also works for
/// responses that this version cannot parse.
#[derive(Debug)]
pub struct ApiResponse<T> {
    pub headers: HeaderMap,
    /// The complete body, including fields that `T` does not have.
    pub json: Value,
    /// The name of the body in parse errors.
    subject: &'static str,
    decode: fn(&Value) -> serde_json::Result<T>,
}

impl<T: DeserializeOwned> ApiResponse<T> {
    pub(super) fn strict(headers: HeaderMap, json: Value) -> Self {
        Self { headers, json, subject: "response", decode: |json| T::deserialize(json) }
    }

    /// Creates a response in which null values and an empty body count as absent.
    pub(crate) fn lenient(headers: HeaderMap, json: Value) -> Self
    where
        T: Default,
    {
        let decode = |json: &Value| match json {
            Value::Null => Ok(T::default()),
            json => serde_json::from_value(without_nulls(json)),
        };
        Self { decode, ..Self::strict(headers, json) }
    }

    /// Sets the name of the body in parse errors.
    pub fn with_subject(self, subject: &'static str) -> Self {
        Self { subject, ..self }
    }

    /// Returns the texts of the response's `Warning` headers with the code 299.
    pub fn warnings(&self) -> impl Iterator<Item = &str> {
        let headers = self.headers.get_all(http::header::WARNING).into_iter();
        headers.filter_map(|value| value.to_str().ok()?.strip_prefix("299 - \"")?.strip_suffix('"'))
    }

    /// Returns why the response may be out of date, if a node without a leader has served it from local data.
    pub fn stale_reason(&self) -> Option<String> {
        self.headers.get("x-bramble-stale")?;
        let warning = self.headers.get(http::header::WARNING).and_then(|value| value.to_str().ok());
        // The header has the RFC 7234 format: `110 - "text"`.
        let message = warning.and_then(|warning| warning.split('"').nth(1));
        Some(format!(
            "{}; this may be out of date",
            message.unwrap_or("this node cannot reach a master")
        ))
    }

    /// Prints why the response may be incomplete to standard error, so that it does not affect scripts that parse
    /// the output. Returns whether it is stale.
    pub fn warn_if_incomplete(&self) -> bool {
        self.warnings().for_each(|warning| note!("note: {warning}"));
        self.stale_reason().inspect(|reason| note!("bramble: warning: {reason}")).is_some()
    }

    /// Wraps the body in a list with a single item.
    pub fn into_list(self) -> ApiResponse<Vec<T>> {
        ApiResponse::strict(self.headers, Value::Array(vec![self.json]))
    }

    /// Returns the typed body.
    ///
    /// # Errors
    /// The body does not match `T`.
    pub fn parse(&self) -> Result<T> {
        (self.decode)(&self.json).map_err(|error| {
            anyhow!("failed to parse the {}: {error}. {OTHER_RELEASE}", self.subject)
        })
    }
}

fn without_nulls(json: &Value) -> Value {
    match json {
        Value::Object(fields) => {
            let present = fields.iter().filter(|(_, value)| !value.is_null());
            present.map(|(key, value)| (key.clone(), without_nulls(value))).collect()
        }
        Value::Array(items) => items.iter().map(without_nulls).collect(),
        scalar => scalar.clone(),
    }
}

/// Parses a test fixture like a response from a Marathon endpoint.
#[cfg(test)]
pub fn fixture<T: DeserializeOwned + Default>(json: Value) -> T {
    ApiResponse::lenient(HeaderMap::new(), json).parse().expect("valid fixture")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::marathon::AppList;
    use serde_json::json;

    #[test]
    fn null_and_unknown_fields_are_ignored_but_stay_in_the_json() {
        let json = json!({"apps": [{"id": "/a", "cmd": null, "tasks": null, "future": 1}]});
        let response = ApiResponse::<AppList>::lenient(HeaderMap::new(), json.clone());
        assert_eq!(response.parse().expect("parses").apps[0].id, "/a");
        assert_eq!(response.json, json);
        assert!(fixture::<AppList>(Value::Null).apps.is_empty());
    }
}

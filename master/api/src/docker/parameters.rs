//! Parses the query parameters of the Docker API.

use crate::error::ApiError;
use bramble_core::model::Time;
use http::StatusCode;
use serde::Deserialize;
use std::collections::BTreeMap;

pub(super) fn bad_request(message: String) -> ApiError {
    ApiError::Docker(StatusCode::BAD_REQUEST, message)
}

/// Parses Unix seconds with an optional fraction. 0 is no time.
pub(super) fn time(name: &str, value: Option<&str>) -> Result<Option<Time>, ApiError> {
    let Some(text) = value.filter(|text| !text.is_empty()) else { return Ok(None) };
    let (seconds, fraction) = text.split_once('.').unwrap_or((text, ""));
    let milliseconds = format!("{seconds}{fraction:0<3.3}").parse::<i64>();
    let milliseconds = milliseconds
        .map_err(|_| bad_request(format!("invalid value for {name}: expected Unix time")))?;
    Ok(u64::try_from(milliseconds).ok().filter(|milliseconds| *milliseconds > 0).map(Time))
}

/// Go clients send a set, and the others a list.
#[derive(Deserialize)]
#[serde(untagged)]
enum Values {
    List(Vec<String>),
    Set(BTreeMap<String, bool>),
}

pub(super) struct Filters(BTreeMap<String, Vec<String>>);

impl Filters {
    pub fn of(filters: Option<&str>, supported: &[&str]) -> Result<Self, ApiError> {
        let text = filters.filter(|text| !text.is_empty()).unwrap_or("{}");
        let filters: BTreeMap<String, Values> = serde_json::from_str(text)
            .map_err(|error| bad_request(format!("invalid filters: {error}")))?;
        if let Some(name) = filters.keys().find(|name| !supported.contains(&name.as_str())) {
            return Err(bad_request(format!(
                "invalid filter '{name}': use one of {}",
                supported.join(", ")
            )));
        }
        let list = |values| match values {
            Values::List(list) => list,
            Values::Set(set) => set.into_keys().collect(),
        };
        let lists = filters.into_iter().map(|(name, values)| (name, list(values)));
        Ok(Self(lists.filter(|(_, list)| !list.is_empty()).collect()))
    }

    pub fn has(&self, name: &str) -> bool {
        self.0.contains_key(name)
    }

    /// Returns whether a filter is absent, or one of its values matches.
    pub fn any(&self, name: &str, matches: impl Fn(&str) -> bool) -> bool {
        self.0.get(name).is_none_or(|values| values.iter().any(|value| matches(value)))
    }

    /// Returns whether the labels have every `name` and `name=value` of the label filter.
    pub fn labels(&self, labels: impl FnOnce() -> BTreeMap<String, String>) -> bool {
        let Some(wanted) = self.0.get("label") else { return true };
        let labels = labels();
        wanted.iter().all(|wanted| match wanted.split_once('=') {
            Some((name, value)) => labels.get(name).is_some_and(|own| own == value),
            None => labels.contains_key(wanted),
        })
    }
}

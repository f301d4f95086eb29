//! Parses query strings in the formats that Marathon's clients send.

use axum::extract::Query as Extract;
use http::Uri;

/// The key-value pairs of a query string, in order.
#[derive(Clone, Debug, Default)]
pub(crate) struct Query(Vec<(String, String)>);

impl Query {
    pub(crate) fn pairs(&self) -> &[(String, String)] {
        &self.0
    }

    /// Parses the query string of `uri`. An invalid query is treated as empty.
    pub(crate) fn of(uri: &Uri) -> Query {
        Query(Extract::<Vec<(String, String)>>::try_from_uri(uri).map(|q| q.0).unwrap_or_default())
    }

    /// Parses a URL-encoded form body.
    pub(crate) fn from_form(text: &str) -> Query {
        format!("/?{text}").parse().map(|uri| Query::of(&uri)).unwrap_or_default()
    }

    /// Returns the first value of `key`.
    pub(crate) fn get(&self, key: &str) -> Option<&str> {
        self.0.iter().find(|(k, _)| k == key).map(|(_, v)| v.as_str())
    }

    /// Returns a boolean parameter. Case is ignored because Python clients send `True`; any other
    /// value is false.
    pub(crate) fn flag(&self, key: &str) -> bool {
        self.get(key).is_some_and(|value| value.eq_ignore_ascii_case("true"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_and_values_are_parsed() {
        let query = Query::of(&"/x?force=True&scale=False&s&arg=a+b".parse().unwrap());
        assert_eq!(
            ["force", "scale", "s", "absent"].map(|key| query.flag(key)),
            [true, false, false, false]
        );
        assert_eq!(query.get("arg"), Some("a b"));
        assert!(Query::of(&"/x".parse().unwrap()).get("a").is_none());
    }
}

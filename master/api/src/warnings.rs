//! Reports ineffective labels and query parameters to API clients in `Warning` headers, as Kubernetes does.

use crate::call::RequestContext;
use crate::transport::query::Query;
use bramble_core::command::Command;
use bramble_core::model::{State, label_warning};
use bramble_protocol::operations::{Endpoint, ParameterKind};
use http::HeaderValue;

/// Proxies and clients limit the total size of headers.
const WARNINGS_MAX: usize = 10;
const WARNING_CHARS_MAX: usize = 380;

/// Returns a warning for each new or changed label in a command that has no effect.
pub(super) fn of(state: &State, command: &Command) -> Vec<HeaderValue> {
    let warnings = command.definitions().into_iter().flat_map(|app| {
        let old = state.apps.get(&app.id).map(|record| &record.app.labels);
        let new = app
            .labels
            .iter()
            .filter(move |(name, value)| old.and_then(|old| old.get(*name)) != Some(value));
        new.filter_map(|(name, value)| Some(format!("{}: {}", app.id, label_warning(name, value)?)))
    });
    headers(warnings)
}

/// Returns a warning for each parameter that one of bramble's own operations does not apply.
pub(super) fn of_query(endpoint: &Endpoint, query: &Query) -> Vec<HeaderValue> {
    let pairs = query.pairs().iter().filter(|_| endpoint.is_native());
    headers(pairs.filter_map(|(name, value)| match endpoint.parameter(name) {
        None => Some(format!("unknown query parameter {name} is ignored")),
        Some(parameter) if (parameter.is_valid)(value) => None,
        Some(parameter) if parameter.kind == ParameterKind::Flag => {
            Some(format!("query parameter {name} must be true or false"))
        }
        Some(_) => Some(format!("query parameter {name} is ignored: it must be a whole number")),
    }))
}

/// Returns a warning if a response has only an agent's part of the cluster.
pub(super) fn of_scope(call: &RequestContext) -> Vec<HeaderValue> {
    let is_limited = call.is_partial && call.principal.agent().is_some();
    let text = "this node is an agent, which shows and counts only its own tasks. Run `bramble login` to see all";
    headers(is_limited.then(|| text.into()).into_iter())
}

pub(super) fn headers(warnings: impl Iterator<Item = String>) -> Vec<HeaderValue> {
    let header = |warning: String| {
        let text: String = warning.escape_default().take(WARNING_CHARS_MAX).collect();
        HeaderValue::from_str(&format!("299 - \"{}\"", text.trim_end_matches('\\'))).ok()
    };
    warnings.take(WARNINGS_MAX).filter_map(header).collect()
}

//! Reports ineffective labels to API clients in `Warning` headers, as Kubernetes does.

use bramble_core::command::Command;
use bramble_core::model::{State, label_warning};
use http::HeaderValue;

/// Proxies and clients limit the total size of headers.
const WARNINGS_MAX: usize = 10;
const WARNING_CHARS_MAX: usize = 300;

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
    let header = |warning: String| {
        let text: String = warning.escape_default().take(WARNING_CHARS_MAX).collect();
        HeaderValue::from_str(&format!("299 - \"{}\"", text.trim_end_matches('\\'))).ok()
    };
    warnings.take(WARNINGS_MAX).filter_map(header).collect()
}

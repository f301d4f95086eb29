//! Normalizes the `uris` and `fetch` fields.

use crate::rest::error::FieldError;
use crate::rest::update::AppUpdate;
use bramble_core::model::Fetch;

/// File extensions of archives that the legacy `uris` field extracts.
const ARCHIVES: [&str; 7] = [".tgz", ".tar.gz", ".tbz2", ".tar.bz2", ".txz", ".tar.xz", ".zip"];

/// Returns the files to fetch, or `None` if the request does not set them.
pub(super) fn fetch(update: &AppUpdate, errors: &mut Vec<FieldError>) -> Option<Vec<Fetch>> {
    let uris = update.uris.given();
    let fetch = update.fetch.given();
    match (uris.filter(|u| !u.is_empty()), fetch.filter(|f| !f.is_empty())) {
        (Some(_), Some(_)) => {
            errors.push(FieldError::new("/uris", "may not be set in conjunction with fetch"));
            None
        }
        (Some(uris), None) => Some(uris.iter().map(|uri| fetch_from_uri(uri)).collect()),
        (None, Some(fetch)) => Some(fetch.clone()),
        (None, None) => (uris.is_some() || fetch.is_some()).then(Vec::new),
    }
}

fn fetch_from_uri(uri: &str) -> Fetch {
    Fetch {
        uri: uri.to_string(),
        extract: ARCHIVES.iter().any(|suffix| uri.ends_with(suffix)),
        executable: false,
        cache: false,
        dest_path: None,
    }
}

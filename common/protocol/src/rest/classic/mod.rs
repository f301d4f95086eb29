//! Reproduces Marathon 0.7's response to `POST /v2/apps`, byte for byte.
//!
//! Marathon 0.7.6 echoed the app *as it was sent*, except that it made the ID and dependencies
//! absolute and filled in defaults for omitted keys. The response is therefore built from the
//! request instead of the stored app: `ports: [0]` stays `[0]`, and a later `GET` shows the
//! assigned port.
//!
//! Cases that the two golden responses do not cover follow the same rules:
//!
//! * An unset single-valued key is `null`, like `cmd`, `user` and `container`. This applies to
//!   `network`, `portMappings` and a health check's `command`.
//! * An unset list is `[]`, and an unset map is `{}`.
//! * Decimals are formatted as Java doubles: `1.0`, `0.1`, `1.0E-4`.
//! * Keys without a default keep the order of the request (`env`, `parameters`).
//! * `parameters` keeps the form of the request: either the 0.7 object or the list shown in
//!   Marathon's documentation.
//! * Constraints and dependencies are sets, so duplicates are removed.

mod keys;
mod write;

pub use keys::is_classic;

use bramble_core::model::App;
use serde_json::Value;

/// Returns the 0.7 response to `request`, which created `app`.
pub fn classic(app: &App, request: &Value) -> String {
    write::app(app, request)
}

#[cfg(test)]
mod tests;

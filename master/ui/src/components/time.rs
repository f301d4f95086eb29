//! Timestamps. The script formats them for the browser's time zone, and keeps them current.

use bramble_core::model::Time;
use bramble_protocol::timestamp;
use maud::{Markup, html};

fn element(at: Time, style: &str) -> Markup {
    let at = timestamp::format(at);
    // The text is visible only until the script runs.
    html! { time datetime=(at) data-style=(style) { (at.get(11..16).unwrap_or_default()) } }
}

/// A past time, such as "3 minutes ago".
pub fn ago(at: Time) -> Markup {
    element(at, "ago")
}

/// Like [`ago`], for a timestamp from the API.
pub fn ago_text(at: &str) -> Markup {
    html! { @if let Some(at) = timestamp::parse(at) { (ago(at)) } }
}

/// A future time, such as "in 40 seconds".
pub fn until(at: Time) -> Markup {
    element(at, "until")
}

/// The time since an event, such as "3 min".
pub fn age(at: Time) -> Markup {
    element(at, "age")
}

/// The time of day, with the date unless it is today.
pub fn clock(at: Time) -> Markup {
    element(at, "clock")
}

//! Formats amounts and names.

use bramble_core::model::{App, InstanceId};
use bramble_core::units;
use maud::Markup;

/// The number of characters of an instance's UUID that identify it, as in `bramble logs`.
const INSTANCE_CHARS: usize = 6;

/// Formats a number with the decimals that matter at its size, and without trailing zeros.
pub fn number(value: f64) -> String {
    let decimals = match value {
        100.0.. => return format!("{value:.0}"),
        1.0.. => 1,
        _ => 2,
    };
    format!("{value:.decimals$}").trim_end_matches('0').trim_end_matches('.').into()
}

/// Formats a measured or summed amount of millicores as cores.
pub fn cores(milli: u64) -> String {
    number(milli as f64 / 1000.0)
}

/// Formats millicores from a definition as cores, without rounding.
pub fn exact_cores(milli: u64) -> String {
    (milli as f64 / 1000.0).to_string()
}

/// Returns the size in bytes and the name of the unit that suits an amount.
pub fn unit_of(bytes: u64) -> (f64, &'static str) {
    let (unit, name) = units::size_unit(bytes);
    (unit as f64, name)
}

pub fn size(bytes: u64) -> String {
    units::format_size(bytes).replace(' ', "\u{a0}")
}

/// Formats a part of `total`, without its unit if that is the unit of the total.
pub fn part_of(bytes: u64, total: u64) -> String {
    match unit_of(bytes) {
        own if bytes == 0 || own.1 == unit_of(total).1 => number(bytes as f64 / own.0),
        _ => size(bytes),
    }
}

/// Returns a short name for an instance, such as `web.a41f09`.
pub fn instance(id: &InstanceId) -> String {
    let (app, uuid) = id.as_str().split_once(".instance-").unwrap_or((id.as_str(), ""));
    let name = app.rsplit('_').next().unwrap_or(app);
    format!("{name}.{}", uuid.chars().take(INSTANCE_CHARS).collect::<String>())
}

pub fn image(app: &App) -> Option<&str> {
    Some(&app.container.as_ref()?.docker.as_ref()?.image)
}

/// Shortens a text to `chars_max` characters.
pub fn truncate(text: &str, chars_max: usize) -> String {
    match text.char_indices().nth(chars_max) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.into(),
    }
}

fn is_bidi_control(c: char) -> bool {
    matches!(c, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Serializes markup. Bidirectional control characters would reorder the surrounding text, so they
/// are replaced.
pub fn document(markup: Markup) -> String {
    let html = markup.into_string();
    if html.contains(is_bidi_control) { html.replace(is_bidi_control, "\u{fffd}") } else { html }
}

/// Escapes the characters of a JSON text that [`document`] would replace.
pub fn json(text: &str) -> String {
    let escape =
        |c: char| if is_bidi_control(c) { format!("\\u{:04x}", u32::from(c)) } else { c.into() };
    text.chars().map(escape).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn amounts_are_rounded_to_what_matters() {
        assert_eq!(
            [0, 4, 190, 1440, 10_000, 640_000].map(cores),
            ["0", "0", "0.19", "1.4", "10", "640"]
        );
        assert_eq!([0, 256 << 20, 7 << 29].map(size), ["0\u{a0}B", "256\u{a0}MiB", "3.5\u{a0}GiB"]);
        assert_eq!(
            [0, 3 << 29, 1 << 20].map(|bytes| part_of(bytes, 8 << 30)),
            ["0", "1.5", "1\u{a0}MiB"]
        );
    }
}

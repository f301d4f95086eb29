//! Parses and formats durations and sizes, in Docker's notation.

use ::core::time::Duration;

const SECOND_NS: u64 = 1_000_000_000;
/// Units with their nanoseconds, from the largest.
const TIME_UNITS: [(&str, u64); 9] = [
    ("w", 604_800 * SECOND_NS),
    ("d", 86_400 * SECOND_NS),
    ("h", 3600 * SECOND_NS),
    ("m", 60 * SECOND_NS),
    ("s", SECOND_NS),
    ("ms", 1_000_000),
    ("us", 1000),
    ("µs", 1000),
    ("ns", 1),
];
const SIZE_UNITS: [&str; 6] = ["B", "KiB", "MiB", "GiB", "TiB", "PiB"];

/// Multiplies a decimal number, and rounds down.
fn scaled(number: &str, factor: u64) -> Option<u64> {
    let (integer, fraction) = number.split_once('.').unwrap_or((number, ""));
    if !integer.bytes().chain(fraction.bytes()).all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    // Further digits amount to about one byte or nanosecond at most.
    let fraction = &fraction[..fraction.len().min(15)];
    let digits: u128 = format!("{integer}{fraction}").parse().ok()?;
    let scale = 10u128.pow(u32::try_from(fraction.len()).ok()?);
    u64::try_from(digits.checked_mul(factor.into())? / scale).ok()
}

/// Parses a duration such as `90s`, `1h30m` or `1.5d`. Every number needs a unit.
pub fn parse_duration(text: &str) -> Option<Duration> {
    let is_numeric = |c: char| c.is_ascii_digit() || c == '.';
    let mut rest = text.trim();
    let mut total = Duration::ZERO;
    loop {
        let (number, tail) = rest.split_at(rest.find(|c| !is_numeric(c))?);
        let (unit, tail) = tail.split_at(tail.find(is_numeric).unwrap_or(tail.len()));
        let (_, factor) = TIME_UNITS.iter().find(|(name, _)| *name == unit.trim())?;
        total = total.checked_add(Duration::from_nanos(scaled(number, *factor)?))?;
        if tail.is_empty() {
            return Some(total);
        }
        rest = tail;
    }
}

/// Parses a duration into whole seconds, rounded up. A last number without a unit counts as seconds.
pub fn parse_seconds(text: &str) -> Option<u64> {
    let text = text.trim();
    let unit = if text.ends_with(char::is_alphabetic) { "" } else { "s" };
    let duration = parse_duration(&format!("{text}{unit}"))?;
    Some(duration.as_secs() + u64::from(duration.subsec_nanos() > 0))
}

/// Parses a size such as `64m`, `1.5g`, `512KiB` or `100` into bytes. All units are binary.
pub fn parse_size(text: &str) -> Option<u64> {
    let lower = text.to_ascii_lowercase();
    let lower = lower.strip_suffix('b').unwrap_or(&lower);
    let lower = lower.strip_suffix('i').unwrap_or(lower);
    let units = [('k', 10), ('m', 20), ('g', 30), ('t', 40), ('p', 50)];
    let unit = units.iter().find_map(|(unit, shift)| Some((lower.strip_suffix(*unit)?, *shift)));
    let (number, shift) = unit.unwrap_or((lower, 0));
    scaled(number.trim_end(), 1 << shift)
}

/// Formats seconds as a short duration, such as `12s`, `3m`, `5h` or `2d`.
pub fn format_age(seconds: u64) -> String {
    match seconds {
        0..=119 => format!("{seconds}s"),
        120..=7_199 => format!("{}m", seconds / 60),
        7_200..=172_799 => format!("{}h", seconds / 3_600),
        _ => format!("{}d", seconds / 86_400),
    }
}

/// Returns the bytes and the name of the unit that suits a size.
pub fn size_unit(bytes: u64) -> (u64, &'static str) {
    let index = (bytes.max(1).ilog2() as usize / 10).min(SIZE_UNITS.len() - 1);
    (1 << (10 * index), SIZE_UNITS[index])
}

/// Formats a size such as `1.5 GiB` or `512 MiB`.
pub fn format_size(bytes: u64) -> String {
    let (unit, name) = size_unit(bytes);
    let rounded =
        |scale: u128| (u128::from(bytes) * scale + u128::from(unit / 2)) / u128::from(unit);
    match rounded(10) {
        tenths if tenths >= 1000 || tenths.is_multiple_of(10) => format!("{} {name}", rounded(1)),
        tenths => format!("{}.{} {name}", tenths / 10, tenths % 10),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_need_units_unless_seconds_are_expected() {
        for (text, ms) in [("1m30s", 90_000), ("1.5h", 5_400_000), (" 1d 500ms ", 86_400_500)] {
            assert_eq!(parse_duration(text), Some(Duration::from_millis(ms)), "{text}");
        }
        for text in ["", "90", "1h30", "s", ".s", "-1s", "1.2.3s", "1x", "99999999999999999d"] {
            assert_eq!(parse_duration(text), None, "{text}");
        }
        assert_eq!(
            ["90", "1m30", "1ms", ""].map(parse_seconds),
            [Some(90), Some(90), Some(1), None]
        );
    }

    #[test]
    fn a_formatted_size_parses_back() {
        for text in ["0 B", "1023 B", "1.5 KiB", "512 MiB", "23 GiB"] {
            assert_eq!(parse_size(text).map(format_size).as_deref(), Some(text));
        }
    }
}

//! The values of `--since` and `--until`.

use bramble_core::model::Time;
use bramble_core::units::parse_duration;
use bramble_protocol::timestamp;
use std::time::{SystemTime, UNIX_EPOCH};

pub(super) fn parse(text: &str) -> Result<Time, String> {
    parse_at(text, now())
}

fn now() -> Time {
    Time(SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis() as u64)
}

fn parse_at(text: &str, now: Time) -> Result<Time, String> {
    // Try each suffix to turn a date, or a time without seconds or an offset, into a full
    // timestamp.
    let absolute = ["", "Z", ":00Z", "T00:00:00Z"]
        .into_iter()
        .find_map(|suffix| timestamp::parse(&format!("{text}{suffix}")));
    let unix = text.parse::<u32>().ok().map(|seconds| Time(u64::from(seconds) * 1000));
    let relative = parse_duration(text)
        .and_then(|ago| Some(Time(now.0.saturating_sub(ago.as_millis().try_into().ok()?))));
    absolute.or(unix).or(relative).ok_or_else(|| {
        "expected a duration such as 10m or 1h30m, or a timestamp such as 2026-01-02T15:04:05Z"
            .into()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn since_accepts_durations_and_timestamps() {
        let now = Time(200_000_000);
        for (text, ms) in [
            ("90s", 199_910_000),
            ("1h30m", 194_600_000),
            ("9d", 0),
            ("86400", 86_400_000),
            ("1970-01-02", 86_400_000),
            ("1970-01-02T00:01", 86_460_000),
            ("1970-01-02T00:00:01.5", 86_401_500),
            ("1970-01-02T02:00:00+02:00", 86_400_000),
        ] {
            assert_eq!(parse_at(text, now), Ok(Time(ms)), "{text}");
        }
        for text in ["", "m", "10x", "1h30", "-5m", "yesterday", "99999999999999999d", "2026-13-01"]
        {
            assert!(parse_at(text, now).is_err(), "{text}");
        }
    }
}

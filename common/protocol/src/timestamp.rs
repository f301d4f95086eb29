//! Timestamps in Marathon's format: UTC with millisecond precision and a `Z` suffix.

use bramble_core::model::Time;
/// Formats a time as `2016-01-02T03:04:05.678Z`.
pub fn format(time: Time) -> String {
    time.to_timestamp()
}

/// Parses an RFC 3339 timestamp with any offset. Returns `None` if the text is invalid.
pub fn parse(text: &str) -> Option<Time> {
    Time::from_timestamp(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn round_trips_and_offsets() {
        for text in ["2015-02-05T11:45:31.026Z", "1970-01-01T00:00:00.000Z"] {
            assert_eq!(format(parse(text).expect("parses")), text);
        }
        assert_eq!(parse("2016-01-02T04:04:05.678+01:00"), parse("2016-01-02T03:04:05.678Z"));
        assert_eq!(parse("yesterday"), None);
    }

    #[test]
    fn an_offset_may_reach_beyond_the_last_year() {
        assert_eq!(parse("9999-12-31T23:59:59-01:00"), Some(Time(253_402_304_399_000)));
    }
}

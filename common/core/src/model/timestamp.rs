//! Timestamps in Marathon's format: UTC with millisecond precision and a `Z` suffix.

use super::Time;
use core::time::Duration;
use jiff::civil::{DateTime, datetime};
use jiff::fmt::temporal::Pieces;

/// Unlike `jiff::Timestamp`, a civil time reaches the end of the year 9999.
const EPOCH: DateTime = datetime(1970, 1, 1, 0, 0, 0, 0);

impl Time {
    /// Formats the time as `2016-01-02T03:04:05.678Z`, like Marathon since 1.5.
    pub fn to_timestamp(self) -> String {
        format!("{:.3}Z", EPOCH.saturating_add(Duration::from_millis(self.0)))
    }

    /// Parses an RFC 3339 timestamp with any offset.
    pub fn from_timestamp(text: &str) -> Option<Self> {
        let pieces = Pieces::parse(text).ok()?;
        let local = pieces.date().to_datetime(pieces.time()?).duration_since(EPOCH);
        let offset_ms = i128::from(pieces.to_numeric_offset()?.seconds()) * 1000;
        u64::try_from(local.as_millis() - offset_ms).ok().map(Self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_formatted_as_rfc_3339() {
        let cases = [
            (0, "1970-01-01T00:00:00.000Z"),
            (951_782_399_999, "2000-02-28T23:59:59.999Z"),
            (951_782_400_000, "2000-02-29T00:00:00.000Z"),
            (951_868_800_000, "2000-03-01T00:00:00.000Z"),
            (1_423_136_731_026, "2015-02-05T11:45:31.026Z"),
            (1_709_251_199_000, "2024-02-29T23:59:59.000Z"),
            (4_107_542_400_000, "2100-03-01T00:00:00.000Z"),
            (u64::MAX, "9999-12-31T23:59:59.999Z"),
        ];
        for (ms, text) in cases {
            assert_eq!(Time(ms).to_timestamp(), text);
        }
    }
}

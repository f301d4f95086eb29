//! Computes due times from ISO 8601 repeating intervals and cron expressions, with support for time
//! zones and daylight saving time.

use crate::model::{Rule, Schedule, Time};
use croner::Cron;
use croner::parser::{CronParser, Seconds, Year};
use jiff::civil;
use jiff::tz::{AmbiguousOffset, Offset, TimeZone};
use jiff::{SignedDuration, Span, SpanRelativeTo, Timestamp, Unit, ZonedDateTime};
use std::fmt;
use thiserror::Error;

/// Shortest period of a schedule, in milliseconds.
const PERIOD_MIN_MS: f64 = 1000.0;
/// The fields of a cron expression.
const FIELDS: [&str; 5] =
    ["minute (0-59)", "hour (0-23)", "day (1-31)", "month (1-12)", "weekday (0-7, SUN-SAT)"];
const SECOND: SignedDuration = SignedDuration::from_secs(1);

/// The reason why a schedule is invalid.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum ScheduleError {
    #[error(
        "schedule '{0}' is neither an ISO 8601 repeating interval \
         (R/2026-01-31T02:00:00Z/P1D: repetitions, start, period) nor a cron expression (0 2 \
         * * *)"
    )]
    Form(String),
    #[error("schedule: invalid repeat count '{0}'. Use R for unlimited, or for example R5")]
    Repeats(String),
    #[error("schedule: invalid start time '{text}' (example: 2026-01-31T02:00:00Z): {cause}")]
    Start { text: String, cause: String },
    #[error("schedule: the start {0} is before 1970")]
    TooEarly(String),
    #[error("schedule: invalid ISO 8601 period '{text}' (examples: P1D, PT15M): {cause}")]
    Period { text: String, cause: String },
    #[error("schedule: the period {0} is shorter than a second")]
    TooShort(String),
    #[error(
        "schedule: invalid cron expression '{text}' (minute, hour, day, month, weekday): \
         {cause}"
    )]
    Cron { text: String, cause: String },
    #[error("schedule: the cron expression '{0}' never matches")]
    Never(String),
    #[error("scheduleTimeZone: unknown time zone '{0}'. Use a name such as Europe/Berlin or UTC")]
    Zone(String),
}

/// Parses a schedule. Without a start time, it starts at `now`. `zone` replaces the start time's
/// offset and keeps its local date and time.
///
/// # Errors
/// The schedule or the time zone is invalid.
pub fn parse(text: &str, zone: &str, now: Time) -> Result<Schedule, ScheduleError> {
    let (text, zone) = (text.trim(), zone.trim());
    let time_zone = find_zone(zone)?;
    let repeats = text.strip_prefix(['R', 'r']).filter(|rest| rest.contains('/'));
    let Some(rest) = repeats else {
        if text.contains('/') && text.split_whitespace().count() < 2 {
            return Err(ScheduleError::Form(text.into()));
        }
        return cron_schedule(text, zone, now);
    };
    let parts: Vec<&str> = rest.split('/').map(str::trim).collect();
    let [repeats, start, period] = parts.as_slice() else {
        return Err(ScheduleError::Form(text.into()));
    };
    let times = if repeats.is_empty() {
        None
    } else {
        Some(repeats.parse().map_err(|_| ScheduleError::Repeats((*repeats).into()))?)
    };
    read_period(period)?;
    let (start, start_zone) = if start.is_empty() {
        (now, String::new())
    } else {
        read_start(start, (!zone.is_empty()).then_some(&time_zone))?
    };
    let zone = if zone.is_empty() { start_zone } else { zone.to_string() };
    let rule = Rule::Every { start, period: period.to_uppercase() };
    Ok(Schedule { rule, zone, times })
}

fn cron_schedule(text: &str, zone: &str, now: Time) -> Result<Schedule, ScheduleError> {
    read_cron(text)?;
    let schedule = Schedule { rule: Rule::Cron(text.into()), zone: zone.into(), times: None };
    match schedule.next_after(now) {
        Some(_) => Ok(schedule),
        None => Err(ScheduleError::Never(text.into())),
    }
}

fn read_cron(text: &str) -> Result<Cron, ScheduleError> {
    // As in standard cron: if both day and weekday are given, either may match, but with a step
    // like `*/2` both must.
    let match_both_days =
        text.split_whitespace().skip(2).step_by(2).any(|field| field.starts_with("*/"));
    let parser = CronParser::builder().seconds(Seconds::Disallowed).year(Year::Disallowed);
    let parser = parser.dom_and_dow(match_both_days).build();
    let text = if text.eq_ignore_ascii_case("@midnight") { "@daily" } else { text };
    let invalid = |cause: String| ScheduleError::Cron { text: text.into(), cause };
    if text.starts_with('@') {
        let hint = "supported aliases are @hourly, @daily, @weekly, @monthly and @yearly";
        return parser.parse(text).map_err(|_| invalid(hint.into()));
    }
    let fields: Vec<&str> = text.split_whitespace().collect();
    if fields.len() != FIELDS.len() {
        return Err(ScheduleError::Form(text.into()));
    }
    parser.parse(text).map_err(|error| {
        // The parser's error does not identify the invalid field.
        let is_invalid = |at: &usize| {
            let mut isolated = ["*"; FIELDS.len()];
            isolated[*at] = fields[*at];
            parser.parse(&isolated.join(" ")).is_err()
        };
        match (0..FIELDS.len()).find(is_invalid) {
            Some(at) => invalid(format!("'{}' is not a valid {}", fields[at], FIELDS[at])),
            None => invalid(error.to_string()),
        }
    })
}

/// Returns the length of an ISO 8601 period in milliseconds, unless it varies by month.
pub fn period_ms(text: &str) -> Option<u64> {
    let span: Span = text.parse().ok().filter(|_| text.starts_with(['P', 'p']))?;
    let ms = span.to_duration(SpanRelativeTo::days_are_24_hours()).ok()?.as_millis();
    u64::try_from(ms).ok()
}

fn read_period(text: &str) -> Result<Span, ScheduleError> {
    let invalid = |cause: String| ScheduleError::Period { text: text.into(), cause };
    if !text.starts_with(['P', 'p']) {
        return Err(invalid("must begin with P".into()));
    }
    let span: Span = text.parse().map_err(|error: jiff::Error| invalid(error.to_string()))?;
    // Any reference month will do, because only very short periods are rejected.
    let reference = SpanRelativeTo::from(civil::date(2000, 1, 1));
    let ms = span.total((Unit::Millisecond, reference)).map_err(|e| invalid(e.to_string()))?;
    if ms < PERIOD_MIN_MS {
        return Err(ScheduleError::TooShort(text.into()));
    }
    Ok(span)
}

/// Parses a start time and returns it with the UTC offset that it specifies.
fn read_start(text: &str, zone: Option<&TimeZone>) -> Result<(Time, String), ScheduleError> {
    let invalid = |error: &dyn fmt::Display| ScheduleError::Start {
        text: text.into(),
        cause: error.to_string(),
    };
    let pieces = jiff::fmt::temporal::Pieces::parse(text).map_err(|error| invalid(&error))?;
    let local = pieces.date().to_datetime(pieces.time().unwrap_or(civil::Time::midnight()));
    let offset = pieces.to_numeric_offset();
    let offset_zone = offset.map_or(TimeZone::UTC, TimeZone::fixed);
    let start = local
        .to_zoned_datetime(zone.unwrap_or(&offset_zone).clone())
        .map_err(|error| invalid(&error))?;
    let ms = start.timestamp().as_millisecond();
    let ms = u64::try_from(ms).map_err(|_| ScheduleError::TooEarly(text.into()))?;
    let offset = offset.filter(|offset| *offset != Offset::UTC);
    Ok((Time(ms), offset.map(|offset| offset.to_string()).unwrap_or_default()))
}

/// Time zone aliases that Java, and therefore Chronos, accepts in addition to the time zone
/// database.
const JAVA_NAMES: [(&str, &str); 12] = [
    ("PST", "America/Los_Angeles"),
    ("PDT", "America/Los_Angeles"),
    ("CST", "America/Chicago"),
    ("CDT", "America/Chicago"),
    ("MDT", "America/Denver"),
    ("EDT", "America/New_York"),
    ("AST", "America/Anchorage"),
    ("IST", "Asia/Kolkata"),
    ("JST", "Asia/Tokyo"),
    ("CTT", "Asia/Shanghai"),
    ("ECT", "Europe/Paris"),
    ("Z", "UTC"),
];

fn find_zone(name: &str) -> Result<TimeZone, ScheduleError> {
    if name.is_empty() {
        return Ok(TimeZone::UTC);
    }
    let java = JAVA_NAMES.iter().find(|(java, _)| *java == name).map(|(_, zone)| *zone);
    if let Ok(zone) = TimeZone::get(java.unwrap_or(name)) {
        return Ok(zone);
    }
    let offset = ["GMT", "UTC"].iter().find_map(|prefix| name.strip_prefix(prefix)).unwrap_or(name);
    fixed(offset).map(TimeZone::fixed).ok_or_else(|| ScheduleError::Zone(name.into()))
}

/// Parses a UTC offset: `+2`, `+02`, `+0200` or `+02:00`.
fn fixed(text: &str) -> Option<Offset> {
    let (sign, digits) = match text.split_at_checked(1)? {
        ("+", digits) => (1, digits),
        ("-", digits) => (-1, digits),
        _ => return None,
    };
    let (hours, minutes) = match digits.split_once(':') {
        Some(parts) => parts,
        None if digits.len() > 2 => digits.split_at_checked(digits.len() - 2)?,
        None => (digits, "0"),
    };
    let part = |text: &str, max: i32| {
        let number = text.parse::<i32>().ok().filter(|_| text.bytes().all(|c| c.is_ascii_digit()));
        number.filter(|number| *number <= max)
    };
    Offset::from_seconds(sign * (part(hours, 18)? * 3600 + part(minutes, 59)? * 60)).ok()
}

impl Schedule {
    /// Returns the first due time after `after`, if any.
    pub fn next_after(&self, after: Time) -> Option<Time> {
        let zone = find_zone(&self.zone).ok()?;
        match &self.rule {
            Rule::Every { start, .. } if *start > after => Some(*start),
            Rule::Every { start, period } => {
                next_repeat(&zoned(*start, zone)?, &read_period(period).ok()?, after)
            }
            Rule::Cron(text) => next_match(&read_cron(text).ok()?, &zone, after),
        }
    }

    /// Returns the first start and the repeat count of a job created at `now`. Starts up to `after`
    /// are in the past. Only an actual run consumes a repeat, so a schedule with limited repeats
    /// whose start is in the past starts now.
    pub fn begin(&self, after: Time, now: Time) -> (Option<Time>, Option<u32>) {
        let next = match (&self.rule, self.times) {
            (_, Some(0)) => None,
            (Rule::Every { start, .. }, Some(_)) if *start < now => Some(now),
            _ => self.next_after(after),
        };
        (next, self.times)
    }

    /// Formats the schedule as Chronos does, beginning at its next start.
    pub fn to_text(&self, next: Option<Time>, remaining: Option<u32>) -> String {
        match &self.rule {
            Rule::Cron(text) => text.clone(),
            Rule::Every { start, period } => {
                let remaining =
                    remaining.map(|remaining| remaining.to_string()).unwrap_or_default();
                format!("R{remaining}/{}/{period}", self.format_local(next.unwrap_or(*start)))
            }
        }
    }

    /// Formats a time in the schedule's zone, so that parsing it with that zone gives the same
    /// time.
    fn format_local(&self, time: Time) -> String {
        let zone = find_zone(&self.zone).unwrap_or(TimeZone::UTC);
        let Some(zoned) = zoned(time, zone) else { return time.to_timestamp() };
        let pattern = match zoned.offset() {
            Offset::UTC => "%Y-%m-%dT%H:%M:%S%.3fZ",
            _ => "%Y-%m-%dT%H:%M:%S%.3f%:z",
        };
        zoned.strftime(pattern).to_string()
    }
}

fn zoned(time: Time, zone: TimeZone) -> Option<ZonedDateTime> {
    let ms = i64::try_from(time.0).ok()?;
    Some(Timestamp::from_millisecond(ms).ok()?.to_zoned_datetime(zone))
}

fn to_time(zoned: &ZonedDateTime) -> Option<Time> {
    u64::try_from(zoned.timestamp().as_millisecond()).ok().map(Time)
}

/// Returns the first `start + n * period` after `after`. Each repeat is computed from the start, so
/// that a short month does not permanently shift a job on the 31st, nor a daylight saving gap a job
/// at 02:30.
fn next_repeat(start: &ZonedDateTime, period: &Span, after: Time) -> Option<Time> {
    let at = |n: i64| to_time(&start.checked_add(period.checked_mul(n).ok()?).ok()?);
    let first = to_time(start)?;
    // The period's length varies with daylight saving and months, so the repeat is found by binary
    // search.
    let length = to_time(&start.checked_add(*period).ok()?)?.since_ms(first).max(1);
    let guess = i64::try_from(after.since_ms(first) / length).ok()?;
    let (mut low, mut high) = (guess - guess / 8 - 2, guess + guess / 8 + 2);
    while low > 0 && at(low)? > after {
        low -= (low / 4).max(1);
    }
    while at(high).is_some_and(|time| time <= after) {
        high += (high / 4).max(1);
    }
    low = low.max(0);
    while high - low > 1 {
        let middle = low + (high - low) / 2;
        match at(middle) {
            Some(time) if time <= after => low = middle,
            _ => high = middle,
        }
    }
    at(high)
}

/// Returns the first match of a cron expression after `after`.
///
/// Across daylight saving transitions, jobs that run every hour follow elapsed time, so they
/// neither pause nor start twice. Jobs at specific hours follow the wall clock: each match fires
/// once, and a match in a gap fires at the end of the gap.
fn next_match(cron: &Cron, zone: &TimeZone, after: Time) -> Option<Time> {
    let after = Timestamp::from_millisecond(i64::try_from(after.0).ok()?).ok()?;
    let found = if cron.pattern.hours.values().len() == 24 {
        next_by_elapsed_time(cron, zone, after)?
    } else {
        next_by_wall_clock(cron, zone, after)?
    };
    u64::try_from(found.as_millisecond()).ok().map(Time)
}

fn next_by_elapsed_time(cron: &Cron, zone: &TimeZone, after: Timestamp) -> Option<Timestamp> {
    let (mut from, mut offset) = (after, zone.to_offset(after));
    let mut transitions = zone.following(after);
    loop {
        let found = offset.to_timestamp(next_local(cron, offset.to_datetime(from))?).ok()?;
        let Some(transition) =
            transitions.next().filter(|transition| transition.timestamp() <= found)
        else {
            return Some(found);
        };
        // Resume one second earlier, because the transition itself may match.
        from = Timestamp::from_second(transition.timestamp().as_second() - 1).ok()?;
        offset = transition.offset();
    }
}

fn next_by_wall_clock(cron: &Cron, zone: &TimeZone, after: Timestamp) -> Option<Timestamp> {
    let mut local = zone.to_datetime(after);
    loop {
        local = next_local(cron, local)?;
        let found = zone.to_ambiguous_timestamp(local);
        let is_gap = matches!(found.offset(), AmbiguousOffset::Gap { .. });
        let found = found.compatible().ok()?;
        let found = if is_gap {
            // The most recent transition is the one that created the gap.
            zone.preceding(found + SECOND).next()?.timestamp()
        } else {
            found
        };
        // When clocks go back, an hour repeats. Only its first occurrence counts.
        if found > after {
            return Some(found);
        }
    }
}

/// Returns the next match in civil time, ignoring time zones.
fn next_local(cron: &Cron, from: civil::DateTime) -> Option<civil::DateTime> {
    cron.find_next_occurrence(&from.with().subsec_nanosecond(0).build().ok()?, false).ok()
}

use super::{ScheduleError, parse};
use crate::model::{Schedule, Time};
use jiff::civil::DateTime;
use jiff::tz::TimeZone;
use jiff::{Span, Timestamp, ToSpan};
use proptest::prelude::*;

const ZONES: [&str; 6] = [
    "UTC",
    "Europe/Berlin",
    "America/New_York",
    "Australia/Lord_Howe",
    "Asia/Kolkata",
    "Africa/Cairo",
];

fn at(text: &str) -> Time {
    let timestamp: Timestamp = text.parse().expect("a valid timestamp");
    Time(u64::try_from(timestamp.as_millisecond()).expect("after 1970"))
}

fn schedule(text: &str, zone: &str) -> Schedule {
    parse(text, zone, at("2026-01-01T00:00:00Z")).expect("a schedule")
}

/// Returns the next due times after `after`, in the zone's local time.
fn next(text: &str, zone: &str, after: &str, count: usize) -> Vec<String> {
    let (schedule, mut time) = (schedule(text, zone), at(after));
    let local = TimeZone::get(zone).expect("a zone");
    let due = std::iter::from_fn(|| {
        time = schedule.next_after(time)?;
        let timestamp = Timestamp::from_millisecond(i64::try_from(time.0).ok()?).ok()?;
        Some(timestamp.to_zoned_datetime(local.clone()).strftime("%m-%d %H:%M%:z").to_string())
    });
    due.take(count).collect()
}

#[test]
fn schedules_handle_months_leap_days_and_dst() {
    let cases: [(&str, &str, &str, &[&str]); 12] = [
        (
            "R/2026-01-31T08:00:00Z/P1M",
            "UTC",
            "2026-01-31T08:00:00Z",
            &["02-28 08:00+00:00", "03-31 08:00+00:00", "04-30 08:00+00:00"],
        ),
        (
            "R/2024-02-29T00:00:00Z/P1Y",
            "UTC",
            "2027-01-01T00:00:00Z",
            &["02-28 00:00+00:00", "02-29 00:00+00:00"],
        ),
        // DST skips 02:30 on 29 March. Later days are not affected.
        (
            "R/2026-03-27T02:30:00/P1D",
            "Europe/Berlin",
            "2026-03-28T00:00:00Z",
            &["03-28 02:30+01:00", "03-29 03:30+02:00", "03-30 02:30+02:00"],
        ),
        (
            "R/2026-03-29T00:00:00/PT1H",
            "Europe/Berlin",
            "2026-03-29T00:00:00Z",
            &["03-29 03:00+02:00", "03-29 04:00+02:00"],
        ),
        (
            "30 2 * * *",
            "Europe/Berlin",
            "2026-03-28T03:00:00Z",
            &["03-29 03:00+02:00", "03-30 02:30+02:00"],
        ),
        (
            "0,30 2 * * *",
            "Europe/Berlin",
            "2026-03-28T03:00:00Z",
            &["03-29 03:00+02:00", "03-30 02:00+02:00"],
        ),
        // 02:30 occurs twice on 25 October.
        (
            "30 2 * * *",
            "Europe/Berlin",
            "2026-10-24T03:00:00Z",
            &["10-25 02:30+02:00", "10-26 02:30+01:00"],
        ),
        (
            "*/30 * * * *",
            "Europe/Berlin",
            "2026-10-25T00:10:00Z",
            &["10-25 02:30+02:00", "10-25 02:00+01:00", "10-25 02:30+01:00", "10-25 03:00+01:00"],
        ),
        (
            "0 * * * *",
            "America/New_York",
            "2026-03-08T06:30:00Z",
            &["03-08 03:00-04:00", "03-08 04:00-04:00"],
        ),
        ("0 0 29 2 *", "UTC", "2096-03-01T00:00:00Z", &["02-29 00:00+00:00"]),
        ("0 9 * * 1", "UTC", "2026-12-23T00:00:00Z", &["12-28 09:00+00:00", "01-04 09:00+00:00"]),
        ("@weekly", "UTC", "2026-12-23T00:00:00Z", &["12-27 00:00+00:00"]),
    ];
    for (text, zone, after, expected) in cases {
        assert_eq!(next(text, zone, after, expected.len()), expected, "{text} {zone}");
    }
}

#[test]
fn the_start_time_round_trips_in_its_time_zone() {
    let now = at("2026-06-01T12:00:00Z");
    for (text, zone, start, formatted) in [
        ("R5/2026-07-01T08:00:00Z/P1D", "", "2026-07-01T08:00:00Z", "2026-07-01T08:00:00.000Z"),
        (
            "R5/2026-07-01T08:00:00+02:00/P1D",
            "",
            "2026-07-01T06:00:00Z",
            "2026-07-01T08:00:00.000+02:00",
        ),
        (
            "R5/2026-07-01T08:00Z/P1D",
            "Europe/Berlin",
            "2026-07-01T06:00:00Z",
            "2026-07-01T08:00:00.000+02:00",
        ),
        ("R5/2026-07-01T08:00/P1D", "PST", "2026-07-01T15:00:00Z", "2026-07-01T08:00:00.000-07:00"),
        ("R5/2026-07-01/P1D", "GMT+2", "2026-06-30T22:00:00Z", "2026-07-01T00:00:00.000+02:00"),
        ("R5//P1D", "", "2026-06-01T12:00:00Z", "2026-06-01T12:00:00.000Z"),
    ] {
        let schedule = parse(text, zone, now).expect(text);
        assert_eq!(schedule.times, Some(5));
        let first = schedule.next_after(Time(0));
        assert_eq!(first, Some(at(start)), "{text} {zone}");
        let serialized = schedule.to_text(first, schedule.times);
        assert_eq!(serialized, format!("R5/{formatted}/P1D"));
        let reparsed = parse(&serialized, zone, now).expect("the formatted schedule parses");
        assert_eq!(reparsed.next_after(Time(0)), first, "{serialized}");
    }
}

#[test]
fn starts_in_the_past_use_up_no_repeats() {
    let begin = |text: &str, after: &str| {
        let schedule = parse(text, "", at("2026-01-01T00:00:00Z")).expect("a schedule");
        let (next, remaining) = schedule.begin(at(after), at(after));
        (next.map(|next| next.to_timestamp()), remaining)
    };
    let time = |text: &str| Some(format!("2026-01-{text}.000Z"));
    for (text, expected) in [
        ("R/2020-01-01T03:00:00Z/P1D", (time("02T03:00:00"), None)),
        ("R5/2025-12-31T03:00:00Z/P1D", (time("01T12:00:00"), Some(5))),
        ("R0/2025-12-31T03:00:00Z/P1D", (None, Some(0))),
        ("R1/2026-02-01T03:00:00Z/P1D", (Some("2026-02-01T03:00:00.000Z".into()), Some(1))),
        ("R1/2020-01-01T03:00:00Z/P1D", (time("01T12:00:00"), Some(1))),
    ] {
        assert_eq!(begin(text, "2026-01-01T12:00:00Z"), expected, "{text}");
    }
}

#[test]
fn days_and_weekdays_count_as_in_cron() {
    let days = |text: &str| {
        next(text, "UTC", "2026-01-01T00:00:00Z", 3).join(" ").replace(" 00:00+00:00", "")
    };
    assert_eq!(days("0 0 9 * MON"), "01-05 01-09 01-12");
    assert_eq!(days("0 0 */2 * MON"), "01-05 01-19 02-09");
    assert_eq!(days("@midnight"), "01-02 01-03 01-04");
}

#[test]
fn invalid_schedules_report_the_cause() {
    let parse_error = |text: &str, zone: &str| match parse(text, zone, at("2026-01-01T00:00:00Z")) {
        Ok(schedule) => panic!("{text} is read as {schedule:?}"),
        Err(error) => error,
    };
    use ScheduleError as E;
    assert!(matches!(parse_error("", ""), E::Form(_)));
    assert!(matches!(parse_error("tomorrow", ""), E::Form(_)));
    assert!(matches!(parse_error("R/2026-01-01T00:00:00Z", ""), E::Form(_)));
    assert!(matches!(parse_error("Rx/2026-01-01T00:00:00Z/P1D", ""), E::Repeats(_)));
    assert!(matches!(parse_error("R-1/2026-01-01T00:00:00Z/P1D", ""), E::Repeats(_)));
    assert!(matches!(parse_error("R/2026-02-30T00:00:00Z/P1D", ""), E::Start { .. }));
    assert!(matches!(parse_error("R/yesterday/P1D", ""), E::Start { .. }));
    assert!(matches!(parse_error("R/1969-12-31T00:00:00Z/P1D", ""), E::TooEarly(_)));
    assert!(matches!(parse_error("R/2026-01-01T00:00:00Z/1 day", ""), E::Period { .. }));
    assert!(matches!(parse_error("R/2026-01-01T00:00:00Z/PT0S", ""), E::TooShort(_)));
    assert!(matches!(parse_error("R/2026-01-01T00:00:00Z/P0M", ""), E::TooShort(_)));
    assert!(matches!(parse_error("61 * * * *", ""), E::Cron { .. }));
    assert!(matches!(parse_error("0 0 30 2 *", ""), E::Never(_)));
    assert!(matches!(parse_error("0 0 * * *", "Europe/Nowhere"), E::Zone(_)));
    assert!(parse_error("0 25 * * *", "").to_string().ends_with("'25' is not a valid hour (0-23)"));
    assert!(parse_error("@reboot", "").to_string().contains("@hourly"));
    parse_error("* * * * * *", "");
}

/// Reference implementation that finds the due times by checking every minute of four days.
fn due_times_by_brute_force(
    minutes: &[i8],
    hours: Option<&[i8]>,
    zone: &TimeZone,
    from: Timestamp,
) -> Vec<Timestamp> {
    let matches = |local: DateTime| {
        local.second() == 0
            && minutes.contains(&local.minute())
            && hours.is_none_or(|hours| hours.contains(&local.hour()))
    };
    let mut due = Vec::new();
    let mut last = zone.to_datetime(from);
    let mut seen = std::collections::BTreeSet::new();
    // Arithmetic with a `Span` is several times slower in a debug build.
    let minute = jiff::SignedDuration::from_mins(1);
    for timestamp in (1..=4 * 24 * 60).map(|count| from + minute * count) {
        let local = zone.to_datetime(timestamp);
        let is_due = match hours {
            None => matches(local),
            Some(_) => {
                // A time that a DST gap skips is due at the end of the gap.
                let mut skipped = last.checked_add(minute).expect("in range");
                let mut in_gap = false;
                while skipped < local {
                    in_gap |= matches(skipped) && seen.insert(skipped);
                    skipped = skipped.checked_add(minute).expect("in range");
                }
                (matches(local) && seen.insert(local)) || in_gap
            }
        };
        if is_due {
            due.push(timestamp);
        }
        last = local;
    }
    due
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..Default::default() })]

    /// Around both DST transitions, no due time is early, skipped or duplicated.
    #[test]
    fn cron_matches_a_brute_force_search(
        zone in 0..ZONES.len(),
        day in 0i64..366,
        minutes in prop::collection::btree_set(0i8..60, 1..4),
        hours in prop::option::of(prop::collection::btree_set(0i8..24, 1..5)),
    ) {
        let zone = TimeZone::get(ZONES[zone]).expect("a zone");
        let from = at("2026-01-01T00:00:00Z").0 + u64::try_from(day).unwrap() * 86_400_000;
        let from = Timestamp::from_millisecond(i64::try_from(from).unwrap()).unwrap();
        let list = |all: &std::collections::BTreeSet<i8>| {
            all.iter().map(i8::to_string).collect::<Vec<_>>().join(",")
        };
        let text = format!("{} {} * * *", list(&minutes), hours.as_ref().map_or("*".into(), list));
        let schedule = schedule(&text, zone.iana_name().unwrap());
        let (minutes, hours): (Vec<i8>, Option<Vec<i8>>) =
            (minutes.into_iter().collect(), hours.map(|hours| hours.into_iter().collect()));
        // Start a few hours earlier, because the search may begin in an hour that occurs twice.
        let earlier = from - 3.hours();
        let expected = due_times_by_brute_force(&minutes, hours.as_deref(), &zone, earlier);
        let mut time = Time(u64::try_from(from.as_millisecond()).unwrap());
        for timestamp in expected.into_iter().filter(|timestamp| *timestamp > from) {
            time = schedule.next_after(time).expect("there is a next one");
            prop_assert_eq!(time.0, u64::try_from(timestamp.as_millisecond()).unwrap(), "{}", text);
        }
    }

    /// After a clock jump of any length, the next repetition equals the one found by iterating.
    #[test]
    fn repeats_match_iteration(
        zone in 0..ZONES.len(),
        start in 0u64..1_000_000_000,
        jump in 0u64..4_000_000_000,
        period in prop_oneof![
            Just("P1D"), Just("P1M"), Just("P1Y"), Just("PT36H"), Just("P2W"), Just("P1M3D"),
            Just("P1DT1H"),
        ],
    ) {
        let local = TimeZone::get(ZONES[zone]).expect("a zone");
        let start = Timestamp::from_second(i64::try_from(start).unwrap()).unwrap();
        let after = start + jiff::SignedDuration::from_secs(i64::try_from(jump).unwrap());
        let schedule = schedule(&format!("R/{start}/{period}"), "UTC");
        let schedule = Schedule { zone: ZONES[zone].into(), ..schedule };
        let (first, span) = (start.to_zoned_datetime(local), period.parse::<Span>().unwrap());
        let occurrences = (0i64..).map(|n| first.checked_add(span.checked_mul(n).unwrap()).unwrap());
        let mut upcoming = occurrences.map(|zoned| zoned.timestamp()).skip_while(|timestamp| *timestamp <= after);
        let found = schedule.next_after(Time(u64::try_from(after.as_millisecond()).unwrap()));
        let expected = upcoming.next().unwrap().as_millisecond();
        prop_assert_eq!(found, Some(Time(u64::try_from(expected).unwrap())));
    }
}

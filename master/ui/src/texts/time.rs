//! Durations and schedules in words.

use super::Language;

/// The English singular, and the Korean, Chinese and Japanese name of each unit of ISO 8601.
/// Lowercase letters stand for the units of its time part.
const UNITS: [(char, [&str; 4]); 7] = [
    ('Y', ["year", "년", "年", "年"]),
    ('M', ["month", "개월", "个月", "か月"]),
    ('W', ["week", "주", "周", "週間"]),
    ('D', ["day", "일", "天", "日"]),
    ('h', ["hour", "시간", "小时", "時間"]),
    ('m', ["minute", "분", "分钟", "分"]),
    ('s', ["second", "초", "秒", "秒"]),
];

/// The days of the week, in cron's order.
const WEEKDAYS: [[&str; 4]; 7] = [
    ["Sun", "일요일", "周日", "日曜"],
    ["Mon", "월요일", "周一", "月曜"],
    ["Tue", "화요일", "周二", "火曜"],
    ["Wed", "수요일", "周三", "水曜"],
    ["Thu", "목요일", "周四", "木曜"],
    ["Fri", "금요일", "周五", "金曜"],
    ["Sat", "토요일", "周六", "土曜"],
];

texts! {
    every(period): "Every {period}", "{period}마다", "每 {period}", "{period}ごと";
    at_minute(period, minute): "{period} at minute {minute}", "{period} {minute}분에", "{period}的第 {minute} 分", "{period}、{minute} 分";
    daily(time): "Every day at {time}", "매일 {time}", "每天 {time}", "毎日 {time}";
    weekly(days, time): "{days} at {time}", "{days} {time}", "{days} {time}", "{days} {time}";
    monthly(day, time): "On day {day} of every month at {time}", "매월 {day}일 {time}", "每月 {day} 日 {time}", "毎月 {day} 日 {time}";
}

impl Language {
    fn amount(self, count: &str, unit: char) -> Option<String> {
        let name = UNITS.iter().find(|(other, _)| *other == unit)?.1[self as usize];
        Some(match self {
            Language::English if count != "1" => format!("{count} {name}s"),
            Language::Korean => format!("{count}{name}"),
            _ => format!("{count} {name}"),
        })
    }

    /// Formats a duration in the largest unit of which it has at least two.
    pub(crate) fn duration(self, ms: u64) -> String {
        let units = [(86_400_000, 'D'), (3_600_000, 'h'), (60_000, 'm')];
        let fits = |(length, _): &(u64, char)| ms >= 2 * length || ms == *length;
        let (count, unit) = match units.into_iter().find(fits) {
            Some((length, unit)) => ((ms / length).to_string(), unit),
            None => (crate::format::number(ms as f64 / 1000.0), 's'),
        };
        self.amount(&count, unit).unwrap_or_default()
    }

    /// Describes an ISO 8601 period such as `PT2M`.
    pub(crate) fn period(self, period: &str) -> Option<String> {
        let period = period.strip_prefix('P')?;
        let (date, time) = period.split_once('T').unwrap_or((period, ""));
        let all = format!("{date}{}", time.to_lowercase());
        let parts = all.split_inclusive(|c: char| c.is_ascii_alphabetic());
        let parts =
            parts.filter_map(|part| Some((part.get(..part.len() - 1)?, part.chars().last()?)));
        let parts =
            parts.filter(|(count, _)| *count != "0").map(|(count, unit)| self.amount(count, unit));
        let text = parts.collect::<Option<Vec<_>>>().filter(|all| !all.is_empty())?.join(" ");
        let single =
            text.strip_prefix("1 ").filter(|rest| self == Language::English && !rest.contains(' '));
        Some(self.every(single.unwrap_or(&text)))
    }

    /// Describes a cron expression. Returns `None` if it has no short description.
    pub(crate) fn cron(self, expression: &str) -> Option<String> {
        let expression = match expression {
            "@hourly" => "0 * * * *",
            "@daily" | "@midnight" => "0 0 * * *",
            "@weekly" => "0 0 * * 0",
            "@monthly" => "0 0 1 * *",
            other => other,
        };
        let [minute, hour, day, "*", weekday] =
            expression.split_whitespace().collect::<Vec<_>>()[..]
        else {
            return None;
        };
        let number = |field: &str| field.parse::<u8>().ok();
        // A step that does not divide the range has an irregular last interval.
        let step = |field: &str, range: u8| match field {
            "*" => Some(1),
            _ => {
                number(field.strip_prefix("*/")?).filter(|step| range.checked_rem(*step) == Some(0))
            }
        };
        let time = || Some(format!("{:02}:{:02}", number(hour)?, number(minute)?));
        match (day, weekday, step(minute, 60), step(hour, 24)) {
            ("*", "*", Some(minutes), Some(1)) => self.period(&format!("PT{minutes}M")),
            ("*", "*", None, Some(hours)) => {
                Some(self.at_minute(self.period(&format!("PT{hours}H"))?, number(minute)?))
            }
            ("*", "*", ..) => Some(self.daily(time()?)),
            ("*", ..) => Some(self.weekly(self.weekdays(weekday)?, time()?)),
            (_, "*", ..) => Some(self.monthly(number(day)?, time()?)),
            _ => None,
        }
    }

    fn weekdays(self, field: &str) -> Option<String> {
        let name = |day: &str| {
            let by_name = || WEEKDAYS.iter().position(|names| names[0].eq_ignore_ascii_case(day));
            Some(WEEKDAYS[day.parse::<usize>().ok().or_else(by_name)? % 7][self as usize])
        };
        let range =
            |range: &str| Some(range.split('-').map(name).collect::<Option<Vec<_>>>()?.join("–"));
        Some(field.split(',').map(range).collect::<Option<Vec<_>>>()?.join(", "))
    }
}

#[cfg(test)]
mod tests {
    use super::Language::{English, Japanese};

    #[test]
    fn schedules_are_described_in_words() {
        for (expression, words) in [
            ("* * * * *", Some("Every minute")),
            ("*/2 * * * *", Some("Every 2 minutes")),
            ("5 */6 * * *", Some("Every 6 hours at minute 5")),
            ("0 3 * * *", Some("Every day at 03:00")),
            ("30 9 * * MON-FRI,7", Some("Mon–Fri, Sun at 09:30")),
            ("@monthly", Some("On day 1 of every month at 00:00")),
            ("*/7 * * * *", None),
            ("*/0 * * * *", None),
            ("0 3 1 * MON", None),
            ("0 3 * 6 *", None),
        ] {
            assert_eq!(English.cron(expression).as_deref(), words, "{expression}");
        }
        assert_eq!(English.period("P1MT1M").unwrap(), "Every 1 month 1 minute");
        assert_eq!(English.period("P1D").unwrap(), "Every day");
        assert_eq!(Japanese.period("PT2M").unwrap(), "2 分ごと");
        assert_eq!(
            [400, 60_000, 90_000].map(|ms| English.duration(ms)),
            ["0.4 seconds", "1 minute", "90 seconds"]
        );
    }
}

//! Rollout labels: automatic rollback, canary and blue/green.
//!
//! Marathon has none of these features. They are labels because strict clients reject unknown keys,
//! while all clients accept labels.

use crate::level;
use crate::model::{
    App, LABEL_BLUE_GREEN, LABEL_CANARY, LABEL_DEVICES, LABEL_READY_AFTER, LABEL_ROLLBACK_AFTER,
    LABEL_SINGLE_INSTANCE, RolloutKind, State,
};

/// The valid range of the rollback timeout, in milliseconds: one second to one week.
const ROLLBACK_AFTER_MS: std::ops::RangeInclusive<u64> = 1000..=7 * 24 * 3600 * 1000;

/// How long a new instance without checks must run before it counts as healthy. Most broken apps
/// exit within their first few seconds.
const READY_AFTER_MS: u64 = 5000;

/// The rollout options from an app's labels.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RolloutOptions {
    pub rollback_after_ms: Option<u64>,
    canary: Option<CanarySize>,
    blue_green: bool,
    ready_after_ms: Option<u64>,
}

/// The number of canaries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum CanarySize {
    Count(u32),
    Percent(u32),
}

/// A label with an invalid value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BadLabel {
    pub label: &'static str,
    pub message: String,
}

impl RolloutOptions {
    /// Returns the canary size, if it was given as a percentage.
    pub fn canary_percent(&self) -> Option<u32> {
        match self.canary {
            Some(CanarySize::Percent(percent)) => Some(percent),
            _ => None,
        }
    }

    /// Returns the rollout kind for a new version with `instances` instances.
    pub fn kind(&self, instances: u32) -> RolloutKind {
        match self.canary {
            _ if self.blue_green => RolloutKind::BlueGreen,
            Some(CanarySize::Count(count)) => RolloutKind::Canary { count },
            Some(CanarySize::Percent(percent)) => {
                let part = (u64::from(instances) * u64::from(percent)).div_ceil(100);
                RolloutKind::Canary { count: u32::try_from(part).unwrap_or(u32::MAX) }
            }
            None => RolloutKind::Rolling,
        }
    }
}

/// Parses an app's rollout labels. Invalid labels are ignored and returned separately.
pub fn rollout_options(app: &App) -> (RolloutOptions, Vec<BadLabel>) {
    let mut errors = Vec::new();
    let mut options = RolloutOptions::default();
    let mut parse_label =
        |label: &'static str, apply: &mut dyn FnMut(&str) -> Result<(), String>| {
            let value = app.labels.get(label).map(|value| value.trim());
            if let Some(Err(message)) = value.map(apply) {
                errors.push(BadLabel { label, message });
            }
        };
    parse_label(LABEL_ROLLBACK_AFTER, &mut |value| {
        duration_ms(value).map(|ms| options.rollback_after_ms = Some(ms))
    });
    parse_label(LABEL_READY_AFTER, &mut |value| {
        let ms = if value == "0s" { Ok(0) } else { duration_ms(value) };
        ms.map(|ms| options.ready_after_ms = Some(ms))
    });
    parse_label(LABEL_CANARY, &mut |value| {
        canary_size(value).map(|canary_size| options.canary = Some(canary_size))
    });
    parse_label(LABEL_BLUE_GREEN, &mut |value| {
        parse_bool(value).map(|enabled| options.blue_green = enabled)
    });
    if options.blue_green
        && let Some(message) = blue_green_conflict(app, &options)
    {
        options.blue_green = false;
        errors.push(BadLabel { label: LABEL_BLUE_GREEN, message });
    }
    (options, errors)
}

/// Returns how long a new instance of an app without checks must run before it counts as healthy.
pub(crate) fn ready_after_ms(state: &State, app: &App) -> u64 {
    match state.level >= level::READY_AFTER {
        true => rollout_options(app).0.ready_after_ms.unwrap_or(READY_AFTER_MS),
        false => 0,
    }
}

fn blue_green_conflict(app: &App, options: &RolloutOptions) -> Option<String> {
    if options.canary.is_some() {
        return Some(format!("cannot be used together with {LABEL_CANARY}: choose one of them"));
    }
    if app.is_resident() || app.stops_before_start() {
        let reason = "the new instances would need the data that the old ones hold";
        return Some(format!("cannot be used with persistent volumes: {reason}"));
    }
    if app.wants_devices() {
        let reason = "the new instances would need the devices that the old ones hold";
        return Some(format!("cannot be used with {LABEL_DEVICES}: {reason}"));
    }
    app.is_single_instance().then(|| {
        let reason = "blue/green would start a second instance";
        format!("cannot be used with {LABEL_SINGLE_INSTANCE}: {reason}")
    })
}

/// Parses a duration from a label and returns it in milliseconds.
pub fn duration_ms(text: &str) -> Result<u64, String> {
    let digits = text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len());
    let (number, unit) = text.split_at(digits);
    let unit_ms = match unit {
        "s" => Some(1000),
        "m" => Some(60_000),
        "h" => Some(3_600_000),
        "d" => Some(86_400_000),
        _ => None,
    };
    let number = number.parse::<u64>().ok();
    let ms = number.zip(unit_ms).and_then(|(number, unit_ms)| number.checked_mul(unit_ms));
    ms.filter(|ms| ROLLBACK_AFTER_MS.contains(ms)).ok_or_else(|| {
        "must be a duration from 1s to 7d: an integer followed by s, m, h or d, for example \
         60s or 5m"
            .to_string()
    })
}

fn canary_size(text: &str) -> Result<CanarySize, String> {
    let number = |text: &str| {
        let is_numeric = !text.is_empty() && text.bytes().all(|c| c.is_ascii_digit());
        text.parse::<u32>().ok().filter(|number| is_numeric && *number > 0)
    };
    let canary_size = match text.strip_suffix('%') {
        Some(percent) => number(percent).filter(|n| *n <= 100).map(CanarySize::Percent),
        None => number(text).map(CanarySize::Count),
    };
    canary_size.ok_or_else(|| {
        "must be a percentage from 1% to 100% or an instance count of at least 1, for \
         example 10% or 2"
            .to_string()
    })
}

fn parse_bool(text: &str) -> Result<bool, String> {
    match text.to_ascii_lowercase().as_str() {
        "true" | "yes" | "on" | "1" => Ok(true),
        "false" | "no" | "off" | "0" | "" => Ok(false),
        _ => Err("must be true or false".to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::AppId;

    fn with(labels: &[(&str, &str)]) -> App {
        let mut app = App::with_defaults(AppId::new("/a"));
        app.labels = labels.iter().map(|(k, v)| (k.to_string(), v.to_string())).collect();
        app
    }

    #[test]
    fn durations_have_a_unit_and_bounds() {
        let rows = [
            ("60s", Some(60_000)),
            (" 5m ", Some(300_000)),
            ("1h", Some(3_600_000)),
            ("7d", Some(604_800_000)),
            ("1s", Some(1000)),
            ("0s", None),
            ("8d", None),
            ("60", None),
            ("s", None),
            ("-5s", None),
            ("1.5m", None),
            ("5 m", None),
            ("1m30s", None),
            ("99999999999999999999d", None),
            ("999999999999999999d", None),
            ("", None),
        ];
        for (text, ms) in rows {
            let (options, errors) = rollout_options(&with(&[(LABEL_ROLLBACK_AFTER, text)]));
            assert_eq!(options.rollback_after_ms, ms, "{text:?}");
            assert_eq!(errors.len(), usize::from(ms.is_none()), "{text:?}");
            assert!(errors.iter().all(|error| error.label == LABEL_ROLLBACK_AFTER), "{text:?}");
        }
    }

    #[test]
    fn canary_percentages_are_rounded_up() {
        let canary = |count| Some(RolloutKind::Canary { count });
        let rows = [
            ("10%", 10, canary(1)),
            ("10%", 11, canary(2)),
            ("10%", 1, canary(1)),
            ("100%", 4, canary(4)),
            ("1%", u32::MAX, canary(42_949_673)),
            ("3", 10, canary(3)),
            // With more canaries than instances, all instances are canaries.
            ("30", 10, canary(30)),
            ("0", 10, None),
            ("0%", 10, None),
            ("101%", 10, None),
            ("+1", 10, None),
            ("ten", 10, None),
            ("%", 10, None),
            ("", 10, None),
        ];
        for (text, instances, expected) in rows {
            let (options, errors) = rollout_options(&with(&[(LABEL_CANARY, text)]));
            let found = options.kind(instances);
            assert_eq!(found, expected.unwrap_or(RolloutKind::Rolling), "{text:?} of {instances}");
            assert_eq!(errors.len(), usize::from(expected.is_none()), "{text:?}");
        }
    }

    #[test]
    fn blue_green_label_accepts_boolean_words() {
        let rows = [("true", true), ("Yes", true), ("1", true), ("on", true)];
        let rows = rows.into_iter().chain([("false", false), ("0", false), ("", false)]);
        for (text, enabled) in rows {
            let (options, errors) = rollout_options(&with(&[(LABEL_BLUE_GREEN, text)]));
            assert_eq!(
                (options.kind(2) == RolloutKind::BlueGreen, errors),
                (enabled, vec![]),
                "{text:?}"
            );
        }
        let (invalid, errors) = rollout_options(&with(&[(LABEL_BLUE_GREEN, "green")]));
        assert_eq!((invalid.kind(2), errors.len()), (RolloutKind::Rolling, 1));
        for (label, value, reason) in [
            (LABEL_CANARY, "1", "choose one"),
            (LABEL_SINGLE_INSTANCE, "true", "a second instance"),
            (LABEL_DEVICES, "i2c:1", "the devices"),
        ] {
            let (_, errors) = rollout_options(&with(&[(LABEL_BLUE_GREEN, "true"), (label, value)]));
            assert_eq!(errors.len(), 1, "{label}");
            assert_eq!(errors[0].label, LABEL_BLUE_GREEN);
            assert!(errors[0].message.contains(reason), "{}", errors[0].message);
        }
    }
}

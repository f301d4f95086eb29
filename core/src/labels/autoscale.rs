//! Autoscaling labels.

use super::{BadLabel, duration_ms};
use crate::model::{App, LABEL_SINGLE_INSTANCE};
use crate::scaling::{Measure, Metric, Policy};

/// Minimum number of instances; 1 by default.
pub const LABEL_AUTOSCALE_MIN: &str = "BRAMBLE_AUTOSCALE_MIN";
/// Maximum number of instances. Setting it enables autoscaling.
pub const LABEL_AUTOSCALE_MAX: &str = "BRAMBLE_AUTOSCALE_MAX";
/// Target requests per second per instance.
pub const LABEL_AUTOSCALE_RPS: &str = "BRAMBLE_AUTOSCALE_RPS";
/// Target number of concurrent requests per instance.
pub const LABEL_AUTOSCALE_CONCURRENCY: &str = "BRAMBLE_AUTOSCALE_CONCURRENCY";
/// Target mean response time, for example `200ms`.
pub const LABEL_AUTOSCALE_LATENCY: &str = "BRAMBLE_AUTOSCALE_LATENCY";
/// Target CPU utilization, as a percentage of `cpus`.
pub const LABEL_AUTOSCALE_CPU: &str = "BRAMBLE_AUTOSCALE_CPU";
/// Target memory utilization, as a percentage of `mem`.
pub const LABEL_AUTOSCALE_MEM: &str = "BRAMBLE_AUTOSCALE_MEM";

/// A metric that the app exports, with its target per instance: `queue_length=10` or `/path
/// queue_length=10`. The default path is `/metrics`. Use `max(queue_length)=10` if all instances
/// report the same value.
pub const LABEL_AUTOSCALE_METRIC: &str = "BRAMBLE_AUTOSCALE_METRIC";
/// Idle time after which the app scales to zero, for example `5m`. The next request starts an
/// instance.
pub const LABEL_AUTOSCALE_IDLE: &str = "BRAMBLE_AUTOSCALE_IDLE";

/// Upper limit for the instance count labels.
const MAX: u32 = 10_000;

const TARGETS: [(&str, Measure, &str, &str); 5] = [
    (LABEL_AUTOSCALE_RPS, Measure::Rate, "", "requests per second per instance, such as 50"),
    (
        LABEL_AUTOSCALE_CONCURRENCY,
        Measure::Concurrency,
        "",
        "a number of concurrent requests, such as 10",
    ),
    (LABEL_AUTOSCALE_LATENCY, Measure::Latency, "ms", "milliseconds, like 200ms"),
    (LABEL_AUTOSCALE_CPU, Measure::Cpu, "%", "a percentage of cpus from 1% to 100%, such as 70%"),
    (LABEL_AUTOSCALE_MEM, Measure::Memory, "%", "a percentage of mem from 1% to 100%, such as 80%"),
];

/// Returns whether a label configures autoscaling, and so does not affect the app's tasks.
pub fn is_autoscale_label(label: &str) -> bool {
    let others =
        [LABEL_AUTOSCALE_MIN, LABEL_AUTOSCALE_MAX, LABEL_AUTOSCALE_METRIC, LABEL_AUTOSCALE_IDLE];
    others.contains(&label) || TARGETS.iter().any(|(target, ..)| *target == label)
}

/// Parses an app's autoscaling policy; `None` if it has none or a label is invalid.
pub fn policy(app: &App) -> (Option<Policy>, Vec<BadLabel>) {
    let label_value = |label: &str| app.labels.get(label).map(|value| value.trim());
    let mut errors: Vec<BadLabel> = Vec::new();
    let mut number = |label: &'static str| {
        let parsed = label_value(label)?.parse().ok().filter(|number| (1..=MAX).contains(number));
        if parsed.is_none() {
            errors.push(BadLabel { label, message: format!("must be a number from 1 to {MAX}") });
        }
        parsed
    };
    // Other autoscalers use a minimum of 0 for scale to zero.
    let to_zero = label_value(LABEL_AUTOSCALE_MIN) == Some("0");
    let min = if to_zero { None } else { number(LABEL_AUTOSCALE_MIN) };
    let max = number(LABEL_AUTOSCALE_MAX);
    let mut targets = Vec::new();
    for (label, measure, unit, expected) in TARGETS {
        let Some(text) = label_value(label) else { continue };
        match target(text, unit, measure) {
            Some(target) => targets.push((measure, target)),
            None => errors.push(BadLabel { label, message: format!("must be {expected}") }),
        }
    }
    let mut reject =
        |label, message: &str| errors.push(BadLabel { label, message: message.into() });
    let metric = label_value(LABEL_AUTOSCALE_METRIC).and_then(|text| {
        let parsed = metric(text);
        if parsed.is_none() {
            let expected =
                "must be a name and a number, like queue_length=10 or /path queue_length=10";
            reject(LABEL_AUTOSCALE_METRIC, expected);
        }
        parsed
    });
    let idle_ms = label_value(LABEL_AUTOSCALE_IDLE).and_then(|text| {
        let parsed = duration_ms(text);
        parsed.as_ref().err().iter().for_each(|problem| reject(LABEL_AUTOSCALE_IDLE, problem));
        parsed.ok()
    });
    if to_zero && label_value(LABEL_AUTOSCALE_IDLE).is_none() {
        let problem = format!("0 requires {LABEL_AUTOSCALE_IDLE} (the idle timeout, such as 5m)");
        reject(LABEL_AUTOSCALE_MIN, &problem);
    }
    let labels = TARGETS.iter().map(|(label, ..)| *label).chain([LABEL_AUTOSCALE_METRIC]);
    let first_target = labels.clone().find(|label| label_value(label).is_some());
    match (label_value(LABEL_AUTOSCALE_MAX), first_target) {
        (None, Some(label)) => {
            reject(label, &format!("requires {LABEL_AUTOSCALE_MAX} (the maximum instance count)"));
        }
        (None, None) if min.is_some() && idle_ms.is_none() => {
            reject(
                LABEL_AUTOSCALE_MIN,
                &format!("requires {LABEL_AUTOSCALE_MAX} (the maximum instance count)"),
            );
        }
        (Some(_), None) if idle_ms.is_none() => {
            let all = labels.chain([LABEL_AUTOSCALE_IDLE]).collect::<Vec<_>>().join(", ");
            reject(LABEL_AUTOSCALE_MAX, &format!("needs a target: one of {all}"));
        }
        _ => {}
    }
    // An app with an idle timeout but no target runs at its minimum while it is active.
    let default_max = if first_target.is_none() { min.unwrap_or(1) } else { MAX };
    let (min, max) = (min.unwrap_or(1), max.unwrap_or(default_max));
    if min > max {
        reject(LABEL_AUTOSCALE_MIN, &format!("must not be above {LABEL_AUTOSCALE_MAX}, {max}"));
    }
    let is_singleton = app.labels.get(LABEL_SINGLE_INSTANCE).is_some_and(|value| value == "true");
    if max > 1 && is_singleton && label_value(LABEL_AUTOSCALE_MAX).is_some() {
        reject(LABEL_AUTOSCALE_MAX, "must be 1: the app allows a single instance");
    }
    let is_enabled =
        errors.is_empty() && (!targets.is_empty() || metric.is_some() || idle_ms.is_some());
    (is_enabled.then_some(Policy { min, max, targets, metric, idle_ms }), errors)
}

/// Parses `queue_length=10` or `max(queue_length)=10`, optionally preceded by a path.
fn metric(text: &str) -> Option<Metric> {
    let (path, rest) = match text.starts_with('/') {
        true => text.split_once(char::is_whitespace)?,
        false => ("/metrics", text),
    };
    let (name, number) = rest.split_once('=')?;
    let name = name.trim();
    let shared = name.strip_prefix("max(").and_then(|name| name.strip_suffix(')'));
    let (shared, name) = (shared.is_some(), shared.unwrap_or(name).trim());
    let is_name_char = |c: char| c.is_ascii_alphanumeric() || matches!(c, '_' | ':');
    let is_valid_name = !name.is_empty() && name.chars().all(is_name_char);
    let target = target(number.trim(), "", Measure::Rate).filter(|_| is_valid_name)?;
    Some(Metric { path: path.into(), name: name.into(), shared, target })
}

fn target(text: &str, unit: &str, measure: Measure) -> Option<f64> {
    let digits = text.strip_suffix(unit).unwrap_or(text).trim_end();
    let is_decimal = digits.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.');
    let target = digits.parse::<f64>().ok().filter(|_| is_decimal)?;
    let limits = match measure {
        Measure::Cpu | Measure::Memory => 1.0..=100.0,
        _ => 0.01..=1e9,
    };
    limits.contains(&target).then_some(target)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::AppId;

    fn with(labels: &[(&str, &str)]) -> (Option<Policy>, Vec<&'static str>) {
        let mut app = App::with_defaults(AppId::new("/a"));
        let to_label =
            |(name, value): &(&str, &str)| (format!("BRAMBLE_{name}"), value.to_string());
        app.labels = labels.iter().map(to_label).collect();
        let (policy, errors) = policy(&app);
        (policy, errors.into_iter().map(|error| error.label).collect())
    }

    #[test]
    fn targets_have_units_and_limits() {
        let labels = [
            ("AUTOSCALE_MAX", "5"),
            ("AUTOSCALE_RPS", " 2.5 "),
            ("AUTOSCALE_LATENCY", "200ms"),
            ("AUTOSCALE_CPU", "70%"),
        ];
        let targets = vec![(Measure::Rate, 2.5), (Measure::Latency, 200.0), (Measure::Cpu, 70.0)];
        let (metric, idle_ms) = (None, None);
        assert_eq!(
            with(&labels),
            (Some(Policy { min: 1, max: 5, targets, metric, idle_ms }), vec![])
        );
        let labels = [
            ("AUTOSCALE_MAX", "5"),
            ("AUTOSCALE_METRIC", "/m max(queue)=2"),
            ("AUTOSCALE_IDLE", "5s"),
        ];
        let policy = with(&labels).0.expect("a policy");
        let metric = Metric { path: "/m".into(), name: "queue".into(), shared: true, target: 2.0 };
        assert_eq!((policy.metric, policy.idle_ms), (Some(metric), Some(5_000)));
        let policy = with(&[("AUTOSCALE_IDLE", "5s"), ("AUTOSCALE_MIN", "2")]).0.expect("a policy");
        assert_eq!((policy.min, policy.max), (2, 2));
        let idle = ("AUTOSCALE_IDLE", "5s");
        assert_eq!(with(&[idle, ("AUTOSCALE_MIN", "0")]), with(&[idle]));
        assert_eq!(with(&[]), (None, vec![]));
    }

    #[test]
    fn each_error_names_its_label() {
        let max = ("AUTOSCALE_MAX", "5");
        for (labels, invalid_label) in [
            (vec![max], LABEL_AUTOSCALE_MAX),
            (vec![("AUTOSCALE_IDLE", "5")], LABEL_AUTOSCALE_IDLE),
            (vec![max, ("AUTOSCALE_METRIC", "queue")], LABEL_AUTOSCALE_METRIC),
            (vec![max, ("AUTOSCALE_METRIC", "/m queue{a}=1")], LABEL_AUTOSCALE_METRIC),
            (vec![("AUTOSCALE_CPU", "70%")], LABEL_AUTOSCALE_CPU),
            (vec![max, ("AUTOSCALE_RPS", "9"), ("AUTOSCALE_MIN", "0")], LABEL_AUTOSCALE_MIN),
            (vec![("AUTOSCALE_MIN", "2")], LABEL_AUTOSCALE_MIN),
            (vec![max, ("AUTOSCALE_CPU", "170%")], LABEL_AUTOSCALE_CPU),
            (vec![max, ("AUTOSCALE_RPS", "0")], LABEL_AUTOSCALE_RPS),
            (vec![max, ("AUTOSCALE_RPS", "1e5")], LABEL_AUTOSCALE_RPS),
            (vec![max, ("AUTOSCALE_RPS", "nan")], LABEL_AUTOSCALE_RPS),
            (vec![max, ("AUTOSCALE_LATENCY", "2s")], LABEL_AUTOSCALE_LATENCY),
            (vec![max, ("AUTOSCALE_RPS", "9"), ("AUTOSCALE_MIN", "6")], LABEL_AUTOSCALE_MIN),
            (vec![("AUTOSCALE_MAX", "0"), ("AUTOSCALE_RPS", "9")], LABEL_AUTOSCALE_MAX),
            (vec![("AUTOSCALE_MAX", "-1"), ("AUTOSCALE_RPS", "9")], LABEL_AUTOSCALE_MAX),
        ] {
            assert_eq!(with(&labels), (None, vec![invalid_label]), "{labels:?}");
        }
    }
}

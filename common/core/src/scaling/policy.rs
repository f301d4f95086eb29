//! Combines an app's autoscaling labels into a policy.

use super::{Measure, Policy};
use crate::model::{
    App, BadLabel, LABEL_AUTOSCALE_CONCURRENCY, LABEL_AUTOSCALE_CPU, LABEL_AUTOSCALE_IDLE,
    LABEL_AUTOSCALE_LATENCY, LABEL_AUTOSCALE_MAX, LABEL_AUTOSCALE_MEM, LABEL_AUTOSCALE_METRIC,
    LABEL_AUTOSCALE_MIN, LABEL_AUTOSCALE_RPS, LABELS, Label, LabelTopic,
};

const TARGET_LABELS: [&str; 6] = [
    LABEL_AUTOSCALE_RPS,
    LABEL_AUTOSCALE_CONCURRENCY,
    LABEL_AUTOSCALE_LATENCY,
    LABEL_AUTOSCALE_CPU,
    LABEL_AUTOSCALE_MEM,
    LABEL_AUTOSCALE_METRIC,
];

/// Returns an app's autoscaling policy; `None` if it has none or a label is invalid.
pub fn policy(app: &App) -> Option<Policy> {
    let labels = app.policy();
    let targets = [
        (Measure::Rate, labels.target_rate()),
        (Measure::Concurrency, labels.target_concurrency()),
        (Measure::Latency, labels.target_latency_ms()),
        (Measure::Cpu, labels.target_cpu_percent()),
        (Measure::Memory, labels.target_memory_percent()),
    ];
    let targets: Vec<_> =
        targets.into_iter().filter_map(|(measure, target)| Some((measure, target?))).collect();
    let (metric, idle_ms) = (labels.custom_metric(), labels.idle_ms());
    let is_invalid = |label: &Label| {
        label.topic == LabelTopic::Autoscaling
            && app.labels.get(label.name).is_some_and(|value| label.error(value).is_some())
    };
    let is_enabled = (!targets.is_empty() || metric.is_some() || idle_ms.is_some())
        && !LABELS.iter().any(is_invalid)
        && conflicts(app).is_empty();
    let min = labels.min_instances().unwrap_or(1).max(1);
    // An app with an idle timeout but no target runs at its minimum while it is active.
    let max = labels.max_instances().unwrap_or(min);
    is_enabled.then_some(Policy { min, max, targets, metric, idle_ms })
}

/// Returns the labels that are missing something, or that contradict others.
pub(crate) fn conflicts(app: &App) -> Vec<BadLabel> {
    let labels = app.policy();
    let mut errors = Vec::new();
    let mut reject = |label, message: String| errors.push(BadLabel { label, message });
    let (min, has_idle) = (labels.min_instances(), labels.has(LABEL_AUTOSCALE_IDLE));
    if min == Some(0) && !has_idle {
        let message = format!("0 requires {LABEL_AUTOSCALE_IDLE} (the idle timeout, such as 5m)");
        reject(LABEL_AUTOSCALE_MIN, message);
    }
    let needs_max = || format!("requires {LABEL_AUTOSCALE_MAX} (the maximum instance count)");
    let target = TARGET_LABELS.into_iter().find(|label| labels.has(label));
    match (labels.has(LABEL_AUTOSCALE_MAX), target) {
        (false, Some(target)) => reject(target, needs_max()),
        (false, None) if min > Some(0) && !has_idle => reject(LABEL_AUTOSCALE_MIN, needs_max()),
        (true, None) if !has_idle => {
            let all = TARGET_LABELS.join(", ");
            reject(
                LABEL_AUTOSCALE_MAX,
                format!("needs a target: one of {all}, {LABEL_AUTOSCALE_IDLE}"),
            );
        }
        _ => {}
    }
    if let Some(max) = labels.max_instances() {
        if min > Some(max) {
            reject(LABEL_AUTOSCALE_MIN, format!("must not be above {LABEL_AUTOSCALE_MAX}, {max}"));
        }
        if max > 1 && labels.is_singleton() {
            reject(LABEL_AUTOSCALE_MAX, "must be 1: the app allows a single instance".into());
        }
    }
    errors
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::*;

    fn with(labels: &[(&str, &str)]) -> (Option<Policy>, Vec<String>) {
        let mut app = App::with_defaults(AppId::new("/a"));
        let to_label =
            |(name, value): &(&str, &str)| (format!("BRAMBLE_{name}"), value.to_string());
        app.labels = labels.iter().map(to_label).collect();
        app.port_definitions = vec![PortDefinition {
            port: 0,
            protocol: Protocol::Tcp,
            name: None,
            labels: [].into(),
        }];
        let errors = crate::validate::validate(&app).into_iter();
        (
            policy(&app),
            errors.filter_map(|error| Some(error.path.strip_prefix("/labels/")?.into())).collect(),
        )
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
        let metric =
            CustomMetric { path: "/m".into(), name: "queue".into(), shared: true, target: 2.0 };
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
            assert_eq!(with(&labels), (None, vec![invalid_label.to_string()]), "{labels:?}");
        }
    }
}

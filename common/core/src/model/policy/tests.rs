use super::*;
use crate::model::{AppId, RolloutKind};
use crate::validate::{Violation, validate};

fn with(labels: &[(&str, &str)]) -> App {
    let mut app = App::with_defaults(AppId::new("/a"));
    app.labels = labels.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect();
    app
}

fn label_errors(app: &App) -> Vec<Violation> {
    validate(app).into_iter().filter(|error| error.path.starts_with("/labels/")).collect()
}

#[test]
fn ineffective_values_are_accepted_with_a_warning() {
    for (name, value, warns) in [
        ("BRAMBLE_RESIZE", "restart", false),
        ("BRAMBLE_RESIZE", "Restart", true),
        ("BRAMBLE_REBALANCE", "no", true),
        ("BRAMBLE_KV", "yes", true),
        ("BRAMBLE_KV", "false", false),
        ("MARATHON_SINGLE_INSTANCE_APP", "True", true),
        ("BRAMBLE_CANARY", "10%", false),
        ("BRAMBLE_CANERY", "10%", true),
        ("bramble_canary", "10%", true),
        ("HAPROXY_GROUP", "external", false),
        ("HAPROXY_0_STICKY", "yes", false),
        ("HAPROXY_0_STICKY", "on", true),
        ("STICKY", "on", false),
    ] {
        assert_eq!(label_warning(name, value).is_some(), warns, "{name}={value}");
        assert_eq!(label_errors(&with(&[(name, value)])), [], "{name}={value}");
    }
    assert!(!with(&[(LABEL_KV, "yes")]).policy().has_kv_endpoint());
}

#[test]
fn a_stored_allow_list_with_an_invalid_entry_still_restricts() {
    let app = with(&[("HAPROXY_0_BACKEND_NETWORK_ALLOWED_ACL", "lan")]);
    assert_eq!(app.policy().for_port(0, &Labels::new()).allowed_clients(), ["lan"]);
}

#[test]
fn the_partition_label_is_keep_or_a_stop_duration() {
    assert_eq!(parse::on_partition("keep"), Ok(None));
    assert_eq!(parse::on_partition(" stop: 5m "), Ok(Some(300_000)));
    for bad in ["", "stop", "stop:", "stop:0s", "stop:60", "stop:8d", "Keep", "60s"] {
        assert!(parse::on_partition(bad).is_err(), "{bad}");
    }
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
        let app = with(&[("BRAMBLE_ROLLBACK_AFTER", text)]);
        let errors = label_errors(&app);
        assert_eq!(app.policy().rollback_after_ms(), ms, "{text:?}");
        assert_eq!(errors.len(), usize::from(ms.is_none()), "{text:?}");
        assert!(
            errors.iter().all(|error| error.path == "/labels/BRAMBLE_ROLLBACK_AFTER"),
            "{text:?}"
        );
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
        let app = App { instances, ..with(&[(LABEL_CANARY, text)]) };
        let (found, errors) = (app.rollout_kind(), label_errors(&app));
        assert_eq!(found, expected.unwrap_or(RolloutKind::Rolling), "{text:?} of {instances}");
        assert_eq!(errors.len(), usize::from(expected.is_none()), "{text:?}");
    }
}

#[test]
fn blue_green_label_accepts_boolean_words() {
    let rows = [("true", true), ("Yes", true), ("1", true), ("on", true)];
    let rows = rows.into_iter().chain([("false", false), ("0", false), ("", false)]);
    for (text, enabled) in rows {
        let app = with(&[(LABEL_BLUE_GREEN, text)]);
        assert_eq!(
            (app.rollout_kind() == RolloutKind::BlueGreen, label_errors(&app)),
            (enabled, vec![]),
            "{text:?}"
        );
    }
    let invalid = with(&[(LABEL_BLUE_GREEN, "green")]);
    assert_eq!((invalid.rollout_kind(), label_errors(&invalid).len()), (RolloutKind::Rolling, 1));
    for (label, value, reason) in [
        (LABEL_CANARY, "1", "choose one"),
        (LABEL_SINGLE_INSTANCE, "true", "a second instance"),
        (LABEL_DEVICES, "i2c:1", "the devices"),
    ] {
        let errors = label_errors(&with(&[(LABEL_BLUE_GREEN, "true"), (label, value)]));
        assert_eq!(errors.len(), 1, "{label}");
        assert_eq!(errors[0].path, "/labels/BRAMBLE_BLUEGREEN");
        assert!(errors[0].message.contains(reason), "{}", errors[0].message);
    }
}

//! App labels that bramble interprets, and warnings about ineffective labels.

mod autoscale;
mod lifecycle;
mod replication;
mod rollout;

pub use crate::model::LABEL_PROJECT;
pub use autoscale::{LABEL_AUTOSCALE_IDLE, LABEL_AUTOSCALE_METRIC, is_autoscale_label, policy};
pub use lifecycle::*;
pub use replication::{LABEL_REPLICATION, ReplicationOptions, replication_label};
pub use rollout::duration_ms;
pub(crate) use rollout::ready_after_ms;
pub use rollout::{BadLabel, RolloutOptions, rollout_options};

use crate::kv::LABEL_KV;
use crate::model::App;
use crate::model::{
    LABEL_BLUE_GREEN, LABEL_CANARY, LABEL_DEVICES, LABEL_ON_PARTITION, LABEL_READY_AFTER,
    LABEL_REBALANCE, LABEL_RESIZE, LABEL_ROLLBACK_AFTER, RESIZE_BY_RESTART,
};
use crate::typo::closest_match;
use autoscale::{
    LABEL_AUTOSCALE_CONCURRENCY, LABEL_AUTOSCALE_CPU, LABEL_AUTOSCALE_LATENCY, LABEL_AUTOSCALE_MAX,
    LABEL_AUTOSCALE_MEM, LABEL_AUTOSCALE_MIN, LABEL_AUTOSCALE_RPS,
};

/// `true`: the app's tasks may subscribe as Mesos frameworks without credentials.
pub const LABEL_FRAMEWORK: &str = "BRAMBLE_FRAMEWORK";

pub fn may_run_frameworks(app: &App) -> bool {
    app.labels.get(LABEL_FRAMEWORK).is_some_and(|value| value == "true")
}

const PREFIX: &str = "BRAMBLE_";
/// The directory that a Compose project without a name was deployed from.
pub const LABEL_WORKING_DIR: &str = "com.docker.compose.project.working_dir";

/// Which clients an app's service ports accept: `network` (default), `cluster` or `off`.
pub const LABEL_SERVICE: &str = "BRAMBLE_SERVICE";
/// The load-balancing algorithm for service ports: `random` (default), `leastconn` or `source`.
pub const LABEL_BALANCE: &str = "BRAMBLE_BALANCE";
/// `true`: send a PROXY protocol header with the client's address to tasks.
pub const LABEL_PROXY_PROTOCOL: &str = "BRAMBLE_PROXY_PROTOCOL";

/// The secret that holds an app's HTTPS certificate and private key, in PEM format.
pub const LABEL_CERTIFICATE: &str = "BRAMBLE_CERTIFICATE";

/// How long a route waits for the next byte from a task or a client.
pub const LABEL_HTTP_TIMEOUT: &str = "BRAMBLE_HTTP_TIMEOUT";
/// How long open connections may delay a task's stop signal.
pub const LABEL_DRAIN_TIMEOUT: &str = "BRAMBLE_DRAIN_TIMEOUT";
/// The variables that bramble does not add to a task's environment, separated by commas.
pub const LABEL_OMIT_ENV: &str = "BRAMBLE_OMIT_ENV";

const KNOWN: [&str; 30] = [
    LABEL_AUTOSCALE_CONCURRENCY,
    LABEL_AUTOSCALE_CPU,
    LABEL_AUTOSCALE_IDLE,
    LABEL_AUTOSCALE_LATENCY,
    LABEL_AUTOSCALE_MAX,
    LABEL_AUTOSCALE_MEM,
    LABEL_AUTOSCALE_METRIC,
    LABEL_AUTOSCALE_MIN,
    LABEL_AUTOSCALE_RPS,
    LABEL_BALANCE,
    LABEL_BLUE_GREEN,
    LABEL_CANARY,
    LABEL_CERTIFICATE,
    LABEL_DEVICES,
    LABEL_DRAIN_TIMEOUT,
    LABEL_FRAMEWORK,
    LABEL_GLOBAL,
    LABEL_HTTP_TIMEOUT,
    LABEL_KV,
    LABEL_OMIT_ENV,
    LABEL_ON_PARTITION,
    LABEL_PROXY_PROTOCOL,
    LABEL_READY_AFTER,
    LABEL_READY_WHEN,
    LABEL_REBALANCE,
    LABEL_REPLICATION,
    LABEL_RESIZE,
    LABEL_RESTART,
    LABEL_ROLLBACK_AFTER,
    LABEL_SERVICE,
];

/// Returns a warning for a label that the API accepts but that has no effect.
pub fn label_warning(name: &str, value: &str) -> Option<String> {
    let expect_value = |expected: &str| {
        (value != expected).then(|| format!("{name} has no effect unless set to {expected:?}"))
    };
    match name {
        LABEL_RESIZE => expect_value(RESIZE_BY_RESTART),
        LABEL_REBALANCE => expect_value("never"),
        LABEL_FRAMEWORK | LABEL_GLOBAL | LABEL_KV if value != "false" => expect_value("true"),
        LABEL_RESTART if value != "always" => expect_value(RESTART_ON_FAILURE),
        LABEL_READY_WHEN if ReadyWhen::parse(value).is_none() => {
            Some(format!("{name} has no effect unless set to started, healthy or completed"))
        }
        _ if name.to_ascii_uppercase().starts_with(PREFIX) && !KNOWN.contains(&name) => {
            let hint = match closest_match(name, KNOWN) {
                Some(suggestion) => format!("did you mean {suggestion}?"),
                None => format!("known labels are {}", KNOWN.join(", ")),
            };
            Some(format!("unknown label {name}; {hint}"))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ineffective_labels_cause_warnings() {
        for (name, value, warns) in [
            ("BRAMBLE_RESIZE", "restart", false),
            ("BRAMBLE_RESIZE", "Restart", true),
            ("BRAMBLE_REBALANCE", "no", true),
            ("BRAMBLE_CANARY", "10%", false),
            ("BRAMBLE_CANERY", "10%", true),
            ("bramble_canary", "10%", true),
            ("HAPROXY_GROUP", "external", false),
        ] {
            assert_eq!(label_warning(name, value).is_some(), warns, "{name}={value}");
        }
    }
}

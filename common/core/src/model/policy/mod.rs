//! An app's policy: the labels that bramble interprets, as typed values.
//!
//! Labels are the stored and the API format, because strict Marathon clients reject unknown fields.
//! `table` declares each label once. Validation, warnings, the decision whether a change needs new
//! tasks, and `docs/reference/labels.md` all follow from it.

mod backend_url;
mod parse;
mod replication;
mod rollout;
mod table;
#[cfg(test)]
mod tests;
mod unenforced;

pub use backend_url::BackendUrl;
pub use parse::{
    Balance, CustomMetric, FileAccess, ReadyWhen, RestartPolicy, ServiceAccess, duration_ms,
};
pub use replication::ReplicationOptions;
pub use rollout::CanarySize;
pub use table::*;

use crate::model::App;
use crate::replay;
use crate::typo::closest_match;
use std::collections::BTreeMap;

const OWN_PREFIX: &str = "BRAMBLE_";
/// marathon-lb's labels have the form `HAPROXY_{port index}_{NAME}`.
const ROUTE_PREFIX: &str = "HAPROXY_";
/// The prefix of DC/OS port labels such as `VIP_0`.
pub const VIP_PREFIX: &str = "VIP_";

pub type Labels = BTreeMap<String, String>;
type Check = fn(&str) -> Result<(), String>;

/// The declaration of a label.
#[derive(Debug)]
pub struct Label {
    pub name: &'static str,
    pub topic: LabelTopic,
    /// The valid values and the effect, in Markdown.
    pub values: &'static str,
    pub description: &'static str,
    pub on_invalid: OnInvalid,
    /// The feature level from which a change needs no new tasks; `None` if it always does.
    in_place_from: Option<replay::Rule>,
    check: Check,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LabelTopic {
    Deployment,
    Lifecycle,
    Task,
    Placement,
    /// A port's own labels override those of the app.
    ServicePort,
    Routing,
    /// The name contains the index of a port. Empty values count as absent.
    Route,
    Autoscaling,
    Compose,
}

/// The handling of a definition with an invalid value. If it is stored, the value has no effect.
#[derive(Clone, Copy, Debug)]
pub enum OnInvalid {
    Reject,
    /// Earlier releases accepted such values.
    Warn,
    /// Rejects a new or changed value that fails this check. An app that already has the value keeps
    /// what the parser makes of it.
    RejectNew(Check),
}

/// A label with an invalid value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BadLabel {
    pub label: &'static str,
    pub message: String,
}

impl Label {
    /// Returns the declaration of a label.
    pub fn named(name: &str) -> Option<&'static Label> {
        let indexed = name.strip_prefix(ROUTE_PREFIX).and_then(|rest| rest.split_once('_'));
        let suffix =
            indexed.filter(|(index, _)| index.parse::<u32>().is_ok()).map(|(_, suffix)| suffix);
        LABELS.iter().find(|label| match label.topic {
            LabelTopic::Route => Some(label.name) == suffix,
            _ => label.name == name,
        })
    }

    pub fn restarts_tasks(&self) -> bool {
        self.in_place_from.is_none()
    }

    /// Returns why the parser rejects a value.
    pub fn error(&self, value: &str) -> Option<String> {
        (self.check)(value).err()
    }

    /// Returns whether running tasks can stay when this label of an app or a port changes.
    pub(crate) fn changes_in_place(name: &str, level: u32) -> bool {
        let from = match Label::named(name) {
            Some(label) => label.in_place_from,
            // Only load balancers read the rest of marathon-lb's labels.
            None => name.starts_with(ROUTE_PREFIX).then_some(replay::ROUTING_LABELS),
        };
        from.is_some_and(|feature| feature.applies_at(level))
    }
}

/// Returns a warning for a label that the API accepts but that has no effect.
pub fn label_warning(name: &str, value: &str) -> Option<String> {
    if let Some(label) = Label::named(name) {
        let error = label.error(value).filter(|_| matches!(label.on_invalid, OnInvalid::Warn))?;
        return Some(format!("{name} has no effect: it {error}"));
    }
    if unenforced::may_restrict(name, value) {
        return Some(format!(
            "{name} may restrict access, but only an external load balancer applies it. So bramble serves \
             the route and the service port only inside the cluster, unless {LABEL_SERVICE} is set. \
             The tasks' host ports stay open for that load balancer. To close them, put the app on a network and \
             set {LABEL_SERVICE}=cluster"
        ));
    }
    if crate::redaction::hides_caddy_routes(name, value) {
        return Some(format!(
            "{name} may hold a credential, so the Docker socket omits all caddy labels of this app. Move \
             the directive to a snippet in the Caddyfile, and use caddy.import"
        ));
    }
    name.to_ascii_uppercase().starts_with(OWN_PREFIX).then(|| {
        let known =
            LABELS.iter().map(|label| label.name).filter(|known| known.starts_with(OWN_PREFIX));
        match closest_match(name, known) {
            Some(suggestion) => format!("unknown label {name}; did you mean {suggestion}?"),
            None => format!("unknown label {name}"),
        }
    })
}

/// A typed view of labels. Each accessor parses one label, and returns the default of its type if
/// the label is absent or invalid.
#[derive(Clone, Copy, Debug)]
pub struct AppPolicy<'a> {
    labels: &'a Labels,
    /// The index and the own labels of a port.
    port: Option<(usize, &'a Labels)>,
}

impl App {
    pub fn policy(&self) -> AppPolicy<'_> {
        AppPolicy::of(&self.labels)
    }

    /// An app that has scaled itself to zero is not stopped, because the next request starts it.
    pub fn is_stopped(&self) -> bool {
        self.instances == 0 && self.policy().idle_ms().is_none()
    }

    /// As in Docker, a stopped service gives up its ports.
    pub(crate) fn has_released_ports(&self) -> bool {
        self.is_stopped() && self.policy().has_docker_lifecycle()
    }
}

impl<'a> AppPolicy<'a> {
    pub fn of(labels: &'a Labels) -> Self {
        Self { labels, port: None }
    }

    /// Returns the policy of the port with this index and these labels.
    pub fn for_port(self, index: usize, labels: &'a Labels) -> Self {
        Self { port: Some((index, labels)), ..self }
    }

    /// Returns whether an app label is set, even to an invalid value.
    pub fn has(self, name: &str) -> bool {
        self.labels.contains_key(name)
    }

    /// Returns whether an instance whose task exits with code 0 is complete.
    pub fn runs_to_completion(self) -> bool {
        self.restart() != RestartPolicy::Always || self.ready_when() == ReadyWhen::Completed
    }

    /// Returns how often a failed instance is restarted, if that is limited.
    pub fn restarts_max(self) -> Option<u32> {
        match self.restart() {
            RestartPolicy::Always => None,
            RestartPolicy::OnFailure => self.restart_attempts(),
            RestartPolicy::Never => Some(0),
        }
    }

    fn text(self, name: &str, topic: LabelTopic) -> Option<&'a str> {
        let value = match (topic, self.port) {
            (LabelTopic::Route, port) => {
                let value = self.labels.get(&format!("{ROUTE_PREFIX}{}_{name}", port?.0));
                value.filter(|value| !value.trim().is_empty())
            }
            (LabelTopic::ServicePort, Some((_, own))) => own.get(name).or(self.labels.get(name)),
            _ => self.labels.get(name),
        };
        value.map(String::as_str)
    }
}

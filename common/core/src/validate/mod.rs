//! Semantic validation of app and pod definitions.
//!
//! The result depends only on the definition, not on other apps, nodes or settings, and nothing is
//! corrected here. Every rule is checked, so that one response lists all errors (Marathon's
//! contract, sections 3 to 7; the messages are those its clients already know).

mod checks;
mod command;
mod constraints;
mod container;
mod exec_size;
mod id;
mod labels;
mod network;
mod pod;
mod ports;
mod strategy;
mod volume;

pub use id::{APP_ID_BYTES_MAX, id_violations, resolve, resolve_path};

use crate::model::App;

/// A violated validation rule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// `/healthChecks(0)/portIndex`; `/` for the definition as a whole.
    pub path: String,
    pub message: String,
}

impl Violation {
    /// Creates a violation.
    pub fn new(path: impl Into<String>, message: impl Into<String>) -> Self {
        Self { path: path.into(), message: message.into() }
    }
}

/// Returns every rule that `app` violates.
pub fn validate(app: &App) -> Vec<Violation> {
    let mut violations = Violations::default();
    for message in id_violations(app.id.as_str()) {
        violations.add("/id", message);
    }
    if let Some(pod) = &app.pod {
        pod::check(app, pod, &mut violations);
        labels::check(app, &mut violations);
        return violations.0;
    }
    command::check(app, &mut violations);
    container::check(app, &mut violations);
    network::check(app, &mut violations);
    ports::check(app, &mut violations);
    checks::check(app, &mut violations);
    constraints::check(app, &mut violations);
    strategy::check(app, &mut violations);
    labels::check(app, &mut violations);
    violations.0
}

/// Returns every rule that a change from `old` to `new` violates, in addition to those of
/// [`validate`].
pub fn validate_change(old: &App, new: &App) -> Vec<Violation> {
    let mut violations = Violations::default();
    strategy::change(old, new, &mut violations);
    violations.0
}

/// Returns violations of the rules that apply only to newly added settings. Existing apps that
/// already have such a setting keep working.
pub fn validate_new(old: Option<&App>, new: &App) -> Vec<Violation> {
    let mut violations = Violations::default();
    container::new_options(old, new, &mut violations);
    exec_size::check(old, new, &mut violations);
    labels::check_new(old, new, &mut violations);
    network::new_networks(old, new, &mut violations);
    volume::new_replication(old, new, &mut violations);
    volume::new_shares(old, new, &mut violations);
    violations.0
}

/// Collects the violations.
#[derive(Default)]
struct Violations(Vec<Violation>);

impl Violations {
    fn add(&mut self, path: impl Into<String>, message: impl Into<String>) {
        self.0.push(Violation::new(path, message));
    }

    /// Adds a violation unless the rule holds.
    fn require(&mut self, condition: bool, path: impl Into<String>, message: impl Into<String>) {
        if !condition {
            self.add(path, message);
        }
    }
}

/// Whether all `items` are different.
fn all_unique<T: Ord>(items: impl IntoIterator<Item = T>) -> bool {
    let mut items: Vec<T> = items.into_iter().collect();
    items.sort_unstable();
    items.windows(2).all(|pair| pair[0] != pair[1])
}

/// Whether `text` is `[a-z0-9]([-a-z0-9]*[a-z0-9])?`, the form of port names.
fn is_name(text: &str) -> bool {
    let is_alphanumeric = |c: u8| c.is_ascii_lowercase() || c.is_ascii_digit();
    let bytes = text.as_bytes();
    !bytes.is_empty()
        && bytes.iter().all(|&c| is_alphanumeric(c) || c == b'-')
        && is_alphanumeric(bytes[0])
        && is_alphanumeric(bytes[bytes.len() - 1])
}

#[cfg(test)]
mod tests;

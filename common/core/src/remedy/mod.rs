//! Remedies: what a user can do about an alert, an obstacle or a refusal.

mod command_line;
mod host;
mod operation;

pub use command_line::quoted;
pub use operation::Operation;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::fmt;

/// The steps that end a problem. Their texts say whether they follow each other or are alternatives.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Remedy(Vec<RemedyStep>);

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "step", rename_all = "kebab-case")]
pub enum RemedyStep {
    /// An operation of bramble. `purpose` is empty if it needs no explanation.
    Run { purpose: String, operation: Operation },
    /// A change to the definition of an app.
    Edit { advice: String },
    /// Something that bramble cannot do, such as replacing a card, or waiting.
    Outside { advice: String },
}

impl Remedy {
    pub fn run(purpose: impl Into<String>, operation: Operation) -> Self {
        Self::default().and_run(purpose, operation)
    }

    pub fn edit(advice: impl Into<String>) -> Self {
        Self(vec![RemedyStep::Edit { advice: advice.into() }])
    }

    pub fn outside(advice: impl Into<String>) -> Self {
        Self(vec![RemedyStep::Outside { advice: advice.into() }])
    }

    #[must_use]
    pub fn and(mut self, other: Self) -> Self {
        self.0.extend(other.0);
        self
    }

    #[must_use]
    pub fn and_run(mut self, purpose: impl Into<String>, operation: Operation) -> Self {
        self.0.push(RemedyStep::Run { purpose: purpose.into(), operation });
        self
    }

    /// Lets the user decide between a volume's data and a `diverged` snapshot.
    pub fn settle_divergence(volume: &str, snapshot: crate::model::SnapshotId) -> Self {
        let export =
            Operation::ExportVolume { volume: volume.into(), snapshot: Some(snapshot.to_string()) };
        let rollback =
            Operation::RollBackVolume { volume: volume.into(), snapshot: snapshot.to_string() };
        Self::run("compare that snapshot with the live data", export)
            .and_run("only if it has what you need", rollback)
            .and_run("then remove it", Operation::remove_snapshot(volume, snapshot))
    }

    pub fn steps(&self) -> &[RemedyStep] {
        &self.0
    }

    pub fn operations(&self) -> impl Iterator<Item = &Operation> {
        self.0.iter().filter_map(|step| match step {
            RemedyStep::Run { operation, .. } => Some(operation),
            RemedyStep::Edit { .. } | RemedyStep::Outside { .. } => None,
        })
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns an error message: the problem, and the remedy as a second sentence.
    pub fn after(&self, problem: impl fmt::Display) -> String {
        if self.is_empty() {
            return problem.to_string();
        }
        let mut text = self.to_string();
        if let Some(first) = text.get_mut(..1) {
            first.make_ascii_uppercase();
        }
        format!("{problem}. {text}")
    }
}

impl From<Operation> for Remedy {
    fn from(operation: Operation) -> Self {
        Self::run("", operation)
    }
}

/// Writes one line. The steps may quote user input, which must not start a line of its own.
impl fmt::Display for Remedy {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let steps = self.0.iter().map(|step| match step {
            RemedyStep::Run { purpose, operation } if purpose.is_empty() => operation.to_string(),
            RemedyStep::Run { purpose, operation } => format!("{purpose}: `{operation}`"),
            RemedyStep::Edit { advice } | RemedyStep::Outside { advice } => advice.clone(),
        });
        formatter.write_str(&Vec::from_iter(steps).join("; ").replace('\n', "\\n"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_remedy_is_one_line_whose_arguments_stay_arguments() {
        let volume = "a b;\n$(reboot)".into();
        let remedy = Remedy::outside("repair pi-1")
            .and_run("or use its copy", Operation::FailOver { volume, node: None, force: true });
        assert_eq!(
            remedy.after("it is down"),
            r"it is down. Repair pi-1; or use its copy: `bramble volume failover 'a b;\n$(reboot)' --force`"
        );
    }
}

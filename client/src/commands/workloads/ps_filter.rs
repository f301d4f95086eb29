//! `ps --filter`.

use bramble_protocol::native::name_matches;
use clap::ValueEnum;

const STATUSES: [&str; 14] = [
    "pending",
    "staging",
    "starting",
    "running",
    "killing",
    "unreachable",
    "stopped",
    "completed",
    "exited",
    "finished",
    "failed",
    "killed",
    "error",
    "lost",
];
const HEALTH_STATES: [&str; 3] = ["healthy", "unhealthy", "none"];

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Key {
    Name,
    Status,
    Health,
    Node,
}

#[derive(Clone, Debug)]
pub struct Filter {
    key: Key,
    value: String,
}

impl Filter {
    pub fn selects_exited(&self) -> bool {
        self.key == Key::Status && self.value == "exited"
    }

    pub fn node(&self) -> Option<&str> {
        (self.key == Key::Node).then_some(&self.value)
    }

    pub fn parse(text: &str) -> Result<Self, String> {
        let parsed = text.split_once('=').and_then(|(key, value)| {
            Some(Self { key: Key::from_str(key, true).ok()?, value: value.into() })
        });
        let filter = parsed.ok_or(
            "expected name=, status=, health= or node= with a value, such as status=running",
        )?;
        let allowed = match filter.key {
            Key::Status => &STATUSES[..],
            Key::Health => &HEALTH_STATES,
            Key::Name | Key::Node => return Ok(filter),
        };
        if !allowed.contains(&filter.value.as_str()) {
            return Err(format!("expected one of: {}", allowed.join(", ")));
        }
        Ok(filter)
    }
}

pub struct TaskFacts<'a> {
    pub app: &'a str,
    /// The container's name.
    pub name: &'a str,
    pub status: &'a str,
    pub health: &'a str,
    pub node: &'a str,
}

impl TaskFacts<'_> {
    /// As in Docker, one of the filters with each key must match.
    pub fn pass(&self, filters: &[Filter]) -> bool {
        let matches = |Filter { key, value }: &Filter| match key {
            Key::Name => self.app.contains(value) || name_matches(value, self.name),
            Key::Status => self.status == value,
            Key::Health => self.health == value || (self.health == "-" && value == "none"),
            Key::Node => self.node == value,
        };
        filters
            .iter()
            .all(|filter| filters.iter().filter(|other| other.key == filter.key).any(matches))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mistyped_state_is_refused_instead_of_matching_nothing() {
        assert!(Filter::parse("status=runing").unwrap_err().contains("running"));
        assert!(Filter::parse("health=ok").unwrap_err().contains("healthy"));
        assert!(Filter::parse("status=running").is_ok());
    }
}

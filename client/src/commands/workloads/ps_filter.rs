//! `ps --filter`.

use clap::ValueEnum;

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
    pub fn parse(text: &str) -> Result<Self, &'static str> {
        let parsed = text.split_once('=').and_then(|(key, value)| {
            Some(Self { key: Key::from_str(key, true).ok()?, value: value.into() })
        });
        parsed
            .ok_or("expected name=, status=, health= or node= with a value, such as status=running")
    }
}

pub struct TaskFacts<'a> {
    pub app: &'a str,
    pub status: &'a str,
    pub health: &'a str,
    pub node: &'a str,
}

impl TaskFacts<'_> {
    /// As in Docker, one of the filters with each key must match.
    pub fn pass(&self, filters: &[Filter]) -> bool {
        let matches = |Filter { key, value }: &Filter| match key {
            Key::Name => self.app.contains(value),
            Key::Status => self.status == value,
            Key::Health => self.health == value || (self.health == "-" && value == "none"),
            Key::Node => self.node == value,
        };
        filters
            .iter()
            .all(|filter| filters.iter().filter(|other| other.key == filter.key).any(matches))
    }
}

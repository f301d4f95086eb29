//! `ps --format`, with the part of Go's templates that scripts use for Docker.

use crate::output::escape_line;
use crate::table::Table;
use bramble_protocol::native::{ContainerPort, ContainerView};

type Field = fn(&ContainerView) -> String;

const FIELDS: [(&str, Field); 12] = [
    ("ID", |container| container.id.chars().take(12).collect()),
    ("Name", |container| container.name.clone()),
    ("Names", |container| container.name.clone()),
    ("Project", |container| container.project.clone()),
    ("Service", |container| container.service.clone()),
    ("Image", |container| container.image.clone()),
    ("State", |container| container.state.clone()),
    ("Status", |container| container.status.clone()),
    ("Health", |container| container.health.clone()),
    ("ExitCode", |container| container.exit_code.to_string()),
    ("Node", |container| container.node.clone()),
    ("Ports", |container| Vec::from_iter(container.ports.iter().map(port)).join(", ")),
];

fn port(ContainerPort { port, protocol, published, address }: &ContainerPort) -> String {
    format!(
        "{}{port}/{protocol}",
        published.map(|number| format!("{address}:{number}->")).unwrap_or_default()
    )
}

#[derive(Clone, Debug)]
pub enum Format {
    Table,
    Json,
    Template(Template),
}

#[derive(Clone, Debug)]
pub struct Template {
    has_header: bool,
    start: String,
    /// Each field with its name, and the text after it.
    fields: Vec<(&'static str, Field, String)>,
}

impl Format {
    pub fn parse(text: &str) -> Result<Self, String> {
        let hint = || {
            format!(
                "expected table, json, or a template with fields such as {{{{.Name}}}}: {}",
                FIELDS.map(|(name, _)| name).join(", ")
            )
        };
        let body = match text {
            "table" => return Ok(Self::Table),
            "json" => return Ok(Self::Json),
            _ => text.trim_start_matches("table ").replace("\\t", "\t").replace("\\n", "\n"),
        };
        let (start, rest) = body.split_once("{{").ok_or_else(hint)?;
        let field = |part: &str| {
            let (action, after) = part.split_once("}}")?;
            let (name, field) = FIELDS
                .into_iter()
                .find(|(name, _)| action.trim().strip_prefix('.') == Some(name))?;
            Some((name, field, after.into()))
        };
        let fields = rest.split("{{").map(field).collect::<Option<_>>().ok_or_else(hint)?;
        Ok(Self::Template(Template {
            has_header: text.starts_with("table "),
            start: start.into(),
            fields,
        }))
    }
}

impl Template {
    fn line(&self, value: impl Fn(&str, Field) -> String) -> String {
        self.fields.iter().fold(self.start.clone(), |line, (name, field, after)| {
            line + &value(name, *field) + after
        })
    }

    pub fn render(&self, containers: &[ContainerView]) -> String {
        let lines =
            containers.iter().map(|container| self.line(|_, field| escape_line(&field(container))));
        if !self.has_header {
            return lines.map(|line| line + "\n").collect();
        }
        let header = self.line(|name, _| name.to_uppercase());
        let mut table = Table::new(&Vec::from_iter(header.split('\t')));
        lines.for_each(|line| table.row(line.split('\t').map(String::from).collect()));
        table.render()
    }
}

//! Placement constraints (Marathon's contract, section 7).

use crate::model::{ADVERTISED_HOST_ATTRIBUTE, Constraint, Operator, TaskPlacement};
use crate::pattern::Pattern;
use std::borrow::Cow;
use std::collections::BTreeMap;

/// The properties of an agent that a constraint can use.
#[derive(Clone, Copy)]
pub(super) struct Host<'a> {
    pub name: &'a str,
    pub attributes: &'a BTreeMap<String, String>,
}

/// The value of a constraint's field on one agent; `None` if the agent does not have it.
pub(crate) fn field_value<'a>(
    field: &str,
    name: &'a str,
    attributes: &'a BTreeMap<String, String>,
) -> Option<Cow<'a, str>> {
    let attribute = |key: &str| attributes.get(key).map(|text| format_attribute(text));
    match field {
        "hostname" | "@hostname" => Some(Cow::Borrowed(name)),
        // A node's region and zone are ordinary attributes here.
        "@region" | "@zone" => attribute(field).or_else(|| attribute(&field[1..])),
        _ => attribute(field),
    }
}

/// The placements of an app's tasks, in placement order.
#[derive(Default)]
pub(super) struct Tally {
    placed: Vec<TaskPlacement>,
}

impl Tally {
    pub fn of<'a>(placed: impl Iterator<Item = &'a TaskPlacement>) -> Self {
        Self { placed: placed.cloned().collect() }
    }

    pub fn add(&mut self, name: &str, attributes: &BTreeMap<String, String>) {
        self.placed.push((name.to_string(), attributes.clone()));
    }

    pub fn tasks_on(&self, hostname: &str) -> usize {
        self.placed.iter().filter(|(name, _)| name == hostname).count()
    }

    fn values<'a>(&'a self, field: &'a str) -> impl Iterator<Item = Cow<'a, str>> {
        self.placed
            .iter()
            .filter_map(move |(name, attributes)| field_value(field, name, attributes))
    }

    fn count(&self, field: &str, value: &str) -> u64 {
        self.values(field).filter(|v| *v == value).count() as u64
    }
}

/// The compiled patterns of one placement round.
#[derive(Default)]
pub(super) struct Rules {
    compiled: BTreeMap<String, Option<Pattern>>,
}

impl Rules {
    /// Whether an agent may take one more task of the app whose tasks are in `tally`.
    pub fn is_satisfied(&mut self, rule: &Constraint, host: Host<'_>, tally: &Tally) -> bool {
        let operand = rule.value.as_deref().filter(|v| !v.is_empty());
        let Some(value) = field_value(&rule.field, host.name, host.attributes) else {
            return rule.operator == Operator::Unlike;
        };
        let value = value.as_ref();
        // An agent has two names, and a constraint may use either.
        let alias = match rule.field.as_str() {
            "hostname" | "@hostname" => host.attributes.get(ADVERTISED_HOST_ATTRIBUTE),
            _ => None,
        };
        let names = || std::iter::once(value).chain(alias.map(String::as_str));
        match rule.operator {
            Operator::Unique => tally.count(&rule.field, value) == 0,
            Operator::Cluster => match operand {
                Some(operand) => names().any(|name| name == operand),
                None => tally.values(&rule.field).next().is_none_or(|first| first == value),
            },
            Operator::GroupBy => satisfies_group_by(operand, &rule.field, value, tally),
            Operator::Like => operand.is_some_and(|operand| {
                names().any(|name| self.matches(operand, name) == Some(true))
            }),
            Operator::Unlike => operand.is_some_and(|operand| {
                names().all(|name| self.matches(operand, name) == Some(false))
            }),
            Operator::MaxPer => operand
                .and_then(|w| w.trim().parse::<u64>().ok())
                .is_some_and(|max| tally.count(&rule.field, value) < max),
            Operator::Is => {
                let operand = rule.value.as_deref().unwrap_or_default();
                names().any(|name| name == operand)
                    || decimal(value).is_some_and(|v| Some(v) == decimal(operand))
            }
        }
    }

    /// Matches the whole value. Returns `None` if the pattern is invalid or exceeds the
    /// backtracking limit.
    fn matches(&mut self, pattern: &str, value: &str) -> Option<bool> {
        let pattern =
            self.compiled.entry(pattern.to_string()).or_insert_with(|| Pattern::new(pattern).ok());
        pattern.as_ref().and_then(|pattern| pattern.matches(value))
    }
}

/// Evaluates `GROUP_BY`. A new group is always accepted. An existing group is accepted only once
/// the desired number of groups exists, and only if it is among the smallest.
fn satisfies_group_by(operand: Option<&str>, field: &str, value: &str, tally: &Tally) -> bool {
    let min_groups = match operand.map(|w| w.trim().parse::<u64>()) {
        None => 0,
        Some(Ok(groups)) => groups,
        Some(Err(_)) => return false,
    };
    let mut groups: BTreeMap<Cow<'_, str>, u64> = BTreeMap::new();
    for placed in tally.values(field) {
        *groups.entry(placed).or_default() += 1;
    }
    let Some(group_count) = groups.get(value) else { return true };
    groups.len() as u64 >= min_groups && groups.values().min() == Some(group_count)
}

/// Formats an attribute as Marathon does: scalars get at most three decimals and no trailing zeros,
/// while ranges, sets and text are unchanged.
fn format_attribute(text: &str) -> Cow<'_, str> {
    let Some(thousandths) = decimal(text) else { return Cow::Borrowed(text) };
    let sign = if thousandths < 0 { "-" } else { "" };
    let (integer, rest) = (thousandths.abs() / 1000, thousandths.abs() % 1000);
    let number = format!("{sign}{integer}.{rest:03}");
    Cow::Owned(number.trim_end_matches('0').trim_end_matches('.').to_string())
}

/// Parses a plain decimal number into thousandths, rounding half to even as Marathon does for
/// scalars.
fn decimal(text: &str) -> Option<i128> {
    let (negative, digits) = match text.strip_prefix('-') {
        Some(rest) => (true, rest),
        None => (false, text),
    };
    let (integer, fraction) = digits.split_once('.').unwrap_or((digits, ""));
    let is_numeric = |part: &str| part.bytes().all(|b| b.is_ascii_digit());
    if integer.is_empty() || integer.len() > 30 || !is_numeric(integer) || !is_numeric(fraction) {
        return None;
    }
    let decimals: String = fraction.chars().chain("000".chars()).take(3).collect();
    let mut thousandths = format!("{integer}{decimals}").parse::<i128>().ok()?;
    let rest = fraction.get(3..).unwrap_or_default().trim_end_matches('0');
    let round_up = match rest.as_bytes() {
        [] => false,
        [b'5'] => thousandths % 2 == 1,
        [first, ..] => *first >= b'5',
    };
    thousandths += i128::from(round_up);
    Some(if negative { -thousandths } else { thousandths })
}

/// A constraint as the user wrote it.
pub(super) fn text(rule: &Constraint) -> String {
    let operator = operator_name(rule.operator);
    match &rule.value {
        Some(value) => format!("{} {operator} {value}", rule.field),
        None => format!("{} {operator}", rule.field),
    }
}

fn operator_name(operator: Operator) -> &'static str {
    match operator {
        Operator::Unique => "UNIQUE",
        Operator::Cluster => "CLUSTER",
        Operator::GroupBy => "GROUP_BY",
        Operator::Like => "LIKE",
        Operator::Unlike => "UNLIKE",
        Operator::MaxPer => "MAX_PER",
        Operator::Is => "IS",
    }
}

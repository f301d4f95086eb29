//! Placement constraints (Marathon's contract, section 7).

use super::Violations;
use crate::model::{App, Constraint, Operator};
use crate::pattern::{Pattern, TOO_LARGE};

pub(super) fn check(app: &App, violations: &mut Violations) {
    for (i, constraint) in app.constraints.iter().enumerate() {
        let path = format!("/constraints({i})");
        violations.require(!constraint.field.is_empty(), &path, "Missing field");
        one(constraint, &path, violations);
    }
}

pub(super) fn one(constraint: &Constraint, path: &str, violations: &mut Violations) {
    let value = constraint.value.as_deref();
    match constraint.operator {
        Operator::Unique => {
            violations.require(
                value.is_none_or(str::is_empty),
                path,
                "UNIQUE does not accept a value",
            );
        }
        Operator::Cluster => {}
        Operator::GroupBy => violations.require(
            value.is_none_or(|v| v.is_empty() || is_integer(v)),
            path,
            format!("Value was specified but is not a number: {}", value.unwrap_or("")),
        ),
        Operator::MaxPer => violations.require(
            value.is_some_and(is_integer),
            path,
            "MAX_PER requires a whole number as its value",
        ),
        Operator::Like | Operator::Unlike => match value {
            None => violations.add(path, "A regular expression value must be provided"),
            Some(pattern) => {
                if let Err(problem) = Pattern::new(pattern) {
                    let message = if problem == TOO_LARGE {
                        problem
                    } else {
                        format!("'{pattern}' is not a valid regular expression: {problem}")
                    };
                    violations.add(path, message);
                }
            }
        },
        Operator::Is => violations.require(
            value.is_some_and(is_plain),
            path,
            "IS requires a value of the form '^[a-zA-Z0-9_/.-]*$'",
        ),
    }
}

fn is_integer(text: &str) -> bool {
    text.parse::<u32>().is_ok()
}

fn is_plain(text: &str) -> bool {
    text.bytes().all(|c| c.is_ascii_alphanumeric() || b"_/.-".contains(&c))
}

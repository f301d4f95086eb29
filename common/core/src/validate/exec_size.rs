//! The kernel's limits on the arguments and environment of a new process.

use super::Violations;
use crate::model::{App, EnvValue, PodCommand, PodExec};
use crate::taskenv::{EXEC_STRING_BYTES_MAX, label_bytes};
use std::collections::BTreeMap;

/// The limit on all arguments and variables together, which is a quarter of the default stack
/// limit.
const TOTAL_BYTES_MAX: usize = 2 * 1024 * 1024;

pub(super) fn check(old: Option<&App>, new: &App, found: &mut Violations) {
    // Existing violations are tolerated, so that a stored app can still be scaled or stopped.
    let existing = old.map(violations).unwrap_or_default();
    for (path, message) in
        violations(new).into_iter().filter(|violation| !existing.contains(violation))
    {
        found.add(path, message);
    }
}

/// The path and length of each string that a process gets.
type Strings = Vec<(String, usize)>;

fn violations(app: &App) -> Vec<(String, String)> {
    let mut found = Vec::new();
    for strings in processes(app) {
        let total = strings.iter().map(|(_, bytes)| bytes + 1).sum::<usize>() + label_bytes(app);
        if total > TOTAL_BYTES_MAX {
            let message = format!(
                "the command, environment and labels have {total} bytes together; Linux allows \
                 2 MiB. Move large values into files"
            );
            found.push(("/".to_string(), message));
        }
        let too_long = strings.into_iter().filter(|(_, bytes)| *bytes > EXEC_STRING_BYTES_MAX);
        found.extend(too_long.map(|(path, bytes)| {
            (
                path,
                format!(
                    "has {bytes} bytes; Linux allows less than 128 KiB. Move the value into a file"
                ),
            )
        }));
    }
    found.sort();
    found.dedup();
    found
}

fn processes(app: &App) -> Vec<Strings> {
    let Some(pod) = &app.pod else {
        let cmd = app.cmd.iter().map(|cmd| ("/cmd".to_string(), cmd.len()));
        let args = arguments(app.args.as_deref().unwrap_or_default(), "/args");
        return vec![cmd.chain(args).chain(variables(&app.env, "/env")).collect()];
    };
    let containers = pod.containers.iter().enumerate();
    containers
        .map(|(i, container)| {
            let path = format!("/containers({i})");
            let mut strings = variables(&app.env, "/environment");
            strings.extend(variables(&container.environment, &format!("{path}/environment")));
            strings.extend(container.exec.iter().flat_map(|exec| command(exec, &path)));
            strings
        })
        .collect()
}

fn command(exec: &PodExec, path: &str) -> Strings {
    match &exec.command {
        PodCommand::Shell(line) => vec![(format!("{path}/exec/command/shell"), line.len())],
        PodCommand::Argv(args) => arguments(args, &format!("{path}/exec/command/argv")),
    }
}

fn arguments(args: &[String], path: &str) -> Strings {
    args.iter().enumerate().map(|(i, arg)| (format!("{path}({i})"), arg.len())).collect()
}

fn variables(env: &BTreeMap<String, EnvValue>, path: &str) -> Strings {
    let size = |(name, value): (&String, &EnvValue)| {
        let (EnvValue::Plain(text) | EnvValue::Secret(text)) = value;
        (format!("{path}/{name}"), name.len() + 1 + text.len())
    };
    env.iter().map(size).collect()
}

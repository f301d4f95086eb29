//! The top-level commands and flags of Docker that bramble does not implement, with their replacements.

use clap::error::{ContextKind, Error, ErrorKind};
use std::ffi::OsString;

const COMMANDS: &[(&str, &str)] = &[
    ("port", "Use `bramble ps`, or `bramble compose port SERVICE PORT`"),
    (
        "system",
        "Use `bramble image prune` to free space, and `bramble volume ls` for the size of volumes",
    ),
    ("kill", "Use `bramble stop`, or send a signal with `bramble exec TASK kill -HUP 1`"),
    ("container", "Leave that word out, as in `bramble ps`"),
    ("build", "Use `bramble compose build`, or pipe docker save into `bramble image load`"),
];

/// A command, its flags and their replacement.
const FLAGS: &[(&str, &str, &str)] =
    &[("inspect", "-f --format", "Filter the JSON with jq, or use `bramble ps --format`")];

/// Returns the message for a usage error that Docker would not have.
pub(super) fn refusal(error: &Error, arguments: &[OsString]) -> Option<String> {
    let (word, replacement) = match error.kind() {
        ErrorKind::InvalidSubcommand => {
            let word = error.get(ContextKind::InvalidSubcommand)?.to_string();
            let (_, replacement) = COMMANDS
                .iter()
                .find(|(name, _)| *name == word && arguments.get(1).is_some_and(|it| it == name))?;
            (word, replacement)
        }
        ErrorKind::UnknownArgument => {
            let word = error.get(ContextKind::InvalidArg)?.to_string();
            let (.., replacement) = FLAGS.iter().find(|(command, flags, _)| {
                arguments.iter().any(|it| it == command)
                    && flags.split(' ').any(|flag| flag == word)
            })?;
            (word, replacement)
        }
        _ => return None,
    };
    Some(format!("{word} is not supported. {replacement}\n"))
}

#[test]
fn a_docker_habit_gets_its_replacement() {
    let root = clap::Command::new("bramble").subcommand(clap::Command::new("inspect"));
    let refusal = |line: &str| {
        let arguments =
            Vec::from_iter(["bramble"].into_iter().chain(line.split(' ')).map(OsString::from));
        refusal(&root.clone().try_get_matches_from(&arguments).unwrap_err(), &arguments)
    };
    assert!(refusal("system prune").unwrap().contains("`bramble image prune`"));
    assert!(refusal("inspect -f x").unwrap().starts_with("-f is not supported. "));
    assert_eq!([refusal("sistem"), refusal("inspect -s")], [None, None]);
}

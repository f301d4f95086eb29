//! Translates Docker's top-level commands for images.

use clap::Command;
use std::ffi::OsString;

/// Docker's spellings, with bramble's.
pub const SPELLINGS: &[(&str, &str)] =
    &[("images", "image ls"), ("load", "image load"), ("pull", "image pull"), ("rmi", "image rm")];

/// The global flags that have a value.
const VALUE_FLAGS: [&str; 2] = ["--url", "--run-dir"];

/// Adds hidden commands, so that clap also suggests the other spellings after a typo.
pub(super) fn with_suggestions(root: Command) -> Command {
    root.subcommands(SPELLINGS.iter().map(|(word, _)| Command::new(word).hide(true)))
}

/// Returns the arguments, including the program's name, in bramble's spelling.
pub fn to_current(mut arguments: Vec<OsString>) -> Vec<OsString> {
    let mut at = 1;
    while let Some(word) = arguments.get(at).and_then(|word| word.to_str()) {
        if let Some((_, current)) = SPELLINGS.iter().find(|(other, _)| *other == word) {
            arguments.splice(at..=at, current.split(' ').map(OsString::from));
            break;
        } else if VALUE_FLAGS.contains(&word) {
            at += 2;
        } else if word == "help" || word.starts_with("--") {
            at += 1;
        } else {
            break;
        }
    }
    arguments
}

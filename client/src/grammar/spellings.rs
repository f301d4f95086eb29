//! Translates the spellings of earlier releases, plural nouns and some of Docker's commands. None of them may be removed.

use crate::commands::Kind;
use crate::output::note;
use clap::{Command, ValueEnum};
use std::ffi::OsString;

/// Other spellings, with the current ones. The first match applies.
pub const SPELLINGS: &[(&str, &str)] = &[
    ("agents set", "node set"),
    ("agents unset", "node unset"),
    ("agents devices", "node devices"),
    ("agents", "node resources"),
    ("masters", "node masters"),
    ("drain", "node drain"),
    ("undrain", "node undrain"),
    ("rm-node", "node rm"),
    ("promote", "deployment promote"),
    ("withdraw", "deployment withdraw"),
    ("load", "image load"),
    ("pull", "image pull"),
    ("rmi", "image rm"),
    ("outdated", "app outdated"),
    ("update", "app update"),
    ("rollback", "app rollback"),
    ("versions", "app versions"),
    ("history", "app history"),
];

/// The global flags that have a value.
const VALUE_FLAGS: [&str; 2] = ["--url", "--run-dir"];

/// Returns the nouns, each with the verb that its plural stands for.
pub fn nouns() -> impl Iterator<Item = (String, &'static str)> {
    Kind::value_variants()
        .iter()
        .map(|kind| (kind.noun(), "ls"))
        .chain([("backup".into(), "status")])
}

/// Adds hidden commands, so that clap also suggests the other spellings after a typo.
pub(super) fn with_suggestions(root: Command) -> Command {
    let words = SPELLINGS.iter().map(|(other, _)| *other).filter(|other| !other.contains(' '));
    root.subcommands(words.map(|word| Command::new(word).hide(true)))
}

struct Line(Vec<OsString>);

impl Line {
    fn word(&self, at: usize) -> &str {
        self.0.get(at).map_or("", |word| word.to_str().unwrap_or("?"))
    }

    /// Returns the position of the next argument that is not a global flag.
    fn after(&self, mut at: usize) -> usize {
        loop {
            at += 1;
            match self.word(at).split_once('=') {
                None if VALUE_FLAGS.contains(&self.word(at)) => at += 1,
                None if self.word(at) == "--json" => {}
                Some((flag, _)) if VALUE_FLAGS.contains(&flag) => {}
                _ => return at,
            }
        }
    }

    fn replacing(&self, at: usize, words: &str) -> Vec<OsString> {
        let mut arguments = self.0.clone();
        arguments.splice(at..=at, words.split(' ').map(OsString::from));
        arguments
    }
}

/// Returns the arguments, including the program's name, in their current spelling.
pub fn to_current(root: &Command, arguments: Vec<OsString>, has_terminal: bool) -> Vec<OsString> {
    let line = Line(arguments);
    let is_help = line.word(line.after(0)) == "help";
    let at = line.after(if is_help { line.after(0) } else { 0 });
    let first = line.word(at);
    let second = line.word(line.after(at));
    let wants_help = is_help || matches!(second, "-h" | "--help" | "help");
    for (other, current) in SPELLINGS {
        if *other == first {
            return line.replacing(at, current);
        }
        if other.split_once(' ') == Some((first, second)) {
            return line.replacing(at, current.trim_end_matches(second).trim_end());
        }
    }
    if let Some((noun, verb)) = nouns().find(|(noun, _)| first.strip_suffix('s') == Some(noun)) {
        let has_verb = wants_help || !(second.is_empty() || second.starts_with('-'));
        return line.replacing(at, &if has_verb { noun } else { format!("{noun} {verb}") });
    }
    if first != "backup" || second.is_empty() || is_help || matches!(second, "-h" | "--help") {
        return line.0;
    }
    let creation = line.replacing(at, "backup create");
    if !wants_help
        && root.find_subcommand(first).and_then(|noun| noun.find_subcommand(second)).is_none()
    {
        return creation;
    }
    if !has_terminal && is_unattended_backup(root, &creation) {
        note!(
            "note: writing a backup named {second}. For the subcommand, run `bramble backups {second}`"
        );
        return creation;
    }
    line.0
}

/// Without a terminal, `backup PATH` needs one of two flags. So `backup ls` lists backups in scripts too.
fn is_unattended_backup(root: &Command, arguments: &[OsString]) -> bool {
    let Ok(matches) = root.clone().try_get_matches_from(arguments) else { return false };
    let create = matches.subcommand().and_then(|(_, noun)| noun.subcommand());
    create.is_some_and(|(_, flags)| {
        flags.get_flag("unencrypted") || flags.contains_id("passphrase_file")
    })
}

//! Checks the grammar of the command line, the spellings of earlier releases, and every command that the project mentions.

use crate::root;
use bramble_client::grammar::spellings::{nouns, to_current};
use bramble_client::help;
use clap::Command;
use clap::error::{ContextKind, ErrorKind};
use std::collections::BTreeSet;
use std::ffi::OsString;
use std::path::{Path, PathBuf};

/// The verbs that a noun cannot have, because something else creates or removes its objects.
const WITHOUT: [&str; 7] = [
    "node create",
    "deployment create",
    "framework create",
    "certificate create",
    "certificate rm",
    "backup inspect",
    "backup rm",
];

fn current(root: &Command, words: &[&str], has_terminal: bool) -> Vec<String> {
    let arguments = ["bramble"].iter().chain(words).map(OsString::from).collect();
    to_current(root, arguments, has_terminal)
        .into_iter()
        .map(|word| word.into_string().unwrap())
        .collect()
}

fn walk(command: &Command, check: &impl Fn(&Command)) {
    check(command);
    command.get_subcommands().for_each(|child| walk(child, check));
}

#[test]
fn the_commands_follow_the_grammar() {
    let root = root();
    for (noun, _) in nouns() {
        let command = root.find_subcommand(&noun).expect(&noun);
        for verb in ["ls", "inspect", "create", "rm"] {
            let is_expected = !WITHOUT.contains(&format!("{noun} {verb}").as_str());
            assert_eq!(command.find_subcommand(verb).is_some(), is_expected, "{noun} {verb}");
        }
    }
    for command in root.get_subcommands().filter(|command| command.has_subcommands()) {
        let name = command.get_name();
        let is_tool =
            ["compose", "os", "kv", "cluster", "token", "key", "grant", "notification", "registry"]
                .contains(&name);
        assert!(is_tool || nouns().any(|(noun, _)| noun == name), "add {name} to the nouns");
    }
    walk(&root, &|command| {
        let name = command.get_name();
        assert!(
            !["list", "remove", "delete", "add"].contains(&name),
            "use ls, rm or create for {name}"
        );
        let shorts = Vec::from_iter(command.get_arguments().filter_map(|arg| arg.get_short()));
        assert_eq!(BTreeSet::from_iter(&shorts).len(), shorts.len(), "{name} repeats a short flag");
        assert!(command.get_about().is_some(), "{name} has no help");
        for value in
            command.get_arguments().flat_map(|arg| arg.get_value_names().unwrap_or_default())
        {
            assert!(
                !["SECONDS", "MIB"].contains(&value.as_str()),
                "{name}: accept units for {value}"
            );
        }
    });
}

#[test]
fn the_help_fits_one_screen() {
    assert!(help::groups(&root(), false).flat_map(|(_, commands)| commands).count() <= 30);
    let text = help::with_groups(root()).render_long_help().to_string();
    assert!(text.lines().count() <= 40 && text.lines().all(|line| line.len() <= 80), "{text}");
}

#[test]
fn every_released_command_and_flag_exists() {
    let mut root = root();
    root.build();
    for line in include_str!("fixtures/commands-0.3.txt").lines() {
        let words = current(&root, &Vec::from_iter(line.split(' ')), false);
        let (flags, path): (Vec<_>, Vec<_>) =
            words[1..].iter().partition(|word| word.starts_with('-'));
        let command =
            path.iter().fold(&root, |command, word| command.find_subcommand(word).expect(line));
        for flag in flags {
            let is_flag = |arg: &clap::Arg| match flag.strip_prefix("--") {
                Some(long) => arg.get_long() == Some(long),
                None => arg.get_short() == flag.chars().nth(1),
            };
            assert!(command.get_arguments().any(is_flag), "{line}: {flag}");
        }
    }
}

#[test]
fn other_spellings_are_translated() {
    let root = root();
    for (typed, has_terminal, expected) in [
        ("--url apps apps --json", true, "--url apps app ls --json"),
        ("agents --run-dir=x set pi a=b", true, "node --run-dir=x set pi a=b"),
        ("jobs -a", true, "job ls -a"),
        ("images rm x", true, "image rm x"),
        ("help drain", true, "help node drain"),
        ("logs drain", true, "logs drain"),
        ("backup home", true, "backup create home"),
        ("backup --all ls", true, "backup create --all ls"),
        ("backup ls", true, "backup ls"),
        ("backup ls", false, "backup ls"),
        ("backup ls --unencrypted", false, "backup create ls --unencrypted"),
        ("backup create --unencrypted", false, "backup create create --unencrypted"),
        ("backup create x --unencrypted", false, "backup create x --unencrypted"),
        ("backup schedule --passphrase-file f", true, "backup schedule --passphrase-file f"),
    ] {
        assert_eq!(
            current(&root, &Vec::from_iter(typed.split(' ')), has_terminal)[1..].join(" "),
            expected
        );
    }
}

fn collect(path: &Path, files: &mut Vec<PathBuf>) {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    if ["target", "tests", "fixtures", "vendor"].contains(&&*name)
        || name.starts_with('.')
        || name.ends_with("tests.rs")
    {
        return;
    }
    match std::fs::read_dir(path) {
        Ok(entries) => entries.for_each(|entry| collect(&entry.unwrap().path(), files)),
        Err(_) => files.push(path.into()),
    }
}

/// Returns the text after `bramble` in code spans, in the examples of help texts, and in shell blocks.
fn mentions(text: &str) -> Vec<String> {
    let text = text
        .split("\n#[cfg(test)]\nmod tests {")
        .next()
        .unwrap()
        .replace("\\\n", "")
        .replace("\\\"", "\"");
    let after =
        |start, end| text.split(start).skip(1).filter_map(move |rest| rest.split(end).next());
    let examples = after("\\n  bramble ", "\\n").filter_map(|line| line.split('"').next());
    let blocks = after("```sh", "```")
        .flat_map(str::lines)
        .flat_map(|line| line.split(['|', ';', '&', '(']));
    let typed =
        blocks.filter_map(|part| part.trim().trim_start_matches("sudo ").strip_prefix("bramble "));
    let all = after("`bramble ", "`").chain(examples).chain(typed);
    all.map(|line| line.replace("///", "").replace("//!", "").replace(" // ", " ")).collect()
}

/// Returns the commands in the strings of Rust code that have no backticks, as the remedies of alerts do.
fn unquoted_mentions<'a>(root: &Command, code: &'a str) -> Vec<&'a str> {
    let code = code.split("\n#[cfg(test)]\nmod tests {").next().unwrap();
    let lines = code.lines().filter(|line| !line.trim_start().starts_with("//"));
    let starts =
        ["\"bramble ", "or bramble ", ": bramble ", "(bramble ", "see bramble ", "run bramble "];
    let rests = lines.flat_map(|line| starts.iter().flat_map(|start| line.split(start).skip(1)));
    let texts = rests.filter_map(|rest| rest.split(['"', ',', ':', '\\', '`']).next());
    // The word also begins sentences about the product.
    let is_command = |text: &&str| {
        root.find_subcommand(&current(root, &Vec::from_iter(text.split(' ')), true)[1]).is_some()
    };
    // This is the subject of the CA's certificate.
    texts.filter(is_command).filter(|text| *text != "cluster authority").collect()
}

fn is_placeholder(text: &str) -> bool {
    text.contains(['{', '$', '…']) || text.contains("..") || text.contains(char::is_uppercase)
}

/// A mention may omit required arguments and use placeholders, but all that it names must exist.
fn check_mention(root: &mut Command, line: &str, allows_old_spelling: bool) -> Result<(), String> {
    // This placeholder stands for `DataItem::flag`, which is an option with its value.
    let line = line.replace("restore {flag}", "restore --volume NAME ");
    let command =
        line.split(['|', ';', '&', '<', '>', ')']).next().unwrap().replace(['[', ']'], "");
    let command = command.trim_end_matches('\\');
    // `main` starts these processes before it parses anything.
    if ["exec-in ", "gateway "].iter().any(|name| command.starts_with(name)) {
        return Ok(());
    }
    let words = shlex::split(command)
        .unwrap_or_else(|| command.split_whitespace().map(String::from).collect());
    let arguments = current(root, &Vec::from_iter(words.iter().map(String::as_str)), true);
    if arguments[1..] != words && !allows_old_spelling {
        return Err(format!("write `{}`", arguments.join(" ")));
    }
    let Err(error) = root.try_get_matches_from_mut(arguments) else { return Ok(()) };
    let culprit = match error.kind() {
        ErrorKind::DisplayHelp
        | ErrorKind::DisplayVersion
        | ErrorKind::MissingRequiredArgument
        | ErrorKind::MissingSubcommand
        | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand => return Ok(()),
        ErrorKind::InvalidSubcommand => error.get(ContextKind::InvalidSubcommand),
        ErrorKind::InvalidValue | ErrorKind::ValueValidation => {
            error.get(ContextKind::InvalidValue)
        }
        ErrorKind::UnknownArgument => {
            error.get(ContextKind::InvalidArg).filter(|arg| arg.to_string().contains(['{', '.']))
        }
        _ => None,
    };
    let is_excused = culprit
        .map(ToString::to_string)
        .is_some_and(|word| word.is_empty() || is_placeholder(&word));
    if is_excused { Ok(()) } else { Err(error.to_string().lines().next().unwrap().into()) }
}

#[test]
fn every_mentioned_command_parses() {
    let mut root = root();
    for wrong in ["node lst", "ps --every", "drain pi-1", "stop web --timeout soon", "status NAME"]
    {
        assert!(check_mention(&mut root, wrong, false).is_err(), "{wrong}");
    }
    let mut files = Vec::new();
    collect(&Path::new(env!("CARGO_MANIFEST_DIR")).join(".."), &mut files);
    let mut problems = Vec::new();
    let mut count = 0;
    for file in files {
        // These describe earlier releases.
        let allows_old_spelling =
            file.ends_with("upgrade-notes.md") || file.ends_with("spellings.rs");
        let text = std::fs::read_to_string(&file).unwrap_or_default();
        let mut lines = mentions(&text);
        if file.extension().is_some_and(|extension| extension == "rs") {
            lines.extend(unquoted_mentions(&root, &text).into_iter().map(String::from));
        }
        for line in lines {
            count += 1;
            let problem = check_mention(&mut root, &line, allows_old_spelling).err();
            problems
                .extend(problem.map(|problem| format!("{}: {line}: {problem}", file.display())));
        }
    }
    assert!(count > 500, "only {count} commands were found");
    assert!(problems.is_empty(), "{}", problems.join("\n"));
}

//! Checks the grammar of the command line, and every command that the project mentions.

use crate::root;
use bramble_client::commands::Kind;
use bramble_client::grammar::spellings::to_current;
use bramble_client::help;
use bramble_core::remedy::Operation;
use clap::error::{ContextKind, ErrorKind};
use clap::{Command, ValueEnum};
use serde_json::{Value, json};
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

fn nouns() -> impl Iterator<Item = String> {
    Kind::value_variants().iter().map(|kind| kind.noun()).chain(["backup".into()])
}

fn current(words: &[&str]) -> Vec<String> {
    let arguments = ["bramble"].iter().chain(words).map(OsString::from).collect();
    to_current(arguments).into_iter().map(|word| word.into_string().unwrap()).collect()
}

fn walk(command: &Command, check: &impl Fn(&Command)) {
    check(command);
    command.get_subcommands().for_each(|child| walk(child, check));
}

#[test]
fn the_commands_of_a_node_image_parse() {
    use bramble_image_format::commands;
    for command in [commands::load("a.tar", Some("0a")), commands::undrain("0a")] {
        let arguments = to_current(command.iter().map(OsString::from).collect());
        root().try_get_matches_from(arguments).unwrap();
    }
}

#[test]
fn the_commands_follow_the_grammar() {
    let root = root();
    for noun in nouns() {
        let command = root.find_subcommand(&noun).expect(&noun);
        for verb in ["ls", "inspect", "create", "rm"] {
            let is_expected = !WITHOUT.contains(&format!("{noun} {verb}").as_str());
            assert_eq!(command.find_subcommand(verb).is_some(), is_expected, "{noun} {verb}");
        }
    }
    for command in root.get_subcommands().filter(|command| command.has_subcommands()) {
        let name = command.get_name();
        let is_tool = [
            "compose",
            "os",
            "kv",
            "cluster",
            "token",
            "key",
            "grant",
            "notification",
            "registry",
            "middleware",
        ]
        .contains(&name);
        assert!(is_tool || nouns().any(|noun| noun == name), "add {name} to the nouns");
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
fn dockers_spellings_are_translated() {
    for (typed, expected) in [
        ("--url images images --json", "--url images image ls --json"),
        ("--run-dir=x rmi a", "--run-dir=x image rm a"),
        ("help load", "help image load"),
        ("logs load", "logs load"),
    ] {
        assert_eq!(current(&Vec::from_iter(typed.split(' ')))[1..].join(" "), expected);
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
    let is_command =
        |text: &&str| root.find_subcommand(&current(&Vec::from_iter(text.split(' ')))[1]).is_some();
    // This is the subject of the CA's certificate.
    texts.filter(is_command).filter(|text| *text != "cluster authority").collect()
}

fn is_placeholder(text: &str) -> bool {
    text.contains(['{', '$', '…']) || text.contains("..") || text.contains(char::is_uppercase)
}

/// A mention may omit required arguments and use placeholders, but all that it names must exist.
fn check_mention(root: &mut Command, line: &str) -> Result<(), clap::Error> {
    let command =
        line.split(['|', ';', '&', '<', '>', ')']).next().unwrap().replace(['[', ']'], "");
    let command = command.trim_end_matches('\\');
    // `main` starts these processes before it parses anything.
    if ["exec-in ", "gateway "].iter().any(|name| command.starts_with(name)) {
        return Ok(());
    }
    let words = shlex::split(command)
        .unwrap_or_else(|| command.split_whitespace().map(String::from).collect());
    let arguments = current(&Vec::from_iter(words.iter().map(String::as_str)));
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
    if is_excused { Ok(()) } else { Err(error) }
}

/// Returns an operation of each kind. With `is_full`, it has all optional arguments.
fn operations(is_full: bool) -> Vec<Operation> {
    let schema = schemars::schema_for!(Operation).to_value();
    let argument = |name: &str, schema: &Value| match (name, schema["type"].as_str()) {
        ("kind", _) => schema["const"].clone(),
        ("item", _) => json!(if is_full { "pi-1:/srv/my photos" } else { "db" }),
        ("options", _) => json!({"failover_after": "30s"}),
        ("values", _) => json!({"api-port": is_full.then_some("8081")}),
        ("grants", _) => json!(["path:/srv/my photos"]),
        ("hostDirectories", _) => json!(["pi-1:/srv/my photos"]),
        ("exclude", _) => json!(["/srv/my films"]),
        (_, Some("boolean")) => json!(is_full),
        (_, Some("integer")) => json!(1),
        (_, None) if !is_full => Value::Null,
        ("since", _) => json!("30d"),
        ("snapshot", _) => json!("1.42"),
        _ => json!("name"),
    };
    let kinds = schema["oneOf"].as_array().unwrap().iter().map(|kind| {
        let fields = kind["properties"].as_object().unwrap().iter();
        let operation =
            fields.map(|(name, schema)| (name.clone(), argument(name, schema))).collect();
        serde_json::from_value(Value::Object(operation)).unwrap()
    });
    kinds.collect()
}

#[test]
fn every_operation_is_a_complete_command() {
    let operations = [operations(false), operations(true)].concat();
    assert!(operations.len() > 100);
    let problems = operations.iter().filter_map(|operation| {
        let words =
            shlex::split(&operation.to_string().replace("SIZE", "2G").replace("NUMBER", "2"))
                .unwrap();
        Some(format!("{operation}: {}", root().try_get_matches_from(words).err()?))
    });
    assert_eq!(Vec::from_iter(problems), [""; 0]);
}

#[test]
fn every_mentioned_command_parses() {
    let mut root = root();
    for wrong in ["node lst", "ps --every", "drain pi-1", "stop web --timeout soon", "status NAME"]
    {
        assert!(check_mention(&mut root, wrong).is_err(), "{wrong}");
    }
    let mut files = Vec::new();
    collect(&Path::new(env!("CARGO_MANIFEST_DIR")).join(".."), &mut files);
    let mut problems = Vec::new();
    let mut count = 0;
    for file in files {
        let text = std::fs::read_to_string(&file).unwrap_or_default();
        let mut lines = mentions(&text);
        if file.extension().is_some_and(|extension| extension == "rs") {
            lines.extend(unquoted_mentions(&root, &text).into_iter().map(String::from));
        }
        for line in lines {
            count += 1;
            let problem = check_mention(&mut root, &line).err();
            problems
                .extend(problem.map(|problem| format!("{}: {line}: {problem}", file.display())));
        }
    }
    assert!(count > 500, "only {count} commands were found");
    assert!(problems.is_empty(), "{}", problems.join("\n"));
}

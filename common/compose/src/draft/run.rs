//! Finds `docker run` commands in pasted text and parses their options.

use crate::draft::app::{AppDraft, id};
use crate::draft::options::{handling, is_flag, long};
use crate::error::TranslateError;
use crate::load::{Lookup, ReadFile, read_pairs};
use crate::notes::Notes;
use crate::syntax::ids;
use crate::syntax::words::{self, Command, Word};
use crate::{Cluster, ParsedRunArgs};
use bramble_core::remedy::Operation;

const ENGINES: [&str; 3] = ["docker", "podman", "nerdctl"];
/// Commands used to detect where a shell prompt ends.
const COMMANDS: [&str; 4] = ["docker ", "podman ", "nerdctl ", "sudo "];
/// Wrapper commands that may precede `docker`.
const COMMAND_PREFIXES: [&str; 5] = ["sudo", "time", "exec", "nohup", "env"];
/// Options that take a value between `docker` and `run`.
const ENGINE_OPTIONS: [&str; 8] =
    ["-H", "--host", "-c", "--context", "--config", "-l", "--log-level", "--namespace"];
/// Characters that end a shell prompt.
const PROMPTS: [char; 4] = ['$', '#', '%', '>'];
/// Maximum number of commands examined per line.
const ENGINES_MAX: usize = 10;
/// Maximum number of containers in one input.
const CONTAINERS_MAX: usize = 100;
/// Maximum characters of a name before a numeric suffix is added.
const NAME_PREFIX_MAX: usize = 50;

/// Translates all `docker run` commands in a text.
pub(crate) fn lines(
    text: &str,
    cluster: &Cluster,
) -> Result<(Vec<AppDraft>, Notes), TranslateError> {
    let runs = find_runs(&without_prompts(text))?;
    if runs.is_empty() {
        return Err(TranslateError::NoRun);
    }
    if runs.len() > CONTAINERS_MAX {
        let problem = format!("more than {CONTAINERS_MAX} containers: paste fewer at once");
        return Err(TranslateError::at("the text", problem));
    }
    let mut drafts: Vec<AppDraft> = Vec::new();
    for run in &runs {
        let mut draft = draft(run)?;
        // Unnamed containers are named after their image, so names may collide.
        let is_used = |name: &str| drafts.iter().any(|other| other.id() == id("", name));
        if is_used(&draft.name) {
            let first: String = draft.name.chars().take(NAME_PREFIX_MAX).collect();
            let mut names = (2..=CONTAINERS_MAX + 1).map(|number| format!("{first}-{number}"));
            draft.name = names.find(|name| !is_used(name)).unwrap_or_default();
        }
        draft.attach_named_networks(cluster)?;
        drafts.push(draft);
    }
    let mut notes = Notes::default();
    let has_options = |line: &&str| {
        let arguments = line.split_once("network create").map_or("", |(_, arguments)| arguments);
        arguments.split(['&', ';']).next().is_some_and(|arguments| arguments.contains(" -"))
    };
    let internal =
        text.lines().filter(|line| line.contains("network create") && line.contains("--internal"));
    let words: Vec<&str> = internal.flat_map(|line| line.split([' ', ';', '&'])).collect();
    let mut joined = drafts.iter().flat_map(|draft| &draft.named_networks);
    if let Some(name) = joined
        .find(|name| words.contains(&name.as_str()) && cluster.networks.get(*name) != Some(&true))
    {
        let problem = format!(
            "the network {name} would not be internal. First run `{}`",
            Operation::CreateNetwork { network: name.to_string(), internal: true }
        );
        return Err(TranslateError::at("network create --internal", problem));
    }
    if let Some(line) = text.lines().find(has_options) {
        notes.add(format!(
            "{}: the options are ignored, because networks are created on first use. For an \
             internal network, first run `bramble network create --internal NAME`",
            line.trim()
        ));
    }
    Ok((drafts, notes))
}

/// Translates the arguments that follow `run`.
pub(crate) fn words(
    words: &[String],
    is_one_off: bool,
    cluster: &Cluster,
) -> Result<(Vec<AppDraft>, Notes), TranslateError> {
    let word = |text: &String| Word { text: text.clone(), placeholder: None };
    let words: Vec<Word> = words.iter().map(word).collect();
    let mut draft = draft(&words)?;
    draft.attach_named_networks(cluster)?;
    // A run gets a generated name. Its image's name must not resolve, because a client often has
    // the same image as its server.
    if is_one_off && draft.name != ids::of_image(&draft.image) {
        let name = ids::part(&draft.name);
        for network in &mut draft.memberships {
            network.aliases.insert(name.clone());
        }
    }
    let mut notes = Notes::default();
    if is_one_off && draft.memberships.is_empty() && !draft.aliases.is_empty() {
        notes.add("--network-alias has no effect without --network NAME");
    }
    Ok((vec![draft], notes))
}

/// Parses the options in the arguments of `run`, and replaces those that refer to the user's files
/// and variables with the values.
pub(crate) fn split(
    words: &[String],
    variable: Lookup<'_>,
    read: ReadFile<'_>,
) -> Result<ParsedRunArgs, TranslateError> {
    let word = |text: &String| Word { text: text.clone(), placeholder: None };
    let parsed_words: Vec<Word> = words.iter().map(word).collect();
    // `--env` and `--label` win over the files, wherever they stand.
    let (mut parsed, mut explicit) = (Vec::new(), Vec::new());
    let rest = options(&parsed_words, &mut |ParsedOption { name, value, .. }| {
        if let Some(option @ ("env" | "label")) = name.strip_suffix("-file") {
            let pairs = read_pairs(&value, variable, read)?.into_iter();
            parsed.extend(pairs.map(|(key, value)| (option.into(), format!("{key}={value}"))));
        } else if name == "env"
            && let Some(inherited) = variable(&value)
        {
            explicit.push((name, format!("{value}={inherited}")));
        } else {
            explicit.push((name, value));
        }
        Ok(())
    })?;
    parsed.append(&mut explicit);
    let mut rest = Vec::from_iter(rest.iter().map(|word| word.text.clone()));
    if rest.get(1).is_some_and(|word| word == "--") {
        rest.remove(1);
    }
    let spelled = parsed.iter().map(|(name, value)| format!("--{name}={value}"));
    let words = spelled.chain(["--".into()]).chain(rest).collect();
    Ok(ParsedRunArgs { options: parsed, words })
}

/// Returns whether a text starts with Docker commands, one of which is `run`.
pub(crate) fn starts_with_run(text: &str) -> bool {
    let text = without_prompts(text);
    let lines = text.lines().filter(|line| !line.trim_start().starts_with('#'));
    for line in lines.filter(|line| !line.trim().is_empty()) {
        let words: Vec<&str> = line.split_whitespace().collect();
        let words = after_prefixes(&words, |word| word);
        if !words.first().is_some_and(|first| is_engine(first)) {
            return false;
        }
        let is_run = |rest: &[&str]| rest == ["\\"] || after_run(rest, |word| word).is_some();
        // Check every command on the line, as in `docker pull web && docker run web`.
        let engines = words.iter().enumerate().filter(|(_, word)| is_engine(word));
        if engines.take(ENGINES_MAX).any(|(at, _)| is_run(&words[at + 1..])) {
            return true;
        }
    }
    false
}

/// Returns the arguments of each `docker run` command in a text.
fn find_runs(text: &str) -> Result<Vec<Vec<Word>>, TranslateError> {
    let mut runs = Vec::new();
    let mut commands = words::commands(text)?.into_iter().peekable();
    while let Some(mut command) = commands.next() {
        let Some(mut words) = run_arguments(&command).map(<[Word]>::to_vec) else { continue };
        // Some web pages drop the `\` line continuations, so append lines until an image is found.
        while command.line_end && !has_image(&words) {
            let Some(next) = commands.next_if(|next| run_arguments(next).is_none()) else { break };
            words.extend(next.words.iter().cloned());
            command = next;
        }
        runs.push(words);
    }
    Ok(runs)
}

fn run_arguments(command: &Command) -> Option<&[Word]> {
    let words = after_prefixes(&command.words, |word| &word.text);
    let (first, rest) = words.split_first()?;
    is_engine(&first.text).then_some(())?;
    after_run(rest, |word| &word.text)
}

fn is_engine(word: &str) -> bool {
    let name = word.rsplit(['/', '\\']).next().unwrap_or(word);
    ENGINES.contains(&name.trim_end_matches(".exe"))
}

/// Skips leading words such as `sudo -E` and `NAME=VALUE`.
fn after_prefixes<W>(words: &[W], text: impl Fn(&W) -> &str) -> &[W] {
    let is_prefix = |word: &W| {
        let word = text(word);
        COMMAND_PREFIXES.contains(&word) || word.starts_with('-') || word.contains('=')
    };
    let from = words.iter().position(|word| !is_prefix(word)).unwrap_or(words.len());
    &words[from..]
}

/// Returns the words after `run`, `container run` or `create`.
fn after_run<W>(words: &[W], text: impl Fn(&W) -> &str) -> Option<&[W]> {
    let mut rest = words;
    loop {
        let (first, tail) = rest.split_first()?;
        match text(first) {
            "run" | "create" => return Some(tail),
            "container" => rest = tail,
            option if ENGINE_OPTIONS.contains(&option) => rest = tail.get(1..)?,
            option if option.starts_with('-') => rest = tail,
            _ => return None,
        }
    }
}

/// Strips shell prompts such as `$ ` and `me@host:~$ ` from the commands in a text.
fn without_prompts(text: &str) -> String {
    let is_comment = |line: &&str| line.trim_start().starts_with('#');
    let lines: Vec<&str> = text.lines().collect();
    let mut non_empty = lines.iter().filter(|line| !line.trim().is_empty());
    // A root prompt looks like a comment. Treat `#` as a prompt if every line starts with it, or if
    // the line continues on a line without `#`.
    let all_root_prompts = non_empty.all(is_comment);
    let next_is_plain = |at: usize| lines.get(at + 1).is_some_and(|next| !is_comment(next));
    let strip_prompt = |(at, line): (usize, &&str)| -> String {
        if all_root_prompts {
            return line.trim_start().trim_start_matches('#').into();
        }
        let starts = COMMANDS.iter().filter_map(|command| line.find(command));
        let Some(start) = starts.min() else { return (*line).into() };
        let is_prompt = line[..start].trim_end().ends_with(PROMPTS);
        let is_continued = line.trim_end().ends_with('\\') && next_is_plain(at);
        let should_strip = is_prompt && (!is_comment(line) || is_continued);
        if should_strip { line[start..].into() } else { (*line).into() }
    };
    lines.iter().enumerate().map(strip_prompt).collect::<Vec<_>>().join("\n")
}

/// Restores a leading `-` or `--` that a word processor replaced with an en or em dash.
fn restore_dashes(word: &str) -> String {
    match word.strip_prefix(['—', '–']) {
        Some(rest) if rest.chars().nth(1).is_some_and(char::is_alphabetic) => format!("--{rest}"),
        Some(rest) => format!("-{rest}"),
        None => word.into(),
    }
}

/// Returns whether the arguments include an image, and so form a complete `docker run` command.
fn has_image(words: &[Word]) -> bool {
    let result = options(words, &mut |_| Ok(()));
    !matches!(result, Err(TranslateError::NoImage | TranslateError::NoValue(_)))
}

/// An option with its value.
struct ParsedOption {
    name: String,
    value: String,
    /// An unexpanded variable or placeholder in the value.
    placeholder: Option<String>,
}

/// Passes each option to `on_option`, and returns the image and its arguments.
fn options<'a>(
    words: &'a [Word],
    on_option: &mut dyn FnMut(ParsedOption) -> Result<(), TranslateError>,
) -> Result<&'a [Word], TranslateError> {
    let mut rest = words;
    while let Some((word, tail)) = rest.split_first() {
        let text = restore_dashes(&word.text);
        if !text.starts_with('-') {
            return Ok(rest);
        }
        rest = tail;
        if text == "--" {
            break;
        }
        for (name, value) in parts(&text)? {
            let (value, placeholder) = match value {
                Some(value) => (value, &word.placeholder),
                None => {
                    let next = rest.split_first();
                    let (next, tail) = next.ok_or_else(|| TranslateError::NoValue(name.clone()))?;
                    rest = tail;
                    (next.text.clone(), &next.placeholder)
                }
            };
            on_option(ParsedOption { name, value, placeholder: placeholder.clone() })?;
        }
    }
    if rest.is_empty() { Err(TranslateError::NoImage) } else { Ok(rest) }
}

/// Parses the options in one word, such as `--name=web`, `-dit` or `-p80:80`. A `None` value means
/// that the value is the next word.
fn parts(text: &str) -> Result<Vec<(String, Option<String>)>, TranslateError> {
    let default_value = |name: &str| is_flag(name).then(|| "true".to_string());
    if let Some(long) = text.strip_prefix("--") {
        let (name, value) = match long.split_once('=') {
            Some((name, value)) => (name, Some(value.to_string())),
            None => (long, default_value(long)),
        };
        handling(name).ok_or_else(|| TranslateError::UnknownOption(format!("--{name}")))?;
        return Ok(vec![(name.into(), value)]);
    }
    let mut parsed = Vec::new();
    let mut rest = text[1..].chars();
    while let Some(letter) = rest.next() {
        let name = long(letter).ok_or_else(|| TranslateError::UnknownOption(text.into()))?;
        let tail = rest.as_str();
        if is_flag(name) && !tail.starts_with('=') {
            parsed.push((name.into(), default_value(name)));
            continue;
        }
        let value = tail.strip_prefix('=').unwrap_or(tail);
        parsed.push((name.into(), (!tail.is_empty()).then_some(value.to_string())));
        break;
    }
    Ok(parsed)
}

fn draft(words: &[Word]) -> Result<AppDraft, TranslateError> {
    let mut parsed = Vec::new();
    let rest = options(words, &mut |option| {
        parsed.push(option);
        Ok(())
    })?;
    let (image, args) = rest.split_first().ok_or(TranslateError::NoImage)?;
    if let Some(placeholder) = &image.placeholder {
        let problem = format!("replace {placeholder} with its value");
        return Err(TranslateError::at(&image.text, problem));
    }
    // Determine the name first, because notes about other options refer to it.
    let name_option = parsed.iter().rfind(|option| {
        option.name == "name" && option.placeholder.is_none() && !option.value.is_empty()
    });
    let name = name_option.map_or(ids::of_image(&image.text), |option| &option.value);
    // Docker names cannot contain `/`, so anything before it is the group.
    let (group, name) = name.trim_matches('/').rsplit_once('/').unwrap_or(("", name));
    let group: String = group
        .split('/')
        .filter(|part| !part.is_empty())
        .fold(String::new(), |group, part| format!("{group}/{}", ids::part(part)));
    let mut draft = AppDraft { name: name.into(), group, ..AppDraft::default() };
    draft.set_image(&image.text, "the image")?;
    for option in parsed.iter().filter(|option| option.name != "name") {
        draft.apply_parsed(option)?;
    }
    draft.note_foreground_options(&parsed);
    if let Some(placeholder) = args.iter().find_map(|word| word.placeholder.as_ref()) {
        draft.notes.add(format!("{placeholder} in the command: replace it with its value"));
    }
    draft.args = args.iter().map(|word| word.text.clone()).collect();
    Ok(draft)
}

impl AppDraft {
    fn apply_parsed(&mut self, option: &ParsedOption) -> Result<(), TranslateError> {
        let location = format!("--{}", option.name);
        if let Some(problem) = crate::load::restrictions::of_option(&option.name, &option.value) {
            return Err(TranslateError::at(&location, problem));
        }
        let is_path = ["volume", "mount"].contains(&option.name.as_str());
        match &option.placeholder {
            Some(placeholder) if !is_path => {
                let text = &option.value;
                self.notes.add(format!(
                    "{location} {text}: ignored: replace {placeholder} with its value"
                ));
                Ok(())
            }
            _ => self.apply_option(&option.name, &option.value, &location),
        }
    }

    /// Adds notes for foreground containers, which behave differently as apps.
    fn note_foreground_options(&mut self, parsed: &[ParsedOption]) {
        let has = |name: &str| parsed.iter().any(|o| o.name == name && o.value == "true");
        if has("detach") {
            return;
        }
        if has("rm") {
            self.notes.add("--rm: an app is not removed when it exits. For a one-off command, use a job, or `bramble run` without -d");
        }
        if has("interactive") {
            self.notes.add(format!(
                "--interactive: nothing is attached to an app's standard input. Use `{}` to open a shell",
                Operation::Shell { app: self.id() }
            ));
        }
    }
}

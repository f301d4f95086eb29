//! Translates `docker run` commands and Compose files into Marathon app definitions.
//!
//! Every container becomes a [`AppDraft`](app::Draft). `run` and `compose` fill it with `docker run`
//! options, to which Compose keys are mapped. Then `reach` lets the apps find each other by their
//! Docker names. No other files are read.

mod amounts;
mod app;
mod apply_option;
mod compose;
mod env_file;
mod error;
mod extends;
mod health;
mod ids;
mod long_syntax;
mod mentions;
mod notes;
mod options;
mod parameters;
mod ports;
mod routes;
mod run;
mod service;
mod service_names;
mod service_ports;
mod traefik;
mod variables;
mod volumes;
mod words;
mod yaml;
mod yaml_limits;

pub use env_file::parse_env_file;
pub use error::TranslateError;
pub use service_ports::{clashes, service_ports};

use app::AppDraft;
use notes::{Notes, Topic};
use serde_json::{Value, json};

/// Maximum input size. Real Compose files are smaller, and larger input would tie up a small node.
const TEXT_BYTES_MAX: usize = 1 << 20;

/// Translated apps, with notes for the user.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Translation {
    /// Apps in Marathon's JSON. For a compose file: ids below `/<project>`, with `dependencies`
    /// from `depends_on`.
    pub apps: Vec<Value>,
    /// One sentence for each ignored or changed option: the option and service, the reason, and the
    /// alternative.
    pub notes: Vec<String>,
}

impl Translation {
    /// What to send to the API: one app as it is, and several as the group around them.
    pub fn definition(mut apps: Vec<Value>) -> Value {
        if apps.len() == 1 {
            return apps.remove(0);
        }
        let parent = |app: &Value| {
            let id = app.get("id").and_then(Value::as_str).unwrap_or_default();
            id.rsplit_once('/').map_or_else(String::new, |(parent, _)| parent.to_string())
        };
        let group = apps.first().map(parent).unwrap_or_default();
        match !group.is_empty() && apps.iter().all(|app| parent(app) == group) {
            true => json!({ "id": group, "apps": apps }),
            false => Value::Array(apps),
        }
    }
}

/// Translates text with one or more `docker run` commands. Other commands are skipped.
///
/// # Errors
/// There is no such command, or Docker would reject it.
pub fn run_line(line: &str) -> Result<Translation, TranslateError> {
    run::lines(plain(line)?)
}

/// Translate the words that follow `docker run`, as a shell gives them to a program.
///
/// # Errors
/// Docker itself would refuse them.
pub fn run_words(words: &[String]) -> Result<Translation, TranslateError> {
    run::words(words)
}

/// The words after `docker run`, looked at without translating them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RunWords {
    /// Name and value of each option; `true` for a flag.
    pub options: Vec<(String, String)>,
    /// The words, without a `--` between the image and its command, which Docker would hand to it.
    pub words: Vec<String>,
}

/// Split the words that follow `docker run`.
///
/// # Errors
/// Docker itself would refuse them.
pub fn split_run(words: &[String]) -> Result<RunWords, TranslateError> {
    run::split(words)
}

/// The `name` that a Compose file gives its project.
///
/// # Errors
/// The file cannot be read.
pub fn project_name(
    text: &str,
    variable: &dyn Fn(&str) -> Option<String>,
) -> Result<Option<String>, TranslateError> {
    let mut root = yaml::read(plain(text)?)?;
    variables::Variables::new(variable).fill(&mut root)?;
    Ok(root
        .get("name")
        .and_then(yaml::Node::text)
        .filter(|name| !name.is_empty())
        .map(str::to_string))
}

/// The name of a project's group, without the slash.
pub fn project_id(name: &str) -> String {
    ids::part(name)
}

/// Translate a compose file. `variable` gives the value of an environment variable. Without a
/// `project`, the file's own `name` is taken.
///
/// # Errors
/// The file cannot be read, or means nothing; the message names the place.
pub fn compose(
    text: &str,
    project: &str,
    variable: &dyn Fn(&str) -> Option<String>,
) -> Result<Translation, TranslateError> {
    compose::translate(plain(text)?, project, variable)
}

/// Whether a text begins with `docker run`, perhaps after `sudo`, a prompt, comments, or other
/// commands of Docker. `podman` and `nerdctl` count, too.
pub fn looks_like_run(text: &str) -> bool {
    plain(text).is_ok_and(run::begins)
}

/// Checks the input size and strips a byte order mark.
fn plain(text: &str) -> Result<&str, TranslateError> {
    if text.len() > TEXT_BYTES_MAX {
        return Err(TranslateError::TooLong);
    }
    Ok(text.trim_start_matches('\u{feff}'))
}

/// The last step for all apps together.
fn finish(mut drafts: Vec<AppDraft>, mut notes: Notes) -> Translation {
    service_names::connect(&mut drafts, &mut notes);
    volumes::note_volume_problems(&drafts, &mut notes);
    drafts.iter_mut().for_each(AppDraft::add_routes);
    let apps = drafts.iter().map(AppDraft::json).collect();
    for draft in drafts {
        if draft.health.command.is_some() {
            notes.list(Topic::HealthChecks, format!("health check of {}", draft.name));
        }
        notes.append(draft.notes);
    }
    Translation { apps, notes: notes.sentences() }
}

#[cfg(test)]
mod tests;

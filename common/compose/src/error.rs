//! Translation errors.

use saphyr::ScanError;
use thiserror::Error;

#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum TranslateError {
    #[error("no `docker run` command found: paste the whole command")]
    NoRun,
    #[error("`docker run` has no image: add it after the options")]
    NoImage,
    #[error("unclosed {0}")]
    Unclosed(String),
    #[error("--{0} needs a value")]
    NoValue(String),
    #[error("unknown `docker run` option {0}: correct or remove it")]
    UnknownOption(String),
    #[error("the input exceeds 1 MiB: is it the right file?")]
    TooLong,
    #[error("line {line}: {problem}")]
    Line { line: usize, problem: String },
    #[error(
        "{problems}. Nothing was changed. An administrator can run `bramble settings {settings}`"
    )]
    Obstacles { problems: String, settings: String },
    /// An option or a key, such as `services.web.ports`.
    #[error("{place}: {problem}")]
    At { place: String, problem: String },
}

impl TranslateError {
    pub(crate) fn at(location: &str, problem: impl Into<String>) -> TranslateError {
        TranslateError::At { place: location.into(), problem: problem.into() }
    }

    /// Prefixes the message with the file or key that the error concerns, if there is one.
    pub(crate) fn within(self, place: Option<&str>) -> TranslateError {
        match place {
            Some(place) => TranslateError::at(place, self.to_string()),
            None => self,
        }
    }
}

/// Converts a scanner error into an error that quotes the offending line.
pub(crate) fn syntax_error(text: &str, error: &ScanError) -> TranslateError {
    let line = error.marker().line();
    let content = text.lines().nth(line.saturating_sub(1)).unwrap_or_default();
    let problem = if content.trim_start_matches(' ').starts_with('\t') {
        "the line is indented with a tab: YAML requires spaces".into()
    } else if error.info().contains("duplicated key") {
        format!("duplicate key in {}: remove one", content.trim())
    } else {
        format!("{} in {:?}", error.info(), content.trim())
    };
    TranslateError::Line { line, problem }
}

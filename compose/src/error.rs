//! Translation errors.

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
    /// An option or a key, such as `services.web.ports`.
    #[error("{place}: {problem}")]
    At { place: String, problem: String },
}

impl TranslateError {
    pub(crate) fn at(place: &str, problem: impl Into<String>) -> TranslateError {
        TranslateError::At { place: place.into(), problem: problem.into() }
    }
}

//! Translation errors.

use crate::special_spaces;
use bramble_core::remedy::{Operation, Remedy};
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
    #[error("{problems}. Nothing was changed. An administrator can run `{allow}`")]
    Obstacles { problems: String, allow: Operation },
    /// An option or a key, such as `services.web.ports`.
    #[error("{place}: {problem}")]
    At { place: String, problem: String },
    /// An error in a file, or in one that a key refers to.
    #[error("{place}: {error}")]
    Within { place: String, error: Box<TranslateError> },
    /// The input is valid, but it is not safe to deploy.
    #[error(transparent)]
    Refused(#[from] Refusal),
}

#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum Refusal {
    #[error("no such service: {0}")]
    UnknownService(String),
    #[error(
        "the group /{group} belongs to the project {owner}. Choose another with --project-name"
    )]
    ForeignGroup { group: String, owner: String },
    #[error(
        "/{group} has data, and its services differ from those of these files, so it may be another project. To \
         replace it, add `--project-name {group} --force`; to deploy separately, choose another name"
    )]
    OtherServices { group: String },
    #[error(
        "the Compose file in {directory} may be that of another project than {group}. Run the command in a directory \
         without one, or name the file with -f"
    )]
    OtherFiles { group: String, directory: String },
    #[error(
        "/{group} has data and was deployed from {directory}, so it may be another project. To update it, \
         add `--project-name {group}`; to deploy separately, set `name` in the file"
    )]
    OtherDirectory { group: String, directory: String },
    #[error(
        "{app} would write to the volume {volume} while {other}, which is not in the file, still does. If you \
         renamed the service, add --remove-orphans. If both are meant to run, add --force"
    )]
    OrphanWrites { app: String, volume: String, other: String },
    #[error(
        "{app} would write to the volume {volume} while {other} still does. If you renamed the project or moved \
         the volume, stop {other} first. If both are meant to run, declare the volume as external, or add --force"
    )]
    SecondWriter { app: String, volume: String, other: String },
    #[error(
        "{app} uses {host_use} of {node}, but its volume is on {owner}. Nothing was changed. Run `{}` first",
        self.remedy()
    )]
    DataElsewhere { app: String, host_use: String, node: String, volume: String, owner: String },
    #[error(
        "the project binds local paths on {0}, so a new one must be deployed as root there. If \
         another node has replaced that one, run `{remedy}` first",
        remedy = self.remedy()
    )]
    BoundElsewhere(String),
    #[error(
        "the files of the project's local paths are in volumes: {all}. To bind the paths instead, run `bramble \
         compose down`. Then copy each volume back, as in `{} | tar -xp -C PATH`, and delete it with `bramble volume rm`",
        Operation::ExportVolume { volume: first.clone(), snapshot: None }
    )]
    HasCopies { all: String, first: String },
    #[error(
        "the project's services still write to the paths that would be copied. Run `{}` first", self.remedy()
    )]
    BindsInUse,
    #[error("{0} is not in the cluster. Run `{remedy}` in the project's directory", remedy = self.remedy())]
    NeedsDirectory(String),
    #[error("failed to pull {image}: {error}")]
    PullFailed { image: String, error: String },
    #[error(
        "cannot look up {image}: {error}. Nothing was changed, because the image's volumes are unknown. \
         Correct the name, load the image, or try again"
    )]
    UnknownImage { image: String, error: String },
}

impl Refusal {
    fn remedy(&self) -> Remedy {
        match self {
            Self::DataElsewhere { volume, node, .. } => Operation::move_volume(volume, node).into(),
            Self::BoundElsewhere(node) => Operation::replace_node(node).into(),
            Self::BindsInUse => Operation::StopProject.into(),
            Self::NeedsDirectory(_) => Operation::ProjectUp.into(),
            Self::HasCopies { first, .. } => {
                Operation::ExportVolume { volume: first.clone(), snapshot: None }.into()
            }
            Self::OrphanWrites { other, .. } | Self::SecondWriter { other, .. } => {
                Operation::Stop { app: other.clone() }.into()
            }
            _ => Remedy::default(),
        }
    }
}

impl TranslateError {
    /// Returns the remedy that the message names, which may be empty.
    pub fn remedy(&self) -> Remedy {
        match self {
            Self::Obstacles { allow, .. } => allow.clone().into(),
            Self::Within { error, .. } => error.remedy(),
            Self::Refused(refusal) => refusal.remedy(),
            _ => Remedy::default(),
        }
    }
    pub(crate) fn special_space(line: usize) -> Self {
        let problem =
            "replace the special space, such as a no-break space, with a plain one".into();
        Self::Line { line, problem }
    }
    pub(crate) fn at(location: &str, problem: impl Into<String>) -> TranslateError {
        TranslateError::At { place: location.into(), problem: problem.into() }
    }

    /// Prefixes the message with the file or key that the error concerns, if there is one.
    pub(crate) fn within(self, place: Option<&str>) -> TranslateError {
        match place {
            Some(place) => TranslateError::Within { place: place.into(), error: Box::new(self) },
            None => self,
        }
    }
}

/// Converts a scanner error into an error that quotes the offending line.
pub(crate) fn syntax_error(text: &str, error: &ScanError) -> TranslateError {
    if let Some(at) = text.lines().position(special_spaces::is_in_syntax) {
        return TranslateError::special_space(at + 1);
    }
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

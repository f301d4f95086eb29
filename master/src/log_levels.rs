//! The interface with which the API reads and changes the levels of the process's log.
//!
//! Only the trait is here; the program that owns the log implements it.

use std::collections::BTreeMap;
use std::time::Duration;
use thiserror::Error;

/// Name of the logger whose level applies to every logger without its own.
pub const ROOT_LOGGER: &str = "ROOT";
/// Loggers that may have a level of their own.
pub const LOGGERS_MAX: usize = 64;

/// How much a logger writes, from everything to nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogLevel {
    Trace,
    Debug,
    Info,
    Warn,
    Error,
    Off,
}

impl LogLevel {
    pub const ALL: [LogLevel; 6] = [
        LogLevel::Trace,
        LogLevel::Debug,
        LogLevel::Info,
        LogLevel::Warn,
        LogLevel::Error,
        LogLevel::Off,
    ];

    /// Marathon's name for the level.
    pub fn as_str(self) -> &'static str {
        match self {
            LogLevel::Trace => "trace",
            LogLevel::Debug => "debug",
            LogLevel::Info => "info",
            LogLevel::Warn => "warn",
            LogLevel::Error => "error",
            LogLevel::Off => "off",
        }
    }

    /// Parse Marathon's name, in upper or lower case.
    pub fn parse(text: &str) -> Option<LogLevel> {
        Self::ALL.into_iter().find(|level| level.as_str().eq_ignore_ascii_case(text))
    }
}

#[derive(Debug, Error, PartialEq, Eq)]
pub enum LogLevelsError {
    #[error(
        "{LOGGERS_MAX} loggers already have their own level. Change one of those, or \
         restart the node"
    )]
    Full,
    #[error("the log levels of this process cannot be changed")]
    Fixed,
}

/// The levels of the process's log.
pub trait LogLevels: Send + Sync {
    /// Every logger with a level of its own, [`ROOT_LOGGER`] among them.
    fn all(&self) -> BTreeMap<String, LogLevel>;

    /// Returns the most verbose level in this build. More verbose levels are compiled out.
    fn max_level(&self) -> LogLevel;

    /// Change a logger's level, permanently or for `lasting`.
    ///
    /// # Errors
    /// [`LogLevelsError::Full`] if there are more than [`LOGGERS_MAX`].
    fn set(
        &self,
        logger: &str,
        level: LogLevel,
        lasting: Option<Duration>,
    ) -> Result<(), LogLevelsError>;
}

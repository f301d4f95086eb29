//! The interface through which the API reads and changes this process's log levels.
//!
//! This module only defines the trait. The binary, which sets up logging, implements it.

use std::collections::BTreeMap;
use std::time::Duration;
use thiserror::Error;

/// Name of the root logger, whose level applies to all loggers without an explicit level.
pub const ROOT_LOGGER: &str = "ROOT";
/// Maximum number of loggers with an explicit level.
pub const LOGGERS_MAX: usize = 64;

/// A log level, from most to least verbose.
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

    /// Returns Marathon's name for the level.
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

    /// Parses Marathon's name for a level, ignoring case.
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

/// Reads and changes this process's log levels.
pub trait LogLevels: Send + Sync {
    /// Returns every logger with an explicit level, including [`ROOT_LOGGER`].
    fn all(&self) -> BTreeMap<String, LogLevel>;

    /// Returns the most verbose level in this build. More verbose levels are compiled out.
    fn max_level(&self) -> LogLevel;

    /// Sets a logger's level, either permanently or for `duration`.
    ///
    /// # Errors
    /// [`LogLevelsError::Full`] if more than [`LOGGERS_MAX`] loggers would have an explicit level.
    fn set(
        &self,
        logger: &str,
        level: LogLevel,
        duration: Option<Duration>,
    ) -> Result<(), LogLevelsError>;
}

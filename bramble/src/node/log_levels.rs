//! The log levels of this process, which are set at startup and can be changed through the API.

use super::log_writer::LogWriter;
use anyhow::{Context, Result};
use bramble_client::output::escape_line;
use bramble_master_api::log_levels::{
    LOGGERS_MAX, LogLevel, LogLevels, LogLevelsError, ROOT_LOGGER,
};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::io::IsTerminal;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::task::AbortHandle;
use tracing_subscriber::field::RecordFields;
use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::fmt::format::{DefaultFields, FormatFields, Writer};
use tracing_subscriber::prelude::*;
use tracing_subscriber::{Registry, reload};

/// Default log filter, used unless `BRAMBLE_LOG` is set. openraft is silenced because it warns on
/// every heartbeat (twenty times a second) while a master is down; `consensus` logs the important
/// part once.
const LOG_DEFAULT: &str = "info,openraft=off,mdns_sd=error,quinn=warn";

/// The current log levels, and the handle that applies changes to the subscriber.
pub struct Levels {
    filter: reload::Handle<Targets, Registry>,
    inner: Mutex<Inner>,
    /// A weak reference for the timers, which must not keep `Levels` alive.
    this: Weak<Levels>,
}

struct Inner {
    root: LogLevel,
    loggers: BTreeMap<String, LogLevel>,
    temporary: BTreeMap<String, Temporary>,
}

/// A level change that is reverted when its timer expires.
struct Temporary {
    /// The level to restore, or `None` if the logger had no explicit level.
    before: Option<LogLevel>,
    timer: AbortHandle,
}

/// Formats fields on one line, so that user text can neither forge log lines nor control a
/// terminal.
struct EscapedFields;

impl<'w> FormatFields<'w> for EscapedFields {
    fn format_fields<R: RecordFields>(
        &self,
        mut writer: Writer<'w>,
        fields: R,
    ) -> std::fmt::Result {
        let mut text = String::new();
        DefaultFields::new().format_fields(Writer::new(&mut text), fields)?;
        writer.write_str(&escape_line(&text))
    }
}

impl Levels {
    /// Initializes logging to standard error.
    pub fn init() -> Result<Arc<Levels>> {
        let directives = std::env::var("BRAMBLE_LOG").unwrap_or_else(|_| LOG_DEFAULT.into());
        let targets: Targets =
            directives.parse().with_context(|| format!("invalid BRAMBLE_LOG {directives:?}"))?;
        let (filter, handle) = reload::Layer::new(targets.clone());
        let lines = tracing_subscriber::fmt::layer()
            .fmt_fields(EscapedFields)
            .with_writer(LogWriter::spawn(std::io::stderr()).context("failed to start logging")?)
            .with_ansi(std::io::stderr().is_terminal());
        tracing_subscriber::registry().with(lines.with_filter(filter)).init();
        Ok(Levels::new(&targets, handle))
    }

    fn new(targets: &Targets, filter: reload::Handle<Targets, Registry>) -> Arc<Levels> {
        let root = targets.default_level().map_or(LogLevel::Off, level);
        let loggers = targets.iter().map(|(name, filter)| (name.to_string(), level(filter)));
        let inner = Inner { root, loggers: loggers.collect(), temporary: BTreeMap::new() };
        Arc::new_cyclic(|loggers| Levels {
            filter,
            inner: Mutex::new(inner),
            this: loggers.clone(),
        })
    }

    /// Reverts a temporary change.
    fn restore(&self, logger: &str) {
        let mut inner = self.inner.lock();
        let Some(temporary) = inner.temporary.remove(logger) else { return };
        inner.put(logger, temporary.before);
        self.apply(&inner);
        tracing::info!(logger, "log level restored");
    }

    fn apply(&self, inner: &Inner) {
        let loggers = inner.loggers.iter().map(|(name, level)| (name.clone(), filter(*level)));
        let targets = Targets::new().with_default(filter(inner.root)).with_targets(loggers);
        // Reloading fails only if the subscriber has been dropped, and then the change is
        // irrelevant.
        let _ = self.filter.reload(targets);
    }

    /// Starts a timer that reverts the temporary change to `logger`.
    fn restore_after(&self, logger: String, duration: Duration) -> AbortHandle {
        let weak = self.this.clone();
        let timer = async move {
            tokio::time::sleep(duration).await;
            if let Some(levels) = weak.upgrade() {
                levels.restore(&logger);
            }
        };
        tokio::spawn(timer).abort_handle()
    }
}

impl Inner {
    fn get(&self, logger: &str) -> Option<LogLevel> {
        if logger == ROOT_LOGGER { Some(self.root) } else { self.loggers.get(logger).copied() }
    }

    fn put(&mut self, logger: &str, level: Option<LogLevel>) {
        match (logger, level) {
            (ROOT_LOGGER, level) => self.root = level.unwrap_or(LogLevel::Info),
            (_, Some(level)) => drop(self.loggers.insert(logger.to_string(), level)),
            (_, None) => drop(self.loggers.remove(logger)),
        }
    }
}

impl LogLevels for Levels {
    fn all(&self) -> BTreeMap<String, LogLevel> {
        let inner = self.inner.lock();
        let mut all = inner.loggers.clone();
        all.insert(ROOT_LOGGER.to_string(), inner.root);
        all
    }

    fn max_level(&self) -> LogLevel {
        level(tracing::level_filters::STATIC_MAX_LEVEL)
    }

    fn set(
        &self,
        logger: &str,
        level: LogLevel,
        duration: Option<Duration>,
    ) -> Result<(), LogLevelsError> {
        // Accept the name of log4j's root logger in any case. Java packages are written with dots,
        // Rust modules with `::`.
        let logger = if logger.eq_ignore_ascii_case(ROOT_LOGGER) { ROOT_LOGGER } else { logger };
        let mut inner = self.inner.lock();
        let previous = inner.get(logger);
        if previous.is_none() && inner.loggers.len() >= LOGGERS_MAX {
            return Err(LogLevelsError::Full);
        }
        // When temporary changes are stacked, the level from before the first change is restored.
        let replaced = inner.temporary.remove(logger);
        if let Some(replaced) = &replaced {
            replaced.timer.abort();
        }
        if let Some(duration) = duration {
            let before = replaced.map_or(previous, |replaced| replaced.before);
            let timer = self.restore_after(logger.to_string(), duration);
            inner.temporary.insert(logger.to_string(), Temporary { before, timer });
        }
        inner.put(logger, Some(level));
        self.apply(&inner);
        Ok(())
    }
}

fn filter(level: LogLevel) -> LevelFilter {
    match level {
        LogLevel::Trace => LevelFilter::TRACE,
        LogLevel::Debug => LevelFilter::DEBUG,
        LogLevel::Info => LevelFilter::INFO,
        LogLevel::Warn => LevelFilter::WARN,
        LogLevel::Error => LevelFilter::ERROR,
        LogLevel::Off => LevelFilter::OFF,
    }
}

fn level(filter: LevelFilter) -> LogLevel {
    match filter {
        LevelFilter::TRACE => LogLevel::Trace,
        LevelFilter::DEBUG => LogLevel::Debug,
        LevelFilter::INFO => LogLevel::Info,
        LevelFilter::WARN => LogLevel::Warn,
        LevelFilter::ERROR => LogLevel::Error,
        _ => LogLevel::Off,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn levels(text: &str) -> (Arc<Levels>, reload::Layer<Targets, Registry>) {
        let targets: Targets = text.parse().unwrap();
        let (layer, handle) = reload::Layer::new(targets.clone());
        (Levels::new(&targets, handle), layer)
    }

    fn shown(levels: &Levels) -> String {
        let all = levels.all().into_iter();
        all.map(|(name, level)| format!("{name}={}", level.as_str())).collect::<Vec<_>>().join(" ")
    }

    #[tokio::test(start_paused = true)]
    async fn levels_change_permanently_or_temporarily() {
        let (levels, filter) = levels("info,a=warn");
        let second = Duration::from_secs(1);
        assert_eq!(shown(&levels), "ROOT=info a=warn");
        let rows = [
            ("root", LogLevel::Debug, None, "ROOT=debug a=warn"),
            ("b::c", LogLevel::Off, None, "ROOT=debug a=warn b::c=off"),
            ("a", LogLevel::Trace, Some(10), "ROOT=debug a=trace b::c=off"),
            ("a", LogLevel::Error, Some(20), "ROOT=debug a=error b::c=off"),
            ("d", LogLevel::Info, Some(10), "ROOT=debug a=error b::c=off d=info"),
        ];
        for (logger, level, seconds, want) in rows {
            let duration = seconds.map(|n| second * n);
            levels.set(logger, level, duration).unwrap();
            assert_eq!(shown(&levels), want);
        }
        tokio::time::sleep(second * 11).await;
        assert_eq!(
            shown(&levels),
            "ROOT=debug a=error b::c=off",
            "a second change restarts the timer"
        );
        tokio::time::sleep(second * 11).await;
        assert_eq!(shown(&levels), "ROOT=debug a=warn b::c=off", "the original level is restored");
        // A permanent change cancels a temporary change.
        levels.set("a", LogLevel::Trace, Some(second)).unwrap();
        levels.set("a", LogLevel::Info, None).unwrap();
        tokio::time::sleep(second * 5).await;
        assert_eq!(shown(&levels), "ROOT=debug a=info b::c=off");
        let directives = levels.filter.with_current(ToString::to_string).unwrap();
        assert!(directives.contains("a=info") && directives.contains("b::c=off"), "{directives}");
        drop(filter);
    }

    #[tokio::test]
    async fn number_of_loggers_is_limited() {
        let (levels, _filter) = levels("info");
        for number in 0..LOGGERS_MAX {
            levels.set(&format!("l{number}"), LogLevel::Warn, None).unwrap();
        }
        assert_eq!(levels.set("more", LogLevel::Warn, None), Err(LogLevelsError::Full));
        levels.set("l1", LogLevel::Off, None).unwrap();
        levels.set("ROOT", LogLevel::Warn, None).unwrap();
    }
}

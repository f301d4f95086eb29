//! Parses replication settings, which the API, Compose files and an app label spell the same way.

use super::duration_ms;
use crate::model::{
    COPIES_MAX, FAILOVER_AFTER_DEFAULT_MS, FAILOVER_AFTER_MIN_MS, REPLICATION_INTERVAL_DEFAULT_MS,
    Replication,
};

const COPIES_DEFAULT: u32 = 2;

/// Replication settings as a user wrote them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ReplicationOptions<'a> {
    pub copies: Option<u32>,
    pub interval: Option<&'a str>,
    pub failover: Option<&'a str>,
    pub failover_after: Option<&'a str>,
}

impl ReplicationOptions<'_> {
    /// Applies the options to the current settings, or to the defaults. Returns `current` if no
    /// option is set.
    ///
    /// # Errors
    /// Returns the invalid option's name and the problem.
    pub fn apply(
        &self,
        current: Option<Replication>,
    ) -> Result<Option<Replication>, (&'static str, String)> {
        if *self == Self::default() {
            return Ok(current);
        }
        let base = current.unwrap_or(Replication {
            copies: COPIES_DEFAULT,
            interval_ms: REPLICATION_INTERVAL_DEFAULT_MS,
            failover_after_ms: None,
        });
        let copies = self.copies.unwrap_or(base.copies);
        if !(1..=COPIES_MAX).contains(&copies) {
            return Err(("copies", format!("must be from 1 to {COPIES_MAX}")));
        }
        let duration = |name, text: Option<&str>| {
            text.map(duration_ms).transpose().map_err(|message| (name, message))
        };
        let interval_ms = duration("interval", self.interval)?.unwrap_or(base.interval_ms);
        let after_ms = duration("failover_after", self.failover_after)?;
        let is_automatic = match self.failover {
            Some("auto") => true,
            Some("manual") => false,
            Some(_) => return Err(("failover", "must be manual or auto".into())),
            None => base.failover_after_ms.is_some(),
        };
        if after_ms.is_some_and(|ms| ms < FAILOVER_AFTER_MIN_MS) {
            let message = format!("must be at least {}s", FAILOVER_AFTER_MIN_MS / 1000);
            return Err(("failover_after", message));
        }
        if after_ms.is_some() && !is_automatic {
            return Err(("failover_after", "requires failover to be auto".into()));
        }
        if is_automatic && copies < 2 {
            return Err(("failover", "must be manual for a volume with one copy".into()));
        }
        let after_ms = after_ms.or(base.failover_after_ms).unwrap_or(FAILOVER_AFTER_DEFAULT_MS);
        let failover_after_ms = is_automatic.then_some(after_ms);
        Ok(Some(Replication { copies, interval_ms, failover_after_ms }))
    }
}

/// Parses a label such as `copies=2,interval=1m,failover=auto`.
pub(super) fn parse(label: &str) -> Result<Option<Replication>, String> {
    let mut options = ReplicationOptions::default();
    for setting in label.split(',') {
        match setting.split_once('=').map(|(key, value)| (key.trim(), value.trim())) {
            Some(("copies", value)) => options.copies = Some(value.parse().unwrap_or(0)),
            Some(("interval", value)) => options.interval = Some(value),
            Some(("failover", value)) => options.failover = Some(value),
            Some(("failover_after", value)) => options.failover_after = Some(value),
            _ => {
                return Err("must be a list of copies, interval, failover and failover_after, \
                            for example copies=2,interval=1m"
                    .into());
            }
        }
    }
    options.apply(None).map_err(|(name, message)| format!("{name} {message}"))
}
